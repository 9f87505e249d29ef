// The parts that every page is made of: its heading, notices, loaded content and filters.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { currentUser } from "../actAs";
import { ApiError } from "../api/http";
import { commandLine, showControls, tenantName, type CommandLine } from "../format";
import type { Resource } from "../resource";
import { href, setParameters, type Route } from "../route";
import { useSession } from "../session";
import { Message, Sign, type Tone } from "./values";

export type PageProps = { parameters: Route["parameters"] };

/** `children` are states and buttons. `command` shows the same data on the command line. */
export function Heading(props: { title: string; command?: CommandLine; children?: ComponentChildren }) {
  const { command, children } = props;
  const title = showControls(props.title);
  const { me, tenant } = useSession();
  useEffect(() => {
    document.title = `${title} · ${me.application} · Cloudlysis`;
  }, [title, me.application]);
  const options = {
    tenant: tenant === undefined ? undefined : tenantName(tenant),
    ...command?.options,
    ...currentUser(),
  };
  return (
    <div class="heading">
      <h1>
        <bdi>{title}</bdi>
      </h1>
      {children}
      {command && <code class="same">{commandLine({ ...command, options })}</code>}
    </div>
  );
}

/** `label` is a word for the tone, such as a severity. */
export function Notice({ tone, label, children }: { tone: Tone; label?: string; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`}>
      <Sign tone={tone} />
      {label && <span class="severity">{label}</span>}
      <div>{children}</div>
    </div>
  );
}

export function ErrorNotice({ error, children }: { error: Error; children?: ComponentChildren }) {
  return (
    <div role="alert">
      <Notice tone={error instanceof ApiError && error.status === 404 ? "neutral" : "bad"}>
        <p>
          <Message text={error.message} />
        </p>
        {children}
      </Notice>
    </div>
  );
}

export function IncludesErased() {
  return <Notice tone="warning">This result still includes the events of an erased aggregate.</Notice>;
}

export function Incomplete() {
  const { may } = useSession();
  return (
    <Notice tone="warning">
      This result is incomplete: it lacks events that are{" "}
      {may("dlq.list") ? <a href={href("dead-letters")}>dead letters</a> : "dead letters"}.
    </Notice>
  );
}

/** Shows a resource. After an error, earlier data stays and is marked, unless it is gone or no longer allowed. */
export function Loaded<T>({ of, children }: { of: Resource<T>; children: (data: T) => ComponentChildren }) {
  const isGone = of.error instanceof ApiError && [401, 403, 404].includes(of.error.status);
  const data = isGone ? undefined : of.data;
  return (
    <>
      {of.error && <ErrorNotice error={of.error}>{data !== undefined && <p>The data below is old.</p>}</ErrorNotice>}
      {data !== undefined && children(data)}
      {data === undefined && !of.error && (
        <p class="quiet" aria-busy="true">
          Loading…
        </p>
      )}
    </>
  );
}

/** A choice that is a parameter of the route. `options` are pairs of value and label. */
export function Choice(props: { label: string; name: string; value?: string; options: [string, string][] }) {
  const { label, name, value = "", options } = props;
  const isKnown = options.some(([known]) => known === value);
  return (
    <label>
      {label}
      <select value={value} onChange={(event) => setParameters({ [name]: event.currentTarget.value || undefined })}>
        {[...options, ...(isKnown ? [] : [[value, value]])].map(([value, label]) => (
          <option key={value} value={value}>
            {label}
          </option>
        ))}
      </select>
    </label>
  );
}

export function allOr(names: string[]): [string, string][] {
  return [["", "all"], ...names.map((name): [string, string] => [name, name])];
}

/** The fields of a form that was submitted. */
export function submitted(event: Event): Record<string, string> {
  event.preventDefault();
  const fields = [...new FormData(event.currentTarget as HTMLFormElement)];
  return Object.fromEntries(fields.filter((field): field is [string, string] => typeof field[1] === "string"));
}
