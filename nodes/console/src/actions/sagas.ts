// What an operator can do with a saga instance.

import { get, post } from "../api/http";
import { withPayload } from "../api/json";
import { SAGAS, type Instance } from "../api/types";
import { REASON, type Action, type Field } from "../components/Action";
import { count } from "../format";
import { describeDryRun, STEP_FIELDS, stepBody, stepOptions, type Restarted } from "./restarts";

/** The switch that a verb has, if it has one. Its name is that of the field in the request. */
const SWITCHES: Partial<Record<string, Field>> = {
  migrate: { name: "force", label: "Even if its state or its steps may mean something else", kind: "switch" },
  resume: { name: "keep_hold", label: "Only end the pause, and send no work that a recovery holds", kind: "switch" },
  kill: { name: "earlier_runs", label: "Only drop the held work of earlier runs", kind: "switch" },
};

interface Changed {
  status: string;
  paused: boolean;
  changed: boolean;
}

interface Migration {
  obstacle: string | null;
  complete: boolean;
  comparison: { differences: unknown[] };
  different_state: string[];
}

function describeMigration({ obstacle, complete, comparison, different_state }: Migration): string {
  if (obstacle) return `The migration would be refused: ${obstacle}`;
  const differences = comparison.differences.length;
  return [
    differences > 0
      ? `The current manifest would have decided differently in ${count(differences, "step")}. \`saga migrate --dry-run\` lists them.`
      : "The current manifest would have decided the same so far.",
    complete ? "" : "Only a part of the history was compared.",
    different_state.length > 0 ? `It expects other values in ${different_state.join(", ")}.` : "",
  ].join(" ");
}

/** What the instance has done by now, and what becomes of that. */
async function describeWork(instance: Promise<Instance>, fateOfDone: string): Promise<string> {
  const { works, earlier_works } = await instance;
  const named = (...states: string[]) =>
    [...new Set(works.filter(({ state }) => states.includes(state)).map(({ name }) => name))].join(", ") || "none";
  const earlier = earlier_works > 0 ? ` Not listed: ${count(earlier_works, "earlier step")}.` : "";
  return `${fateOfDone}: ${named("done", "in_doubt")}. Steps in flight: ${named("in_flight")}.${earlier}`;
}

export function sagaActions({ tenant_id, saga, correlation, restarts, paused, causes }: Instance) {
  const [path, target, name] = [[...SAGAS, saga, correlation], { tenant: tenant_id }, `${saga} ${correlation}`];
  const send = (verb: string, body: object) => post<Changed>([...path, verb], body, target);
  const restart = (body: object) => post<Restarted>([...path, "restart"], { restarts, ...body }, target);
  const change = (verb: string, label: string, description: string, body: Record<string, number> = {}): Action => {
    const hasReason = verb !== "resume";
    const isHeld = causes?.some(({ cause }) => cause === "recovery");
    const isUseless = (verb === "kill" && !isHeld) || (verb === "resume" && !paused);
    const option = isUseless ? undefined : SWITCHES[verb];
    return {
      label,
      description,
      target,
      rights: [`saga.${verb}`],
      fields: [...(hasReason ? [REASON] : []), ...(option ? [option] : [])],
      command: (value) => ({
        verb: `saga ${verb}`,
        arguments: [saga, correlation],
        options: {
          ...body,
          ...(option && { [option.name.replace("_", "-")]: !!value(option.name) }),
          reason: hasReason && value("reason"),
        },
      }),
      run: async (value) => {
        const fields = option && value(option.name) ? { ...body, [option.name]: true } : body;
        const { status, paused, changed } = await send(
          verb,
          hasReason ? { ...fields, reason: value("reason") } : fields,
        );
        return `${name} is ${paused ? "paused" : status}.${changed ? "" : " Nothing has changed."}`;
      },
    };
  };
  return {
    pause: change(
      "pause",
      "Pause",
      `Messages for ${name} are held until you resume it. Requested work is still carried out.`,
    ),
    resume: change("resume", "Resume", `${name} continues, first with the messages that were held.`),
    cancel: {
      ...change(
        "cancel",
        "Cancel instance",
        `${name} compensates its steps, the last one first. An aggregate that no compensation changes stays as it is. This cannot be undone.`,
      ),
      isDestructive: true,
      preview: () => describeWork(get(path, target), "Steps that are undone if they have a compensation"),
    },
    kill: {
      ...change(
        "kill",
        "Kill",
        `${name} ends at once, and nothing is compensated. Requested work is still carried out.`,
      ),
      isDestructive: true,
      preview: () => describeWork(get(path, target), "Steps that stay done"),
    },
    migrate: (mayPreview: boolean): Action => ({
      ...change("migrate", "Migrate", `${name} uses the current manifest from now on. It keeps its state.`),
      preview: mayPreview ? () => get<Migration>([...path, "migration"], target).then(describeMigration) : undefined,
    }),
    retry: {
      ...change(
        "retry",
        "Retry",
        `${name} reacts again to the failure that it did not handle, by the current manifest. Correct and deploy the manifest first.`,
      ),
      rights: ["saga.migrate"],
    },
    restart: {
      ...change(
        "restart",
        "Restart",
        `${name} starts again with its first event, and repeats all its commands and effects.`,
        { restarts },
      ),
      isDestructive: true,
      preview: () => restart({ reason: "dry run", dry_run: true }).then(describeDryRun),
    },
    restartFromStep: {
      label: "Restart from a step",
      option: "--from",
      description: `${name} keeps its earlier results, and requests the step again by the current manifest.`,
      target,
      rights: ["saga.restart"],
      isDestructive: true,
      fields: [...STEP_FIELDS, REASON],
      previewNeeds: STEP_FIELDS,
      preview: (value) => restart({ ...stepBody(value), reason: "dry run", dry_run: true }).then(describeDryRun),
      command: (value) => ({
        verb: "saga restart",
        arguments: [saga, correlation],
        options: { ...stepOptions(value), restarts, reason: value("reason") },
      }),
      run: async (value) => {
        const { status, changed } = await restart({ ...stepBody(value), reason: value("reason") });
        return `${name} is ${status}.${changed ? "" : " Nothing has changed."}`;
      },
    } satisfies Action,
    signal: (signal: string): Action => ({
      label: `Send ${signal}`,
      description: `${name} receives the signal \`${signal}\`.`,
      target,
      rights: ["saga.signal"],
      fields: [{ name: "payload", label: "Payload (JSON, optional)", kind: "json" }],
      command: (value) => ({
        verb: "saga signal",
        arguments: [saga, correlation, signal],
        options: { payload: value("payload") || undefined },
      }),
      run: async (value, idempotencyKey) => {
        await post([...path, "signals", signal], withPayload({}, value("payload")), { ...target, idempotencyKey });
        return "The signal is stored. The timeline shows when the instance has reacted.";
      },
    }),
  };
}
