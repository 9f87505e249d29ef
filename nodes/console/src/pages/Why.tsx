// Says in words what a saga instance waits for, with the action that helps. The most urgent reason comes first.

import { replayKey, skipMessage } from "../actions/deadLetters";
import { effectBatches } from "../actions/batches";
import { effectActions } from "../actions/effects";
import { sagaActions } from "../actions/sagas";
import { findKey, messageName } from "../api/deadLetters";
import type { RemedyAction, Wait } from "../api/sagas";
import type { Instance, Read, Timeline, WaitsFor } from "../api/types";
import { Actions } from "../components/Action";
import { CauseDetails, CAUSES } from "../components/Cause";
import { JobState } from "../components/Job";
import { Notice } from "../components/layout";
import { Id, Message, ReadLink, RelativeLink, Subject, Time } from "../components/values";
import { count } from "../format";
import { useResource } from "../resource";
import { href } from "../route";
import { useSession } from "../session";

type Work = Extract<WaitsFor, { kind: "work" }>;
type Timer = Extract<WaitsFor, { kind: "timer" }>;

const ENDINGS: Partial<Record<string, string>> = {
  completed: "It has completed, and waits for nothing.",
  compensated: "It has finished: its steps were compensated.",
  killed: "It has finished without compensation.",
};

function WorkReason(props: { tenant: string; work: Work; wait?: Wait; read?: Read; isFinished: boolean }) {
  const { tenant, work, wait, read, isFinished } = props;
  const { name, command_id, compensates, effect, child } = work;
  const step = (
    <>
      {compensates ? "compensation" : "step"} <code>{name}</code>
    </>
  );
  const start = isFinished ? <>Its {step} is still open</> : <>It waits for its {step}</>;
  if (child && wait?.dead_letter) {
    return (
      <Notice tone="bad">
        <p class="lead">
          {start}. The child saga <RelativeLink tenant={tenant} of={child} /> is blocked.
        </p>
        <p>
          Replay or discard the <a href={href("key", { of: "runner", tenant, id: wait.dead_letter })}>dead letter</a> of{" "}
          <Subject blocked={wait.dead_letter} tenant={tenant} />.
        </p>
      </Notice>
    );
  }
  if (child) {
    return (
      <Notice tone="busy">
        {start}. The child saga <RelativeLink tenant={tenant} of={child} /> has not finished.
      </Notice>
    );
  }
  if (wait?.advice && !effect) {
    return (
      <Notice tone={CAUSES[wait.cause][1]}>
        <p class="lead">
          {start}: {wait.description}.
        </p>
        <CauseDetails of={wait} />
        <p>
          <Message text={wait.advice} />
        </p>
      </Notice>
    );
  }
  if (read) {
    return (
      <Notice tone="busy">
        <p class="lead">
          {start}, which reads <ReadLink tenant={tenant} read={read} />.
        </p>
        {"view" in read && <p>A read waits while its view is behind or unavailable.</p>}
      </Notice>
    );
  }
  if (!effect || effect.stage === "settled") return <Notice tone="busy">{start}, which has no response yet.</Notice>;
  const link = <a href={href("effect", { tenant, id: command_id })}>{effect.effect}</a>;
  const isParked = effect.stage === "parked";
  const retried = effect.unauthorized ? "waits for new credentials" : "is being retried";
  const progress = effect.attempts === 0 ? "has not been called yet" : effect.last ? retried : "is being called";
  return (
    <Notice tone={isParked ? "bad" : effect.last || wait?.advice ? "warning" : "busy"}>
      <p class="lead">
        {start}. The effect {link} {isParked ? "is parked" : effect.job ? <JobState job={effect.job} /> : progress}.
      </p>
      {(effect.unauthorized || wait?.cause === "effect_unauthorized") && (
        <p>The service did not accept the last ones. Replace the secret of the effect.</p>
      )}
      {effect.held_by && (
        <p>
          The circuit breaker of <Id>{effect.held_by}</Id> holds the call, because other calls have failed.
        </p>
      )}
      {wait?.cause === "throttled" && <p>The calls of this effect have reached its limits.</p>}
      {effect.reason && (
        <p>
          Reason: <Message text={effect.reason} />.
        </p>
      )}
      {effect.last && (
        <p>
          Last error, after {count(effect.attempts, "attempt")}: <code>{effect.last}</code>
        </p>
      )}
      {wait?.advice && <CauseDetails of={{ ...wait, error: effect.last || isParked ? null : wait.error }} />}
      {isParked && <Actions of={effectActions(tenant, command_id, effect)} suggested />}
      {!isParked && wait?.advice && (
        <Actions of={[effectBatches([tenant], { effect: effect.effect, stage: "open" }).retry]} />
      )}
    </Notice>
  );
}

