// A line chart of series from /admin/v1/history. The legend shows the newest values, or those under
// the cursor. To a keyboard or screen reader, the plot is a slider over time.

import * as format from "./format.js";
import { html, nothing, render } from "./html.js";

/** @import { Plot, PlotData } from "./plot.js" */
/**
 * @typedef {object} ChartOptions
 * @property {string} title
 * @property {import("./api.js").Schema<"HistoryWindow">} window
 * @property {(value: number | null) => string} format
 * @property {{ label: string, values: (number | null)[] }[]} series Up to six. Null is a gap.
 * @property {boolean[]} [partial] The points that lack a broker's sample.
 * @property {number} [minutes] Shows only the newest points.
 * @property {string} [empty] The text for a chart without values.
 */

/** A young cluster's chart starts at its first sample, but spans at least two minutes. */
const POINTS_MIN = 13;
/** @type {Record<string, number | undefined>} */
const KEY_STEPS = { ArrowLeft: -1, ArrowRight: 1, PageDown: -30, PageUp: 30, Home: -Infinity, End: Infinity };

/** @param {ChartOptions} options */
export function chart(options) {
  return html`<time-chart role="figure" aria-label=${options.title} .options=${options}></time-chart>`;
}

/**
 * @param {ChartOptions} options
 * @returns {PlotData}
 */
function visibleData({ window, series, partial = [], minutes = Infinity }) {
  const times = Array.from({ length: window.points }, (_, index) => Number(window.start_ms) + index * window.step_ms);
  const first = times.findIndex((_, index) => series.some(({ values }) => values[index] !== null));
  const sampled = first < 0 ? 0 : times.length - first;
  const count = Math.min(Math.max(sampled, POINTS_MIN), (minutes * 60_000) / window.step_ms);
  const lines = series.map(({ values }) => values.slice(-count));
  return { times: times.slice(-count), lines, partial: partial.slice(-count) };
}

class TimeChart extends HTMLElement {
  /** @type {ChartOptions | undefined} */
  #options;
  /** @type {PlotData} */
  #data = { times: [], lines: [], partial: [] };
  /** @type {Plot | undefined} */
  #plot;
  /** @type {number | undefined} The index of the point under the cursor. */
  #cursor;
  #canvas = Object.assign(document.createElement("div"), { className: "chart-canvas" });

  /** @param {ChartOptions} options */
  set options(options) {
    const old = this.#options;
    this.#options = options;
    const isSame =
      old?.series.length === options.series.length &&
      old.minutes === options.minutes &&
      old.series.every(({ values }, index) => values === options.series[index].values);
    if (!isSame) {
      this.#data = visibleData(options);
      this.#plot?.show(this.#data, options.format);
    }
    this.#draw();
  }

  async connectedCallback() {
    // uPlot is the console's largest file, so the page does not wait for it. If it fails to load,
    // the legend still works.
    this.ariaBusy = "true";
    const module = await import("./plot.js").catch(() => undefined);
    this.ariaBusy = null;
    if (!module || !this.isConnected || !this.#options) return;
    this.#plot ??= new module.Plot(this.#canvas, (index) => {
      this.#cursor = index;
      this.#draw();
    });
    this.#plot.show(this.#data, this.#options.format);
  }

  disconnectedCallback() {
    this.#plot?.destroy();
    this.#plot = undefined;
  }

  #draw() {
    if (!this.#options) return;
    const {
      title,
      series,
      format: formatValue,
      empty = "No samples yet. Brokers take one every 10 s.",
    } = this.#options;
    const { times, lines, partial } = this.#data;
    const last = times.length - 1;
    const at = Math.min(this.#cursor ?? last, last);
    const time = `${format.clock(times[at])}${partial[at] ? ", without some brokers" : ""}`;
    const readings = series.map(({ label }, index) => ({ label, value: formatValue(lines[index][at]) }));
    /** @param {KeyboardEvent} event */
    const move = (event) => {
      const step = KEY_STEPS[event.key];
      if (!step || event.altKey) return;
      event.preventDefault();
      this.#plot?.point(Math.min(Math.max(at + step, 0), last));
    };
    const content = html`<div class="chart-title">
        <strong>${title}</strong>
        <small>${this.#cursor === undefined && !partial[at] ? nothing : time}</small>
      </div>
      <ul class="chart-legend">
        ${readings.map(({ label, value }) => html`<li><span class="truncate">${label}</span> <b>${value}</b></li>`)}
      </ul>
      <div class="chart-plot" role="slider" tabindex="0" aria-label="${title} over time" aria-valuemax=${last}
        aria-valuenow=${at} aria-valuetext="${time}: ${readings.map((r) => `${r.label} ${r.value}`).join(", ")}"
        @keydown=${move} @blur=${() => this.#plot?.point()}>
        ${this.#canvas}
        ${lines.some((line) => line.some((value) => value !== null)) ? nothing : html`<small>${empty}</small>`}
      </div>`;
    render(content, this);
  }
}

customElements.define("time-chart", TimeChart);
