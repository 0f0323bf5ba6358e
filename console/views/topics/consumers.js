// The groups that consume a topic.

import { groupTable } from "../groups/table.js";
import { topicFrame } from "./frame.js";

/** @type {import("../../lib/page.js").View} */
export default function consumers(page) {
  const frame = topicFrame(page);
  const groups = groupTable(page, { topic: frame.name });
  return () => frame.render(() => groups());
}
