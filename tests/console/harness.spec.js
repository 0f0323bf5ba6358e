// The checks that the other tests rely on must be able to fail.

import { accessibilityViolations, horizontalOverflow, mouseOnlyControls } from "./support/browser.js";
import { expect, test } from "./support/fixtures.js";

test("the harness detects each kind of defect in a page", async ({ page, cluster, problems }) => {
  const url = `${cluster.url()}/defective`;
  const body = `<style>@media (prefers-color-scheme: dark) { p { color: #ddd } }</style>
    <p style="width: 3000px; cursor: pointer">Defective</p>
    <img src="${cluster.url(2)}/health/live">
    <script>fetch("/health/live").catch(() => {}); throw new Error("defective");</script>`;
  const headers = { "content-type": "text/html", "content-security-policy": "connect-src 'none'" };
  await page.route(url, (route) => route.fulfill({ headers, body }));
  await page.goto(url);

  for (const kind of ["uncaught: Error: defective", "CSP violation: connect-src", "foreign request"]) {
    await expect.poll(() => problems.join()).toContain(kind);
  }
  expect(await horizontalOverflow(page)).toBeGreaterThan(0);
  expect(await mouseOnlyControls(page)).toHaveLength(1);
  const violations = (await accessibilityViolations(page)).join();
  expect(violations).toContain("light theme: image-alt");
  expect(violations).toContain("dark theme: color-contrast");
  await page.close();
  problems.length = 0;
});
