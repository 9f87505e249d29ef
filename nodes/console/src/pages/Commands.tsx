// Sends a command, and shows what the events of a command have caused.

import { useState } from "preact/hooks";
import { dlq } from "../api/deadLetters";
import { currentUser } from "../actAs";
import { ApiError, get, newKey, post, unless } from "../api/http";
import { withPayload } from "../api/json";
import { findInstances, loadAll } from "../api/pages";
import {
  EVENTS,
  SAGAS,
  VIEWS,
  type BlockedKey,
  type EventRecord,
  type InstanceKey,
  type ListedInstance,
  type Timeline,
  type ViewVersion,
} from "../api/types";
import { clock } from "../clock";
import { BOXES_MAX, findConsequences } from "../consequences";
import { Diagram } from "../components/Diagram";
import { ErrorNotice, Heading, Loaded, Notice, type PageProps } from "../components/layout";
import { InstanceLink, InstanceStatus, TitledJson } from "../components/values";
import { commandLine, tenantName } from "../format";
import { payloadTemplate, type Description } from "../payloadTemplate";
import { useResource } from "../resource";
import { href, navigate } from "../route";
import { useSession, type Session } from "../session";
import { token } from "../store";

const INSTANCES_MAX = 20;
/** Parents and children that are read in addition. */
const RELATIVES_MAX = 20;
const EVENTS_MAX = 1_000;
const [BOX_WIDTH, BOX_HEIGHT, COLUMN, ROW, MARGIN] = [204, 42, 254, 58, 10];

/** The last payload of each command, so that it need not be typed again. */
const payloads = new Map<string, string>();
/** The replies to the commands that this page has sent, by the sequence of their events. */
const replies = new Map<number, unknown>();
token.subscribe(() => [payloads, replies].forEach((map) => map.clear()));

