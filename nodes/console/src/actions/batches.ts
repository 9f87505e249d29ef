// Actions for many instances or effects. The dialog shows a dry run, and the action is then applied to exactly its items.

import { batches, hasEnded, LIST_RIGHTS, loadBatch, pathOf } from "../api/batches";
import type { Batch, BatchItem, BatchKind } from "../api/batches";
import { get, post, unless } from "../api/http";
import { withPayload } from "../api/json";
import { REASON, type Action, type Field, type Values } from "../components/Action";
import { count, formatNumber, type CommandLine } from "../format";
import { navigate, type Parameters } from "../route";
import { STEP_FIELDS, stepBody, stepOptions } from "./restarts";

const POLL_MS = 250;

const RATE: Field = {
  name: "rate",
  label: "Items in a second (1 to 10000)",
  kind: "text",
  initial: "500",
  isRequired: true,
};
const PAYLOAD: Field = { name: "payload", label: "Payload (JSON, optional)", kind: "json" };
const MAY_REPEAT: Field = {
  name: "may_repeat",
  label: "Also retry calls that the service may carry out twice (may_repeat)",
  kind: "switch",
};

/** Which items a batch is for. There is one batch for each tenant that has some. */
export interface BatchSelection {
  tenants: string[];
  /** As the API has it. */
  filter: Parameters;
  /** The same as options of the command line. */
  options: CommandLine["options"];
}

interface Verb {
  kind: BatchKind;
  /** The last part of its route, and its name after `cloudlysis batch`. */
  action: string;
  right: string;
  label: string;
  description: string;
  isDestructive?: boolean;
  /** Fields that its dry run does without. */
  switches?: Field[];
  /** The values that its dry run needs. */
  input?: {
    fields: Field[];
    argument?: (value: Values) => string;
    options?: (value: Values) => CommandLine["options"];
    body: (value: Values) => object;
  };
  option?: string;
}

async function waitForEnd(started: Batch): Promise<Batch> {
  let batch = started;
  while (!hasEnded(batch)) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    batch = await loadBatch(batch.batch, batch.tenant_id);
  }
  return batch;
}

async function describeDryRuns(dryRuns: Batch[], noun: string): Promise<string> {
  const sum = (field: "items" | "done" | "refused") => dryRuns.reduce((total, batch) => total + batch[field], 0);
  const summary = `Selected: ${count(sum("items"), noun)}. The action would change ${formatNumber(sum("done"))} of them.`;

  const withRefusal = dryRuns.find(({ refused }) => refused > 0);
  if (!withRefusal) return summary;

  const options = { tenant: withRefusal.tenant_id, query: { outcome: "refused", limit: 1 } };
  const { items } = await get<{ items: BatchItem[] }>(pathOf(withRefusal.batch, "items"), options);
  const example = items[0]?.detail ? ` For example: ${items[0].detail}` : "";
  return `${summary} Refused: ${formatNumber(sum("refused"))}.${example}`;
}

function batchAction(verb: Verb, { tenants, filter, options }: BatchSelection): Action {
  const { kind, action, input } = verb;
  const noun = kind === "sagas" ? "instance" : "effect";
  const only = tenants.length === 1 ? tenants[0] : undefined;
  const hasFilter = Object.values(filter).some((value) => value != null);
  const byFilter = hasFilter ? { filter } : { all: true };

  /** Starts the batches one after the other. A tenant without matching items gets none. */
  const start = async (bodies: [string, object | string][], idempotencyKey?: string) => {
    const started: Batch[] = [];
    for (const [tenant, body] of bodies) {
      const batch = await unless([404], post<Batch>(batches(kind, action), body, { tenant, idempotencyKey }));
      if (batch) started.push(batch);
    }
    return started;
  };

  let dryRuns: Promise<Batch[]> | undefined;
  const preview = async (value: Values) => {
    const body = withPayload({ ...input?.body(value), ...byFilter, dry_run: true }, value("payload"));
    const started = start(tenants.map((tenant) => [tenant, body]));
    dryRuns = started.then((all) => Promise.all(all.map(waitForEnd)));
    return describeDryRuns(await dryRuns, noun);
  };

  const run = async (value: Values, key: string) => {
    if (!/^\d{1,9}$/.test(value("rate").trim())) throw new Error("Items in a second: expected an integer.");
    const common = {
      ...input?.body(value),
      may_repeat: value("may_repeat") ? true : undefined,
      reason: value("reason"),
      per_second: Number(value("rate")),
    };
    const body = (selection: object) => withPayload({ ...common, ...selection }, value("payload"));

    const frozen = (await dryRuns) ?? [];
    const started = await start(
      frozen.map(({ tenant_id, batch }) => [tenant_id, body({ batch })]),
      key,
    );

    const [first, second] = started;
    if (!first) return `No ${noun} matches.`;
    if (second) navigate("batches");
    else navigate("batch", { tenant: first.tenant_id, id: first.batch });
    return "The runner has started. The page shows the progress, and the result for each item.";
  };

  return {
    label: verb.label,
    option: verb.option,
    description: verb.description,
    target: { tenant: only },
    rights: [verb.right, LIST_RIGHTS[kind]],
    isDestructive: verb.isDestructive,
    fields: [...(input?.fields ?? []), RATE, REASON, ...(verb.switches ?? [])],
    preview,
    previewNeeds: input?.fields,
    command: (value) => ({
      verb: `batch ${action}`,
      arguments: [input?.argument?.(value)],
      options: {
        ...options,
        ...input?.options?.(value),
        all: !hasFilter,
        "all-tenants": only === undefined,
        payload: value("payload") || undefined,
        "may-repeat": !!value("may_repeat"),
        "per-second": value("rate"),
        reason: value("reason"),
      },
    }),
    run,
  };
}

