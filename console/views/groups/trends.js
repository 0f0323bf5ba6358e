// The history of lag. A screen works without it, so a failure only leaves the lines out.

import { api } from "../../lib/api.js";
import { chart } from "../../lib/chart.js";
import * as format from "../../lib/format.js";
import { nothing } from "../../lib/html.js";
import { panel } from "../../lib/ui.js";
import { partitionName } from "./parts.js";

/** @import { Page } from "../../lib/page.js" */

export const TREND_LABEL = "Last 15 min";
const TREND_MS = 15 * 60_000;
const SAMPLE_MS = 10_000;
/** A page of longer names would not fit in a request's head. */
const ESCAPED_NAME_MAX = 400;

/**
 * @param {Page} page
 * @param {() => string[]} names
 */
export function groupTrends(page, names) {
  const key = () =>
    names()
      .filter((name) => name && encodeURIComponent(name).length <= ESCAPED_NAME_MAX)
      .sort();
  /** @param {AbortSignal} signal */
  async function load(signal) {
    const query = { name: key(), since: Date.now() - TREND_MS };
    if (query.name.length === 0) return null;
    const { groups } = await api.get("/admin/v1/history/groups", { query, signal });
    return new Map(groups.map((group) => [group.name, group.lag]));
  }
  return page.load(load, { key, every: SAMPLE_MS });
}

/**
 * The trends of the page's group, by partition name.
 * @param {Page} page
 */
export function partitionTrends(page) {
  /** @param {AbortSignal} signal */
  async function load(signal) {
    const query = { group: page.param("group"), since: Date.now() - TREND_MS };
    const { partitions } = await api.get("/admin/v1/history/partitions", { query, signal });
    return new Map(partitions.map((row) => [partitionName(row), row.lag]));
  }
  return page.load(load, { every: SAMPLE_MS });
}

/**
 * Returns the function that draws the lag of the page's group in the last hour.
 * @param {Page} page
 * @param {string} title
 */
export function lagChart(page, title) {
  const query = { name: [page.param("group")] };
  const history = page.load((signal) => api.get("/admin/v1/history/groups", { query, signal }), { every: SAMPLE_MS });
  return () => {
    if (!history.data) return nothing;
    const series = history.data.groups.map((group) => ({ label: "Records", values: group.lag }));
    return panel({}, chart({ title, window: history.data.window, format: format.compact, series }));
  };
}
