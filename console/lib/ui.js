// The shared components. Each is a function from plain values to a template.

export { button, checkbox, copyButton, field, menu, searchBox, segmented, select } from "./ui/controls.js";
export { confirmDestructive, dialog } from "./ui/dialog.js";
export { badge, facts, meter, notice, pageHeader, panel, stats, status, tabs, time, withCode } from "./ui/display.js";
export { icon } from "./ui/icons.js";
export { empty, failure, loading, show } from "./ui/states.js";
export { listState, table } from "./ui/table.js";
export { toast } from "./ui/toast.js";

/** @typedef {import("./html.js").Content} Content */
/** @typedef {"neutral" | "ok" | "warn" | "bad" | "info"} Tone */
/** @typedef {import("./ui/icons.js").IconName} IconName */
/** @typedef {import("./ui/dialog.js").Form} Form */
/**
 * @template Row
 * @typedef {import("./ui/table.js").Column<Row>} Column
 */
