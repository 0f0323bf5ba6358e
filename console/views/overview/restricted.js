// The overview of a user without Describe on the cluster: their own topics and groups, and the
// brokers that Kafka's metadata shows to every client.

import { api } from "../../lib/api.js";
import { chart } from "../../lib/chart.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { session } from "../../lib/session.js";
import { notice, pageHeader, panel, show, table } from "../../lib/ui.js";
import { groupRanking, loadRankings, ROWS, topicRanking } from "./rankings.js";

/** @import { Schema } from "../../lib/api.js" */

/** @type {import("../../lib/page.js").View} */
export function restrictedOverview(page) {
  const { topics, groups } = loadRankings(page, 60);
  const brokers = page.load((signal) => api.get("/v3/clusters/{cluster_id}/brokers", { signal }), { every: 5000 });
  const query = { unhealthy: true, limit: 1 };
  const unhealthy = page.load((signal) => api.get("/admin/v1/topics", { query, signal }), { every: 10_000 });
  const description = `What ${session.principal} may see. The state of the nodes needs Describe on the cluster.`;
  return () => {
    const charts = html`<div class="overview-charts">
      <div class="stack">${show(topics, producedChart)}</div>
      <div class="stack">${show(groups, lagChart)}</div>
    </div>`;
    return html`${pageHeader({ title: "Overview", description })}
      ${unhealthy.data?.total ? warning(unhealthy.data.total) : nothing}
      ${panel({ title: "Load" }, charts)}
      <div class="columns">${topicRanking(topics)} ${groupRanking(groups)}</div>
      ${panel(
        { title: "Brokers", flush: true },
        show(brokers, ({ data }) => brokerTable(data)),
      )}`;
  };
}

/** @param {number} count */
function warning(count) {
  const link = html`<a href=${href(["topics"], { unhealthy: true })}>${format.plural(count, "topic")}</a>`;
  return notice("warn", html`Partitions of ${link} are offline or under-replicated.`);
}

/**
 * In name order, so that colours do not change with the ranking.
 * @type {<T extends { name: string }>(ranked: T[]) => T[]}
 */
const charted = (ranked) => ranked.slice(0, ROWS).sort((a, b) => a.name.localeCompare(b.name));

/** @param {Schema<"TopicHistory">} history */
function producedChart({ window, topics }) {
  const series = charted(topics).map(({ name, bytes_in }) => ({ label: name, values: bytes_in }));
  return chart({ title: "Produced", window, format: format.byteRate, series, empty: "Your topics are idle." });
}

/** @param {Schema<"GroupHistory">} history */
function lagChart({ window, groups }) {
  const series = charted(groups).map(({ name, lag }) => ({ label: name, values: lag }));
  return chart({
    title: "Consumer lag",
    window,
    format: format.compact,
    series,
    empty: "Your groups have no offsets.",
  });
}

/** @param {Schema<"BrokerData">[]} brokers */
function brokerTable(brokers) {
  return table({
    label: "Brokers",
    rows: brokers,
    key: (broker) => broker.broker_id,
    columns: [
      { label: "Broker", cell: (broker) => broker.broker_id },
      { label: "Address", cell: ({ host, port }) => (host ? html`<code>${host}:${port}</code>` : "–") },
      { label: "Rack", cell: (broker) => broker.rack ?? "–" },
    ],
  });
}
