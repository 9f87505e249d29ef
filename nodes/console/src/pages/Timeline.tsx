// The steps of a saga instance, oldest first, each with the time that the instance waited for it.

import { useState } from "preact/hooks";
import { isIgnored, type Step, type Timeline, type WorkRequest } from "../api/types";
import { clock } from "../clock";
import { Notice } from "../components/layout";
import { AggregateLink, Id, Payload, ReadLink, RelativeLink, Sign, Status, Time } from "../components/values";
import { count, formatDuration } from "../format";
import { href } from "../route";

/** A longer timeline begins with its last steps. */
const SHOWN_AT_FIRST = 100;

function Request({ tenant, request }: { tenant: string; request: WorkRequest }) {
  const { id, name, undoes, command, effect, saga, child, read } = request;
  return (
    <li>
      {undoes ? `compensates ${undoes} with` : "requests"} <strong>{name}</strong>:{" "}
      {command && (
        <>
          command {command.name} to <AggregateLink tenant={tenant} type={command.aggregate} id={command.id} />
        </>
      )}
      {effect && <>effect {id ? <a href={href("effect", { tenant, id })}>{effect.name}</a> : effect.name}</>}
      {saga && <>child saga {child ? <RelativeLink tenant={tenant} of={child} /> : saga.name}</>}
      {read && (
        <>
          read of <ReadLink tenant={tenant} read={read} />
        </>
      )}
    </li>
  );
}

function Wait({ ms }: { ms?: number }) {
  return <div class="wait">{ms !== undefined && `+${formatDuration(ms)}`}</div>;
}

function Details({ step, tenant }: { step: Step; tenant: string }) {
  const { kind, name, detail, failed, event, requests, timers, status } = step;
  const payloads = requests.map((request) => [
    request.name,
    (request.command ?? request.effect ?? request.saga)?.payload,
  ]);
  const isUnusual = kind === "operator" || isIgnored(step);
  return (
    <div class="what">
      <Sign tone={failed ? "bad" : kind === "outcome" ? "good" : isUnusual ? "warning" : "neutral"} />{" "}
      <strong>{name}</strong> <span class="quiet">{kind === "attempt" ? "failed" : kind}</span>{" "}
      {event?.aggregate_type && event.aggregate_id && (
        <AggregateLink tenant={tenant} type={event.aggregate_type} id={event.aggregate_id} />
      )}
      {event?.parent && <RelativeLink tenant={tenant} of={event.parent} />}
      {detail && <Id>{detail}</Id>} {status && <Status is={status} />}
      <ul>
        {requests.map((request, at) => (
          <Request key={at} tenant={tenant} request={request} />
        ))}
        {Object.entries(timers).map(([name, due]) => (
          <li key={name}>
            sets the timer <strong>{name}</strong> for <Time at={due} />
          </li>
        ))}
      </ul>
      {event && (
        <Payload
          label="Payloads"
          value={{ received: event.payload, requested: payloads.map(([step, payload]) => ({ step, payload })) }}
        />
      )}
    </div>
  );
}

/** `now` says what an open instance is doing. */
export function Steps({ timeline, tenant, now }: { timeline: Timeline; tenant: string; now?: string }) {
  const { steps, truncated } = timeline;
  const [text, setText] = useState("");
  const [onlyFailures, setOnlyFailures] = useState(false);
  const [showsAll, setShowsAll] = useState(false);
  const rows = steps.map((step, at) => ({ step, at, ms: at > 0 ? step.at - (steps[at - 1]?.at ?? 0) : undefined }));
  const last = steps.at(-1);
  const waiting = now && last && !truncated ? clock.now() - last.at : undefined;
  const matches = (step: Step) => text === "" || JSON.stringify(step).toLowerCase().includes(text.toLowerCase());
  const found = rows.filter(({ step }) => (step.failed || !onlyFailures) && matches(step));
  const hidden = showsAll ? 0 : Math.max(found.length - SHOWN_AT_FIRST, 0);
  return (
    <>
      <div class="filters">
        <label>
          Contains
          <input type="search" value={text} onInput={(event) => setText(event.currentTarget.value)} />
        </label>
        <label>
          <input
            type="checkbox"
            checked={onlyFailures}
            onChange={(event) => setOnlyFailures(event.currentTarget.checked)}
          />
          Only failures
        </label>
        {hidden > 0 && <button onClick={() => setShowsAll(true)}>Show {count(hidden, "earlier step")}</button>}
      </div>
      {truncated && (
        <Notice tone="warning">
          Steps may be missing: a full history keeps its first and its newest steps. A recovery or an erasure removes
          steps too, and very old instances have none.
        </Notice>
      )}
      {found.length === 0 && <p class="empty">No step matches.</p>}
      <ol class="timeline" aria-label="Timeline">
        {found.slice(hidden).map(({ step, at, ms }) => (
          <li key={at} data-row>
            <Time at={step.at} />
            <Details step={step} tenant={tenant} />
            <Wait ms={ms} />
          </li>
        ))}
        {waiting !== undefined && (
          <li>
            <span class="quiet">now</span>
            <div class="what">
              <Sign tone="busy" /> {now}
            </div>
            <Wait ms={waiting} />
          </li>
        )}
      </ol>
      {steps.some(({ name }) => /, attempt ([7-9]|\d\d+)$/.test(name)) && (
        <p class="quiet">Only the first and the last five failed attempts of an effect are kept.</p>
      )}
    </>
  );
}
