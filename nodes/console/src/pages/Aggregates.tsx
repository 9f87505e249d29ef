// The events of all aggregates, and the state and the events of one.

import { get, post } from "../api/http";
import { CLAIMS, EVENTS, type Aggregate, type EventRecord } from "../api/types";
import { Actions, REASON, type Action } from "../components/Action";
import { allOr, Choice, Heading, Loaded, Notice, submitted, type PageProps } from "../components/layout";
import { List, TENANT_COLUMN } from "../components/Table";
import { AggregateLink, Id, Json, Message, Payload, Sign, Time } from "../components/values";
import { useResource } from "../resource";
import { href, setParameters, type Parameters } from "../route";
import { useSession } from "../session";

/** A number of minutes is the beginning of a list that has the oldest event first. */
const ORDERS: [string, string][] = [
  ["", "newest first"],
  ["1", "from a minute ago"],
  ["5", "from 5 minutes ago"],
  ["60", "from an hour ago"],
  ["1440", "from a day ago"],
  ["all", "from the first event"],
];

/** An older claim names only the id of its holder, and not the type. So the link is a search. */
function Claim({ tenant, payload }: { tenant: string | null; payload: unknown }) {
  const holder = (payload as { holder?: string } | null | undefined)?.holder;
  return (
    <span class="quiet">
      claimed
      {holder && (
        <>
          {" "}
          for{" "}
          <a href={href("search", { tenant, q: holder })}>
            <Id>{holder}</Id>
          </a>
        </>
      )}
    </span>
  );
}

export function EventContent({ record }: { record: EventRecord }) {
  switch (record.kind) {
    case "events":
      if (record.aggregate === CLAIMS) return <Claim tenant={record.tenant_id} payload={record.events[0]?.payload} />;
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

function Source({ record: { tenant_id, aggregate, id } }: { record: EventRecord }) {
  if (aggregate === CLAIMS) return <span class="quiet">a unique value</span>;
  return aggregate && id ? <AggregateLink tenant={tenant_id ?? ""} type={aggregate} id={id} /> : <>–</>;
}

function EarlierStateLink({ record }: { record: EventRecord }) {
  if (record.kind !== "events") return null;
  const { aggregate: type, id, version, events } = record;
  return <a href={href("aggregate", { type, id, at: version + events.length - 1 })}>State after it</a>;
}

function Events({ tenant, query, empty }: { tenant?: string; query: Parameters; empty: string }) {
  const linksState = useSession().may("aggregate.show") && query.id !== undefined && query.aggregate !== CLAIMS;
  return (
    <List<EventRecord>
      label="Events"
      path={EVENTS}
      field="events"
      options={{ tenant, query }}
      identify={({ seq }) => seq}
      empty={empty}
      columns={(records) => [
        ["Sequence", ({ seq }) => seq],
        ["Stored", ({ stored_at }) => <Time at={stored_at} />],
        tenant === undefined && TENANT_COLUMN,
        query.id === undefined && ["Aggregate", (record) => <Source record={record} />],
        ["Version", (record) => ("version" in record ? record.version : "–")],
        ["Events", (record) => <EventContent record={record} />],
        records.some(({ caller }) => caller) && ["Caller", ({ caller }) => (caller ? <Id>{caller}</Id> : "–")],
        linksState && ["State", (record) => <EarlierStateLink record={record} />],
        [
          "Results",
          ({ seq, tenant_id, kind, aggregate }) =>
            kind === "events" &&
            aggregate !== CLAIMS && <a href={href("consequences", { tenant: tenant_id, seq })}>What it caused</a>,
        ],
      ]}
    />
  );
}

export function EventsPage({ parameters: { type, minutes } }: PageProps) {
  const { tenant, names } = useSession();
  const newest_first = minutes ? undefined : true;
  const since_ms = !minutes || minutes === "all" ? undefined : Number(minutes) * 60_000;
  const command = since_ms
    ? { verb: "event tail", options: { aggregate: type, since: `${minutes}m` } }
    : { verb: "event ls", options: { aggregate: type, "newest-first": newest_first } };
  return (
    <>
      <Heading title="Events" command={command}>
        <a href={href("erasures")}>Erasures</a>
      </Heading>
      <div class="filters">
        <Choice label="Aggregate" name="type" value={type} options={allOr(names("aggregate"))} />
        <Choice label="Order" name="minutes" value={minutes} options={ORDERS} />
      </div>
      <Events
        tenant={tenant}
        query={{ aggregate: type, since_ms, newest_first }}
        empty={since_ms ? "There are no events in this period." : "There are no events."}
      />
    </>
  );
}

/** `at` is a version or a time. Without it, the state is the current one. */
function State({ tenant, type, id, at }: { tenant: string; type: string; id: string; at?: string }) {
  const path = ["admin", "aggregate", type, id];
  const shown = useResource([path, at], () => get<Aggregate>(path, { tenant, query: { at } }));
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
    preview: async () =>
      `All events up to version ${(await get<Aggregate>(path, { tenant })).version} would be deleted.`,
    fields: [REASON],
    command: (value) => ({
      verb: "aggregate erase",
      arguments: [type, id],
      options: { reason: value("reason"), yes: true },
    }),
    run: async (value) => {
      await post([...path, "erase"], { reason: value("reason") }, { tenant });
      return "It is erased. The nodes delete its data now; the page Erasures shows what is left.";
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
          <h2>
            {at === undefined ? "State" : "Earlier state"} at version {version}
          </h2>
          {is_erased ? <p class="empty">It was erased, and refuses all commands.</p> : <Json value={state} />}
          <Actions of={[!is_erased && at === undefined && erase]} />
        </>
      )}
    </Loaded>
  );
}

function StateChoice({ type, id, at }: { type: string; id: string; at?: string }) {
  return (
    <form class="filters" onSubmit={(event) => setParameters({ at: submitted(event).at?.trim() || undefined })}>
      <label>
        Version or time
        <input name="at" defaultValue={at} size={26} placeholder="3 or 2026-11-21T05:00:00Z" spellcheck={false} />
      </label>
      <button>Show</button>
      {at !== undefined && <a href={href("aggregate", { type, id })}>Current state</a>}
    </form>
  );
}

export function AggregatePage({ parameters: { type = "", id = "", at } }: PageProps) {
  const { tenant = "", may, me } = useSession();
  const command = me.development && !me.read_only && me.commands.find((name) => name.startsWith(`${type}.`));
  const events = (
    <Events tenant={tenant} query={{ aggregate: type, id, newest_first: true }} empty="It has no events." />
  );
  if (type === CLAIMS) {
    return (
      <>
        <Heading title="Claims of a unique value" />
        <p class="quiet">An aggregate claims a unique value before it takes it. The value is not stored here.</p>
        {events}
      </>
    );
  }
  return (
    <>
      <Heading title={`${type} ${id}`} command={{ verb: "aggregate show", arguments: [type, id], options: { at } }}>
        <a href={href("search", { q: id })}>Everything with this id</a>
        {command && <a href={href("send", { command, id })}>Send a command</a>}
      </Heading>
      {may("aggregate.show") && (
        <>
          <StateChoice type={type} id={id} at={at} />
          <State tenant={tenant} type={type} id={id} at={at} />
        </>
      )}
      <h2>Events</h2>
      {events}
    </>
  );
}
