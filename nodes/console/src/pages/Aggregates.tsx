// The events of all aggregates, and the state and the events of one.

import { get, post } from "../api/http";
import { EVENTS, type Aggregate, type EventRecord } from "../api/types";
import { Actions, REASON, type Action } from "../components/Action";
import { allOr, Choice, Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { List } from "../components/Table";
import { AggregateLink, Json, Message, Payload, Sign, Tenant, Time } from "../components/values";
import { useResource } from "../resource";
import { href, type Parameters } from "../route";
import { useSession } from "../session";

const PERIODS: [string, string][] = [
  ["1", "a minute ago"],
  ["5", "5 minutes ago"],
  ["60", "an hour ago"],
  ["1440", "a day ago"],
  ["all", "the first event"],
];

export function EventContent({ record }: { record: EventRecord }) {
  switch (record.kind) {
    case "events":
      return (
        <>
          {record.events.map(({ event_type, payload }, at) => (
            <Payload key={at} label={event_type} value={payload} />
          ))}
        </>
      );
    case "refused":
      return (
        <>
          <Sign tone="bad" /> refused: <code>{record.code}</code> <bdi>{record.message}</bdi>
        </>
      );
    case "gaps_accepted":
      return <bdi>An operator accepted missing events: {record.reason}</bdi>;
    case "unreadable":
      return <bdi>The message cannot be read: {record.error}</bdi>;
  }
}

function Events({ tenant, query, empty }: { tenant?: string; query: Parameters; empty: string }) {
  return (
    <List<EventRecord>
      label="Events"
      path={EVENTS}
      field="events"
      options={{ tenant, query }}
      identify={({ seq }) => seq}
      empty={empty}
      columns={[
        ["Sequence", ({ seq }) => seq],
        ["Stored", ({ stored_at }) => <Time at={stored_at} />],
        tenant === undefined && ["Tenant", ({ tenant_id }) => <Tenant id={tenant_id} />],
        query.id === undefined && [
          "Aggregate",
          ({ tenant_id, aggregate, id }) =>
            aggregate && id ? <AggregateLink tenant={tenant_id ?? ""} type={aggregate} id={id} /> : "–",
        ],
        ["Version", (record) => ("version" in record ? record.version : "–")],
        ["Events", (record) => <EventContent record={record} />],
        [
          "Results",
          ({ seq, tenant_id, kind }) =>
            kind === "events" && <a href={href("consequences", { tenant: tenant_id, seq })}>What it caused</a>,
        ],
      ]}
    />
  );
}

export function EventsPage({ parameters: { type, minutes = "5" } }: PageProps) {
  const { tenant, names } = useSession();
  const since_ms = minutes === "all" ? undefined : Number(minutes) * 60_000;
  const command = since_ms
    ? { verb: "event tail", options: { aggregate: type, since: `${minutes}m` } }
    : { verb: "event ls", options: { aggregate: type } };
  return (
    <>
      <Heading title="Events" command={command} />
      <div class="filters">
        <Choice label="Aggregate" name="type" value={type} options={allOr(names("aggregate"))} />
        <Choice label="From" name="minutes" value={minutes} options={PERIODS} />
      </div>
      <Events tenant={tenant} query={{ aggregate: type, since_ms }} empty="There are no events in this period." />
    </>
  );
}

function State({ tenant, type, id }: { tenant: string; type: string; id: string }) {
  const path = ["admin", "aggregate", type, id];
  const shown = useResource(path, () => get<Aggregate>(path, { tenant }));
  const acceptGap: Action = {
    label: "Accept the gap",
    description: `${type} ${id} accepts commands again. Its state is computed without the missing events. This cannot be undone.`,
    target: { tenant },
    rights: ["aggregate.accept-gap"],
    isDestructive: true,
    fields: [REASON],
    command: (value) => ({ verb: "aggregate accept-gap", arguments: [type, id], options: { reason: value("reason") } }),
    run: async (value) => {
      const { changed } = await post<{ changed: boolean }>(
        [...path, "accept-gap"],
        { reason: value("reason") },
        { tenant },
      );
      return changed ? "It continues without the missing events." : "No events are missing.";
    },
  };
  const erase: Action = {
    label: "Erase",
    description: `${type} ${id} loses its events, its rows in views, and its data in sagas. This cannot be undone. The reason is stored forever.`,
    target: { tenant },
    rights: ["aggregate.erase"],
    isDestructive: true,
    fields: [REASON],
    command: (value) => ({
      verb: "aggregate erase",
      arguments: [type, id],
      options: { reason: value("reason"), yes: true },
    }),
    run: async (value) => {
      await post([...path, "erase"], { reason: value("reason") }, { tenant });
      return "It is erased. The nodes delete its data now; the command shows what is left.";
    },
  };
  return (
    <Loaded of={shown}>
      {({ version, state, is_erased, problem, has_gap }) => (
        <>
          {problem && (
            <Notice tone="bad">
              <p>
                <Message text={problem} />
              </p>
              <Actions of={[has_gap && acceptGap]} />
            </Notice>
          )}
          <h2>State at version {version}</h2>
          {is_erased ? <p class="empty">It was erased, and refuses all commands.</p> : <Json value={state} />}
          <Actions of={[!is_erased && erase]} />
        </>
      )}
    </Loaded>
  );
}

export function AggregatePage({ parameters: { type = "", id = "" } }: PageProps) {
  const { tenant = "", may, me } = useSession();
  const command = me.development && !me.read_only && me.commands.find((name) => name.startsWith(`${type}.`));
  return (
    <>
      <Heading title={`${type} ${id}`} command={{ verb: "aggregate show", arguments: [type, id] }}>
        <a href={href("search", { q: id })}>Everything with this id</a>
        {command && <a href={href("send", { command, id })}>Send a command</a>}
      </Heading>
      {may("aggregate.show") && <State tenant={tenant} type={type} id={id} />}
      <h2>Events</h2>
      <Events tenant={tenant} query={{ aggregate: type, id }} empty="It has no events." />
    </>
  );
}
