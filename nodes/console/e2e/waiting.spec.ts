// The console and `saga why` say what an instance waits for: a run, a failed command, credentials, or a dead letter.

import { expect, type Page } from "@playwright/test";
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { act, link, row, test } from "./fixtures";
import type { Installation } from "./installation";

const PLAN = `
aggregate: plan
initial_state: {}
commands:
  start: { events: [{ type: started, payload: = command.payload }] }
  share: { events: [{ type: shared, payload: { part: = 10 / command.payload.among } }] }
  note: { events: [{ type: noted, payload: {} }] }
events: { started: {}, shared: {}, noted: {} }
`;

const SHARES = `
  plan.started: { work: [{ name: share, command: { aggregate: plan, id: all, name: share, payload: { among: 0 } } }] }
  share.accepted: { complete: true }
  share.refused: { complete: true }`;

/** Writes a saga that starts with `plan.started`. */
function writeSaga(system: Installation, name: string, programs: string, correlate = "") {
  const head = `saga: ${name}\ncorrelate: { plan.started: event.aggregate_id${correlate} }\nstarts_on: [plan.started]`;
  system.write(`sagas/${name}.yaml`, `${head}\non_event:${programs}`);
}

/** Opens the instance `p-1`, and returns what it waits for. */
async function open(page: Page, system: Installation, saga: string) {
  await page.goto(`${system.url}/console/#/saga?tenant=acme&saga=${saga}&id=p-1`);
  return page.getByRole("region", { name: "What it waits for" });
}

const whyText = (system: Installation, saga: string) =>
  system.shell(`cloudlysis saga why ${saga} p-1 --tenant acme`).output;

test.beforeEach(({ system }) => {
  system.write("app.yaml", "app: plans");
  system.write("aggregates/plan.yaml", PLAN);
});

test("a start event waits for the open run, or is ignored", async ({ page, system }) => {
  writeSaga(system, "monthly", "\n  plan.started: {}\n  signal.paid: { complete: true }\nruns: many");
  writeSaga(system, "once", "\n  plan.started: { complete: true }");
  await system.dev();
  await system.command("acme", "plan.start", "p-1", {});
  await system.command("acme", "plan.start", "p-1", {});

  await open(page, system, "once");
  await expect(row(page, "ignored")).toHaveCount(1);
  await expect(page.getByRole("main")).toContainText("It has ignored 1 start event");
  expect(whyText(system, "once")).toContain("ignored 1 start event(s)");

  const why = await open(page, system, "monthly");
  await expect(why).toContainText("Waiting until this run has finished: 1 start event");
  expect(whyText(system, "monthly")).toMatch(/start event plan.started of \S+ waits until this run has finished/);
  await act(page, why, "saga signal", "is stored");
  await expect(page.locator(".summary")).toContainText(/Run\s*2\s*Runs\s*many/);
  await expect(why).not.toContainText("start event");

  await page.goto(`${system.url}/console/#/sagas?tenant=acme`);
  await expect(row(page, "monthly")).toContainText("run 2");
  expect(system.shell("cloudlysis saga ls --open").output).toContain("running, run 2");
});

test("a command that failed is edited and replayed", async ({ page, system }) => {
  writeSaga(system, "split", SHARES);
  await system.dev();
  await system.command("acme", "plan.start", "p-1", {});

  const why = await open(page, system, "split");
  await expect(why).toContainText("command plan.share");
  await link(why, "dead letter").click();
  await page.getByText("JSON", { exact: true }).click();
  const body = (await page.locator("pre").innerText()).replace('"among": 0', '"among": 2');
  await act(page, page, "dlq edit", "is replaced", { Body: body });
  await act(page, page, "dlq replay", "has started");
  await expect(await open(page, system, "split")).toContainText("It has completed");
});

