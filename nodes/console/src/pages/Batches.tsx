// Batches: their progress, and the result for each item. The runner processes them; these pages only show that.

import { stopBatch } from "../actions/batches";
import { batches, hasEnded, LIST_RIGHTS, loadBatch, OUTCOMES, pathOf, processed } from "../api/batches";
import type { Batch, BatchItem, BatchKind } from "../api/batches";
import { loadAll } from "../api/pages";
import { Actions } from "../components/Action";
import { allOr, Choice, Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { List, Table, TENANT_COLUMN } from "../components/Table";
import { Facts, Id, InstanceLink, Message, Status, Time } from "../components/values";
import { count, formatNumber } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession, type Session } from "../session";

const PROGRESS_EVERY_MS = 1_000;
const KINDS: BatchKind[] = ["sagas", "effects"];

function title({ action, batch, dry_run }: Batch): string {
  return `${action} ${batch.startsWith("effect-") ? "effects" : "instances"}${dry_run ? " (dry run)" : ""}`;
}

function outcomes(batch: Batch): string {
  const present = OUTCOMES.filter((outcome) => batch[outcome] > 0);
  const wouldBe = batch.dry_run ? "would be " : "";
  return present.map((outcome) => `${formatNumber(batch[outcome])} ${wouldBe}${outcome}`).join(", ") || "–";
}

async function loadBatches({ tenant, may }: Session): Promise<Batch[]> {
  const kinds = KINDS.filter((kind) => may(LIST_RIGHTS[kind]));
  const lists = await Promise.all(kinds.map((kind) => loadAll<Batch>(batches(kind), "batches", { tenant })));
  return lists.flat().sort((a, b) => b.created_at - a.created_at);
}

export function BatchesPage() {
  const session = useSession();
  const list = useResource([session.tenant], () => loadBatches(session));
  return (
    <>
      <Heading title="Batches" command={{ verb: "batch ls" }} />
      <Loaded of={list}>
        {(items) => (
          <Table<Batch>
            label="Batches"
            items={items}
            identify={({ tenant_id, batch }) => `${tenant_id} ${batch}`}
            empty="There is no batch. The lists of sagas and effects start them."
            columns={[
              [
                "Batch",
                (batch) => <a href={href("batch", { tenant: batch.tenant_id, id: batch.batch })}>{title(batch)}</a>,
              ],
              session.tenant === undefined && TENANT_COLUMN,
              ["State", ({ state }) => <Status is={state} />],
              ["Items", ({ items }) => formatNumber(items)],
              ["Results", outcomes],
              ["Reason", ({ reason }) => <bdi>{reason || "–"}</bdi>],
              ["Started", ({ created_at }) => <Time at={created_at} />],
            ]}
          />
        )}
      </Loaded>
    </>
  );
}

function Progress({ batch }: { batch: Batch }) {
  const { state, items, refused, stopped_because } = batch;
  const sentence = `${formatNumber(processed(batch))} of ${count(items, "item")} processed`;
  if (!hasEnded(batch)) {
    return (
      <Notice tone="busy">
        <label>
          {sentence} <progress value={processed(batch)} max={items} />
        </label>
        <p>The runner continues if you close this page.</p>
      </Notice>
    );
  }
  return (
    <Notice tone={refused > 0 ? "bad" : state === "stopped" ? "warning" : "good"}>
      <p class="lead">
        {sentence}: {outcomes(batch)}.
      </p>
      {stopped_because && (
        <p>
          It was stopped: <Message text={stopped_because} />
        </p>
      )}
      {batch.dry_run && <p>This was a dry run. Nothing has changed.</p>}
    </Notice>
  );
}

function ItemLink({ tenant, item: { saga, correlation, command_id } }: { tenant: string; item: BatchItem }) {
  if (saga !== undefined && correlation !== undefined)
    return <InstanceLink tenant_id={tenant} saga={saga} correlation={correlation} />;
  return (
    <a href={href("effect", { tenant, id: command_id })}>
      <Id>{command_id}</Id>
    </a>
  );
}

export function BatchPage({ parameters: { id = "", outcome } }: PageProps) {
  const { tenant } = useSession();
  const shown = useResource([id, tenant], () => loadBatch(id, tenant), PROGRESS_EVERY_MS);
  return (
    <>
      <Heading
        title={shown.data ? `Batch: ${title(shown.data)}` : "Batch"}
        command={{ verb: "batch show", arguments: [id] }}
      >
        {shown.data && <Status is={shown.data.state} />}
      </Heading>
      <Loaded of={shown}>
        {(batch) => (
          <>
            <div role="status">
              <Progress batch={batch} />
            </div>
            <div class="summary">
              <Facts
                of={{
                  Started: <Time at={batch.created_at} />,
                  Ended: batch.ended_at && <Time at={batch.ended_at} />,
                  Rate: `${formatNumber(batch.per_second)} a second`,
                  Reason: batch.reason && <bdi>{batch.reason}</bdi>,
                }}
              />
              <Actions of={[!hasEnded(batch) && stopBatch(batch)]} />
            </div>
            <div class="filters">
              <Choice label="Result" name="outcome" value={outcome} options={allOr([...OUTCOMES])} />
            </div>
            <List<BatchItem>
              label="Items"
              path={pathOf(id, "items")}
              field="items"
              options={{ tenant, query: { outcome } }}
              isInAddress
              identify={({ saga, correlation, command_id }) => JSON.stringify([saga, correlation, command_id])}
              empty="No item has this result."
              columns={[
                ["Item", (item) => <ItemLink tenant={batch.tenant_id} item={item} />],
                ["Result", ({ outcome }) => <Status is={outcome ?? "not processed"} />],
                ["Details", ({ detail }) => (detail ? <Message text={detail} /> : "–")],
              ]}
            />
          </>
        )}
      </Loaded>
    </>
  );
}
