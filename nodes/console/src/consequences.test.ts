// How the graph of consequences follows parents and children.

import { expect, test } from "vitest";
import type { EventRecord, Step } from "./api/types";
import { findConsequences } from "./consequences";

const message = (version: number): EventRecord => ({
  seq: version,
  stored_at: "",
  tenant_id: "",
  aggregate: "order",
  id: "o-1",
  kind: "events",
  version,
  command_id: null,
  events: [{ event_type: "changed", payload: null }],
});

function step(kind: string, name: string, fields: Partial<Step> = {}): Step {
  const empty = { detail: null, failed: false, work_id: null, event: null, requests: [], timers: {}, status: null };
  return { at: 0, kind, name, ...empty, ...fields };
}

const onEvent = (version: number, fields: Partial<Step>) =>
  step("event", `event ${version}`, {
    event: { aggregate_type: "order", aggregate_id: "o-1", version, payload: null },
    ...fields,
  });

const fromParent = (name: string, command_id: string, status: string | null = null) =>
  step("parent", `parent.${name}`, {
    event: { parent: { saga: "parent", id: "1", work: "collect", command_id }, payload: null },
    status,
  });

const instance = (saga: string, ...steps: Step[]) => ({ key: { tenant_id: "", saga, correlation: "1" }, steps });

const CHILD = { saga: "child", id: "1" };
const start = onEvent(1, {
  requests: [{ id: "w-1", name: "collect", saga: { name: "child", payload: null }, child: CHILD }],
});
const outcome = (name: string) => step("outcome", `collect.${name}`, { work_id: "w-1" });

function follow(version: number, ...instances: ReturnType<typeof instance>[]) {
  const known = { events: [], instances, versions: [], blocked: [] };
  const { boxes, edges, missing } = findConsequences(message(version), known);
  return { path: edges.map(({ to }) => boxes[to]?.name), missing };
}

test("a child that ends at once leads back to its parent", () => {
  const parent = instance("parent", start, outcome("succeeded"));
  expect(follow(1, parent).missing).toEqual([CHILD]);
  expect(follow(1, parent, instance("child", fromParent("started", "w-1", "completed")))).toEqual({
    path: ["event 1", "parent.started", "collect.succeeded"],
    missing: [],
  });
});

test("the outcome of a child belongs to the event that has ended the child", () => {
  const parent = instance("parent", start, outcome("succeeded"));
  const child = instance("child", fromParent("started", "w-1"), onEvent(2, { status: "completed" }));
  expect(follow(1, parent, child).path).toEqual(["event 1", "parent.started"]);
  expect(follow(2, parent, child).path).toEqual(["event 2", "collect.succeeded"]);
  expect(follow(2, child).missing).toEqual([{ saga: "parent", id: "1" }]);
});

test("an instance that another step has started is not followed", () => {
  const other = instance("child", fromParent("started", "w-2", "completed"));
  expect(follow(1, instance("parent", start, outcome("failed")), other).path).toEqual([
    "event 1",
    "child",
    "collect.failed",
  ]);
});

test("a parent that compensates cancels its child", () => {
  const parent = instance("parent", start, onEvent(2, { status: "compensating" }), outcome("failed"));
  const child = instance("child", fromParent("started", "w-1"), fromParent("cancelled", "w-1", "compensated"));
  expect(follow(2, parent, child).path).toEqual(["event 2", "parent.cancelled", "collect.failed"]);
});
