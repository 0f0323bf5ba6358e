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

/**
 * A rate in words. The server explains only sizes and durations.
 * @param {string} name
 * @param {string} value
 */
function rateMeaning(name, value) {
  if (!/bytes\.per\.(second|hour)$|\.(throttled|creation)\.rate$/.test(name)) return undefined;
  const rate = Number(value);
  const isCount = name.endsWith(".creation.rate");
  // Kafka writes "no limit" as the largest value of the type.
  if (rate >= (isCount ? 2 ** 31 - 1 : 2 ** 63)) return "no limit";
  if (isCount || !(rate > 0)) return undefined;
  return `${format.bytes(rate)}/${name.endsWith("hour") ? "h" : "s"}`;
}

/** @param {{ name: string, value?: string | null, meaning?: string | null, is_sensitive?: boolean }} config */
export function valueText({ name, value, meaning: stated, is_sensitive }) {
  if (!value) return html`<span class="muted">${is_sensitive ? "hidden" : "not set"}</span>`;
  const meaning = stated ?? rateMeaning(name, value);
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
