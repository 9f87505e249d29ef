// The diagram of a saga: its messages, steps and timers in a grid, and which of them leads to which.
//
// It has what the manifest can do, and what the instance has done. So it is also right for an instance of an earlier
// manifest, and without the right `openapi`. The way of success comes first; below it are the compensations, and the
// steps that only follow a failure. Arrows run between the cells, so none crosses a box.

import { isIgnored, type Outline, type Reaction, type Step, type WorkRequest } from "./api/types";
import { splitTrigger } from "./spans";

export const BOX = { width: 112, height: 44 };
const GAP = { x: 21, y: 18 };
const MARGIN = 12;

export interface Part {
  kind: "message" | "step" | "timer" | "end";
  name: string;
  /** What a step calls, or which step it compensates. */
  caption?: string;
  x: number;
  y: number;
}

export interface Arrow {
  from: Part;
  to: Part;
  kind: "success" | "failure" | "compensation";
  /** The instance has gone this way. */
  isTaken: boolean;
}

export interface SagaDiagram {
  parts: Part[];
  arrows: Arrow[];
  width: number;
  height: number;
}

const MESSAGES = ["event", "signal", "schedule", "parent"];

/** Whether a step of the timeline is a message from outside the instance. */
export const isMessage = (step: Step) => MESSAGES.includes(step.kind) && !isIgnored(step);

/** Whether the trigger is this message, or the end of this step or timer. */
export function causes({ kind, name }: Part, trigger: string): boolean {
  if (kind === "message") return name === trigger;
  const [source, ending] = splitTrigger(trigger);
  return name === source && kind === (ending === "fired" ? "timer" : "step");
}

function targetOf({ command, effect, saga, read }: WorkRequest): string | undefined {
  if (read) return "view" in read ? read.view : read.aggregate;
  return command ? `${command.aggregate}.${command.name}` : (effect ?? saga)?.name;
}

/** The parts and the arrows, still without places. */
class Graph {
  readonly parts = new Map<string, Part>();
  readonly arrows: Arrow[] = [];
  readonly starts = new Set<Part>();

  part(kind: Part["kind"], name: string): Part {
    const part = this.parts.get(`${kind} ${name}`) ?? { kind, name, x: 0, y: 0 };
    this.parts.set(`${kind} ${name}`, part);
    return part;
  }

  connect(from: Part, to: Part, kind: Arrow["kind"], isTaken: boolean) {
    const known = this.arrows.find((arrow) => arrow.from === from && arrow.to === to && arrow.kind === kind);
    if (known) known.isTaken ||= isTaken;
    else this.arrows.push({ from, to, kind, isTaken });
  }

  addReaction({ trigger, kind, starts, steps, timers, completes }: Reaction, isTaken: boolean) {
    const targets = [
      ...steps.map((step) => this.part("step", step)),
      ...timers.map((timer) => this.part("timer", timer)),
      ...(completes ? [this.part("end", "end")] : []),
    ];
    if (targets.length === 0 && !starts) return;

    const [name, outcome] = splitTrigger(trigger);
    const isOwn = kind === "outcome" || kind === "timer";
    const source = isOwn ? this.part(kind === "timer" ? "timer" : "step", name) : this.part("message", trigger);
    const isFailure = kind === "outcome" && (outcome === "failed" || outcome === "refused");
    if (starts) this.starts.add(source);
    for (const target of targets) this.connect(source, target, isFailure ? "failure" : "success", isTaken);
  }

  addCompensation(undone: string, name: string, isTaken: boolean) {
    const part = this.part("step", name);
    part.caption = `compensates ${undone}`;
    this.connect(this.part("step", undone), part, "compensation", isTaken);
  }

  addOutline({ steps, reactions, compensations }: Outline) {
    for (const [name, target] of Object.entries(steps)) this.part("step", name).caption = target;
    for (const reaction of reactions) this.addReaction(reaction, false);
    for (const [undone, names] of Object.entries(compensations)) {
      for (const name of names) this.addCompensation(undone, name, false);
    }
  }

  addStep(step: Step, starts: boolean) {
    for (const request of step.requests) {
      this.part("step", request.name).caption ??= targetOf(request);
      if (request.undoes) this.addCompensation(request.undoes, request.name, true);
    }
    if (!isMessage(step) && step.kind !== "outcome" && step.kind !== "timer") return;

    const steps = step.requests.filter(({ undoes }) => !undoes).map(({ name }) => name);
    const timers = Object.keys(step.timers);
    const completes = step.status === "completed";
    this.addReaction({ trigger: step.name, kind: step.kind, starts, steps, timers, completes }, true);
  }
}

