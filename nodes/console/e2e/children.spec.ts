// A parent shows what blocks its child, and the pages of dead letters have the ids that the user wrote.

import { expect } from "@playwright/test";
import { go, link, look, test } from "./fixtures";

const AUDIT = `
saga: audit
correlate: { stock: event.aggregate_id }
starts_on: [stock.stock_added]
on_event:
  stock.stock_added:
    work:
      for: { shelf: "= [1, 2]" }
      name: count
      saga: counting
      id: "= event.aggregate_id + ':a:' + string(shelf)"
      payload: { shelf: = shelf, sku: = event.aggregate_id }
  count.succeeded, count.failed: {}
`;
const COUNTING = `
saga: counting
starts_on: [parent.started]
on_event:
  parent.started:
    state: { shelf: = event.payload.shelf }
    work: { name: level, read: { aggregate: stock, id: = event.payload.sku } }
  level.succeeded: { complete: true, result: = event.payload.on_hand / (2 - state.shelf) }
  level.failed: { compensate: true }
`;

test("a parent leads to the dead letter of its child", async ({ page, system }) => {
  await system.shop();
  system.write("sagas/audit.yaml", AUDIT);
  system.write("sagas/counting.yaml", COUNTING);
  await system.dev("--no-watch");
  await system.command("acme", "stock.add", "tea", { qty: 10 });
  await system.until("acme", "admin/runner/sagas/audit/tea", "is blocked by a dead letter");

  await page.goto(`${system.url}/console/#/saga?tenant=acme&saga=audit&id=tea`);
  const why = page.getByRole("region", { name: "What it waits for" });
  await expect(why).toContainText(/The child saga counting tea:a:2 is blocked/);
  await expect(page.getByRole("region", { name: "Diagram of the saga" })).toContainText("blocked 1 of 2");
  await look(page, "blocked-child");

  await link(why, "dead letter").click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Dead letters of counting tea:a:2");
  await look(page, "dead-letters-of-child");

  await go(page, "Application");
  await expect(page.getByRole("main")).toContainText("read of aggregate");
  await look(page, "application-with-read");

  expect(system.shell("cloudlysis dlq ls").output).toContain("id tea:a:2");
  await system.until("acme", "query/stock_level/tea", "on_hand");
  expect(system.shell("cloudlysis query stock_level").output).toContain("--tenant, such as acme");
});
