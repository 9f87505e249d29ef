// The cause for which instances wait: its name, and its details.

import type { WaitCause } from "../api/sagas";
import { Facts, Id, Sign, Time, type Tone } from "./values";

/** The name and the severity of each cause. */
export const CAUSES: Record<WaitCause, [string, Tone]> = {
  dead_letter: ["dead letter", "warning"],
  not_rebuilt: ["not rebuilt", "bad"],
  recovery: ["held by a recovery", "warning"],
  stuck: ["stuck", "warning"],
  parked_effect: ["parked effect", "warning"],
  command_denied: ["command denied", "bad"],
  broker_unavailable: ["broker unavailable", "bad"],
  command_failing: ["command failing", "warning"],
  effect_unauthorized: ["credentials not accepted", "bad"],
  circuit_open: ["service failing", "bad"],
  effect_failing: ["call failing", "warning"],
  paused: ["paused", "neutral"],
  timer_overdue: ["timer overdue", "warning"],
  throttled: ["limits of the effect", "busy"],
  no_worker: ["a worker", "busy"],
  in_progress: ["its step", "busy"],
  child_saga: ["a child saga", "busy"],
  timer: ["a timer", "busy"],
  message: ["a message", "busy"],
};

export function CauseName({ cause }: { cause: WaitCause }) {
  // A runner of a later release can have more causes.
  const [name, tone] = CAUSES[cause] ?? [cause, "neutral"];
  if (tone === "busy") return <span class="quiet">{name}</span>;
  return (
    <span class={`status ${tone}`}>
      <Sign tone={tone} /> {name}
    </span>
  );
}

export interface Details {
  error?: string | null;
  since?: number | null;
  next_attempt_at?: number | null;
}

export function CauseDetails({ of: { error, since, next_attempt_at } }: { of: Details }) {
  return (
    <Facts
      of={{
        "Last error": error && <Id>{error}</Id>,
        Since: since && <Time at={since} />,
        "Next attempt": next_attempt_at && <Time at={next_attempt_at} />,
      }}
    />
  );
}
