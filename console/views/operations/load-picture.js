// Each broker's load before and after a plan, as one bar chart for each measure.

import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { transition } from "./parts.js";

/** @typedef {import("../../lib/api.js").Schema<"BrokerLoad">} BrokerLoad */
/** @typedef {import("../../lib/api.js").Schema<"BrokerLoadChange">} BrokerLoadChange */
/** @typedef {{ id: number, before: number, after: number }} Bar */

const BARS_MAX = 12;

/** @type {[keyof BrokerLoad, string, (value: number) => string][]} */
const MEASURES = [
  ["leader_bytes_per_second", "Leader traffic", format.byteRate],
  ["written_bytes_per_second", "Written", format.byteRate],
  ["stored_bytes", "Stored", format.bytes],
  ["replicas", "Replicas", format.integer],
  ["leaders", "Leaders", format.integer],
];

/**
 * @param {BrokerLoadChange[]} brokers
 * @param {number[]} lost The brokers that the plan assumes to be dead.
 */
export function loadPicture(brokers, lost) {
  const charts = MEASURES.map(([measure, title, show]) => {
    const bars = brokers.map(({ broker_id: id, before, after }) => ({
      id,
      before: Number(before[measure]),
      after: Number(after[measure]),
    }));
    const serving = brokers.filter((broker) => broker.after.replicas > 0).length;
    const mean = bars.reduce((total, bar) => total + bar.after, 0) / (serving || 1);
    const scale = Math.max(1, ...bars.flatMap((bar) => [bar.before, bar.after]));
    const x = (/** @type {number} */ value) => `${(100 * value) / scale}%`;
    const rows = extremes(bars).map(
      ({ id, before, after }) => html`<li>
        <span class=${lost.includes(id) ? "text-bad" : nothing}>Broker ${id}</span>
        ${transition(show(before), show(after))}
        <svg aria-hidden="true">
          <rect class="load-kept" width=${x(Math.min(before, after))} height="100%"></rect>
          <rect class=${after > before ? "load-gained" : "load-shed"} x=${x(Math.min(before, after))}
            width=${x(Math.abs(after - before))} height="100%"></rect>
          <rect class="load-mean" x=${x(mean)} y="-25%" width=${mean > 0 ? 1.5 : 0} height="150%"></rect>
        </svg>
      </li>`,
    );
    return html`<div><h3>${title}</h3><ul aria-label=${title}>${rows}</ul></div>`;
  });
  const legend = Object.entries({ kept: "Stays", gained: "Arrives", shed: "Leaves", mean: "Mean after the plan" }).map(
    ([part, label]) => html`<span>
      <svg aria-hidden="true" width=${part === "mean" ? 1.5 : 16} height="10">
        <rect class="load-${part}" width="100%" height="100%"></rect>
      </svg>
      ${label}
    </span>`,
  );
  return html`<div class="load-charts">${charts}</div>
    <div class="load-legend muted small">
      ${legend}
      <span>Includes the reassignments that are running.</span>
      ${brokers.length > BARS_MAX ? `Showing the most and least loaded of ${brokers.length} brokers.` : nothing}
    </div>`;
}

/**
 * All bars or, in a large cluster, those with the highest and the lowest values.
 * @param {Bar[]} bars
 */
function extremes(bars) {
  if (bars.length <= BARS_MAX) return bars;
  const sorted = bars.toSorted((a, b) => Math.max(b.before, b.after) - Math.max(a.before, a.after));
  const rest = sorted.splice(BARS_MAX / 2).sort((a, b) => Math.min(b.before, b.after) - Math.min(a.before, a.after));
  return [...sorted, ...rest.slice(-BARS_MAX / 2)];
}
