// Warnings. Failures of nodes and partitions come from the live state, so they appear at once. The
// rest comes from the health checks, which contact every node and are loaded less often.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, repeat } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { badge, icon, panel } from "../../lib/ui.js";
import { whyHref } from "../../lib/why.js";
import { applicationsIn } from "./applications.js";
import { movingReplicas, nodeName, STATES } from "./nodes.js";

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"LiveCluster">} Cluster */
/**
 * @typedef {object} Finding
 * @property {string} key
 * @property {Schema<"HealthStatus">} status
 * @property {string} title
 * @property {string} detail
 * @property {import("../../lib/why.js").Subject} subject
 */

/** Worst first. */
const TONES = /** @type {const} */ ({ unavailable: "bad", degraded: "warn", at_risk: "warn", healthy: "ok" });
const FAULTS = /** @type {const} */ ([
  ["offline", "unavailable", "offline"],
  ["under_min_isr", "unavailable", "below the minimum ISR"],
  ["under_replicated", "degraded", "under-replicated"],
]);

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {import("../../lib/resource.js").Resource<Cluster>} live
 */
export function clusterHealth(page, live) {
  const key = () => (live.data ? liveFindings(live.data).map((finding) => finding.key) : []);
  const health = page.load((signal) => api.get("/admin/v1/health", { signal }), { every: 20_000, key });
  // Checks from before the live state changed would contradict it.
  const current = () => (health.loading || health.error ? undefined : health.data);
  return {
    badge() {
      if (live.error) return badge("Unknown");
      const worst = live.data && findings(live.data, current()).at(0);
      return html`<span role="status">${worst && badge(format.words(worst.status), TONES[worst.status])}</span>`;
    },
    /** @param {Cluster} cluster */
    panel(cluster) {
      const all = findings(cluster, current());
      const actions = html`<a class="small" href=${href(["events"])}>Events</a>`;
      const passed = Object.groupBy(all, (found) => (found.status === "healthy" ? "yes" : "no"));
      const rows = (/** @type {Finding[]} */ some = []) => repeat(some, (found) => found.key, row);
      const applications = applicationsIn(current()?.findings ?? []);
      const content = html`<ul class="findings" aria-label="Health">
          ${rows(passed.no)} ${repeat(applications, (found) => found.title, applicationRow)} ${rows(passed.yes)}
        </ul>
        ${health.error && html`<p class="muted small">The checks did not run. ${health.error.message}</p>`}
        ${current() || health.error ? nothing : html`<p class="muted small" aria-busy="true">Checking…</p>`}`;
      return panel({ title: "Health", actions, flush: true }, content);
    },
  };
}

/**
 * @param {Cluster} cluster
 * @param {Schema<"ClusterHealth">} [health]
 */
function findings(cluster, health) {
  const all = liveFindings(cluster);
  // A check is left out where the live state has newer information.
  const isTroubled = all.length > 0;
  const votersAreUp = cluster.controller !== null && !cluster.nodes.some((n) => n.is_voter && n.state === "down");
  for (const { name, status, found } of health?.checks ?? []) {
    if (["brokers", "partitions"].includes(name) && status !== "healthy") continue;
    if ((name === "voters" && !votersAreUp) || (isTroubled && status === "healthy")) continue;
    const subject = name === "balancer" ? /** @type {const} */ ({ balancer: true }) : { check: name };
    const detail = (name === "partitions" && duringMoves(cluster)) || format.sentence(found).replaceAll("`", "");
    all.push({ key: name, status, title: format.sentence(name), detail, subject });
  }
  const order = Object.keys(TONES);
  return all.sort((a, b) => order.indexOf(a.status) - order.indexOf(b.status));
}

/**
 * The check of partitions ignores the extra replicas of moves, which the list of nodes counts.
 * @param {Cluster} cluster
 */
function duringMoves(cluster) {
  const moving = movingReplicas(cluster);
  return moving ? `Fully replicated; ${format.plural(moving, "more replica is", "more replicas are")} moving` : "";
}

/** @param {Cluster} cluster */
function liveFindings({ controller, has_majority, nodes, partitions }) {
  /** @type {Finding[]} */
  const found = [];
  const voters = { check: "voters" };
  if (controller === null) {
    const title = has_majority ? "No active controller" : "The quorum has no majority";
    const detail = "Without a controller, metadata cannot change and failed leaders are not replaced";
    found.push({ key: title, status: "unavailable", title, detail, subject: voters });
  }
  for (const node of nodes.filter(({ state }) => state !== "up")) {
    const title = `${nodeName(node)} ${STATES[node.state].predicate}`;
    const detail = [node.rack, node.address].filter(Boolean).join(", ");
    const subject = node.is_broker ? { broker: node.node_id } : voters;
    found.push({ key: title, status: "degraded", title, detail, subject });
  }
  for (const [key, status, adjective] of FAULTS) {
    const { count, examples } = partitions[key];
    const title = `${format.plural(count, "partition is", "partitions are")} ${adjective}`;
    const named = examples.map(({ topic, partition }) => `${topic}-${partition}`).join(", ");
    const more = count > examples.length ? ` and ${format.integer(count - examples.length)} more` : "";
    if (count) found.push({ key, status, title, detail: named + more, subject: examples[0] });
  }
  return found;
}

/** @param {import("./applications.js").Application} application */
function applicationRow({ title, detail, link, linkText, isNotice }) {
  return html`<li data-tone=${isNotice ? "info" : "warn"}>
    <a class="warning" href=${link} title=${detail}>
      ${icon(isNotice ? "info" : "alert")} <b>${title}</b> <u>${linkText}</u> <small>${detail}</small>
    </a>
  </li>`;
}

/** @param {Finding} finding */
function row({ status, title, detail, subject }) {
  const passed = status === "healthy";
  return html`<li data-tone=${TONES[status]}>
    <a class=${passed ? "passed" : "warning"} href=${whyHref(subject)} aria-haspopup="dialog" title=${detail}>
      ${icon(passed ? "check" : "alert")} <b>${title}</b> ${passed ? nothing : html`<u>Why?</u>`}
      <small>${detail}</small>
    </a>
  </li>`;
}
