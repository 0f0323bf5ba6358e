// `scripts/console types`: rewrites the console's API types from the binary's /openapi.json.

import { writeFile } from "node:fs/promises";
import { apiTypes, TYPES_FILE } from "./api-types.js";
import { Cluster } from "./cluster.js";

const cluster = await Cluster.start();
try {
  await writeFile(TYPES_FILE, apiTypes(await cluster.api("GET", "/openapi.json")));
} finally {
  await cluster.destroy();
}
