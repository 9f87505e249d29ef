// What all browser tests use. Every test fails if the page throws an error, or sends a request to another origin.

import { AxeBuilder } from "@axe-core/playwright";
import { test as base, expect, type Locator, type Page } from "@playwright/test";
import { join } from "node:path";
import { Installation, ROOT } from "./installation";

export const test = base.extend<{ system: Installation }>({
  system: async ({ context }, provide) => {
    const [system, faults] = [new Installation(), [] as string[]];
    context.on("weberror", (error) => faults.push(String(error.error().stack)));
    context.on(
      "console",
      (message) => message.text().includes("Content Security Policy") && faults.push(message.text()),
    );
    context.on("request", (request) => {
      const isOwn =
        request.isNavigationRequest() || new URL(request.url()).origin === new URL(request.frame().url()).origin;
      if (!isOwn) faults.push(request.url());
    });
    if (process.env.CONSOLE_FROM_DISK) {
      // This saves the build of the program after each change of the console.
      await context.route(/\/console\/(console\.js|console\.css)?$/, (route) =>
        route.fulfill({
          path: join(ROOT, "nodes/console/dist", route.request().url().split("/").pop() || "index.html"),
        }),
      );
    }
    await provide(system);
    await system.stop();
    expect(faults).toEqual([]);
  },
});

export const row = (page: Page, text: string | RegExp) => page.locator("[data-row]").filter({ hasText: text });
export const link = (within: Page | Locator, name: string | RegExp) => within.getByRole("link", { name, exact: true });

export async function go(page: Page, section: string) {
  const menu = page.getByRole("button", { name: "Menu", expanded: false });
  if (await menu.isVisible()) await menu.click();
  await link(page.getByRole("navigation", { name: "Sections" }), section).click();
}

/**
 * Presses the button for this verb, confirms the dialog, and returns the command line that it has shown.
 * `dryRun` is the result of a dry run that needs the fields.
 */
export async function act(
  page: Page,
  within: Page | Locator,
  verb: string,
  result: string,
  fields: Record<string, string | true> = {},
  dryRun?: string,
) {
  await within.locator(`button[data-verb="${verb}"]`).click();
  const dialog = page.getByRole("dialog");
  const hasReason = (await dialog.locator(".command").innerText()).includes("--reason");
  for (const [label, value] of Object.entries<string | true>({
    ...(hasReason && { Reason: "it's checked" }),
    ...fields,
  })) {
    const field = dialog.getByLabel(label);
    if (value === true) await field.check();
    else if (label === "Outcome") await field.selectOption(value);
    else await field.fill(value);
  }
  const line = await dialog.locator(".command").innerText();
  const submit = dialog.locator(".actions button").first();
  if (dryRun) {
    await submit.click();
    await expect(dialog).toContainText(dryRun);
  }
  await submit.click();
  // With the alerts, a failure shows the error.
  await expect(dialog.getByRole("status").or(dialog.getByRole("alert"))).toContainText([result]);
  await dialog.getByRole("button", { name: "Close" }).click();
  return line;
}

/** Replaces what differs between runs, and returns a function that restores it. It runs in the browser. */
function makeRepeatable() {
  const replacements: [RegExp, string][] = [
    [/\d{4}-\d\d-\d\d \d\d:\d\d:\d\d/g, "2026-12-24 18:00:00"],
    [/\d\d:\d\d:\d\d/g, "18:00:00"],
    [/\d{4}-\d\d-\d\d \d\d:\d\d/g, "2026-12-24 18:00"],
    [/\b([wcg]|saga|effect)-[\da-f]{12,}/g, "$1-0123456789ab"],
    [/\b[\d.]+ (ms|s|min)\b/g, "1 s"],
    [/\b[\d.]+ [KM]iB/g, "1 MiB"],
  ];
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const changed: { text: Text; original: string; fixed: string }[] = [];
  while (walker.nextNode()) {
    const text = walker.currentNode as Text;
    const fixed = replacements.reduce((data, [pattern, fixed]) => data.replace(pattern, fixed), text.data);
    changed.push({ text, original: text.data, fixed });
    text.data = fixed;
  }
  const measured = [...document.querySelectorAll<HTMLElement>(".measured")];
  measured.forEach(({ style }) => (style.visibility = "hidden"));
  return () => {
    // A late response can change a text meanwhile. The page would never repair it if that were undone.
    for (const { text, original, fixed } of changed) if (text.data === fixed) text.data = original;
    measured.forEach(({ style }) => (style.visibility = ""));
  };
}

/** Compares the page with its screenshots in both themes, and checks contrast, labels and structure in each. */
export async function look(page: Page, name: string, themes: ("light" | "dark")[] = ["dark", "light"]) {
  const setRefresh = (value: string) =>
    page
      .locator("footer select")
      .last()
      .evaluate((select: HTMLSelectElement, value) => {
        select.value = value;
        select.dispatchEvent(new Event("change"));
      }, value);
  // Switching it on starts all requests of the page. Some responses arrive only during later attempts.
  const refreshOnce = async () => {
    const response = page.waitForResponse(/\/v1\//, { timeout: 10_000 });
    await setRefresh("on");
    await response.finally(() => setRefresh("off"));
  };
  await setRefresh("off");
  await expect(page.locator("[aria-busy]")).toHaveCount(0);
  await page.mouse.move(0, 0);
  await page.evaluate(() => {
    document.documentElement.style.setProperty("--sans", "DejaVu Sans");
    document.documentElement.style.setProperty("--mono", "DejaVu Sans Mono");
  });
  for (const colorScheme of themes) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await new AxeBuilder({ page }).setLegacyMode().analyze();
    expect.soft(violations.map(({ id, nodes }) => `${name}, ${colorScheme}: ${id}: ${nodes[0]?.html}`)).toEqual([]);
    expect
      .soft(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth), `${name} is too wide`)
      .toBeLessThanOrEqual(0);
    let attempts = 0;
    await expect(async () => {
      // The page has stopped with what it had, which can be older than what the test has waited for.
      // Not every attempt refreshes, because a new request discards a slow earlier one.
      if (attempts++ % 4 === 1) await refreshOnce();
      const restore = await page.evaluateHandle(makeRepeatable);
      const picture = await page.screenshot({ fullPage: true });
      await restore.evaluate((restore) => restore());
      const text = await page.getByRole("main").innerText();
      expect(picture, `${name} shows:\n${text}`).toMatchSnapshot(`${name}-${colorScheme}.png`, {
        maxDiffPixelRatio: 0.002,
      });
    }).toPass({ timeout: 30_000 });
  }
  await setRefresh("on");
}
