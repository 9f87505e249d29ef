// The ledger of effects, and one effect with its request, its response and its attempts.

import { effectBatches } from "../actions/batches";
import { effectActions } from "../actions/effects";
import { get } from "../api/http";
import { EFFECTS, type Effect } from "../api/types";
import { Actions } from "../components/Action";
import { JobState } from "../components/Job";
import { allOr, Choice, Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { List, Table, TENANT_COLUMN } from "../components/Table";
import {
  Facts,
  Id,
  InstanceLink,
  Json,
  Message,
  Payload,
  Status,
  Tenant,
  Time,
  TitledJson,
} from "../components/values";
import { REFRESH_MS, useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";

/** The runner searches for the instance of a settled effect, which costs more. */
const SETTLED_EVERY_MS = 30_000;

export function EffectStatus({ stage, outcome, last, in_doubt, ambiguous }: Effect) {
  return (
    <span class="states">
      <Status is={{ parked: "parked", open: last ? "retrying" : "open", settled: outcome ?? "" }[stage]} />
      {(in_doubt || (stage === "parked" && ambiguous > 0)) && <Status is="in doubt" />}
    </span>
  );
}

/** A batch is for one tenant, and for effects that are not settled. */
function BatchActions({ effect, stage }: { effect?: string; stage?: string }) {
  const { tenant } = useSession();
  if (stage !== "open" && stage !== "parked") return null;
  if (tenant === undefined)
    return <p class="quiet">Choose a tenant to retry or settle all matching effects at once.</p>;

  const { retry, settle } = effectBatches([tenant], { effect, stage });
  return <Actions behind="Change all matching effects" of={[retry, settle]} />;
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
      <BatchActions effect={effect} stage={stage} />
      <List<Effect>
        label="Effects"
        isInAddress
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
          tenant === undefined && TENANT_COLUMN,
          ["Status", (effect) => <EffectStatus {...effect} />],
          ["Attempts", ({ attempts }) => attempts],
          ["Requested", ({ since }) => <Time at={since} />],
          [
            "Waiting instance",
            ({ tenant_id, saga, abandoned }) =>
              abandoned ?? (saga ? <InstanceLink tenant_id={tenant_id} {...saga} /> : "–"),
          ],
          ["Last error", ({ last }) => (last ? <Id>{last}</Id> : "–")],
        ]}
      />
    </>
  );
}

function Requester({ effect: { tenant_id, command_id, saga, requested_by } }: { effect: Effect }) {
  const instance = saga ?? requested_by;
  if (!instance) return <a href={href("search", { q: command_id })}>Search for it</a>;
  return <InstanceLink tenant_id={tenant_id} {...instance} />;
}

function Exchange({ effect: { stage, request, response } }: { effect: Effect }) {
  const isSettled = stage === "settled";
  const notFound = "It was not found in the history of a saga instance on this runner.";
  return (
    <div class="side-by-side">
      <section aria-label="Request">
        <h2>Request</h2>
        {request ? (
          <>
            <Id>
              {request.method} {request.target}
            </Id>
            {request.body !== null && <Json value={request.body} />}
            <p class="quiet">
              As the current manifest builds it.
              {request.headers.length > 0 && ` Headers, without their values: ${request.headers.join(", ")}.`}
            </p>
          </>
        ) : (
          <p class="empty">{isSettled ? notFound : "The current manifest cannot build it."}</p>
        )}
      </section>
      <section aria-label="Response">
        <h2>Response</h2>
        {response === null ? (
          <p class="empty">{isSettled ? notFound : "There is no final response yet."}</p>
        ) : (
          <>
            <span class="quiet">As the saga has received it.</span>
            <Json value={response} />
          </>
        )}
      </section>
    </div>
  );
}

export function EffectPage({ parameters: { id = "" } }: PageProps) {
  const { tenant = "" } = useSession();
  const everyMs = (effect?: Effect) => (effect?.stage === "settled" ? SETTLED_EVERY_MS : REFRESH_MS);
  const shown = useResource([id], () => get<Effect>([...EFFECTS, id], { tenant }), everyMs);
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
                  Attempts: `${effect.attempts}${effect.ambiguous ? `, of which ${effect.ambiguous} had no definite response` : ""}`,
                  Job: effect.job && <JobState job={effect.job} />,
                  Instance: <Requester effect={effect} />,
                  Id: <Id>{effect.command_id}</Id>,
                  "Idempotency key": effect.idempotency_key && <Id>{effect.idempotency_key}</Id>,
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
            {effect.idempotency_key !== undefined && <Exchange effect={effect} />}
            <h2>{effect.attempts > 6 ? "The first and the last failed attempts" : "Failed attempts"}</h2>
            <Table
              label="Failed attempts"
              items={effect.failures ?? []}
              identify={({ attempt }) => attempt}
              empty={effect.last ?? "No attempt has failed."}
              columns={[
                ["Attempt", ({ attempt }) => attempt],
                ["Ended", ({ at }) => <Time at={at} />],
                ["Error", ({ error }) => <Id>{error}</Id>],
              ]}
            />
            {effect.progress !== undefined && (
              <>
                <h2>Progress</h2>
                <Json value={effect.progress} />
              </>
            )}
            {effect.payload !== undefined &&
              (effect.request ? (
                <Payload value={effect.payload} />
              ) : (
                <TitledJson title="Payload" value={effect.payload} />
              ))}
          </>
        )}
      </Loaded>
    </>
  );
}
