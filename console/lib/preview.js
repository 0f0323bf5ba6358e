// Asks the server what a change would lose, and shows its response.

import { api } from "./api.js";
import * as format from "./format.js";
import { html, nothing } from "./html.js";
import { withCode } from "./ui.js";

/** @import { Schema } from "./api.js" */

/**
 * @param {Schema<"ProposedChange">} change
 * @param {{ brief?: boolean, signal?: AbortSignal }} [options]
 */
export async function previewOf(change, { brief = false, signal } = {}) {
  const { previews } = await api.post("/admin/v1/previews", { body: { changes: [change], brief }, signal });
  const [preview] = previews;
  if (!preview) throw new Error("The server gave no preview.");
  return preview;
}

/**
 * Like `previewOf`, but fails if the change would be refused.
 * @param {Schema<"ProposedChange">} change
 */
export async function checkedPreviewOf(change) {
  const preview = await previewOf(change);
  if (preview.obstacles.length > 0) throw new Error(preview.obstacles.map(fullSentence).join(" "));
  return preview;
}

/**
 * The content of a notice.
 * @param {Schema<"ChangePreview">} preview
 */
export function consequences({ losses, warnings, details }) {
  return [
    [...losses, ...warnings].map((text) => html`<p><strong>${withCode(fullSentence(text))}</strong></p>`),
    details.length > 0 ? html`<ul>${details.map((text) => html`<li>${withCode(text)}</li>`)}</ul>` : nothing,
  ];
}

/** @param {string} text */
function fullSentence(text) {
  return format.sentence(text).replace(/\.?$/, ".");
}
