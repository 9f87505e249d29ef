// The page of a view: word search, includes, totals, and the mark of an incomplete view.

import { expect } from "@playwright/test";
import { look, test } from "./fixtures";

const aggregate = (name: string) => `
aggregate: ${name}
initial_state: {}
commands:
  save: { events: [{ type: saved, payload: = command.payload }] }
  forget: { erase: true }
events:
  saved: {}
`;

const USERS = `
projection: users
on:
  user.saved: { view_id: event.aggregate_id, project: { view: { name: = event.payload.name } } }
`;

const SALES = `
projection: sales
references: { client: users }
indexes: { by_words: ["words(title)"] }
on:
  sale.saved:
    view_id: event.aggregate_id
    project:
      view:
        client: = string(event.payload.client)
        title: = string(event.payload.title)
        cents: = int(event.payload.cents)
        at: = timestamp(event.payload.at)
`;

test("a view is searched and added up, and says when it is incomplete", async ({ page, system }) => {
  system.write("app.yaml", "app: studio");
  for (const name of ["user", "sale"]) system.write(`aggregates/${name}.yaml`, aggregate(name));
  system.write("projections/users.yaml", USERS);
  system.write("projections/sales.yaml", SALES);
  await system.dev();
  await system.command("acme", "user.save", "ann", { name: "<b>Ann</b>" });
  for (const [id, client, title, cents, at] of [
    ["s-1", "ann", "Logos for a café", 900, "2026-01-10T12:00:00Z"],
    ["s-2", "bob", "Logo", 400, "2026-01-31T23:30:00Z"], // It is February in Oslo.
    ["s-3", "ann", "Website", 1300, "2026-02-10T12:00:00Z"],
    ["s-4", "ann", "Refund", -300, "2026-04-10T12:00:00Z"],
  ] as const) {
    await system.command("acme", "sale.save", id, { client, title, cents, at });
  }
  await page.goto(`${system.url}/console/#/view?tenant=acme&view=sales`);
  const column = (title: string) => page.locator(`td[data-title="${title}"]`);
  const apply = async (fields: Record<string, string>) => {
    for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
    await page.getByRole("button", { name: "Apply" }).click();
  };
  const runShownCommand = async () => system.shell(await page.locator(".same").innerText()).output;
  const mark = page.getByText("This result is incomplete");

  await test.step("search, with the names of the clients", async () => {
    await expect(page.getByLabel("In the fields")).toHaveValue("title");
    await apply({ Words: '"LOGO', Include: "client.name" });
    await expect(column("Row id")).toHaveText(["s-2", "s-1"]);
    await expect(column("client.name")).toHaveText(["–", "<b>Ann</b>"]);
    expect(await runShownCommand()).toContain("<b>Ann</b>");
  });

  await test.step("totals by month, in the chosen time zone", async () => {
    await apply({ Words: "", Include: "", "Group by": "month(at)", Totals: "count(),sum(cents)" });
    const bars = page.getByRole("figure", { name: "sum(cents)" }).locator("rect");
    await expect(bars).toHaveText(["2026-01-01: 900", "2026-02-01: 1700", "2026-04-01: -300"]);
    expect(await runShownCommand()).toContain("1700");
    await look(page, "totals");
    await page.locator("footer").getByLabel("Times").selectOption("utc");
    await expect(column("sum(cents)")).toHaveText(["1300", "1300", "-300"]);
    await apply({ "Group by": "client" });
    await expect(column("sum(cents)")).toHaveText(["1900", "400"]);
    await expect(page.getByRole("figure")).toHaveCount(0);
  });

  await test.step("a dead letter marks totals and rows, and stops the download", async () => {
    await expect(mark).toBeHidden();
    await system.command("acme", "sale.save", "s-5", {});
    await expect(mark).toBeVisible();
    await apply({ "Group by": "", Totals: "" });
    await expect(column("Row id")).toHaveCount(4);
    await expect(mark).toBeVisible();
    await page.getByRole("button", { name: "Download as CSV" }).click();
    await expect(page.getByRole("alert")).toContainText("dead letter");
  });
});

test("a view says when it includes erased events", async ({ page, system }) => {
  system.write("app.yaml", "app: studio");
  system.write("aggregates/user.yaml", aggregate("user"));
  system.write(
    "projections/users.yaml",
    `on_erasure: keep${USERS.replace("event.aggregate_id", "event.payload.name")}`,
  );
  await system.dev();
  await system.command("acme", "user.save", "u-1", { name: "Ann" });
  await page.goto(`${system.url}/console/#/view?tenant=acme&view=users`);
  const mark = page.getByText("This result still includes the events of an erased aggregate");
  await expect(page.locator('td[data-title="Row id"]')).toHaveText(["Ann"]);
  await expect(mark).toBeHidden();

  await system.command("acme", "user.forget", "u-1", {});
  await expect(mark).toBeVisible();
});
