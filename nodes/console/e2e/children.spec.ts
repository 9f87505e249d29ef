// A reply, a unique value, a read, a child saga, an earlier state and an export, in one small application.

import { expect } from "@playwright/test";
import { readFileSync } from "node:fs";
import { go, link, look, row, test } from "./fixtures";
import { forward } from "./installation";

const MEMBER = `
aggregate: member
initial_state: {}
unique: { email: state.?email }
commands:
  join: { events: [{ type: joined, payload: = command.payload }], reply: { welcome: = command.payload.email } }
  approve: { events: [{ type: approved }] }
  admit: { events: [{ type: admitted }] }
events:
  joined: { set: { email: = event.payload.email, status: new } }
  approved: { set: { status: approved } }
  admitted: { set: { status: admitted } }
`;

const MEMBERS = `
projection: members
on:
  member.joined: { view_id: event.aggregate_id, project: { view: { email: = event.payload.email } } }
`;

const ADMISSION = `
saga: admission
correlate: { member.joined: event.aggregate_id }
starts_on: [member.joined]
on_event:
  member.joined:
    state: { id: = event.aggregate_id }
    work: [{ name: profile, read: { view: members, id: = event.aggregate_id } }]
  profile.succeeded:
    work: [{ name: check, saga: { name: review, id: = state.id, payload: = event.payload } }]
  profile.failed: { compensate: true }
  check.succeeded:
    work: [{ name: admit, command: { aggregate: member, id: = state.id, name: admit } }]
  check.failed: { compensate: true }
  admit.accepted: { complete: true }
  admit.refused: { compensate: true }
`;

const REVIEW = `
saga: review
correlate: { member.approved: event.aggregate_id }
starts_on: [parent.started]
on_event:
  parent.started: { state: { email: = event.payload.email } }
  member.approved: { complete: true, result: { checked: = state.email } }
`;

test("a member joins, is reviewed by a child saga, and is exported", async ({ page, system }) => {
  system.write("app.yaml", "app: club");
  system.write("aggregates/member.yaml", MEMBER);
  system.write("projections/members.yaml", MEMBERS);
  system.write("sagas/admission.yaml", ADMISSION);
  system.write("sagas/review.yaml", REVIEW);
  await system.dev();
  const region = (name: string) => page.getByRole("region", { name });
  const [why, graph] = [region("What it waits for"), region("Consequences")];

  await test.step("the reply is shown, and the graph leads through a read to the child", async () => {
    await page.goto(`${system.url}/console/#/send?tenant=acme&command=member.join&id=m-1`);
    await page.getByLabel("Payload").fill('{"email": "<b>ann</b>"}');
    await page.getByRole("button", { name: "Send command" }).click();
    await expect(region("Reply")).toContainText('"welcome": "<b>ann</b>"');
    await expect(link(graph, /^read, succeeded members m-1/)).toBeVisible();
    await expect(link(graph, /^review m-1 parent.started/)).toBeVisible();
    await look(page, "reply", ["light"]);
  });

  await test.step("the parent and the child link to each other", async () => {
    await link(page, "admission m-1").click();
    await expect(why).toContainText("It waits for its step check. The child saga review m-1 has not finished.");
    await expect(row(page, "member.joined")).toContainText("requests profile: read of members m-1");
    await expect(row(page, "profile.succeeded")).toContainText("requests check: child saga review m-1");
    await link(why, "review m-1").click();
    await system.command("acme", "member.approve", "m-1", {});
    await expect(region("Result")).toContainText('"checked": "<b>ann</b>"');
    await link(page.locator(".facts"), "admission m-1").click();
    await expect(why).toContainText("It has completed");
    await link(page, "Work").click();
    await expect(link(region("Work items"), "review m-1")).toBeVisible();
  });

  await test.step("events have callers, and the end of the child leads to its parent", async () => {
    await go(page, "Events");
    await expect(row(page, "admitted")).toContainText("saga:admission");
    await expect(row(page, "a unique value").getByRole("link")).toHaveText(["m-1"]);
    await link(row(page, "approved"), "What it caused").click();
    await expect(
      link(graph, /^review m-1: completed member.approved; leads to admission m-1 check.succeeded/),
    ).toBeVisible();
    await expect(link(graph, /^member m-1 admitted/)).toBeVisible();
  });

  await test.step("an instance that finishes between two lists is drawn once", async () => {
    await page.route(/open=true/, (route) =>
      route.continue({ url: route.request().url().replace("open=true", "status=finished") }),
    );
    await page.reload();
    await expect(link(graph, /^review m-1/)).toHaveCount(1);
    await expect(link(page, "review m-1")).toHaveCount(1);
    await page.unrouteAll();
  });

  await test.step("a claim has a page", async () => {
    await page.goto(`${system.url}/console/#/consequences?tenant=acme&seq=1`);
    await link(graph, /claimed$/).click();
    await expect(row(page, "claimed for m-1")).toBeVisible();
    await expect(page.locator("[aria-busy], [role=alert]")).toHaveCount(0);
  });

  await test.step("an aggregate has earlier states", async () => {
    await page.goto(`${system.url}/console/#/aggregate?tenant=acme&type=member&id=m-1`);
    await link(row(page, "approved"), "State after it").click();
    await expect(page.locator("pre")).toContainText('"status": "approved"');
    await expect(page.getByRole("button", { name: "Erase" })).toHaveCount(0);
    await page.getByLabel("Version or time").fill("2020-01-01T00:00:00+01:00");
    await page.keyboard.press("Enter");
    await expect(page.getByRole("alert")).toContainText("had no events at 2019-12-31T23:00:00");
    await link(page, "Current state").click();
    await expect(page.locator("pre")).toContainText('"status": "admitted"');
  });

  await test.step("a view is downloaded with its filter, and an aborted export is an error", async () => {
    await system.command("acme", "member.join", "m-2", { email: "bo" });
    await system.until("acme", "query/members/m-2", "bo");
    let aborts = true;
    const proxy = await system.listen((incoming, response) => {
      if (!aborts || !incoming.headers.accept?.startsWith("text/csv"))
        return forward(system.url + incoming.url)(incoming, response);
      response.writeHead(200, { "content-type": "text/csv" }).end("id,email\r\n");
    });
    await page.goto(`http://${proxy}/console/#/view?tenant=acme&view=members&filter=email=="bo"`);
    const button = page.getByRole("button", { name: "Download as CSV" });
    const download = page.waitForEvent("download");
    await button.click();
    await expect(page.getByRole("alert")).toContainText("The export was aborted. No file was saved.");
    aborts = false;
    await button.click();
    const file = await download;
    expect(file.suggestedFilename()).toBe("members.csv");
    expect(readFileSync(await file.path(), "utf8")).toBe("\ufeffid,email\r\nm-2,bo\r\n");
    await expect(page.getByRole("alert")).toHaveCount(0);
  });
});
