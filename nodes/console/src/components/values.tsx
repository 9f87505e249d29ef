// Single values: times, states, payloads, and links to the things that they name.

import { toChildArray, type ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { subjectOf } from "../api/deadLetters";
import type { InstanceKey, Read, Relative } from "../api/types";
import { clock } from "../clock";
import { formatDuration, formatTime, rowFilter, showControls, tenantName, textOf } from "../format";
import { href } from "../route";
import { seenTenants } from "../session";
import { timeZone, useStore } from "../store";
import { Icon } from "./Icon";

export function Time({ at }: { at: number | string | null | undefined }) {
  const isUtc = useStore(timeZone) === "utc";
  if (at == null) return <>–</>;
  const age = clock.now() - new Date(at).getTime();
  const relative = age < 0 ? `in ${formatDuration(-age)}` : `${formatDuration(age)} ago`;
  return <time title={`${formatTime(at, true)} UTC, ${relative}`}>{formatTime(at, isUtc)}</time>;
}

export type Tone = "good" | "bad" | "warning" | "busy" | "neutral";

const STATES: [Tone, string[]][] = [
  ["good", ["completed", "succeeded", "done", "finished", "serving", "ready", "active"]],
  ["bad", ["blocked", "stuck", "failed", "parked", "not ready", "killed", "not done", "halted", "refused"]],
  ["warning", ["paused", "compensating", "in doubt", "retrying", "late", "draining", "drained", "stopped", "skipped"]],
  ["busy", ["running", "open", "in flight", "building", "selecting", "replaying", "discarding"]],
];

/** Each tone has its own icon, so that no state depends on its colour. */
export function Sign({ tone }: { tone: Tone }) {
  return (
    <span class={`sign ${tone}`}>
      <Icon name={tone} />
    </span>
  );
}

export function Status({ is }: { is: string }) {
  const word = is.replaceAll("_", " ");
  const tone = STATES.find(([, words]) => words.includes(word))?.[0] ?? "neutral";
  return (
    <span class={`status ${tone}`}>
      <Sign tone={tone} /> {word}
    </span>
  );
}

export function Tenant({ id }: { id: string | null | undefined }) {
  if (id == null) return <>–</>;
  seenTenants.add(id);
  return <>{id === "" ? "_\u00a0(default)" : tenantName(id)}</>;
}

/** A table does not break an id with up to so many characters. */
const SHORT_ID_MAX = 20;

/** A text of users. It cannot change its own direction, or that of the text around it. */
export function Id({ children }: { children: ComponentChildren }) {
  const parts = toChildArray(children).map((part) => (typeof part === "string" ? showControls(part) : part));
  const length = parts.filter((part) => typeof part === "string").join("").length;
  return <bdi class={length > SHORT_ID_MAX ? "id long" : "id short"}>{parts}</bdi>;
}

const CELL_CHARACTERS_MAX = 80;

export function Cell({ value }: { value: unknown }) {
  const text = textOf(value);
  return <bdi>{showControls(text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text)}</bdi>;
}

export function Json({ value }: { value: unknown }) {
  return <pre tabIndex={0}>{showControls(JSON.stringify(value, null, 2) ?? "")}</pre>;
}

export function TitledJson({ title, value }: { title: string; value: unknown }) {
  return (
    <section aria-label={title}>
      <h2>{title}</h2>
      <Json value={value} />
    </section>
  );
}

/** A payload that is rendered only when it is opened. */
export function Payload({ label = "Payload", value }: { label?: string; value: unknown }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{label}</summary>
      {isOpen && <Json value={value} />}
    </details>
  );
}

/** A message of a node. It marks names with backticks. */
export function Message({ text }: { text: string }) {
  const shown = showControls(text);
  const parts = shown.split("`");
  const isPaired = parts.length % 2 === 1;
  return <bdi>{isPaired ? parts.map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part)) : shown}</bdi>;
}

export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  const present = Object.entries(of).filter(([, value]) => value != null && value !== false);
  return (
    <dl class="facts">
      {present.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function instanceHref({ tenant_id, saga, correlation }: InstanceKey): string {
  return href("saga", { tenant: tenant_id, saga, id: correlation });
}

export function InstanceLink(key: InstanceKey) {
  return (
    <a href={instanceHref(key)}>
      {key.saga} <Id>{key.correlation}</Id>
    </a>
  );
}

export function AggregateLink({ tenant, type, id }: { tenant: string; type: string; id: string }) {
  return (
    <a href={href("aggregate", { tenant, type, id })}>
      {type} <Id>{id}</Id>
    </a>
  );
}

export function RelativeLink({ tenant, of: { saga, id } }: { tenant: string; of: Relative }) {
  return <InstanceLink tenant_id={tenant} saga={saga} correlation={id} />;
}

/** A link to the state or the row that a step reads. */
export function ReadLink({ tenant, read }: { tenant: string; read: Read }) {
  if ("aggregate" in read) return <AggregateLink tenant={tenant} type={read.aggregate} id={read.id} />;
  return (
    <a href={href("view", { tenant, view: read.view, filter: rowFilter(read.id) })}>
      {read.view} <Id>{read.id}</Id>
    </a>
  );
}

export function InstanceStatus({
  status,
  paused,
  quarantined,
  stuck,
}: {
  status: string;
  paused: unknown;
  quarantined: unknown;
  stuck?: boolean;
}) {
  return (
    <span class="states">
      <Status is={status} />
      {!!paused && <Status is="paused" />}
      {!!quarantined && <Status is="blocked" />}
      {stuck && <Status is="stuck" />}
    </span>
  );
}

/** A link to the saga instance or the aggregate of a key. */
export function Subject({ blocked, tenant }: { blocked: string; tenant: string | null | undefined }) {
  const subject = subjectOf(blocked);
  if (!subject || tenant == null) return <>–</>;
  const { page, name, id } = subject;
  return page === "saga" ? (
    <InstanceLink tenant_id={tenant} saga={name} correlation={id} />
  ) : (
    <AggregateLink tenant={tenant} type={name} id={id} />
  );
}
