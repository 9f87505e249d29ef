// What an operator can do with a schedule.

import { post } from "../api/http";
import { SCHEDULES, type Schedule } from "../api/types";
import { REASON, type Action, type Field } from "../components/Action";
import { count } from "../format";

interface Changed {
  changed: boolean;
  fell_due: number;
  missed: number;
  left: number;
  dropped: number;
}

export function scheduleActions({ schedule, tenant_id, paused, backfill }: Schedule): Action[] {
  const target = { tenant: tenant_id };
  const action = (
    verb: string,
    label: string,
    description: string,
    fields: Field[],
    result: (changed: Changed) => string,
  ): Action => {
    const body = (value: (name: string) => string) => Object.fromEntries(fields.map(({ name }) => [name, value(name)]));
    return {
      label,
      description: `${schedule}: ${description}`,
      fields,
      target,
      rights: [`schedule.${verb.replace("stop-", "")}`],
      command: (value) => ({ verb: `schedule ${verb}`, arguments: [schedule], options: body(value) }),
      run: async (value, idempotencyKey) => {
        const answer = await post<Changed>([...SCHEDULES, schedule, verb], body(value), { ...target, idempotencyKey });
        return answer.changed ? result(answer) : "Nothing has changed.";
      },
    };
  };
  const time = (name: string, label: string): Field => ({ name, label, kind: "text", isRequired: true });
  const range = [time("from", "From (such as 2026-12-24T00:00:00Z)"), time("to", "To (inclusive)"), REASON];
  return [
    paused
      ? action(
          "resume",
          "Resume",
          "it continues, and catches up as its manifest says.",
          [],
          ({ fell_due, missed }) => `It is active. Due during the pause: ${fell_due}; missed: ${missed}.`,
        )
      : action("pause", "Pause", "no occurrence fires until you resume it.", [REASON], () => "It is paused."),
    action("trigger", "Trigger", "one additional occurrence fires now.", [REASON], () => "The occurrence has fired."),
    backfill
      ? action(
          "stop-backfill",
          "Stop backfill",
          "the rest of the backfill is dropped.",
          [REASON],
          ({ dropped }) => `Dropped: ${count(dropped, "occurrence")}.`,
        )
      : action(
          "backfill",
          "Backfill",
          "all occurrences of a past period fire, also those that fired before.",
          range,
          ({ left }) => `The backfill has started, with ${count(left, "occurrence")} left.`,
        ),
  ];
}
