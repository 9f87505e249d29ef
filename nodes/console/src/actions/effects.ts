// What an operator can do with an effect.

import { post } from "../api/http";
import { withPayload } from "../api/json";
import { EFFECTS, type AwaitedEffect } from "../api/types";
import { REASON, type Action, type Field } from "../components/Action";
import { count } from "../format";

interface Changed {
  outcome: string | null;
  changed: boolean;
  warning: string | null;
}

const MAY_REPEAT: Field = {
  name: "may_repeat",
  label: "Call it again even if its manifest says at most once (may_repeat)",
  kind: "switch",
};

export function effectActions(tenant: string, id: string, { effect, stage, ambiguous }: AwaitedEffect): Action[] {
  const target = { tenant };
  const send = async (verb: string, body: object | string) => {
    const { outcome, changed, warning } = await post<Changed>([...EFFECTS, id, verb], body, target);
    const result = outcome
      ? `The effect counts as ${outcome}.`
      : "The effect is open again. The page shows how it ends.";
    return `${changed ? result : "Nothing has changed."} ${warning ? `Warning: ${warning}` : ""}`;
  };
  const doubt =
    ambiguous > 0
      ? ` The service may have carried out ${count(ambiguous, "attempt")} that had no definite response.`
      : "";
  const retry: Action = {
    label: "Retry",
    description: `\`${effect}\` is called again, with the same idempotency key.${doubt}`,
    target,
    rights: ["effect.retry"],
    fields: ambiguous > 0 ? [REASON, MAY_REPEAT] : [REASON],
    command: (value) => ({
      verb: "effect retry",
      arguments: [id],
      options: { "may-repeat": !!value("may_repeat"), reason: value("reason") },
    }),
    run: (value) => send("retry", { reason: value("reason"), may_repeat: !!value("may_repeat") }),
  };
  const settle: Action = {
    label: "Settle",
    description: `\`${effect}\` is not called again, and its saga receives your outcome. First ask the service what it has done.${doubt}`,
    target,
    rights: ["effect.settle"],
    isDestructive: true,
    fields: [
      { name: "outcome", label: "Outcome", kind: "choice", choices: ["succeeded", "failed"], isRequired: true },
      { name: "payload", label: "Response for the saga (JSON, optional)", kind: "json" },
      REASON,
    ],
    command: (value) => ({
      verb: "effect settle",
      arguments: [id, value("outcome")],
      options: { payload: value("payload") || undefined, reason: value("reason") },
    }),
    run: async (value) =>
      send("settle", withPayload({ outcome: value("outcome"), reason: value("reason") }, value("payload"))),
  };
  return { parked: [retry, settle], open: [settle], settled: [] }[stage];
}
