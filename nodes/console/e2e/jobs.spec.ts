// A job in the console: who has it, and how far it is.

import { expect } from "@playwright/test";
import { link, test } from "./fixtures";

const PAPER = `
saga: paper
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: print, effect: { name: render } }] }
  print.succeeded: { complete: true }
  print.failed: { compensate: true }
`;

test("a saga names the worker that it waits for, and its job shows the progress", async ({ page, system }) => {
  await system.shop();
  system.write("sagas/paper.yaml", PAPER);
  system.write("effects/render.yaml", "effect: render\nworker: { heartbeat: 1h }");
  await system.dev();
  await system.place("acme", "o-1");
  await system.until("acme", "admin/runner/sagas/paper/o-1", "queued");

  await page.goto(`${system.url}/console/#/saga?tenant=acme&saga=paper&id=o-1`);
  await expect(page.getByText("is queued for a worker")).toBeVisible();

  const send = (step: string, body: object) =>
    fetch(`${system.url}/v1/jobs/render/${step}`, {
      method: "POST",
      headers: { "x-tenant-id": "acme" },
      body: JSON.stringify(body),
    });
  const { id, lease } = (await (await send("take", { worker: "<b>press</b>" })).json()) as Record<string, string>;
  await send("heartbeat", { id, lease, progress: { page: "seventeen" } });

  await page.reload();
  await expect(page.getByText("runs in the worker <b>press</b>")).toBeVisible();
  await link(page, "render").first().click();
  await expect(page.getByText("seventeen")).toBeVisible();
});
