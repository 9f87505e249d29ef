// What only `dev` allows: to move the clock, and to act as a user.

import { ApiError, get, post } from "../api/http";
import type { Caller } from "../api/types";
import type { Action, Values } from "../components/Action";
import { formatTime } from "../format";
import { actAs, timeZone } from "../store";

interface ClockReport {
  now: string;
  next: { at: string; what: string } | null;
  unfinished: { target: string; waits_for: string } | null;
}

const CLOCK = ["admin", "clock"];
/** The developer moves the clock, also while they act as a user. */
const AS_DEVELOPER = { actAs: {} };
/** Each takes three seconds, and the dialog cannot be closed meanwhile. */
const REQUESTS_MAX = 10;

const isUtc = () => timeZone.value === "utc";

function describe({ now, next, unfinished }: ClockReport): string {
  const time = `It is ${formatTime(now, isUtc())}.`;
  if (unfinished) return `${time} The clock has stopped before its target: it waits for ${unfinished.waits_for}.`;
  return next
    ? `${time} Next is the ${next.what}, at ${formatTime(next.at, isUtc())}.`
    : `${time} No timer is pending.`;
}

function explainMissingClock(error: Error): never {
  const isMissing = error instanceof ApiError && error.status === 404;
  throw isMissing ? new Error("The clock can be moved only with the built-in server.") : error;
}

/** A time without an offset is in the zone in which the console shows times. */
function moveOf(value: Values): { by?: string; to?: string } {
  const text = value("move").trim() || "next";
  const [, date, time = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d)?))?$/.exec(text) ?? [];
  if (date) return { to: new Date(`${date}T${time}${isUtc() ? "Z" : ""}`).toJSON() ?? text };
  return text === "next" || /^\d{4}-/.test(text) ? { to: text } : { by: text };
}

export const moveClock: Action = {
  label: "Move the clock",
  description: "Timers, schedules and leases on the way happen in order. The clock cannot go back.",
  target: {},
  rights: [],
  preview: () => get<ClockReport>(CLOCK, AS_DEVELOPER).then(describe, explainMissingClock),
  fields: [{ name: "move", label: "A duration such as 7d, or a time. Empty: to the next timer", kind: "text" }],
  command: (value) => ({ verb: "clock advance", arguments: [moveOf(value).by], options: { to: moveOf(value).to } }),
  run: async (value) => {
    let report = await post<ClockReport>(CLOCK, moveOf(value), AS_DEVELOPER).catch(explainMissingClock);
    for (let requests = 1; report.unfinished && requests < REQUESTS_MAX; requests++) {
      report = await post<ClockReport>(CLOCK, { resume: report.unfinished.target }, AS_DEVELOPER);
    }
    return describe(report);
  },
};

export function actAsUser(known: string[]): Action {
  const userOf = (value: Values) => ({
    as: known.filter((role) => value(`role ${role}`)).join(","),
    user: value("user").trim() || undefined,
    claims: value("claims").trim() || undefined,
  });
  return {
    label: "Act as a user",
    description: "The access rules of these roles apply to everything in this tab.",
    target: {},
    rights: [],
    fields: [
      ...known.map((role) => ({ name: `role ${role}`, label: role, kind: "switch" as const })),
      { name: "user", label: "User: an id such as ann, or a whole name such as key:ann", kind: "text" },
      { name: "claims", label: "Claims (JSON, optional)", kind: "json" },
    ],
    command: (value) => ({ verb: "query VIEW", options: userOf(value) }),
    run: async (value) => {
      const user = userOf(value);
      if (!user.as) throw new Error("Choose at least one role.");
      const { caller } = await get<Caller>(["me"], { actAs: user });
      actAs.set(JSON.stringify(user));
      return `You act as ${caller}.`;
    },
  };
}
