import { defineConfig } from "@playwright/test";
import { execSync } from "node:child_process";

export default defineConfig({
  testDir: "e2e",
  snapshotPathTemplate: "e2e/screenshots/{arg}{ext}",
  forbidOnly: true,
  workers: 2,
  reporter: "list",
  // The longest test takes four minutes on two busy cores.
  timeout: 600_000,
  globalTimeout: 900_000,
  expect: { timeout: 40_000 },
  use: {
    actionTimeout: 40_000,
    viewport: { width: 1200, height: 720 },
    locale: "en-GB",
    timezoneId: "Europe/Oslo",
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim(),
      args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"],
    },
  },
});
