// Draws a schema's text, and the differences between two versions. Both are untrusted.

import * as format from "../../lib/format.js";
import { html, stylesheet } from "../../lib/html.js";
import { indentJson } from "../records/json.js";
import { coloured, visible } from "../records/viewer.js";

await stylesheet(new URL("./schemas.css", import.meta.url));

/** Unchanged lines on each side of a change. */
const CONTEXT_LINES = 8;
/** @type {Record<string, string>} */
const SIGNS = { added: "+", removed: "-" };

/** @param {string} source */
export function schemaText(source) {
  const tokens = indentJson(source);
  return html`<pre class="code">${tokens ? coloured(tokens) : visible(source)}</pre>`;
}

/** @param {import("../../lib/api.js").Schema<"SchemaDiffLine">[]} lines */
export function differences(lines) {
  /** @type {{ change: string, texts: string[] }[]} */
  const runs = [];
  for (const { change, text } of lines) {
    if (runs.at(-1)?.change !== change) runs.push({ change, texts: [] });
    runs.at(-1)?.texts.push(`${SIGNS[change] ?? " "} ${text}`);
  }
  if (!runs.some((run) => SIGNS[run.change])) return html`<p class="muted">The versions do not differ.</p>`;
  const blocks = runs.map(({ change, texts }) => {
    const hidden = SIGNS[change] ? 0 : texts.length - 2 * CONTEXT_LINES;
    if (hidden > 1) texts.splice(CONTEXT_LINES, hidden, `… ${format.plural(hidden, "unchanged line")}`);
    return html`<span data-change=${change}>${visible(texts.join("\n"))}</span>`;
  });
  return html`<pre class="code schema-diff">${blocks}</pre>`;
}
