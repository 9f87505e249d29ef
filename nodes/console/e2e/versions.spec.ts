// The deployed versions in the console, and the instances of each.

import { expect } from "@playwright/test";
import { link, test } from "./fixtures";

const HOLD = `
saga: hold
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { timers: [{ name: due, after: 7d }] }
  due.fired: { complete: true }
`;

test("a version has its changes, and leads to its open instances", async ({ page, system }) => {
  await system.shop();
  await system.dev("--no-watch");
  for (const [order, days] of [
    ["o-1", "7d"],
    ["o-2", "8d"],
  ] as const) {
    system.write("sagas/hold.yaml", HOLD.replace("7d", days));
    expect(system.shell("cloudlysis deploy app")).toMatchObject({ status: 0 });
    await system.place("acme", order);
    await system.until("acme", `admin/runner/sagas/hold/${order}`, "due");
  }

  await page.goto(`${system.url}/console/#/application`);
  await link(page, "Deployed versions").click();
  await expect(page.getByRole("row", { name: "2, active" })).toContainText("sagas/hold.yaml changed");

  await page.getByRole("row", { name: "sagas/hold.yaml added" }).getByRole("link").click();
  await expect(link(page, "hold o-1")).toBeVisible();
  await expect(link(page, "hold o-2")).toHaveCount(0);
});
