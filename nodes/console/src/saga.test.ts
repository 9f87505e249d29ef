// Tests of the two pictures of a saga instance.

import { expect, test } from "vitest";
import type { Outline, Step } from "./api/types";
import { BOX, pathOf, sagaDiagram, type Part } from "./sagaDiagram";
import { spansOf } from "./spans";
import { timeAxis } from "./timeAxis";

const DAY = 86_400_000;

function random(seed: number) {
  return (below: number) => (seed = (seed * 48_271) % 2_147_483_647) % below;
}

function step(at: number, kind: string, name: string, rest: Partial<Step> = {}): Step {
  const empty = { detail: null, failed: false, work_id: null, event: null, requests: [], timers: {}, status: null };
  return { at, kind, name, ...empty, ...rest };
}

test("an axis keeps the order of any moments, and fills its width", () => {
  const next = random(1);
  for (let round = 0; round < 300; round++) {
    let at = 1_700_000_000_000;
    const moments = Array.from({ length: 1 + next(12) }, () => (at += next(3) * 10 ** next(11)));
    const { position, segments, ticks } = timeAxis(moments);
    const positions = moments.map(position);

    expect(positions).toEqual(positions.toSorted((a, b) => a - b));
    expect(positions[0]).toBe(0);
    expect(segments.reduce((sum, { width }) => sum + width, 0)).toBeCloseTo(1);
    expect(ticks.length).toBeLessThan(12);
  }
});

test("a day between two short stretches gets most of the axis", () => {
  const { segments, position } = timeAxis([0, 20, 50, DAY + 50, DAY + 100]);
  expect(segments.filter(({ isGap }) => isGap)).toMatchObject([{ from: 50, to: DAY + 50 }]);
  expect([position(50), position(DAY + 50)]).toEqual([expect.closeTo(0.125), expect.closeTo(0.875)]);
});

test("outcomes and attempts find their work items, and timers end", () => {
  const requests = ["a", "b", null].map((id) => ({ id, name: "send" }));
  const spans = spansOf([
    step(1, "event", "order.placed", { requests, timers: { soon: 5, late: 50 } }),
    step(2, "attempt", "mail, attempt 1", { work_id: "a", failed: true }),
    step(3, "outcome", "send.failed", { work_id: "b", failed: true }),
    step(4, "outcome", "send.succeeded", { work_id: "forgotten" }),
    step(5, "timer", "soon.fired", { ended_timers: ["late", "soon"] }),
  ]);
  expect(spans.map(({ to, outcome, attempts }) => [to, outcome, attempts])).toEqual([
    [undefined, undefined, [2]],
    [3, "failed", []],
    [4, "succeeded", []],
    [5, "fired", []],
    [5, "cancelled", []],
  ]);
});

/** Steps that follow each other in any way, also in loops. */
function anyOutline(next: (below: number) => number): Outline {
  const names = Array.from({ length: 1 + next(20) }, (_, nth) => `s${nth}`);
  const some = () => names.filter(() => next(names.length) === 0);
  const reaction = (trigger: string, kind: string) => {
    return { trigger, kind, starts: trigger === "a.began", steps: some(), timers: [], completes: next(6) === 0 };
  };
  const outcomes = names.flatMap((name) => [`${name}.succeeded`, `${name}.failed`]);
  return {
    steps: Object.fromEntries(names.map((name) => [name, "effect"])),
    reactions: [
      ...["a.began", "a.later"].map((trigger) => reaction(trigger, "event")),
      ...outcomes.map((trigger) => reaction(trigger, "outcome")),
    ],
    compensations: { s0: some() },
  };
}

/** The straight lines of a path, each as its two ends. */
function linesOf(path: string): [number, number, number, number][] {
  let [x = 0, y = 0] = (path.match(/[\d.]+/g) ?? []).map(Number);
  return [...path.matchAll(/([hHV])([\d.]+)/g)].map(([, command, number]) => {
    const start = [x, y] as const;
    if (command === "V") y = Number(number);
    else x = Number(number) + (command === "h" ? x : 0);
    return [...start, x, y];
  });
}

test("the diagram of any saga fits its width, has each step in a cell of its own, and no arrow crosses a box", () => {
  const next = random(2);
  for (let round = 0; round < 200; round++) {
    const outline = anyOutline(next);
    const widthMax = 300 + next(1_200);
    const { parts, arrows, width } = sagaDiagram(outline, [], widthMax);
    expect(width).toBeLessThanOrEqual(widthMax);
    expect(parts.filter(({ kind }) => kind === "step")).toHaveLength(Object.keys(outline.steps).length);
    expect(new Set(parts.map(({ x, y }) => `${x} ${y}`)).size).toBe(parts.length);
    expect(parts.filter(({ x }) => x < 0)).toEqual([]);

    const crossed = arrows
      .flatMap((arrow) => linesOf(pathOf(arrow)))
      .flatMap(([x1, y1, x2, y2]) => {
        const isInColumn = ({ x }: Part) => Math.max(x1, x2) > x && Math.min(x1, x2) < x + BOX.width;
        const isInRow = ({ y }: Part) => Math.max(y1, y2) > y && Math.min(y1, y2) < y + BOX.height;
        return parts.filter(isInColumn).filter(isInRow);
      });
    expect(crossed).toEqual([]);
  }
});
