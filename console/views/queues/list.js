// All share groups that the user may describe.

import { pageHeader } from "../../lib/ui.js";
import { groupTable } from "../groups/table.js";

const description = "Share groups, whose consumers lock and acknowledge each record on its own.";

/** @type {import("../../lib/page.js").View} */
export default function queueList(page) {
  const queues = groupTable(page, { queues: true });
  return () => [pageHeader({ title: "Queues", description }), queues()];
}