export function instanceBatches(selection: BatchSelection) {
  const of = (action: string, label: string, description: string, more: Partial<Verb> = {}) =>
    batchAction({ kind: "sagas", action, right: `saga.${action}`, label, description, ...more }, selection);
  const destructive = { isDestructive: true };

  return {
    retry: of(
      "retry-stuck",
      "Retry all",
      "Each stuck instance reacts again to the failure that it did not handle, by the current manifest. Correct and deploy the manifest first.",
      { right: "saga.migrate" },
    ),
    migrate: of("migrate", "Migrate all", "Each instance uses the current manifest from now on. It keeps its state."),
    pause: of("pause", "Pause all", "Messages for each instance are held until you resume it."),
    resume: of("resume", "Resume all", "Each instance continues, first with the messages that were held."),
    cancel: of("cancel", "Cancel all", "Each instance compensates its steps. This cannot be undone.", destructive),
    kill: of("kill", "Kill all", "Each instance ends at once, and nothing is compensated.", destructive),
    restart: of(
      "restart",
      "Restart all",
      "Each instance starts again with its first event, and repeats all its commands and effects.",
      destructive,
    ),
    restartFromStep: of(
      "restart",
      "Restart all from a step",
      "Each instance keeps its earlier results, and requests the step again by the current manifest.",
      { ...destructive, option: "--from", input: { fields: STEP_FIELDS, options: stepOptions, body: stepBody } },
    ),
    signal: (choices: string[]) =>
      of("signal", "Signal all", "Each instance receives the signal once.", {
        input: {
          fields: [{ name: "signal", label: "Signal", kind: "choice", choices, isRequired: true }, PAYLOAD],
          argument: (value) => value("signal"),
          body: (value) => ({ signal: value("signal") }),
        },
      }),
  };
}

/** Without `stage`, they are for open and parked effects. */
export function effectBatches(tenants: string[], filter: { effect?: string; stage?: string }) {
  const selection = { tenants, filter, options: filter };
  const outcome: Field = {
    name: "outcome",
    label: "Outcome",
    kind: "choice",
    choices: ["succeeded", "failed"],
    isRequired: true,
  };

  const retry: Verb = {
    kind: "effects",
    action: "retry",
    right: "effect.retry",
    label: "Retry all",
    description: "Each effect is called now, with the same idempotency key. Repair its service first.",
    switches: filter.stage === "open" ? [] : [MAY_REPEAT],
  };
  const settle: Verb = {
    kind: "effects",
    action: "settle",
    right: "effect.settle",
    label: "Settle all",
    description:
      "No effect is called again, and each saga receives your outcome. First ask the service what it has done.",
    isDestructive: true,
    input: {
      fields: [outcome, PAYLOAD],
      argument: (value) => value("outcome"),
      body: (value) => ({ outcome: value("outcome") }),
    },
  };
  return { retry: batchAction(retry, selection), settle: batchAction(settle, selection) };
}

export function stopBatch({ batch, tenant_id: tenant }: Batch): Action {
  return {
    label: "Stop",
    description: "The remaining items stay as they are. Nothing is undone.",
    target: { tenant },
    rights: ["batch.stop"],
    command: () => ({ verb: "batch stop", arguments: [batch] }),
    run: async () => {
      await post(pathOf(batch, "stop"), {}, { tenant });
      return "The batch has ended.";
    },
  };
}
