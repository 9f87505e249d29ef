// Every button does what it says, and the command line that it shows is valid.

import { expect } from "@playwright/test";
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { act, go, link, row, test } from "./fixtures";
import { BATCH, deleteEvent, kill, ROOT } from "./installation";

const APPROVAL = `
saga: approval
correlate: { stock.stock_added: event.aggregate_id }
starts_on: [stock.stock_added]
on_event:
  stock.stock_added: { state: { qty: = event.payload.qty } }
  signal.approve: { set: { by: = string(event.payload.by) }, complete: true }
`;
const YEARLY = `
schedule: yearly
cron: "0 6 1 1 *"
tenants: [acme]
command: { aggregate: stock, id: salt, name: add, payload: { qty: 1 } }
`;

test("each button works, and names a command that exists", async ({ page, system }) => {
  await system.shop();
  system.write("sagas/approval.yaml", APPROVAL);
  system.write("schedules/yearly.yaml", YEARLY);
  await system.dev("--no-watch");
  const lines: string[] = [];
  const press = async (
    ...[within, ...rest]: Parameters<typeof act> extends [unknown, ...infer Rest] ? Rest : never
  ) => {
    lines.push(await act(page, within, ...rest));
  };
  const open = (saga: string, id: string) =>
    page.goto(`${system.url}/console/#/saga?tenant=acme&saga=${saga}&id=${id}`);
  const why = page.getByRole("region", { name: "What it waits for" });

  await system.command("acme", "stock.add", "tea", { qty: 10 });
  await open("approval", "tea");
  await expect(why).toContainText("It waits for one of these messages");
  await press(page, "saga pause", "is paused");
  await expect(why).toContainText("An operator paused it");
  await press(why, "saga resume", "is running");
  await press(page, "saga kill", "is killed");
  await press(page, "saga restart", "is running");
  await press(page, "saga cancel", "is compensated");
  await press(page, "saga restart", "is running");

  system.edit("sagas/approval.yaml", "by: =", "approved_by: =");
  await go(page, "Nodes");
  await press(page, "node reload", "saga approval changed");
  await open("approval", "tea");
  await press(page, "saga migrate", "is running");
  await press(why, "saga signal", "is stored", { Payload: '{"name": "anna"}' });
  await link(why, "dead letter").click();
  await page.getByText("JSON", { exact: true }).click();
  const body = (await page.locator("pre").innerText()).replace('"name": "anna"', '"by": "anna"');
  await press(page, "dlq edit", "is replaced", { Body: body });
  await press(page, "dlq replay", "has started");
  await link(page, "approval tea").click();
  await link(page, "State").click();
  await expect(page.locator("pre")).toContainText('"approved_by": "anna"');

  system.payments = "changed";
  for (const id of ["o-1", "o-2"]) {
    await system.place("acme", id);
    await system.until("acme", `admin/runner/sagas/checkout/${id}`, '"kind":"operator"');
  }
  await open("checkout", "o-1");
  await press(why, "dlq skip", "no longer blocked");
  await expect(why).toContainText("It is stuck");
  await go(page, "Overview");
  await link(page, "Stuck: 1 saga instance").click();
  await expect(page.locator("[data-row]")).toHaveText([/checkout o-1.*running.*stuck/]);
  expect(system.shell("cloudlysis saga ls --status stuck").output).toMatch(/VERSION\n.* o-1 +running, stuck .*\n$/);
  for (const [verb, result] of Object.entries({ unselect: "still blocked: 1 key", discard: "1 discarded" })) {
    await go(page, "Dead letters");
    await press(page, "dlq select", "Selected: 1 key");
    await press(page, `dlq ${verb}`, "has accepted");
    await expect(page.getByRole("main")).toContainText(result);
  }

  system.payments = "down";
  await system.place("acme", "o-3");
  await open("checkout", "o-3");
  await press(why, "effect settle", "counts as failed", { Outcome: "failed" });
  await expect(why).toContainText("its steps were compensated");
  await expect(page.getByRole("region", { name: "Diagram of the saga" })).toContainText(
    /reserve\s+compensated\s*charge\s+failed/,
  );

  await go(page, "Schedules");
  await press(page, "schedule pause", "is paused");
  await press(page, "schedule resume", "is active");
  await press(page, "schedule trigger", "has fired");
  await press(page, "schedule backfill", "has started", {
    From: "2020-01-01T00:00:00Z",
    inclusive: "2020-12-31T00:00:00Z",
  });
  await system.until("acme", "query/stock_level/salt", '"on_hand":2');
  // The backfill of a paused schedule waits.
  await press(page, "schedule pause", "is paused");
  await press(page, "schedule backfill", "has started", {
    From: "2010-01-01T00:00:00Z",
    inclusive: "2012-12-31T00:00:00Z",
  });
  await press(page, "schedule stop-backfill", "Dropped: 3 occurrences");

  system.edit("projections/open_orders.yaml", "paid: false }", "paid: false, note: new }");
  await go(page, "Nodes");
  await press(page, "node reload", "projection open_orders changed");
  await go(page, "Views");
  await press(row(page, "retired"), "view rollback", "Version 1 serves");
  await press(row(page, "ready"), "view promote", "Version 2 serves");
  await press(row(page, "retired"), "view drop", "Version 1 is being deleted");
  await press(row(page, "stock_level"), "view rebuild", "Version 2 is being built");
  await go(page, "Nodes");
  await press(page, "node drain", "Drained");

  // With `--help`, the program parses the arguments before it and does nothing.
  for (const line of lines) expect(system.shell(`${line} --help`), line).toMatchObject({ status: 0 });
});

