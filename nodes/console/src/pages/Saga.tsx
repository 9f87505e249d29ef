// One saga instance: first what it waits for and what helps, then its diagram, its timeline, its state and its work.

import { sagaActions } from "../actions/sagas";
import { ApiError, get, unless } from "../api/http";
import { SAGAS, type Instance, type Timeline } from "../api/types";
import { Actions } from "../components/Action";
import { Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { Table } from "../components/Table";
import {
  Facts,
  Id,
  Message,
  Json,
  RelativeLink,
  Status,
  Tenant,
  Time,
  TitledJson,
  InstanceStatus,
} from "../components/values";
import { count } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";
import { Position } from "./Position";
import { TimeChart } from "./TimeChart";
import { Steps } from "./Timeline";
import { Why } from "./Why";

const isOpen = ({ status }: Instance) => status === "running" || status === "compensating";

function Controls({ instance }: { instance: Instance }) {
  const { may } = useSession();
  const { pause, resume, cancel, kill, restart, restartFromStep, migrate } = sagaActions(instance);
  const { reacts_by, today } = instance.definition;
  const isOld = today !== null && today !== reacts_by;
  const ofOpen = [
    instance.paused ? resume : pause,
    isOld && migrate(may("saga.export")),
    instance.status === "running" && cancel,
    kill,
  ];
  return <Actions of={isOpen(instance) ? ofOpen : [restart, restartFromStep]} />;
}

function Work({ instance: { tenant_id, works, earlier_works } }: { instance: Instance }) {
  return (
    <>
      {earlier_works > 0 && <p class="quiet">Not shown: {count(earlier_works, "earlier work item")}.</p>}
      <Table
        label="Work items"
        items={works}
        identify={({ id }) => id}
        empty="It has requested no work."
        columns={[
          ["Step", ({ name, compensates }) => `${name}${compensates ? " (compensation)" : ""}`],
          ["State", ({ state }) => <Status is={state} />],
          works.some(({ child }) => child) && [
            "Child saga",
            ({ child }) => (child ? <RelativeLink tenant={tenant_id} of={child} /> : "–"),
          ],
          ["Id", ({ id }) => <Id>{id}</Id>],
          ["By hand", ({ by_hand }) => by_hand ?? "–"],
        ]}
      />
    </>
  );
}

export function SagaPage({ parameters }: PageProps) {
  const { saga = "", id = "", tab = "timeline" } = parameters;
  const { tenant = "", may } = useSession();
  const path = [...SAGAS, saga, id];
  const shown = useResource([saga, id], async () => {
    const [instance, timeline] = await Promise.all([
      get<Instance>(path, { tenant }),
      may("saga.export") ? unless([403], get<Timeline>([...path, "timeline"], { tenant })) : undefined,
    ]);
    return { instance, timeline };
  });
  const blockedStart = shown.error instanceof ApiError && /`dlq show (\S+)`/.exec(shown.error.message)?.[1];
  return (
    <>
      <Heading title={`${saga} ${id}`} command={{ verb: "saga why", arguments: [saga, id] }}>
        {shown.data && (
          <InstanceStatus
            {...shown.data.instance}
            stuck={shown.data.instance.waits_for.some(({ kind }) => kind === "cancel")}
          />
        )}
      </Heading>
      <Loaded of={shown}>
        {({ instance, timeline }) => (
          <>
            <Why instance={instance} timeline={timeline} />
            {instance.result !== undefined && <TitledJson title="Result" value={instance.result} />}
            <div class="summary">
              <Facts
                of={{
                  Tenant: <Tenant id={instance.tenant_id} />,
                  Parent: instance.parent && (
                    <>
                      <RelativeLink tenant={instance.tenant_id} of={instance.parent} />, step{" "}
                      <code>{instance.parent.work}</code>
                    </>
                  ),
                  Started: <Time at={instance.started_at} />,
                  Finished: instance.ended_at && <Time at={instance.ended_at} />,
                  Run: (instance.run ?? 1) > 1 || instance.many_runs ? instance.run : undefined,
                  Runs: instance.many_runs && "many",
                  Restarts: instance.restarts > 0 && instance.restarts,
                  Manifest:
                    instance.definition.today === instance.definition.reacts_by ? "current" : "an earlier version",
                  "Not migrated": instance.definition.not_migrated && (
                    <Message text={instance.definition.not_migrated} />
                  ),
                  "Correlation id": <Id>{instance.correlation_id}</Id>,
                }}
              />
              <Controls instance={instance} />
            </div>
            {timeline && <Position instance={instance} steps={timeline.steps} />}
            <nav class="tabs" aria-label="Details">
              {["Timeline", "State", "Work"].map((label) => (
                <a
                  key={label}
                  href={href("saga", { saga, id, tab: label.toLowerCase() })}
                  aria-current={tab === label.toLowerCase() ? "page" : undefined}
                >
                  {label}
                </a>
              ))}
            </nav>
            {tab === "state" && <Json value={instance.state} />}
            {tab === "work" && <Work instance={instance} />}
            {tab === "timeline" && timeline && <TimeChart instance={instance} steps={timeline.steps} />}
            {tab === "timeline" &&
              (timeline ? (
                <Steps
                  timeline={timeline}
                  tenant={tenant}
                  now={isOpen(instance) ? (instance.quarantined ? "blocked by a dead letter" : "waiting") : undefined}
                />
              ) : (
                <Notice tone="neutral">The timeline needs the right saga.export.</Notice>
              ))}
          </>
        )}
      </Loaded>
      {blockedStart && <a href={href("key", { id: blockedStart, of: "runner" })}>Show the dead letter</a>}
    </>
  );
}