test("a call waits for credentials and for its circuit breaker", async ({ page, system }) => {
  const host = await system.listen((_, response) => response.writeHead(401).end());
  system.write("app.yaml", `app: plans\negress: ["${host}"]`);
  system.write("effects/hook.yaml", `effect: hook\nhttp: { method: POST, url: "http://${host}/" }`);
  const ends = "\n  call.succeeded: { complete: true }\n  call.failed: { complete: true }";
  writeSaga(system, "calls", `\n  plan.started: { work: [{ name: call, effect: { name: hook } }] }${ends}`);
  await system.dev();
  for (const id of ["p-1", "p-2", "p-3", "p-4", "p-5"]) await system.command("acme", "plan.start", id, {});

  const why = await open(page, system, "calls");
  await expect(why).toContainText("waits for new credentials");
  await expect(why).toContainText("Next attempt");
  await expect(why).toContainText(`The circuit breaker of ${host} holds the call`);
  await expect
    .poll(() => whyText(system, "calls"))
    .toContain(`waits for new credentials: replace its secret; held by the circuit breaker of ${host}`);
});

test("an overdue timer names the dead letter that it waits for", async ({ page, system }) => {
  const programs = `
  plan.started: {}
  plan.shared: { timers: [{ name: deadline, after: 1s }] }
  plan.noted: {}
  deadline.fired: { complete: true }`;
  writeSaga(system, "timed", programs, ", plan.shared: event.aggregate_id, plan.noted: event.payload.missing");
  await system.dev();
  await system.command("acme", "plan.start", "p-1", {});
  await system.command("acme", "plan.note", "p-2", {});
  await system.command("acme", "plan.share", "p-1", { among: 1 });

  const why = await open(page, system, "timed");
  await expect(why).toContainText("and has not fired");
  expect(whyText(system, "timed")).toContain("overdue: it waits for a dead letter");
  await link(why, "dead letter").click();
  await act(page, page, "dlq skip", "no longer blocked");
  await expect(await open(page, system, "timed")).toContainText("It has completed");
});

test("a timer waits on the diagram and on the time axis, until a signal cancels it", async ({ page, system }) => {
  const programs = `
  plan.started: { timers: [{ name: deadline, after: 24h }] }
  signal.paid: { cancel: [deadline] }
  deadline.fired: { complete: true }`;
  writeSaga(system, "timed", programs);
  await system.dev();
  await system.command("acme", "plan.start", "p-1", {});

  const why = await open(page, system, "timed");
  const diagram = page.getByRole("region", { name: "Diagram of the saga" });
  const axis = page.getByRole("figure", { name: "Time axis" });
  await expect(diagram.getByRole("listitem")).toHaveText([/started\s+received/, /deadline\s+waiting/, /not reached/]);
  await expect(axis).toContainText(/deadline\s*waiting due in (24 h|1 d)/);

  await act(page, why, "saga signal", "is stored");
  await expect(axis).toContainText(/deadline\s*cancelled/);
});

test("a replay that is denied leaves no key selected", async ({ system }) => {
  writeSaga(system, "split", SHARES);
  system.write("access/selector.yaml", "role: selector\nadmin: [read, dlq.select]");
  const key = `clk_anna_${"k".repeat(43)}`;
  const hash = createHash("sha256").update(key).digest("hex");
  const grants = join(system.folder, "grants.yaml");
  writeFileSync(
    grants,
    `grants: [{ key: anna, roles: [selector, node], tenants: all }]\nkeys: [{ name: anna, sha256: "${hash}" }]`,
  );
  await system.dev("--access", grants);
  const headers = { authorization: `Bearer ${key}` };
  await system.command("acme", "plan.start", "p-1", {}, headers);
  // Without the right `dlq.show`, the gateway changes the body of this answer.
  await system.until("acme", "admin/runner/dlq", "command_failed", headers);

  const dlq = (words: string) => system.shell(`CLOUDLYSIS_TOKEN=${key} cloudlysis dlq ${words} --all --reason test`);
  expect(dlq("replay")).toMatchObject({ status: 5 });
  expect(dlq("select")).toMatchObject({ status: 0 });
});
