// A topic's configs.

import { configEditor } from "../configs/editor.js";
import { topicFrame } from "./frame.js";

/** @type {import("../../lib/page.js").View} */
export default function configs(page) {
  const frame = topicFrame(page);
  const editor = configEditor(page, { topic: frame.name }, () => frame.may("ALTER_CONFIGS"));
  return () => frame.render(editor);
}