function TimerReason({ tenant, timer: { name, due, overdue, blocked_by } }: { tenant: string; timer: Timer }) {
  if (!overdue) {
    return (
      <Notice tone="busy">
        It waits for its timer <code>{name}</code>, which is due at <Time at={due} />.
      </Notice>
    );
  }
  return (
    <Notice tone={blocked_by ? "bad" : "warning"}>
      <p class="lead">
        Its timer <code>{name}</code> was due at <Time at={due} />, and has not fired.
      </p>
      {blocked_by ? (
        <p>
          It waits for a <a href={href("key", { of: "runner", tenant, id: blocked_by })}>dead letter</a> that may be for
          this instance. Replay or discard it.
        </p>
      ) : (
        <p>A timer waits for earlier messages and responses, and while the NATS server is away.</p>
      )}
    </Notice>
  );
}

/** The start events that did not begin a run: those that wait, and those that were ignored. */
function Starts({ instance: { waiting_starts = [], ignored_starts = 0 } }: { instance: Instance }) {
  return (
    <>
      {waiting_starts.length > 0 && (
        <Notice tone="warning">
          <p class="lead">Waiting until this run has finished: {count(waiting_starts.length, "start event")}.</p>
          <ol>
            {waiting_starts.map(({ trigger, at }, nth) => (
              <li key={nth}>
                <code>{trigger}</code> <Time at={at} />
              </li>
            ))}
          </ol>
        </Notice>
      )}
      {ignored_starts > 0 && (
        <Notice tone="warning">
          It has ignored {count(ignored_starts, "start event")} after it had finished. With <code>runs: many</code>,
          each new one begins a run.
        </Notice>
      )}
    </>
  );
}

const INBOX_WAITS: Partial<Record<string, string>> = {
  timer: "an earlier timer",
  recovery: "older input, after the loss of a store",
  work: "the work in flight",
};

/** The messages that wait for the open run. Other notices count those of a pause and of the next run. */
function Inbox({ instance: { inbox } }: { instance: Instance }) {
  const awaited = inbox && INBOX_WAITS[inbox.waits_for];
  if (!inbox || !awaited) return null;
  return (
    <Notice tone="busy">
      <p class="lead">
        Its inbox has {count(inbox.total, "message")}. The first one waits for {awaited}.
      </p>
      <ol>
        {inbox.messages.map(({ trigger, for_next_run }, nth) => (
          <li key={nth}>
            <code>{trigger}</code>
            {for_next_run && ", for the next run"}
          </li>
        ))}
      </ol>
    </Notice>
  );
}

/** A recovery holds the instance back, or could not rebuild it. */
function Hold({ instance, wait }: { instance: Instance; wait: Wait }) {
  const { resume, kill } = sagaActions(instance);
  const sends = { ...resume, description: "The held commands of the instance are sent." };
  const drops = { ...kill, description: "The instance ends. Held commands are not sent, and nothing is compensated." };
  return (
    <Notice tone={CAUSES[wait.cause][1]}>
      <p class="lead">It waits for your decision: {wait.description}.</p>
      <CauseDetails of={wait} />
      <p>{wait.advice}</p>
      <Actions of={[wait.cause === "recovery" && sends, drops]} suggested />
    </Notice>
  );
}

export function useFirstDeadLetter(tenant: string, key?: string) {
  const mayRead = useSession().may("dlq.show");
  const load = async () => (key && mayRead ? findKey(key, { of: "runner", tenant }) : undefined);
  return useResource([key, mayRead], load).data?.messages[0];
}

/** Names the message that has failed, so that nobody skips it unseen. */
function FailedMessage({ tenant, blocked }: { tenant: string; blocked: string }) {
  const first = useFirstDeadLetter(tenant, blocked);
  if (!first) return null;
  return (
    <p>
      The message <code>{messageName(first)}</code> of <Time at={first.parked_at} /> has failed:
    </p>
  );
}

