// Finds what one message of an aggregate has caused, from later events and from the timelines of saga instances.
//
//   message ─► step of an instance ─► command ─► message ─► …
//      └► views         ├─► effect or read ─► next step
//                       └─► step of a child ─► … ─► its last step ─► next step
//
// An arrow needs a matching id or version. Nothing is connected because it happened at the same time.

import { subjectOf } from "./api/deadLetters";
import { isIgnored } from "./api/types";
import type { EventRecord, Graph, InstanceKey, Relative, Step, ViewVersion, WorkRequest } from "./api/types";
import { rowFilter } from "./format";
import type { Parameters } from "./route";

export const BOXES_MAX = 300;

/** The columns are those of the application's diagram. */
const [VIEWS, AGGREGATES, SAGAS, EFFECTS] = [0, 1, 2, 3];

const ENDINGS = ["completed", "compensated", "killed"];

export interface Known {
  events: EventRecord[];
  instances: { key: InstanceKey; steps: Step[] }[];
  versions: ViewVersion[];
  /** The blocked keys of the projection nodes. */
  blocked: string[];
  graph?: Graph;
}

export interface Consequence {
  column: number;
  row: number;
  caption: string;
  name: string;
  link: [string, Parameters];
  isFailed?: boolean;
}

type Instance = Known["instances"][number];

