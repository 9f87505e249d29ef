// Dead letters: the causes, the keys of one cause, and the messages of one key.

import { editMessage, replayKey, selectGroup, skipMessage } from "../actions/deadLetters";
import {
  dlq,
  findKey,
  isEditable,
  loadGroups,
  messageName,
  nameOfKey,
  needsMigration,
  OWNERS,
} from "../api/deadLetters";
import { loadAll } from "../api/pages";
import type { BlockedKey, FailedLine, Selection } from "../api/types";
import { Actions } from "../components/Action";
import { Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { List, Table } from "../components/Table";
import { Facts, Id, Message, Payload, Status, Subject, Tenant, Time } from "../components/values";
import { count, formatNumber, showControls } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";

const SELECTIONS_SHOWN = 50;

async function loadSelections(tenant?: string) {
  const ofOwner = async (of: string) =>
    (await loadAll<Selection>(dlq(of, "selections"), "selections", { tenant })).map((item) => ({ ...item, of }));
  const all = (await Promise.all(OWNERS.map(ofOwner))).flat();
  const hasEnded = ({ state }: Selection) => Number(state === "ended");
  return all.sort((a, b) => hasEnded(a) - hasEnded(b) || b.selected_at - a.selected_at).slice(0, SELECTIONS_SHOWN);
}

export function Causes() {
  const { tenant, may } = useSession();
  const groups = useResource([tenant], () => loadGroups(tenant, may("dlq.groups")));
  return (
    <Loaded of={groups}>
      {(items) => (
        <Table
          label="Causes"
          items={items}
          identify={({ of, node, group }) => `${of} ${node} ${group}`}
          empty="There are no dead letters."
          columns={[
            [
              "Cause",
              ({ group, of, node, kind, example }) => (
                <>
                  <a href={href("group", { id: group, of, node })}>{kind}</a>
                  <p class="quiet">
                    <Message text={example} />
                  </p>
                </>
              ),
            ],
            ["Node", ({ of, node }) => node ?? of],
            ["Keys", ({ keys, isPartial }) => `${formatNumber(keys)}${isPartial ? " or more" : ""}`],
            ["Messages", ({ messages, isPartial }) => `${formatNumber(messages)}${isPartial ? " or more" : ""}`],
            ["Since", ({ since }) => <Time at={since} />],
            ["Actions", ({ of, node, group }) => <Actions of={[selectGroup({ of, node, tenant }, group)]} />],
          ]}
        />
      )}
    </Loaded>
  );
}

export function DeadLettersPage() {
  const { tenant } = useSession();
  const selections = useResource([tenant], () => loadSelections(tenant));
  return (
    <>
      <Heading title="Dead letters" command={{ verb: tenant === undefined ? "dlq groups" : "dlq ls" }} />
      <h2>Causes</h2>
      <Causes />
      <h2>Selections</h2>
      <Loaded of={selections}>
        {(items) => (
          <Table
            label="Selections"
            items={items}
            identify={({ of, node, selection }) => `${of} ${node} ${selection}`}
            empty="No keys were selected."
            columns={[
              [
                "Selection",
                ({ selection, of, node }) => <a href={href("selection", { id: selection, of, node })}>{selection}</a>,
              ],
              ["Node", ({ of, node }) => node ?? of],
              ["State", ({ state }) => <Status is={state} />],
              ["Keys", ({ keys, released, failed }) => `${keys} selected, ${released} released, ${failed} failed`],
              ["Selected", ({ selected_at }) => <Time at={selected_at} />],
              ["Reason", ({ reason }) => <bdi>{reason}</bdi>],
            ]}
          />
        )}
      </Loaded>
    </>
  );
}

export function GroupPage({ parameters: { id = "", of = "runner", node } }: PageProps) {
  const { tenant } = useSession();
  return (
    <>
      <Heading title={`Blocked keys of ${id}`} command={{ verb: "dlq ls", options: { group: id, of, target: node } }}>
        <Actions of={[selectGroup({ of, node, tenant }, id)]} suggested />
      </Heading>
      <List<BlockedKey>
        label="Blocked keys"
        path={dlq(of)}
        field="keys"
        options={{ tenant, node, query: { group: id } }}
        identify={({ key, node }) => `${node} ${key}`}
        empty="No key is blocked for this cause."
        columns={[
          [
            "Dead letters of",
            ({ key, node, cause }) => (
              <>
                <a href={href("key", { id: key, of, node })}>
                  <Id>{nameOfKey(key)}</Id>
                </a>
                <p class="quiet">
                  <Message text={cause.detail} />
                </p>
              </>
            ),
          ],
          ["Tenant", ({ tenant_id }) => <Tenant id={tenant_id} />],
          ["Messages", ({ messages }) => messages],
          ["Since", ({ since }) => <Time at={since} />],
          [
            "Selection",
            ({ selection, node }) =>
              selection ? <a href={href("selection", { id: selection, of, node })}>{selection}</a> : "–",
          ],
        ]}
      />
    </>
  );
}

/** The line of the manifest, with a mark on the expression that has failed. */
function Excerpt({ of: { file, line, expression, text } }: { of: FailedLine }) {
  const at = expression === null ? -1 : (text?.indexOf(expression) ?? -1);
  return (
    <figure class="excerpt" aria-label="The line that failed">
      <figcaption>
        <Id>{file}</Id>, line {line}
      </figcaption>
      {expression !== null && (
        <code>
          <span class="quiet">{line}</span>
          <span>
            {text?.slice(0, at)}
            <mark>{expression}</mark>
            {text?.slice(at + expression.length)}
          </span>
        </code>
      )}
    </figure>
  );
}

export function BlockedKeyPage({ parameters: { id = "", of, node, from = "0" } }: PageProps) {
  const { tenant } = useSession();
  const shown = useResource([id, of, node, from], () => findKey(id, { of, node, tenant }, Number(from)));
  const isOutgoing = id.startsWith("deadletter:outbox:");
  return (
    <>
      <Heading
        title={`Dead letters of ${showControls(nameOfKey(id))}`}
        command={{ verb: "dlq show", arguments: [id], options: { of, target: node } }}
      />
      <Loaded of={shown}>
        {({ place, key, failed_line, messages, next }) => (
          <>
            <Notice tone="bad">
              <p>
                <code>{key.cause.kind}</code> <Message text={key.cause.detail} />
              </p>
              {failed_line && <Excerpt of={failed_line} />}
              {key.cause.kind === "command_failed" && (
                <p>
                  Before you replay it, correct the manifest of the aggregate, or edit <code>body.command.payload</code>
                  .
                </p>
              )}
              {key.selection ? (
                <p>
                  It is in the selection{" "}
                  <a href={href("selection", { ...place, id: key.selection })}>{key.selection}</a>.
                </p>
              ) : (
                <Actions
                  suggested
                  of={[
                    replayKey(place, id, isOutgoing ? "it is sent again" : "it is applied again", needsMigration(key)),
                    from === "0" &&
                      messages[0] &&
                      skipMessage(
                        place,
                        id,
                        messages[0].position,
                        isOutgoing ? "it is never sent again" : "its receiver never reacts to it",
                      ),
                  ]}
                />
              )}
            </Notice>
            <Facts
              of={{
                Blocks: <Subject blocked={key.key} tenant={key.tenant_id} />,
                Tenant: <Tenant id={key.tenant_id} />,
                Since: <Time at={key.since} />,
                "Same cause": <a href={href("group", { ...place, id: key.group })}>{key.group}</a>,
                Key: <Id>{key.key}</Id>,
              }}
            />
            <h2>{count(key.messages, "message")}</h2>
            <Table
              label="Messages"
              items={messages}
              identify={({ position }) => position}
              empty="There are no more messages."
              columns={[
                ["Position", ({ position, edited }) => `${position}${edited ? " (edited)" : ""}`],
                ["Stored", ({ parked_at }) => <Time at={parked_at} />],
                ["Message", (message) => <Id>{messageName(message)}</Id>],
                ["Body", ({ payload }) => <Payload label="JSON" value={payload} />],
                ["Actions", (message) => <Actions of={[isEditable(id, message) && editMessage(place, id, message)]} />],
              ]}
            />
            {next !== null && <a href={href("key", { ...place, id, from: next })}>Later messages</a>}
          </>
        )}
      </Loaded>
    </>
  );
}
