// The charts of the cluster's last hour. After the first request, only new points are loaded.

import { api } from "../../lib/api.js";
import { chart } from "../../lib/chart.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { panel, segmented, select, show } from "../../lib/ui.js";

/** @import { Page } from "../../lib/page.js" */
/** @typedef {import("../../lib/api.js").Schema<"ClusterHistory">} History */
/** @typedef {import("../../lib/api.js").Schema<"LoadSeries">} Load */

/** The newest points are loaded again, because a broker's sample can be late. */
const OVERLAP = 3;

/** @param {(number | null)[] | undefined} values */
export function newest(values) {
  return values?.at(-1) ?? values?.at(-2);
}

/** @param {Page} page */
export function loadHistory(page) {
  /** @type {History | undefined} */
  let known;
  /** @param {AbortSignal} signal */
  async function load(signal) {
    known = (known && (await extend(known, signal))) ?? (await api.get("/admin/v1/history", { signal }));
    return known;
  }
  return page.load(load, { every: 5000 });
}

/**
 * Returns nothing if the new points do not continue `old`, or come from other brokers.
 * @param {History} old
 * @param {AbortSignal} signal
 * @returns {Promise<History | undefined>}
 */
async function extend(old, signal) {
  const { start_ms, step_ms, points } = old.window;
  const since = Number(start_ms) + (points - OVERLAP) * step_ms;
  const next = await api.get("/admin/v1/history", { query: { since }, signal });
  /** @param {History} history */
  const sources = ({ brokers, window }) => `${brokers.map((broker) => broker.node_id)} ${window.missing_nodes}`;
  const added = next.window.points - OVERLAP;
  if (next.window.start_ms !== since || added < 0 || sources(next) !== sources(old)) return undefined;
  /** @type {<T extends Load>(before: T, after: T) => T} */
  const join = (before, after) => {
    const earlier = new Map(Object.entries(before));
    const series = Object.entries(after).filter(([, values]) => Array.isArray(values));
    const joined = series.map(([name, values]) => [name, [earlier.get(name)?.slice(added, -OVERLAP), values].flat()]);
    return { ...after, ...Object.fromEntries(joined) };
  };
  return {
    window: { ...next.window, start_ms: Number(start_ms) + added * step_ms, points },
    cluster: join(old.cluster, next.cluster),
    brokers: next.brokers.map((broker, index) => join(old.brokers[index], broker)),
  };
}

/**
 * @param {Page} page
 * @param {import("../../lib/resource.js").Resource<History>} history
 */
export function historyPanel(page, history) {
  const brokers = history.data?.brokers ?? [];
  const broker = brokers.find(({ node_id }) => `${node_id}` === page.query("broker"));
  const minutes = [5, 15].find((minutes) => `${minutes}` === page.query("minutes"));
  const actions = [
    select({
      label: "Broker",
      value: `${broker?.node_id ?? ""}`,
      options: [["", "All brokers"], ...brokers.map(({ node_id }) => [`${node_id}`, `Broker ${node_id}`])],
      onChange: (broker) => page.setQuery({ broker }),
    }),
    segmented({
      label: "Period",
      value: `${minutes ?? ""}`,
      options: [
        ["5", "5 min"],
        ["15", "15 min"],
        ["", "1 h"],
      ],
      onChange: (minutes) => page.setQuery({ minutes }),
    }),
  ];
  return panel(
    { title: "Load", actions },
    show(history, ({ window, cluster }) => charts(window, broker ?? cluster, minutes)),
  );
}

/**
 * @param {History["window"]} window
 * @param {Load} load
 * @param {number} [minutes]
 */
function charts(window, load, minutes) {
  const common = { window, minutes, partial: load.partial };
  const throughput = [
    { label: "Produced", values: load.bytes_in },
    { label: "Consumed", values: load.bytes_out },
  ];
  const latency = [
    { label: "p50", values: load.produce_p50_ms },
    { label: "p95", values: load.produce_p95_ms },
    { label: "p99", values: load.produce_p99_ms },
  ];
  const lag = [{ label: "node_id" in load ? "Groups that it coordinates" : "All groups", values: load.lag }];
  const empty = "No produce requests in this period.";
  const limit = `Lag covers only ${format.integer(window.limits.offsets)} offsets per broker (memory.budget).`;
  return html`<div class="overview-charts">
      ${chart({ ...common, title: "Throughput", format: format.byteRate, series: throughput })}
      ${chart({ ...common, title: "Produce latency", format: format.duration, series: latency, empty })}
      ${chart({ ...common, title: "Consumer lag", format: format.compact, series: lag })}
    </div>
    ${window.truncated ? html`<small>${limit}</small>` : nothing}`;
}
