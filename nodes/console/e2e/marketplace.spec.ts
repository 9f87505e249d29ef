// examples/marketplace: its demo and its web page, which `npm run marketplace` builds.

import { AxeBuilder } from "@axe-core/playwright";
import { test as base, expect, type Page } from "@playwright/test";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { PROGRAMS, ROOT } from "./installation";

const options = { cwd: join(ROOT, "examples/marketplace"), env: { PATH: `${PROGRAMS}:${process.env.PATH}` } };

function cloudlysis(words: string[], variables = {}): string {
  const env = { ...options.env, ...variables };
  const { status, stdout, stderr } = spawnSync("cloudlysis", words, { ...options, env, encoding: "utf8" });
  expect(status, stdout + stderr).toBe(0);
  return stdout;
}

/** `demo` gives what the demo has printed after a label. */
const test = base.extend<{ demo: (label: string) => string }>({
  demo: async ({ context }, provide) => {
    const faults: Error[] = [];
    context.on("weberror", (error) => faults.push(error.error()));
    const demo = spawn("node", ["web/dist/demo.js"], options);
    const ended = once(demo, "exit");
    let [out, log] = ["", ""];
    demo.stdout.on("data", (chunk) => (out += String(chunk)));
    demo.stderr.on("data", (chunk) => (log += String(chunk)));
    try {
      await expect.poll(() => (out.includes("page: ") ? "started" : log)).toBe("started");
      await provide((label) => new RegExp(`^${label}: (.*)`, "m").exec(out)?.[1] ?? "");
    } finally {
      demo.kill();
      await ended;
    }
    expect(faults).toEqual([]);
  },
});

const rows = (page: Page, name: string) => page.getByRole("table", { name }).locator("tbody tr");

test("the marketplace is valid, and passes its tests and its simulation", () => {
  cloudlysis(["validate", "--strict"]);
  cloudlysis(["test"]);
  cloudlysis(["simulate", "--seeds", "50"]);
});

test("members sign in, search their contracts, and see changes at once", async ({ page: ann, context, demo }) => {
  const signIn = async (page: Page, key: string) => {
    await page.goto(demo("page"));
    await page.getByLabel("API key").fill(key);
    await page.getByRole("button", { name: "Sign in" }).click();
  };
  const run = (user: string, line: string, payload?: object) =>
    cloudlysis([...line.split(" "), ...(payload ? ["--payload", JSON.stringify(payload)] : [])], {
      CLOUDLYSIS_NODE: demo("gateway"),
      CLOUDLYSIS_TOKEN: demo(`key of ${user}`),
    });

  await test.step("Ann sees her contracts as either party, and no others", async () => {
    await signIn(ann, "wrong");
    await expect(ann.getByRole("alert")).toContainText("not accepted");
    await signIn(ann, demo("key of ann"));
    await expect(rows(ann, "Contracts")).toHaveText([
      /web shop.*Cho Min.*Ann Berg.*Accept/,
      /café.*Ann Berg.*Bob Müller.*open/,
    ]);
    expect((await new AxeBuilder({ page: ann }).analyze()).violations).toEqual([]);
  });

  await test.step("a search narrows the list and the totals", async () => {
    await ann.getByLabel("Search").fill("animated");
    await expect(rows(ann, "Contracts")).toHaveCount(0);
    await ann.getByLabel("Search").fill('"CAFE" lo');
    await expect(rows(ann, "Contracts")).toHaveText([/café/]);
    await expect(rows(ann, "Totals").locator("td")).toHaveText([/^\d{4}-\d\d$/, "open", "1", "€900.00"]);
  });

  await test.step("Bob accepts, and Ann's page follows", async () => {
    const bob = await context.newPage();
    await signIn(bob, demo("key of bob"));
    await rows(bob, "Contracts").filter({ hasText: "café" }).getByRole("button", { name: "Accept" }).click();
    await expect(rows(ann, "Contracts")).toHaveText([/active/]);
    await expect(rows(ann, "Totals")).toHaveText([/active/]);
  });

  await test.step("names and titles stay text", async () => {
    const [name, title] = ["<i>Cho</i>", "<b>Café logo</b>"];
    run("cho", "command user cho rename", { name });
    await expect.poll(() => run("ann", "query users cho")).toContain(name);
    run("cho", "command contract sign offer", {
      client: "cho",
      freelancer: "ann",
      title,
      milestones: [{ title, cents: 100 }],
    });
    await expect(rows(ann, "Contracts").filter({ hasText: title })).toContainText(name);
  });

  await test.step("the provider's webhook funds a milestone", async () => {
    await expect.poll(() => run("ann", "query milestones")).toContain("planned");
    run("ann", "command milestone logo-1 fund", { card: "visa" });
    await expect.poll(() => run("ann", "query milestones")).toContain("funded");
  });
});
