// A trend without axes, for the rows of a table.

import { html } from "./html.js";

const WIDTH = 96;
const HEIGHT = 22;
const POINTS_MIN = 12;

/**
 * The scale starts at zero, and null is a gap.
 * @param {(number | null)[] | null | undefined} values Oldest first.
 * @param {string} label What the values are, for screen readers.
 */
export function sparkline(values, label) {
  const known = values?.filter((value) => value !== null) ?? [];
  const shown = values?.slice(values.indexOf(known[0])) ?? [];
  const peak = Math.max(0, ...known);
  const step = (WIDTH - 2) / (Math.max(shown.length, POINTS_MIN) - 1);
  let line = "";
  let area = "";
  for (const [index, value] of shown.entries()) {
    if (value === null) continue;
    const x = (WIDTH - 1 - (shown.length - 1 - index) * step).toFixed(1);
    const y = (HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - 6)).toFixed(1);
    if ((shown[index - 1] ?? null) === null) {
      line += `M${x} ${y}`;
      area += `M${x} ${HEIGHT}`;
    }
    line += `L${x} ${y}`;
    area += `L${x} ${y}${(shown[index + 1] ?? null) === null ? `V${HEIGHT}` : ""}`;
  }
  return html`<svg class="sparkline ${peak ? "" : "idle"}" width=${WIDTH} height=${HEIGHT} role="img"
    aria-label="${label}: ${direction(known, peak)}"><path d=${area}></path><path d=${line}></path></svg>`;
}

/**
 * @param {number[]} values
 * @param {number} peak
 */
function direction(values, peak) {
  if (!values.length) return "no samples";
  const change = values[values.length - 1] - values[0];
  if (Math.abs(change) <= peak / 10) return "steady";
  return change > 0 ? "rising" : "falling";
}
