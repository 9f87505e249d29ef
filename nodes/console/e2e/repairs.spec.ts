// Many orders at once: the first page names each cause, one action repairs it, and the list finds the orders.

import { expect, type Page } from "@playwright/test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { act, go, link, look, row, test } from "./fixtures";
import type { Installation } from "./installation";

const SAGA = "sagas/checkout.yaml";
const PRODUCTS = 50;
const SLOWLY = { timeout: 150_000 };

/** Places orders with the ids `PREFIX0000` and so on, some at a time. */
async function placeMany(system: Installation, prefix: string, orders: number, qty: number) {
  const place = (nth: number) => {
    const id = prefix + String(nth).padStart(4, "0");
    return system.command("acme", "order.place", id, { sku: `s-${nth % PRODUCTS}`, qty, cents: 900 });
  };
  for (let first = 0; first < orders; first += PRODUCTS) {
    await Promise.all(Array.from({ length: Math.min(PRODUCTS, orders - first) }, (_, nth) => place(first + nth)));
  }
}

/** The reload waits for calls in flight. This process serves them, so it must not block. */
async function deploy(system: Installation, saga: string) {
  system.write(SAGA, saga);
  const headers = { "content-type": "application/json" };
  const response = await fetch(`${system.url}/admin/reload`, { method: "POST", headers, body: "{}" });
  expect(response.status, await response.text()).toBe(200);
}

const totals = (page: Page, by: string) => page.getByRole("navigation", { name: `Totals by ${by}` });

test("a failing service and a wrong manifest are each repaired with one action", async ({ page, system }) => {
  await system.shop();
  system.edit("effects/charge_card.yaml", "attempts_max: 3,", "");
  const correct = readFileSync(join(system.app, SAGA), "utf8");
  system.edit(SAGA, "cents: = state.cents, card:", 'cents: "= state.cents / (2 - state.qty)", card:');
  await system.dev("--no-watch");
  for (let sku = 0; sku < PRODUCTS; sku++) await system.command("acme", "stock.add", `s-${sku}`, { qty: 100 });

  system.payments = "down";
  await placeMany(system, "o-", 1_000, 1);
  await placeMany(system, "two-", 100, 2);

  await page.goto(`${system.url}/console/`);
  const failing = row(page, /is failing: 1,000 saga instances/);
  const blocked = row(page, /Dead letters block 100 keys/);
  await expect(failing).toContainText(/Critical.*Last error\s*status 503.*Since/s, SLOWLY);
  await expect(blocked).toContainText("zero", SLOWLY);
  await expect(page.locator("main [data-row]")).toHaveCount(2);

  // The service recovers while the dialog is open. Otherwise a probe could repair the orders first.
  await failing.getByRole("button", { name: "Retry all" }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("Selected: 1,000 effects", SLOWLY);
  await dialog.getByLabel("Reason").fill("the payments are back");
  system.payments = "working";
  await dialog.getByRole("button", { name: "Retry all" }).click();
  await expect(dialog.getByRole("status")).toContainText("has started");
  await dialog.getByRole("button", { name: "Close" }).click();
  await expect(page.getByRole("main")).toContainText("1,000 of 1,000 items processed", SLOWLY);

  await deploy(system, correct);
  await go(page, "Overview");
  expect(await act(page, blocked, "dlq replay", "has started")).toContain("--migrate");
  await expect(page.getByRole("main")).toContainText("No longer blocked: 100 of 100 keys", SLOWLY);

  await go(page, "Sagas");
  await expect(totals(page, "status")).toHaveText(/^By status\s*1,100 completed$/, SLOWLY);
  await go(page, "Overview");
  await expect(page.getByRole("main")).toContainText("No problem was found", SLOWLY);
});

test("stuck orders are found by the list, and retried after their manifest is corrected", async ({ page, system }) => {
  await system.shop();
  const correct = readFileSync(join(system.app, SAGA), "utf8");
  system.write(SAGA, correct.replace(/ {2}reserve\.refused:.*?(?= {2}charge\.succeeded:)/s, ""));
  await system.dev("--no-watch");
  await placeMany(system, "o-", 101, 1);

  await page.goto(`${system.url}/console/#/sagas`);
  await expect(totals(page, "step")).toContainText("101 checkout reserve");
  await link(totals(page, "status"), "101 stuck").click();
  await page.getByLabel("Order").selectOption("id");
  await page.getByRole("button", { name: "Next" }).click();
  await page.reload();
  await expect(page.locator("tbody tr")).toHaveText([/o-0100/]);

  await page.getByLabel("sku").fill("s-7");
  await page.getByRole("button", { name: "Find" }).click();
  await expect(page.locator("tbody tr")).toHaveText([/o-0007.*stuck.*s-7/, /o-0057/]);
  const shown = await page.locator(".same").innerText();
  expect(system.shell(shown).output).toMatch(/o-0007.*\n.*o-0057.*\n$/);
  await look(page, "stuck-sagas");

  await go(page, "Overview");
  const stuck = row(page, "Stuck: 101 saga instances");
  await stuck.getByRole("button", { name: "Retry all" }).click();
  await expect(page.getByRole("dialog")).toContainText(/Refused: 101.*does not handle/s);
  await page.getByRole("button", { name: "Close" }).click();

  await deploy(system, correct);
  await act(page, stuck, "batch retry-stuck", "has started");
  await expect(page.getByRole("main")).toContainText("101 of 101 items processed: 101 done");
  await system.until("acme", "query/order_summary/o-0100", "cancelled");

  await page.getByLabel("Result").selectOption("refused");
  await expect(page.getByRole("main")).toContainText("No item has this result");
  await look(page, "batch");
});

test("killed orders restart from a step, one or all, and keep their reservations", async ({ page, system }) => {
  await system.shop();
  await system.dev("--no-watch");
  await system.command("acme", "stock.add", "s-0", { qty: 9 });
  system.payments = "down";
  for (const id of ["o-1", "o-2", "o-3"]) {
    await system.command("acme", "order.place", id, { sku: "s-0", qty: 1, cents: 900 });
    await system.until("acme", `admin/runner/sagas/checkout/${id}`, "charge_card");
  }
  for (const verb of ["kill --saga checkout", "settle failed --effect charge_card"]) {
    // An effect cannot be settled while one of its calls is in flight.
    const run = () => system.shell(`cloudlysis batch ${verb} --tenant acme --reason down`);
    await expect.poll(run, { message: verb, ...SLOWLY }).toMatchObject({ status: 0 });
  }
  system.payments = "working";

  await page.goto(`${system.url}/console/#/saga?tenant=acme&saga=checkout&id=o-1`);
  await act(page, page, "saga restart --from", "is running", { Step: "charge" }, "It keeps: order.order_placed");
  await system.until("acme", "query/order_summary/o-1", "shipped");

  await page.goto(`${system.url}/console/#/sagas?tenant=acme&saga=checkout&status=killed`);
  await page.getByText("Change all matching instances").click();
  await act(page, page, "batch restart --from", "has started", { Step: "charge" }, "would change 2 of them");
  await expect(page.getByRole("main")).toContainText("2 of 2 items processed: 2 done");
  await system.until("acme", "query/stock_level/s-0", '"on_hand":6');
});
