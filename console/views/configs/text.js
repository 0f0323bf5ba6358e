// A config's value, default and description, for display.

import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { withCode } from "../../lib/ui.js";

/** @typedef {import("../../lib/api.js").Schema<"ConfigData">} ConfigData */

/**
 * The value that applies once an override is reset, if the server reports it.
 * @param {ConfigData} config
 */
export function fallbackOf({ synonyms }) {
  return synonyms[1]?.value ? synonyms[1] : undefined;
}

/** @param {{ value?: string | null, meaning?: string | null, is_sensitive?: boolean }} config */
export function valueText({ value, meaning, is_sensitive }) {
  if (!value) return html`<span class="muted">${is_sensitive ? "hidden" : "not set"}</span>`;
  const note = meaning && !meaning.startsWith(`${value} `) ? html` <span class="muted">(${meaning})</span>` : nothing;
  return html`<span class="mono">${value}</span>${note}`;
}

/**
 * The server's description, with its `quoted` names as code.
 * @param {ConfigData} config
 */
export function documentation(config) {
  return withCode(format.sentence(config.documentation ?? ""));
}
