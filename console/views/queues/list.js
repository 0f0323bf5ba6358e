// All share groups that the user may describe.

import { button, pageHeader } from "../../lib/ui.js";
import { groupTable } from "../groups/table.js";
import { createQueue } from "./actions.js";

const description = "Share groups, whose consumers lock and acknowledge each record on its own.";

/** @type {import("../../lib/page.js").View} */
export default function queueList(page) {
  const queues = groupTable(page, { queues: true });
  const actions = button({ label: "Create queue", icon: "plus", kind: "primary", onClick: createQueue });
  return () => [pageHeader({ title: "Queues", description, actions }), queues()];
}
