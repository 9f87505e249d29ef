// The ledger of effects, and one effect with its attempts.

import { effectActions } from "../actions/effects";
import { get } from "../api/http";
import { EFFECTS, type Effect } from "../api/types";
import { Actions } from "../components/Action";
import { JobState } from "../components/Job";
import { allOr, Choice, Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { List, Table } from "../components/Table";
import { Facts, Id, InstanceLink, Json, Message, Status, Tenant, Time } from "../components/values";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";

export function EffectStatus({ stage, outcome, last, in_doubt, ambiguous }: Effect) {
  return (
    <span class="states">
      <Status is={{ parked: "parked", open: last ? "retrying" : "open", settled: outcome ?? "" }[stage]} />
      {(in_doubt || (stage === "parked" && ambiguous > 0)) && <Status is="in doubt" />}
    </span>
  );
}

export function EffectsPage({ parameters: { effect, stage } }: PageProps) {
  const { tenant, names } = useSession();
  return (
    <>
      <Heading title="Effects" command={{ verb: "effect ls", options: { effect, stage } }} />
      <div class="filters">
        <Choice label="Effect" name="effect" value={effect} options={allOr(names("effect"))} />
        <Choice label="Stage" name="stage" value={stage} options={allOr(["open", "parked", "settled"])} />
        {tenant === undefined && <span class="quiet">Sorted by tenant, then newest first.</span>}
      </div>
      <List<Effect>
        label="Effects"
        path={EFFECTS}
        field="effects"
        options={{ tenant, query: { effect, stage, newest_first: true } }}
        identify={({ tenant_id, command_id }) => `${tenant_id} ${command_id}`}
        compare={(a, b) => b.tenant_id.localeCompare(a.tenant_id) || b.since.localeCompare(a.since)}
        empty="No effect matches."
        columns={[
          [
            "Effect",
            ({ tenant_id, command_id, effect }) => (
              <a href={href("effect", { tenant: tenant_id, id: command_id })}>{effect}</a>
            ),
          ],
          tenant === undefined && ["Tenant", ({ tenant_id }) => <Tenant id={tenant_id} />],
          ["Status", (effect) => <EffectStatus {...effect} />],
          ["Attempts", ({ attempts }) => attempts],
          ["Requested", ({ since }) => <Time at={since} />],
          [
            "Waiting instance",
            ({ tenant_id, saga, abandoned }) =>
              abandoned ?? (saga ? <InstanceLink tenant_id={tenant_id} {...saga} /> : "–"),
          ],
          ["Last error", ({ last }) => (last ? <code>{last}</code> : "–")],
        ]}
      />
    </>
  );
}

export function EffectPage({ parameters: { id = "" } }: PageProps) {
  const { tenant = "" } = useSession();
  const shown = useResource([id], () => get<Effect>([...EFFECTS, id], { tenant }));
  return (
    <>
      <Heading title={shown.data?.effect ?? "Effect"} command={{ verb: "effect show", arguments: [id] }}>
        {shown.data && <EffectStatus {...shown.data} />}
      </Heading>
      <Loaded of={shown}>
        {(effect) => (
          <>
            {effect.reason && (
              <Notice tone="bad">
                It is parked: <Message text={effect.reason} />.
              </Notice>
            )}
            <div class="summary">
              <Facts
                of={{
                  Tenant: <Tenant id={effect.tenant_id} />,
                  Requested: <Time at={effect.since} />,
                  Attempts: `${effect.attempts}, of which ${effect.ambiguous} had no definite response`,
                  Job: effect.job && <JobState job={effect.job} />,
                  Instance: effect.saga ? (
                    <InstanceLink tenant_id={effect.tenant_id} {...effect.saga} />
                  ) : (
                    <a href={href("search", { q: id })}>Search for it</a>
                  ),
                  Id: <Id>{effect.command_id}</Id>,
                  Operator: effect.intervention && (
                    <>
                      {effect.intervention.verb} at <Time at={effect.intervention.at} />:{" "}
                      <bdi>{effect.intervention.reason}</bdi>
                    </>
                  ),
                }}
              />
              <Actions of={effectActions(tenant, id, effect)} suggested={effect.stage === "parked"} />
            </div>
            <h2>{effect.attempts > 6 ? "The first and the last failed attempts" : "Failed attempts"}</h2>
            <Table
              label="Failed attempts"
              items={effect.failures ?? []}
              identify={({ attempt }) => attempt}
              empty={effect.last ?? "No attempt has failed."}
              columns={[
                ["Attempt", ({ attempt }) => attempt],
                ["Ended", ({ at }) => <Time at={at} />],
                ["Error", ({ error }) => <code>{error}</code>],
              ]}
            />
            {effect.progress !== undefined && (
              <>
                <h2>Progress</h2>
                <Json value={effect.progress} />
              </>
            )}
            {effect.payload !== undefined && (
              <>
                <h2>Payload</h2>
                <Json value={effect.payload} />
              </>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}