export function SendPage({ parameters }: PageProps) {
  const { me, may, tenant = "" } = useSession();
  const [name, setName] = useState(parameters.command ?? me.commands[0] ?? "");
  const [id, setId] = useState(parameters.id ?? "");
  const [typed, setTyped] = useState(payloads.get(name));
  const [idempotencyKey, setKey] = useState(newKey);
  const [error, setError] = useState<Error>();
  const [type = "", command = ""] = name.split(".");
  const description = useResource([], async () => (may("openapi") ? get<Description>(["openapi.json"]) : undefined), 0);
  const template = description.data && payloadTemplate(description.data, type, command);
  const payload = typed ?? template?.json ?? "{}";
  const send = async (event: Event) => {
    event.preventDefault();
    payloads.set(name, payload);
    try {
      const { stream_seq, reply } = await post<{ stream_seq: number; reply?: unknown }>(
        ["commands", type, id],
        withPayload({ command }, payload),
        { tenant, idempotencyKey },
      );
      if (reply !== undefined) replies.set(stream_seq, reply);
      navigate("consequences", { tenant, seq: stream_seq });
    } catch (error) {
      // Without a definite response the key stays, so that the command is carried out once.
      if (error instanceof ApiError && error.status >= 400 && error.status < 500) setKey(newKey());
      setError(error as Error);
    }
  };
  const choose = (chosen: string) => {
    setName(chosen);
    if (typed !== undefined) payloads.set(name, typed);
    setTyped(payloads.get(chosen));
  };
  if (!me.development || me.read_only) return <Heading title="Commands can be sent only in cloudlysis dev" />;
  return (
    <>
      <Heading title="Send a command" />
      <form class="send" onInput={() => setKey(newKey())} onSubmit={(event) => void send(event)}>
        <p class="quiet">It is sent for {tenant ? `the tenant ${tenant}` : "the default tenant"}.</p>
        <label>
          Command
          <select value={name} onChange={(event) => choose(event.currentTarget.value)}>
            {me.commands.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </label>
        <label>
          Id of the aggregate
          <input required value={id} onInput={(event) => setId(event.currentTarget.value)} />
        </label>
        <label>
          Payload (JSON)
          <textarea
            rows={Math.min(Math.max(payload.split("\n").length, 7), 30)}
            spellcheck={false}
            value={payload}
            onInput={(event) => setTyped(event.currentTarget.value)}
          />
        </label>
        {!!template?.optional.length && (
          <p class="quiet">
            Optional fields: <bdi>{template.optional.join(", ")}</bdi>
          </p>
        )}
        <code class="command">
          {commandLine({
            verb: "command",
            arguments: [type, id, command],
            options: { payload: payload || undefined, tenant: tenantName(tenant), ...currentUser() },
          })}
        </code>
        {error && (
          <ErrorNotice error={error}>
            {error instanceof ApiError && error.status > 0 && <code>{error.code}</code>}
          </ErrorNotice>
        )}
        <div class="actions">
          <button class="primary">Send command</button>
        </div>
      </form>
    </>
  );
}

/**
 * The instances that have reacted to this message or a later one. An instance can finish between the two lists. In this
 * order it is then in both, and not in neither.
 */
async function loadCandidates(tenant: string, seq: number): Promise<ListedInstance[]> {
  const open = await findInstances(tenant, { open: true, reacted_since: seq, limit: 1_000 });
  const finished = await findInstances(tenant, { status: "finished", reacted_since: seq, limit: 1_000 });
  const all = [...open.instances, ...finished.instances];
  return [...new Map(all.map((instance) => [`${instance.saga} ${instance.correlation}`, instance])).values()];
}

async function withSteps(key: InstanceKey) {
  const path = [...SAGAS, key.saga, key.correlation, "timeline"];
  const timeline = await unless([404], get<Timeline>(path, { tenant: key.tenant_id }));
  return { key, steps: timeline?.steps ?? [] };
}

async function load({ tenant = "", may, graph }: Session, seq: number) {
  const mayFollow = may("saga.list") && may("saga.export");
  const [first, later, versions, keys, candidates] = await Promise.all([
    get<EventRecord>([...EVENTS, String(seq)], { tenant }),
    get<{ events: EventRecord[] }>(EVENTS, { tenant, query: { after: seq, limit: EVENTS_MAX } }),
    may("view.list") ? loadAll<ViewVersion>(VIEWS, "versions") : [],
    may("dlq.list") ? loadAll<BlockedKey>(dlq("projection"), "keys", { tenant, query: { limit: 1_000 } }) : [],
    mayFollow ? loadCandidates(tenant, seq) : [],
  ]);
  // Instances that have the id of the aggregate, or started nearest to the event, are the most likely ones.
  const distance = ({ correlation, started_at = 0 }: ListedInstance) =>
    correlation === first.id ? 0 : 1 + Math.abs(started_at - Date.parse(first.stored_at));
  const listed = candidates.toSorted((a, b) => distance(a) - distance(b)).slice(0, INSTANCES_MAX);
  const instances = await Promise.all(listed.map(withSteps));
  const known = { events: later.events, instances, versions, graph, blocked: keys.map(({ key }) => key) };

  // A parent or a child need not have reacted to any event, so the lists can lack it.
  let found = findConsequences(first, known);
  for (let room = RELATIVES_MAX; room > 0 && found.missing.length > 0; found = findConsequences(first, known)) {
    const relatives = found.missing.slice(0, room);
    room -= relatives.length;
    const [lists, added] = await Promise.all([
      Promise.all(relatives.map(({ saga, id }) => findInstances(tenant, { saga, id }))),
      Promise.all(relatives.map(({ saga, id }) => withSteps({ tenant_id: tenant, saga, correlation: id }))),
    ]);
    listed.push(...lists.flatMap((list) => list.instances));
    instances.push(...added);
  }

  const position = ({ saga, correlation }: ListedInstance) =>
    found.boxes.findIndex(({ link: [, to] }) => to.saga === saga && to.id === correlation);
  const isPartial =
    !mayFollow ||
    candidates.length > INSTANCES_MAX ||
    found.missing.length > 0 ||
    later.events.length === EVENTS_MAX ||
    found.boxes.length === BOXES_MAX;
  return {
    ...found,
    isPartial,
    storedAt: Date.parse(first.stored_at),
    instances: listed.filter((instance) => position(instance) >= 0).sort((a, b) => position(a) - position(b)),
  };
}

function arrow(from: { x: number; y: number }, to: { x: number; y: number }): string {
  // Arrows leave a box below its middle, and arrive above it.
  const [y, toY] = [from.y + BOX_HEIGHT * 0.7, to.y + BOX_HEIGHT * (from.y === to.y ? 0.7 : 0.3)];
  const [x, toX] = [from.x + (from.x <= to.x ? BOX_WIDTH : 0), to.x + (from.x >= to.x ? BOX_WIDTH : 0)];
  const bend = from.x === to.x ? x + 30 : (x + toX) / 2;
  return `M${x} ${y}C${bend} ${y} ${bend} ${toY} ${toX} ${toY}`;
}

export function ConsequencesPage({ parameters: { seq = "" } }: PageProps) {
  const session = useSession();
  // Most consequences follow within seconds. After that, this large search is seldom repeated.
  const found = useResource(
    [seq],
    () => load(session, Number(seq)),
    (data) => (data && clock.now() - data.storedAt > 30_000 ? 30_000 : 1_000),
  );
  return (
    <>
      <Heading title={`What message ${seq} caused`} command={{ verb: "event show", arguments: [seq] }} />
      {replies.has(Number(seq)) && <TitledJson title="Reply" value={replies.get(Number(seq))} />}
      <Loaded of={found}>
        {({ boxes, edges, isPartial, instances }) => {
          const firstColumn = Math.min(...boxes.map(({ column }) => column));
          const placed = boxes.map((box) => ({
            ...box,
            x: MARGIN + (box.column - firstColumn) * COLUMN,
            y: MARGIN + box.row * ROW,
            width: BOX_WIDTH,
            height: BOX_HEIGHT,
            href: href(...box.link),
          }));
          const origin = { x: 0, y: 0 };
          return (
            <>
              {isPartial && (
                <Notice tone="warning">
                  The graph may be incomplete: it is too large, much has happened since, or you may not read saga
                  instances.
                </Notice>
              )}
              {instances.map((instance) => (
                <p key={`${instance.saga} ${instance.correlation}`}>
                  <InstanceLink {...instance} /> <InstanceStatus {...instance} />
                </p>
              ))}
              <Diagram
                label="Consequences"
                width={Math.max(...placed.map(({ x }) => x)) + BOX_WIDTH + 3 * MARGIN}
                height={Math.max(...placed.map(({ y }) => y)) + BOX_HEIGHT + MARGIN}
                boxes={placed}
                edges={edges.map((edge) => ({
                  ...edge,
                  path: arrow(placed[edge.from] ?? origin, placed[edge.to] ?? origin),
                }))}
              />
            </>
          );
        }}
      </Loaded>
    </>
  );
}
