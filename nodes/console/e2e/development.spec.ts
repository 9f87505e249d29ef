// What a developer does in the first week: move the clock, act as a user, and read the diagram of a long saga.

import { expect } from "@playwright/test";
import { act, go, look, row, test } from "./fixtures";

const REMINDERS = Array.from(
  { length: 20 },
  (_, day) => `  day${day}.fired: { timers: [{ name: day${day + 1}, after: 1d }] }`,
);
const TRIAL = `
saga: trial
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { timers: [{ name: day0, after: 1d }] }
${REMINDERS.join("\n")}
  day20.fired: { complete: true }
  signal.extend: { set: { days: = int(event.payload.days) } }
`;

test("a developer moves the clock, and acts as a user", async ({ page, system }) => {
  await system.shop();
  system.write("sagas/trial.yaml", TRIAL);
  system.write("access/buyer.yaml", "role: buyer\nviews: { order_summary: { rows: id == string(claims.order) } }");
  await system.dev();
  for (const order of ["o-1", "ö-2"]) await system.place("acme", order);
  const open = (route: string) => page.goto(`${system.url}/console/#/${route}`);
  const diagram = page.getByRole("region", { name: "Diagram of the saga" });

  await test.step("each timer on the way fires, and all of them fit the page", async () => {
    await open("saga?tenant=acme&saga=trial&id=o-1");
    await act(page, page, "clock advance", "Next is the timer day7", { "A duration": "7d 1h" });
    await expect(page.getByRole("note")).toContainText("7 d ahead");
    await expect(diagram.getByText("fired")).toHaveCount(7);
    await expect(page.getByText("due in 23 h")).toBeVisible();
    expect(await diagram.evaluate((panel) => panel.scrollWidth - panel.clientWidth)).toBe(0);
  });

  await test.step("a batch needs a narrowed list, or a dry run", async () => {
    await go(page, "Sagas");
    await page.getByText("Change all matching instances").click();
    await expect(page.getByRole("button", { name: "Pause all" })).toBeVisible();
    await expect(page.getByRole("button", { name: "Kill all" })).toHaveCount(0);

    await page.getByRole("combobox", { name: "Saga", exact: true }).selectOption("trial");
    await page.getByRole("button", { name: "Signal all" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByRole("combobox").selectOption("extend");
    await dialog.getByLabel("Reason").fill("a test");
    await dialog.getByRole("button", { name: "Dry run" }).click();
    await expect(dialog).toContainText("Selected: 2 instances");
    await expect(dialog.getByRole("button", { name: "Signal all" })).toBeVisible();
    await dialog.getByRole("button", { name: "Close" }).click();
  });

  await test.step("a message that has failed is shown as failed", async () => {
    expect(system.shell("cloudlysis saga signal trial o-1 extend --tenant acme")).toMatchObject({ status: 0 });
    await open("saga?tenant=acme&saga=trial&id=o-1");
    await expect(diagram.getByTitle("message signal.extend")).toContainText("failed");
    await look(page, "long-saga", ["light"]);
  });

  await test.step("a user sees only their rows", async () => {
    await open("view?tenant=acme&view=order_summary");
    await expect(row(page, "o-1")).toBeVisible();
    await act(page, page, "query VIEW", "dev:ann", { buyer: true, "User:": "ann", Claims: '{"order": "ö-2"}' });
    await expect(page.locator("[data-row]")).toHaveText([/ö-2/]);
    await expect(page.locator(".same")).toContainText("--as buyer --user ann");

    await page.getByRole("button", { name: "Stop acting" }).click();
    await expect(row(page, "o-1")).toBeVisible();
  });
});