/** Gives each part its column. The map has the parts in the order in which they get their rows. */
function columnsOf({ parts, arrows, starts }: Graph): Map<Part, number> {
  const columns = new Map<Part, number>();
  const targets = (from: Part, kind: Arrow["kind"]) =>
    arrows.filter((arrow) => arrow.from === from && arrow.kind === kind).map(({ to }) => to);
  const nextColumn = () => Math.max(-1, ...[...columns].map(([{ kind }, column]) => (kind === "end" ? 0 : column))) + 1;

  // The loop also reaches what is added while it runs.
  const follow = (first: Part, column: number) => {
    if (columns.has(first)) return;

    const queue: [Part, number][] = [[first, column]];
    columns.set(first, column);
    for (const [part, column] of queue) {
      for (const target of targets(part, "success").filter((target) => !columns.has(target))) {
        columns.set(target, column + 1);
        queue.push([target, column + 1]);
      }
    }
  };
  for (const start of starts) follow(start, 0);

  // A later message continues the way, or stands before a part that is on it already.
  for (const message of [...parts.values()].filter(({ kind }) => kind === "message")) {
    const known = targets(message, "success").map((target) =>
      target.kind === "end" ? undefined : columns.get(target),
    );
    follow(message, known[0] === undefined ? nextColumn() : Math.max(known[0] - 1, 0));
  }

  // A compensation is below its step. What follows a failure is below the last step that can lead to it.
  const followBelow = (kind: Arrow["kind"]) => {
    const lastFirst = [...columns].sort(([, a], [, b]) => b - a);
    for (const [part, column] of lastFirst) targets(part, kind).forEach((target) => follow(target, column));
  };
  followBelow("compensation");
  followBelow("failure");
  for (const part of parts.values()) follow(part, nextColumn());

  const end = parts.get("end end");
  return end ? columns.set(end, nextColumn()) : columns;
}

/** The SVG path of an arrow. */
export function pathOf({ from, to }: Arrow): string {
  const isBelow = from.x === to.x && to.y - from.y === BOX.height + GAP.y;
  if (isBelow) return `M${from.x + BOX.width / 2} ${from.y + BOX.height}V${to.y}`;

  const start = `M${from.x + BOX.width} ${from.y + BOX.height / 2}`;
  const end = `V${to.y + BOX.height / 2}H${to.x}`;
  const isNext = to.x - from.x === BOX.width + GAP.x;
  if (isNext) return `${start}h${GAP.x / 3}${end}`;
  return `${start}h${GAP.x / 3}V${to.y - GAP.y / 2}H${to.x - GAP.x / 2}${end}`;
}

/** Moves the columns that do not fit below the others, like the words of a paragraph. */
function wrap(parts: Part[], widthMax: number) {
  const pitch = BOX.width + GAP.x;
  const columns = Math.floor(Math.max(0, ...parts.map(({ x }) => x)) / pitch) + 1;
  const columnsMax = Math.max(Math.floor((widthMax - 2 * MARGIN + GAP.x) / pitch), 2);
  // All lines have about the same length.
  const lineWidth = pitch * Math.ceil(columns / Math.ceil(columns / columnsMax));

  let top = MARGIN;
  for (let rest = parts; rest.length > 0;) {
    const line = rest.filter(({ x }) => x < lineWidth);
    rest = rest.filter(({ x }) => x >= lineWidth);
    for (const part of rest) part.x -= lineWidth;

    const shift = top - Math.min(...line.map(({ y }) => y));
    for (const part of line) part.y += shift;
    top = Math.max(top, ...line.map(({ y }) => y + BOX.height + 2 * GAP.y));
  }
}

/** `failed` is the trigger of a message that has arrived, but could not be applied. */
export function sagaDiagram(
  outline: Outline | undefined,
  steps: Step[],
  widthMax: number,
  failed?: string,
): SagaDiagram {
  const graph = new Graph();
  if (outline) graph.addOutline(outline);
  steps.forEach((step, at) => graph.addStep(step, at === 0));
  if (failed?.includes(".") && ![...graph.parts.values()].some((part) => causes(part, failed)))
    graph.part("message", failed);

  const parts: Part[] = [];
  for (const [part, column] of columnsOf(graph)) {
    // The first free cell that is not above the part that leads to it. The end is always in the first row.
    const source = graph.arrows.find(({ from, to }) => to === part && parts.includes(from))?.from;
    part.x = MARGIN + column * (BOX.width + GAP.x);
    part.y = source && part.kind !== "end" ? source.y : MARGIN;
    while (parts.some(({ x, y }) => x === part.x && y === part.y)) part.y += BOX.height + GAP.y;
    parts.push(part);
  }
  wrap(parts, widthMax);

  return {
    parts,
    arrows: graph.arrows,
    width: Math.max(0, ...parts.map(({ x }) => x)) + BOX.width + MARGIN,
    height: Math.max(0, ...parts.map(({ y }) => y)) + BOX.height + MARGIN,
  };
}
