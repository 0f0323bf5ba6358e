import { defineConfig } from "@playwright/test";
import { launchOptions } from "./support/browser.js";

export default defineConfig({
  testMatch: "*.spec.js",
  outputDir: "../../target/console",
  reporter: "list",
  // Each worker has its own browser and clusters.
  workers: 2,
  // Timeouts only end a test that has failed. They allow for a debug build on a busy machine.
  timeout: 300_000,
  expect: { timeout: 30_000 },
  maxFailures: 10,
  use: {
    launchOptions,
    actionTimeout: 30_000,
    viewport: { width: 1360, height: 860 },
    locale: "en-US",
    timezoneId: "UTC",
    contextOptions: { reducedMotion: "reduce" },
    // The secured cluster has a certificate authority of its own.
    ignoreHTTPSErrors: true,
    screenshot: "only-on-failure",
  },
});