/** `missing` has the parents and children that the graph leads to, and that are not among the instances. */
export function findConsequences(first: EventRecord, { events, instances, versions, blocked, graph }: Known) {
  const [boxes, edges] = [[] as Consequence[], [] as { from: number; to: number }[]];
  const [positions, freeRows, queue] = [new Map<unknown, number>(), [0, 0, 0, 0], [] as (() => void)[]];
  const missing = new Map<string, Relative>();

  function findRelative({ saga, id }: Relative): Instance | undefined {
    const found = instances.find(({ key }) => key.saga === saga && key.correlation === id);
    if (!found) missing.set(`${saga} ${id}`, { saga, id });
    return found;
  }

  /** Adds a box once, with an arrow from its cause. `follow` adds what the box has caused. */
  function add(
    identity: unknown,
    cause: number | undefined,
    box: Omit<Consequence, "row">,
    follow?: (at: number) => void,
  ) {
    if (!positions.has(identity) && boxes.length < BOXES_MAX) {
      const row = Math.max(boxes[cause ?? -1]?.row ?? 0, freeRows[box.column] ?? 0);
      const at = boxes.push({ ...box, row }) - 1;
      freeRows[box.column] = row + 1;
      positions.set(identity, at);
      if (follow) queue.push(() => follow(at));
    }
    const to = positions.get(identity);
    if (cause !== undefined && to !== undefined) edges.push({ from: cause, to });
  }

  function addMessage(record: EventRecord, cause?: number, next?: (at: number) => void) {
    const { aggregate, id } = record;
    const types = record.kind === "events" ? record.events.map((event) => event.event_type) : [];
    const name = record.kind === "refused" ? `refused: ${record.code}` : types.join(", ") || record.kind;
    const link: Consequence["link"] = ["aggregate", { type: aggregate, id }];
    add(
      record.seq,
      cause,
      { column: AGGREGATES, caption: `${aggregate} ${id}`, name, link, isFailed: record.kind === "refused" },
      (at) => {
        next?.(at);
        if (record.kind !== "events") return;
        for (const instance of instances) {
          const isOwn = ({ kind, event }: Step) => {
            const offset = (event?.version ?? 0) - record.version;
            return (
              kind === "event" &&
              event?.aggregate_type === aggregate &&
              event.aggregate_id === id &&
              offset >= 0 &&
              offset < types.length
            );
          };
          instance.steps.filter(isOwn).forEach((step) => addStep(instance, step, at));
        }
        viewsOf(graph, aggregate, types).forEach((view) => addView(view, record, at));
      },
    );
  }

  function addView(view: string, { aggregate, id }: EventRecord, cause: number) {
    const serving = versions.filter((version) => version.view === view && version.state === "serving");
    const isOwn = (key: string) => subjectOf(key)?.name === aggregate && subjectOf(key)?.id === id;
    const isBlocked = serving.some(({ consumer }) =>
      blocked.some((key) => key.startsWith(`deadletter:source:${consumer}:`) && isOwn(key)),
    );
    const isBehind = serving.some(({ lag_messages }) => lag_messages !== 0);
    const state = isBlocked ? ", blocked" : isBehind ? ", behind" : serving.length > 0 ? ", up to date" : "";
    add(`${view} ${isBlocked}`, cause, {
      column: VIEWS,
      caption: `view${state}`,
      name: view,
      link: ["view", { view }],
      isFailed: isBlocked,
    });
  }

  function addStep(instance: Instance, step: Step, cause: number) {
    const { key, steps } = instance;
    const result = isIgnored(step) ? "ignored" : step.status;
    const caption = `${key.saga} ${key.correlation}${result ? `: ${result}` : ""}`;
    const link: Consequence["link"] = ["saga", { saga: key.saga, id: key.correlation }];
    add(step, cause, { column: SAGAS, caption, name: step.name, link, isFailed: step.failed }, (at) => {
      step.requests.forEach((request) => addWork(instance, request, at));
      const later = steps.slice(steps.indexOf(step) + 1);
      const fired = Object.keys(step.timers).map((timer) => later.find(({ name }) => name === `${timer}.fired`));
      for (const next of [later[0]?.kind === "compensation" ? later[0] : undefined, ...fired]) {
        if (next) addStep(instance, next, at);
      }
      if (step.status === "compensating") cancelChildren(steps.slice(0, steps.indexOf(step) + 1), at);
      if (step === steps.find(({ status }) => ENDINGS.includes(status ?? ""))) returnToParent(steps, at);
    });
  }

  /** Adds the step in which a child has received this message of its parent. Returns whether there is one. */
  function addStepOfChild({ id, child }: WorkRequest, message: string, cause: number): boolean {
    const instance = child && findRelative(child);
    const step = instance?.steps.find(
      ({ name, detail, event }) => name === message && detail === null && event?.parent?.command_id === id,
    );
    if (instance && step) addStep(instance, step, cause);
    return step !== undefined;
  }

  function cancelChildren(steps: Step[], cause: number) {
    const open = steps.flatMap((step) => step.requests).filter(({ id }) => !outcomeOf(steps, id));
    open.forEach((request) => addStepOfChild(request, "parent.cancelled", cause));
  }

  function returnToParent(stepsOfChild: Step[], cause: number) {
    const parent = stepsOfChild[0]?.event?.parent;
    const instance = parent && findRelative(parent);
    const outcome = instance && outcomeOf(instance.steps, parent.command_id);
    if (outcome) addStep(instance, outcome, cause);
  }

  function addWork(instance: Instance, request: WorkRequest, cause: number) {
    const { id, command, effect, saga, child, read } = request;
    if (addStepOfChild(request, "parent.started", cause)) return;
    const own = instance.steps.filter((step) => id !== null && step.work_id === id);
    const outcome = outcomeOf(own, id);
    const next = (at: number) => outcome && addStep(instance, outcome, at);
    const record = events.find((record) => id !== null && "command_id" in record && record.command_id === id);
    if (record) return addMessage(record, cause, next);
    const isFailed = (outcome ?? own.at(-1))?.failed;
    const state = outcome ? `, ${outcome.name.split(".").at(-1)}` : isFailed ? ", an attempt has failed" : "";
    if (command) {
      const link: Consequence["link"] = ["aggregate", { type: command.aggregate, id: command.id }];
      add(
        request,
        cause,
        {
          column: AGGREGATES,
          caption: `${command.aggregate} ${command.id}${state}`,
          name: `command ${command.name}`,
          link,
          isFailed,
        },
        next,
      );
    } else if (effect) {
      const link: Consequence["link"] = id === null ? ["effects", { effect: effect.name }] : ["effect", { id }];
      add(request, cause, { column: EFFECTS, caption: `effect${state}`, name: effect.name, link, isFailed }, next);
    } else if (read) {
      const [name, link]: [string, Consequence["link"]] =
        "view" in read
          ? [read.view, ["view", { view: read.view, filter: rowFilter(read.id) }]]
          : [read.aggregate, ["aggregate", { type: read.aggregate, id: read.id }]];
      add(
        request,
        cause,
        { column: EFFECTS, caption: `read${state}`, name: `${name} ${read.id}`, link, isFailed },
        next,
      );
    } else if (saga) {
      // The child has not started, or its steps are unknown.
      const link: Consequence["link"] = child ? ["saga", { ...child }] : ["sagas", { saga: saga.name }];
      add(request, cause, { column: EFFECTS, caption: `child saga${state}`, name: saga.name, link, isFailed }, next);
    }
  }

  addMessage(first);
  // The loop also reaches what is added while it runs, so causes come before their consequences.
  for (const follow of queue) follow();
  return { boxes, edges, missing: [...missing.values()] };
}

function outcomeOf(steps: Step[], workId: string | null): Step | undefined {
  return steps.find(({ kind, work_id }) => kind === "outcome" && workId !== null && work_id === workId);
}

/** The views that read one of these events. */
function viewsOf(graph: Graph | undefined, aggregate: string | null, types: string[]): Set<string> {
  const pairs = (graph?.edges ?? []).map(({ from, to }) => [graph?.boxes[from], graph?.boxes[to]]);
  return new Set(
    pairs.flatMap(([from, to]) =>
      to?.kind === "view" && from?.aggregate === aggregate && types.includes(from.name) ? [to.name] : [],
    ),
  );
}
