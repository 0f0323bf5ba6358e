// The canvas of a chart (chart.js). Only this module uses uPlot.

import uPlot from "../vendor/uplot/uPlot.esm.js";
import * as format from "./format.js";
import { stylesheet } from "./html.js";
import { color } from "./theme.js";

await stylesheet(new URL("../vendor/uplot/uPlot.min.css", import.meta.url));
await document.fonts.ready;

/** @typedef {{ times: number[], lines: (number | null)[][], partial: boolean[] }} PlotData */

const FONT = `11px ${getComputedStyle(document.body).fontFamily}`;
const BINARY_TICKS = Array.from({ length: 60 }, (_, power) => 2 ** power);
const TIME_TICKS = [1, 2, 5, 10, 15, 30, 60].map((minutes) => minutes * 60_000);

/** @type {(variable: string, alpha: number) => string} */
const translucent = (variable, alpha) => color(variable).replace(")", `, ${alpha})`);

export class Plot {
  /** @type {uPlot | undefined} */
  #plot;
  /** @type {boolean[]} */
  #partial = [];
  #element;
  #onCursor;
  #resizes = new ResizeObserver(() => this.#plot?.setSize(this.#size()));
  #repaint = () => this.#plot?.redraw(false);
  /** @type {(value: number) => string} */
  #format = String;

  /**
   * @param {HTMLElement} element
   * @param {(index: number | undefined) => void} onCursor
   */
  constructor(element, onCursor) {
    this.#element = element;
    this.#onCursor = onCursor;
    this.#resizes.observe(element);
    addEventListener("themechange", this.#repaint);
  }

  destroy() {
    removeEventListener("themechange", this.#repaint);
    this.#resizes.disconnect();
    this.#plot?.destroy();
  }

  /**
   * @param {PlotData} data
   * @param {(value: number) => string} formatValue
   */
  show({ times, lines, partial }, formatValue) {
    this.#partial = partial;
    if (this.#plot?.series.length === lines.length + 1 && this.#format === formatValue) {
      this.#plot.setData([times, ...lines]);
      return;
    }
    this.#format = formatValue;
    this.#plot?.destroy();
    this.#plot = new uPlot(this.#options(lines.length), [times, ...lines], this.#element);
  }

  /**
   * Moves the cursor to a point, or hides it.
   * @param {number} [index]
   */
  point(index) {
    const plot = this.#plot;
    plot?.setCursor({ left: index === undefined ? -10 : plot.valToPos(plot.data[0][index], "x"), top: 0 });
  }

  #size() {
    return { width: this.#element.clientWidth, height: this.#element.clientHeight };
  }

  /**
   * @param {number} count
   * @returns {uPlot.Options}
   */
  #options(count) {
    const axis = { font: FONT, stroke: () => color("--muted"), ticks: { show: false }, gap: 6 };
    // Without this floor, an idle series would get ticks at fractions of a byte or record.
    const topMin = this.#format === format.duration ? 0.1 : 4;
    return {
      ...this.#size(),
      ms: 1,
      padding: [8, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, setScale: false }, sync: { key: "time" }, points: { size: 7 } },
      scales: { y: { range: (_plot, _min, max) => [0, Math.max(max * 1.1, topMin)] } },
      series: [{}, ...Array.from({ length: count }, (_, index) => line(index))],
      axes: [
        {
          ...axis,
          size: 22,
          space: 56,
          incrs: TIME_TICKS,
          grid: { show: false },
          values: (_, ticks) => ticks.map((time) => format.clock(time).slice(0, 5)),
        },
        {
          ...axis,
          ...(this.#format === format.byteRate && { incrs: BINARY_TICKS }),
          size: (_, labels) => 12 + 6 * Math.max(2, ...(labels ?? []).map((label) => label.length)),
          space: 26,
          grid: { stroke: () => color("--line"), width: 1 },
          values: (_, ticks) => ticks.map((value) => (value ? this.#format(value) : "0")),
        },
      ],
      hooks: {
        setCursor: [(plot) => this.#onCursor(plot.cursor.idx ?? undefined)],
        drawAxes: [(plot) => shade(plot, this.#partial)],
      },
    };
  }
}

/**
 * @param {number} index
 * @returns {uPlot.Series}
 */
function line(index) {
  const variable = `--series-${index + 1}`;
  const stroke = () => color(variable);
  // A value between two gaps has no line, so it gets a dot.
  /** @param {uPlot} plot */
  const isolated = (plot) => {
    const known = Array.from(plot.data[index + 1], (value) => value !== null);
    return [...known.keys()].filter((at) => known[at] && !known[at - 1] && !known[at + 1]);
  };
  return {
    stroke,
    width: 1.5,
    pxAlign: 0,
    fill: () => translucent(variable, index ? 0 : 0.1),
    points: { show: false, filter: isolated, size: 4, fill: stroke },
  };
}

/**
 * Marks the steps that end in a partial point.
 * @param {uPlot} plot
 * @param {boolean[]} partial
 */
function shade({ ctx, bbox }, partial) {
  const step = bbox.width / (partial.length - 1);
  const steps = new Path2D();
  for (const [index, isPartial] of partial.slice(1).entries()) {
    if (isPartial) steps.rect(bbox.left + index * step, bbox.top, step, bbox.height);
  }
  ctx.save();
  ctx.fillStyle = translucent("--warn", 0.1);
  ctx.fill(steps);
  ctx.restore();
}