test("a view is marked only for the message that it could not apply", async ({ page, system }) => {
  await system.shop();
  system.edit("projections/stock_level.yaml", "reserved: 0,", "reserved: = 0 / (event.payload.qty - 7),");
  await system.dev();
  await system.command("acme", "stock.add", "bad", { qty: 7 });
  await system.command("acme", "stock.add", "good", { qty: 1 });
  for (const [seq, state] of Object.entries({ 1: "view, blocked", 2: "view, up to date" })) {
    await page.goto(`${system.url}/console/#/consequences?tenant=acme&seq=${seq}`);
    await expect(page.getByRole("region", { name: "Consequences" })).toContainText(state);
  }
  await go(page, "Dead letters");
  await act(page, row(page, "projection"), "dlq select", "Selected: 1 key");
  expect(await act(page, page, "dlq replay", "has started")).not.toContain("--migrate");
  await expect(page.getByText("Failed again")).toBeVisible();
});

const BROKEN = `
saga: broken
correlate: { batch.added: event.payload.id }
starts_on: [batch.added]
on_event:
  batch.added: { state: { missing: = event.payload.missing } }
`;

test("a cause with more keys than one selection is processed in two", async ({ page, system }) => {
  system.write("app.yaml", "app: many");
  system.write("aggregates/batch.yaml", BATCH);
  system.write("sagas/broken.yaml", BROKEN);
  await system.dev();
  for (let batch = 0; batch < 63; batch++) {
    await system.command(
      "acme",
      "batch.add",
      "all",
      Array.from({ length: 16 }, (_, nth) => `i-${batch}-${nth}`),
    );
  }
  await system.until("acme", "admin/runner/sagas/broken/i-62-15", "dead letter");
  await page.goto(`${system.url}/console/#/dead-letters`);
  await act(page, page, "dlq select", "Selected: 1,000 keys. More keys have this cause.");
  await act(page, page, "dlq discard", "has accepted");
  await expect(page.getByRole("main")).toContainText("1000 discarded");
  await act(page, page, "dlq select", "Selected: 8 keys.");
});

test("the form fills in a schema, and missing events are accepted", async ({ page, system }) => {
  cpSync(join(ROOT, "examples/bank"), system.app, { recursive: true });
  const options = ["--data", "data", "--broker-listen", await system.freeAddress()];
  const { process } = await system.dev(...options);
  await system.command("acme", "account.open", "a-1", { owner: "anna" });
  await system.command("acme", "account.deposit", "a-1", { amount: "7.00" });
  await page.goto(`${system.url}/console/#/send?tenant=acme&command=account.deposit&id=a-1`);
  const payload = page.getByLabel("Payload");
  await expect(payload).toHaveValue('{\n  "amount": ""\n}');
  await payload.fill('{"amount": "2.00"}');
  await page.getByRole("combobox", { name: "Command" }).selectOption("account.open");
  await expect(payload).toHaveValue('{\n  "owner": ""\n}');
  await page.getByRole("combobox", { name: "Command" }).selectOption("account.deposit");
  await page.getByRole("button", { name: "Send" }).click();
  await expect(page.getByRole("heading", { name: "What message 3 caused" })).toBeVisible();

  await deleteEvent(options[3] ?? "", 2);
  await kill(process);
  for (const node of ["aggregate", "projection", "runner"])
    rmSync(join(system.folder, "data", node), { recursive: true });
  await system.dev(...options, "--adopt");
  await page.goto(`${system.url}/console/#/aggregate?tenant=acme&type=account&id=a-1`);
  await expect(page.getByRole("main")).toContainText("version 3 follows version 1");
  const line = await act(page, page, "aggregate accept-gap", "continues without the missing events");
  await expect(page.locator("pre").first()).toContainText('"balance": "2.00"');
  expect(system.shell(line).output).toContain("already accepted");
});

test("an aggregate is erased", async ({ page, system }) => {
  cpSync(join(ROOT, "examples/bank"), system.app, { recursive: true });
  await system.dev();
  await system.command("acme", "account.open", "a-1", { owner: "anna" });
  await page.goto(`${system.url}/console/#/aggregate?tenant=acme&type=account&id=a-1`);
  const line = await act(page, page, "aggregate erase", "It is erased");
  await expect(page.getByRole("main")).toContainText("It was erased, and refuses all commands");
  expect(system.shell(line).output).toContain("its earlier events are deleted");

  await go(page, "Events");
  await link(page, "Erasures").click();
  await expect(page.getByRole("main")).toContainText("No saga has data of an erased aggregate");
  await page.getByLabel("Show").selectOption("all");
  await expect(row(page, "a-1")).toContainText("events and claims");
});
