// How far an instance has come with one step or timer. The diagram and the time axis show the same words and colours.

import type { Instance, Work } from "./api/types";
import type { IconName } from "./components/Icon";
import type { Tone } from "./components/values";
import type { Span } from "./spans";

export interface Progress {
  word: string;
  tone: Tone;
  icon: IconName;
  /** The instance waits for it now. */
  isOpen: boolean;
}

const ended = (word: string, tone: Tone, icon: IconName = tone): Progress => ({ word, tone, icon, isOpen: false });
const open = (word: string, tone: Tone): Progress => ({ word, tone, icon: tone, isOpen: true });

export const NOT_REACHED = ended("not reached", "neutral", "untouched");
export const RECEIVED = ended("received", "good", "message");
export const FAILED_MESSAGE = open("failed", "bad");
export const COMPLETED = ended("completed", "good");
export const COMPENSATED = ended("compensated", "neutral", "undone");

function ofWorkInFlight({ id }: Work, { waits_for, still_open, quarantined, causes }: Instance): Progress {
  if (causes?.some((wait) => wait.command_id === id && wait.cause === "child_saga" && wait.dead_letter))
    return open("blocked", "bad");

  const awaited = [...waits_for, ...still_open].find((reason) => reason.kind === "work" && reason.command_id === id);
  const effect = awaited?.kind === "work" ? awaited.effect : undefined;
  if (effect?.stage === "parked") return open("parked", "bad");
  if (effect?.stage === "open" && effect.held_by) return open("held", "warning");
  if (effect?.stage === "open") return effect.last ? open("retrying", "warning") : open("in flight", "busy");
  return quarantined ? open("blocked", "bad") : open("in flight", "busy");
}

export function progressOfWork(work: Work, instance: Instance): Progress {
  if (work.state === "in_flight") return ofWorkInFlight(work, instance);
  if (work.state === "in_doubt") return ended("in doubt", "warning");
  return work.state === "done" ? ended("done", "good") : ended("failed", "bad");
}

function ofTimer({ name, outcome }: Span, { waits_for, ended_at }: Instance): Progress {
  if (outcome === "fired") return ended(outcome, "good");
  if (outcome !== undefined || ended_at !== null) return ended(outcome ?? "cancelled", "neutral", "busy");

  // A full history can lack the step that has ended it.
  const timer = waits_for.filter((reason) => reason.kind === "timer").find((timer) => timer.name === name);
  if (!timer) return ended("ended", "neutral");
  return timer.overdue ? open("overdue", "warning") : open("waiting", "busy");
}

export function progressOf(span: Span, instance: Instance): Progress {
  if (span.kind === "timer") return ofTimer(span, instance);

  // The instance also knows the outcomes that came after it had finished. Its timeline does not.
  const work = instance.works.find(({ id }) => id === span.id);
  if (work) return progressOfWork(work, instance);
  if (span.outcome === undefined) return ended("ended", "neutral");
  return span.isFailed ? ended("failed", "bad") : ended("done", "good");
}
