// A config's value, default and description, for display.

import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { withUnit } from "./values.js";

/** @typedef {import("../../lib/api.js").Schema<"ConfigData">} ConfigData */

/**
 * The value that applies once an override is reset, if the server reports it.
 * @param {ConfigData} config
 */
export function fallbackOf({ synonyms }) {
  return synonyms[1]?.value ?? undefined;
}

/**
 * @param {ConfigData} config
 * @param {string | null} [value]
 */
export function valueText(config, value = config.value) {
  if (!value) return html`<span class="muted">${config.is_sensitive ? "hidden" : "not set"}</span>`;
  const readable = value !== "0" && withUnit(config.name, value);
  const note = readable ? html` <span class="muted nowrap">(${readable})</span>` : nothing;
  return html`<span class="mono">${value}</span>${note}`;
}

/**
 * The server's description, with its `quoted` names as code.
 * @param {ConfigData} config
 */
export function documentation(config) {
  const parts = format.sentence(config.documentation ?? "").split("`");
  return parts.map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}
