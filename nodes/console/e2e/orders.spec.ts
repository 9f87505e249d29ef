// The work of an operator in `cloudlysis dev`, and the screenshots of all pages.

import { expect } from "@playwright/test";
import { join } from "node:path";
import { act, go, link, look, row, test } from "./fixtures";
import { ROOT } from "./installation";

const RESTOCK = `
schedule: restock
cron: "0 6 1 1 *"
tenants: [acme]
command: { aggregate: stock, id: tea, name: add, payload: { qty: 100 } }
`;

test("an order is followed, a payment fails and is repaired, and dead letters are replayed", async ({ page, system }, {
  config,
}) => {
  await system.shop();
  system.write("schedules/restock.yaml", RESTOCK);
  await system.dev();
  await system.command("acme", "stock.add", "tea", { qty: 10 });
  await page.goto(`${system.url}/console`);
  await expect(page.getByText("No problem was found")).toBeVisible();
  const why = page.getByRole("region", { name: "What it waits for" });

  const diagram = page.getByRole("region", { name: "Diagram of the saga" });
  const menu = page.getByRole("navigation", { name: "Sections" });

  await test.step("place an order, and follow it", async () => {
    await page.getByLabel("Tenant").fill("acme");
    await page.keyboard.press("Enter");
    await go(page, "Send a command");
    await page.getByLabel("Command").selectOption("order.place");
    await page.getByLabel("Id of the aggregate").fill("o-1");
    await page.getByLabel("Payload").fill('{"sku": "tea", "qty": 0, "cents": 900}');
    await page.getByRole("button", { name: "Send command" }).click();
    await expect(page.getByRole("alert")).toContainText("qty must be an integer");
    await look(page, "send");
    await page.getByLabel("Payload").fill('{"sku": "tea", "qty": 2, "cents": 900}');
    await page.getByRole("button", { name: "Send command" }).click();
    const graph = page.getByRole("region", { name: "Consequences" });
    for (const name of [
      "order_placed",
      "stock_reserved",
      "charge_card",
      "ship_parcel",
      "order_shipped",
      "stock_sold",
      "completed",
    ]) {
      await expect(graph).toContainText(name);
    }
    await expect(graph.locator("text", { hasText: "up to date" })).toHaveCount(3);
    await look(page, "consequences");
    await graph.getByRole("link", { name: /^order o-1 order_placed/ }).click();
    await expect(page.locator("pre")).toContainText('"status": "shipped"');
    await look(page, "aggregate");
    await go(page, "Events");
    await page.getByLabel("Aggregate").selectOption("order");
    await expect(page.locator("[data-row]")).toHaveText([/order_shipped/, /order_confirmed/, /order_placed/]);
    await look(page, "events");
  });

  await test.step("a payment fails, and is retried", async () => {
    system.payments = "down";
    await system.place("acme", "o-2", { "x-correlation-id": "basket-17" });
    await go(page, "Sagas");
    await expect(row(page, "o-2")).toContainText(/charge\s+parked effect/);
    await go(page, "Overview");
    await link(page, "charge_card is parked: 1 effect").click();
    await page.getByLabel("Stage").selectOption("");
    await page.getByRole("combobox", { name: "Effect" }).selectOption("");
    await expect(row(page, "succeeded")).toHaveCount(3);
    await look(page, "effects");
    await link(row(page, "parked"), "charge_card").click();
    await expect(row(page, "maintenance")).toHaveCount(3);
    await expect(page.getByRole("region", { name: "Request" })).toContainText(/POST .*payments\/charges.*"o-2"/s);
    await look(page, "effect");
    await link(page, "checkout o-2").click();
    await expect(why).toContainText("It waits for its step charge. The effect charge_card is parked.");
    await expect(diagram.locator("[aria-current]")).toHaveText(/^charge\s+parked/);
    await expect(diagram).toContainText(/reserve\s+done.*parcel\s+not reached/);
    await expect(page.getByRole("figure", { name: "Time axis" }).getByTitle("a failed attempt")).toHaveCount(3);
    await expect(link(menu, "Effects")).toHaveAccessibleDescription("Warning: 1");
    await look(page, "saga");
    if (config.updateSnapshots === "all")
      await page.screenshot({ path: join(ROOT, "docs/images/console.png"), fullPage: true });
    await page.getByLabel("Only failures").check();
    await expect(page.locator("[data-row]")).toHaveCount(3);
    await page.getByLabel("Only failures").uncheck();
    await why.getByRole("button", { name: "Retry" }).click();
    await page.getByLabel("Reason").fill("the bank is back");
    await look(page, "dialog");
    // A dialog must not stay open over another page.
    await page.goBack();
    await expect(page.getByRole("dialog")).toHaveCount(0);
    await page.goForward();
    system.payments = "working";
    await act(page, why, "effect retry", "open again");
    await expect(why).toContainText("It has completed");
    await expect(diagram).toContainText(/end\s+completed/);
    await expect(link(menu, "Effects")).not.toHaveAttribute("aria-describedby");
    await expect(row(page, "effect retry")).toContainText("it's checked");
    await link(row(page, "reserve.accepted"), "charge_card").click();
    await expect(page.getByRole("region", { name: "Response" })).toContainText('"id": "');
  });

  await test.step("a changed service causes dead letters", async () => {
    system.payments = "changed";
    for (const id of ["o-3", "o-4"]) {
      await system.place("acme", id);
      await system.until("acme", `admin/runner/sagas/checkout/${id}`, '"kind":"operator"');
    }
    await go(page, "Overview");
    await expect(page.locator(".chart").first().locator(".measured path").first()).toHaveAttribute("d", /L/);
    await expect(link(page, "Dead letters block 2 keys: program_evaluation")).toBeVisible();
    await expect(row(page, "Dead letters block")).toContainText("Warning");
    await look(page, "overview");
    await go(page, "Sagas");
    await expect(row(page, "blocked")).toHaveCount(2);
    await look(page, "sagas");
    await link(page, "checkout o-3").click();
    await expect(why).toContainText("It is blocked by a dead letter");
    await expect(why).toContainText("The message charge.succeeded of");
    await look(page, "saga-blocked");
    await link(why, "dead letter").click();
    await expect(page.getByRole("heading", { name: "1 message" })).toBeVisible();
    const failed = page.getByRole("figure", { name: "The line that failed" });
    await expect(failed).toContainText(/sagas\/checkout.yaml, line \d+.*set: { charge: = string\(event.payload.id\) }/);
    expect(system.shell("cloudlysis dlq show deadletter:saga:acme:checkout:o-3").output).toMatch(
      /sagas\/checkout.yaml:\d+ \| set: { charge: = string\(event.payload.id\) }/,
    );
    expect(system.shell("cloudlysis dlq groups").output).toMatch(/checkout.yaml:\d+: `string\(event.payload.id\)`/);
    await look(page, "key");
    await act(page, page, "dlq replay", "has started");
    await expect(page.getByText("Failed again, and still blocked: 1 key")).toBeVisible();
    await expect(page.getByRole("region", { name: "What to do next" })).toContainText(/migrate.*no field id/);
    await look(page, "failed-replay", ["light"]);
  });

  await test.step("the manifest is corrected, and a frozen selection is replayed", async () => {
    await go(page, "Dead letters");
    await expect(row(page, "program_evaluation")).toBeVisible();
    await look(page, "dead-letters");
    await link(page, "program_evaluation").click();
    await expect(page.locator("[data-row]")).toHaveCount(2);
    await look(page, "group");
    await act(page, page, "dlq select", "Selected: 2 keys");
    await system.place("acme", "o-5");
    await system.until("acme", "admin/runner/sagas/checkout/o-5", '"kind":"operator"');
    await expect(page.getByText("Selected: 2 keys. Nothing has changed yet.")).toBeVisible();
    await look(page, "selection");
    system.edit(
      "sagas/checkout.yaml",
      "charge: = string(event.payload.id)",
      "charge: = string(event.payload.charge_id)",
    );
    await expect
      .poll(() => system.shell("cloudlysis saga migrate checkout o-3 --tenant acme --dry-run").output)
      .toContain("can be migrated");
    expect(await act(page, page, "dlq replay", "has started")).toContain("--migrate");
    await expect(page.getByText("No longer blocked: 2 of 2 keys.")).toBeVisible();
    for (const id of ["o-3", "o-4"]) await system.until("acme", `query/order_summary/${id}`, "shipped");
    await go(page, "Sagas");
    await expect(page.locator("[data-row]")).toHaveText([/o-5.*blocked/]);
  });

  await test.step("the other pages", async () => {
    const search = async (id: string) => {
      await page.getByLabel("Search for any id").fill(id);
      await page.keyboard.press("Enter");
    };
    await search("basket-17");
    await expect(page.locator("[data-row]")).toHaveText([/checkout o-2/]);
    await search(" o-1 ");
    await expect(page.locator("[data-row]")).toHaveText([/checkout o-1/, /order o-1/, /order_summary/]);
    await look(page, "search");
    await go(page, "Views");
    await expect(row(page, /servingnone|serving\s+none/)).toHaveCount(3);
    await look(page, "views");
    await link(page, "order_summary").click();
    await page.getByLabel("Filter").fill('status == "placed"');
    await page.keyboard.press("Enter");
    await expect(page.getByRole("region", { name: "Rows" }).locator("[data-row]")).toHaveText([/o-5/]);
    await look(page, "view");
    for (const [section, text] of Object.entries({
      Schedules: "restock",
      Nodes: "projection",
      Application: "ship_parcel",
    })) {
      await go(page, section);
      await expect(page.getByRole("main")).toContainText(text);
      await look(page, section.toLowerCase());
    }
  });

  await test.step("on a phone", async () => {
    await page.setViewportSize({ width: 360, height: 640 });
    await go(page, "Sagas");
    await expect(row(page, "o-5")).toBeVisible();
    await look(page, "phone-sagas", ["light"]);
    await link(page, "checkout o-5").click();
    await expect(why).toContainText("dead letter");
    await look(page, "phone-saga", ["dark"]);
    await page.getByRole("button", { name: "Menu" }).click();
    await look(page, "phone-menu", ["light"]);
    for (const section of await menu.getByRole("link").allInnerTexts()) {
      await go(page, section);
      await expect(page.locator(".sections [aria-current]")).toHaveText(section);
      await expect(menu).toBeHidden();
      await expect(page.locator("[aria-busy]")).toHaveCount(0);
      expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360);
    }
  });
});
