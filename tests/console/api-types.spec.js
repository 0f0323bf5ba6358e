import { readFile } from "node:fs/promises";
import { apiTypes, TYPES_FILE } from "./support/api-types.js";
import { expect, test } from "./support/fixtures.js";

test("the console's API types match /openapi.json", async ({ cluster }) => {
  const current = apiTypes(await cluster.api("GET", "/openapi.json"));
  expect(await readFile(TYPES_FILE, "utf8"), "`scripts/console types` updates the file").toBe(current);
});
