// All groups that the user may describe.

import { pageHeader } from "../../lib/ui.js";
import { groupTable } from "./table.js";

/** @type {import("../../lib/page.js").View} */
export default function groupList(page) {
  const groups = groupTable(page);
  return () => [pageHeader({ title: "Groups" }), groups()];
}