function Reason({ instance, timeline, reason }: { instance: Instance; timeline?: Timeline; reason: WaitsFor }) {
  const [actions, tenant] = [sagaActions(instance), instance.tenant_id];
  const { may } = useSession();
  const waitOf = (id: string) => instance.causes?.find(({ command_id }) => command_id === id);
  switch (reason.kind) {
    case "resume":
      return (
        <Notice tone="warning">
          <p class="lead">
            An operator paused it at <Time at={reason.since} />: <bdi>{reason.reason}</bdi>
          </p>
          <p>It reacts to nothing until it is resumed. Held so far: {count(reason.held, "message")}.</p>
          <Actions of={[actions.resume]} suggested />
        </Notice>
      );
    case "operator": {
      const [place, [replay, skip]] = [{ of: "runner", tenant }, reason.can];
      return (
        <Notice tone="bad">
          <p class="lead">
            It is blocked by a <a href={href("key", { ...place, id: reason.key })}>dead letter</a>, and waits for your
            decision.
          </p>
          {may("dlq.show") && <FailedMessage tenant={tenant} blocked={reason.key} />}
          <p>
            <code>{reason.cause.kind}</code> <Message text={reason.cause.detail} />
          </p>
          <Actions
            suggested
            of={[
              replay &&
                replayKey(place, reason.key, replay.outcome, replay.action === "migrate_and_replay_dead_letter"),
              skip && skipMessage(place, reason.key, reason.position, skip.outcome),
            ]}
          />
        </Notice>
      );
    }
    case "cancel": {
      const wait = waitOf(reason.command_id);
      const offers = (wanted: RemedyAction) => wait?.remedies.some(({ action }) => action === wanted);
      return (
        <Notice tone="bad">
          <p class="lead">
            It is stuck: <Message text={reason.why} />.
          </p>
          <p>
            {offers("retry_saga") ? wait?.advice : "It continues only after an event or a signal, or if you cancel it."}
          </p>
          <CauseDetails of={{ since: wait?.since }} />
          <Actions of={[offers("retry_saga") && actions.retry, actions.cancel]} suggested />
        </Notice>
      );
    }
    case "work": {
      // Only the timeline says that a work item is a read.
      const request = timeline?.steps.flatMap((step) => step.requests).find(({ id }) => id === reason.command_id);
      return (
        <WorkReason
          tenant={tenant}
          work={reason}
          wait={waitOf(reason.command_id)}
          read={request?.read}
          isFinished={instance.status in ENDINGS}
        />
      );
    }
    case "timer":
      return <TimerReason tenant={tenant} timer={reason} />;
    case "event":
    case "signal":
    case "schedule":
      return null;
  }
}

function triggerName(reason: WaitsFor): string[] {
  if (reason.kind === "event") return [`${reason.aggregate}.${reason.event}`];
  if (reason.kind === "signal") return [`signal.${reason.signal}`];
  return reason.kind === "schedule" ? [`schedule.${reason.schedule}`] : [];
}

export function Why({ instance, timeline }: { instance: Instance; timeline?: Timeline }) {
  const { status, intervention, waits_for, still_open } = instance;
  const messages = waits_for.flatMap(triggerName);
  const isBlocked = waits_for.some(({ kind }) => kind === "operator");
  // The response of a step can be the dead letter itself. The step is then no reason of its own.
  const isBlockedStep = (reason: WaitsFor) =>
    isBlocked && reason.kind === "work" && reason.effect?.stage !== "parked" && reason.effect?.stage !== "open";
  const hold = instance.causes?.find(({ cause }) => cause === "recovery" || cause === "not_rebuilt");
  if (hold?.cause === "not_rebuilt") return <Hold instance={instance} wait={hold} />;

  const isHeldStep = (reason: WaitsFor) => reason.kind === "work" && reason.command_id === hold?.command_id;
  const reasons = [...waits_for, ...still_open].filter(
    (reason) => triggerName(reason).length === 0 && !isBlockedStep(reason) && !isHeldStep(reason),
  );
  const signals = waits_for.map((reason) => reason.kind === "signal" && sagaActions(instance).signal(reason.signal));
  const list = <Message text={messages.map((name) => `\`${name}\``).join(", ")} />;
  return (
    <section aria-label="What it waits for">
      {status in ENDINGS && <Notice tone={status === "completed" ? "good" : "neutral"}>{ENDINGS[status]}</Notice>}
      {intervention && (
        <Notice tone="neutral">
          An operator {intervention.verb} it at <Time at={intervention.at} />: <bdi>{intervention.reason}</bdi>
        </Notice>
      )}
      {hold && <Hold instance={instance} wait={hold} />}
      {reasons.map((reason, at) => (
        <Reason key={at} instance={instance} timeline={timeline} reason={reason} />
      ))}
      {messages.length > 0 &&
        (reasons.length === 0 && !hold ? (
          <Notice tone="busy">
            <p class="lead">It waits for one of these messages: {list}.</p>
            <Actions of={signals} suggested />
          </Notice>
        ) : (
          <div class="also">
            <p class="quiet">Its manifest also reacts to {list}.</p>
            <Actions of={signals} />
          </div>
        ))}
      <Inbox instance={instance} />
      <Starts instance={instance} />
    </section>
  );
}
