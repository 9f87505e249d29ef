// The list of saga instances.

import { SAGAS, type ListedInstance } from "../api/types";
import { allOr, Choice, Heading, type PageProps } from "../components/layout";
import { List } from "../components/Table";
import { InstanceLink, InstanceStatus, Status, Tenant, Time } from "../components/values";
import { formatDuration } from "../format";
import { href } from "../route";
import { useSession } from "../session";

const OPEN = ["open", "running", "compensating", "paused", "stuck"];
const FINISHED = ["finished", "completed", "compensated", "killed"];

export function SagasPage({ parameters: { saga, status = "open" } }: PageProps) {
  const { tenant, names } = useSession();
  const query = status === "open" ? { saga, open: true } : { saga, status };
  const isFinished = FINISHED.includes(status);
  return (
    <>
      <Heading title="Sagas" command={{ verb: "saga ls", options: query }} />
      <div class="filters">
        <nav class="tabs" aria-label="Open or finished">
          <a href={href("sagas", { saga })} aria-current={isFinished ? undefined : "page"}>
            Open
          </a>
          <a href={href("sagas", { saga, status: "finished" })} aria-current={isFinished ? "page" : undefined}>
            Finished
          </a>
        </nav>
        <Choice label="Saga" name="saga" value={saga} options={allOr(names("saga"))} />
        <Choice
          label="Status"
          name="status"
          value={status}
          options={(isFinished ? FINISHED : OPEN).map((name, at) => [name, at === 0 ? "all" : name])}
        />
      </div>
      <List<ListedInstance>
        label="Saga instances"
        path={SAGAS}
        field="instances"
        options={{ tenant, query }}
        identify={({ tenant_id, saga, correlation }) => `${tenant_id} ${saga} ${correlation}`}
        compare={isFinished ? (a, b) => (b.ended_at ?? 0) - (a.ended_at ?? 0) : undefined}
        empty={isFinished ? "No finished instance matches." : "No open instance matches. Others may have finished."}
        columns={[
          [
            "Instance",
            (instance) => (
              <>
                <InstanceLink {...instance} />
                {instance.run && <span class="quiet"> run {instance.run}</span>}
              </>
            ),
          ],
          tenant === undefined && ["Tenant", ({ tenant_id }) => <Tenant id={tenant_id} />],
          ["Status", (instance) => <InstanceStatus {...instance} />],
          !isFinished && [
            "Failing effect",
            ({ failing_effect }) =>
              failing_effect ? (
                <>
                  {failing_effect.effect} <Status is={failing_effect.parked ? "parked" : "retrying"} />
                </>
              ) : (
                "–"
              ),
          ],
          ["Started", ({ started_at }) => <Time at={started_at} />],
          isFinished && ["Finished", ({ ended_at }) => <Time at={ended_at} />],
          [
            isFinished ? "Duration" : "Age",
            ({ started_at, ended_at }) => (started_at ? formatDuration((ended_at ?? Date.now()) - started_at) : "–"),
          ],
        ]}
      />
    </>
  );
}
