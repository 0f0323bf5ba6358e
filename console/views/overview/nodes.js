// The nodes by rack, as a diagram and as a list. Pointing at a node in one marks it in both.

import * as format from "../../lib/format.js";
import { html, nothing, redraw, repeat } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { sparkline } from "../../lib/sparkline.js";
import { badge, empty, panel, status } from "../../lib/ui.js";
import { currentLeaders, diagram } from "./diagram.js";

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"LiveNode">} Node */

/** @type {Record<Node["state"], { tone: import("../../lib/ui.js").Tone, predicate: string }>} */
export const STATES = {
  up: { tone: "ok", predicate: "is up" },
  suspect: { tone: "warn", predicate: "is suspected to be down" },
  stopping: { tone: "warn", predicate: "is shutting down" },
  fenced: { tone: "warn", predicate: "is fenced" },
  disk_trouble: { tone: "warn", predicate: "has a disk problem" },
  down: { tone: "bad", predicate: "is down" },
};
/** Fifteen minutes. */
const TREND_POINTS = 90;

/** @param {Node} node */
export function nodeName(node) {
  return `${node.is_broker ? "Broker" : "Node"} ${node.node_id}`;
}

/**
 * The number of replicas that are out of sync, if moves account for all of them, and otherwise 0.
 * Outside a move, such a replica makes its partition faulty.
 * @param {Schema<"LiveCluster">} cluster
 */
export function movingReplicas({ nodes, partitions: { offline, under_min_isr, under_replicated } }) {
  if (offline.count || under_min_isr.count || under_replicated.count) return 0;
  return nodes.reduce((sum, node) => sum + node.out_of_sync, 0);
}

/** @param {Node} node */
function rackOf(node) {
  return node.is_broker ? (node.rack ?? "") : "controllers";
}

/** @param {Event} event */
function nodeAt({ target }) {
  const id = target instanceof Element && target.closest("[data-node]")?.getAttribute("data-node");
  return id ? Number(id) : undefined;
}

export function nodesPanel() {
  /** @type {number | undefined} */
  let marked;
  /** @param {Event} event */
  function mark(event) {
    marked = event.type === "pointerover" || event.type === "focusin" ? nodeAt(event) : undefined;
    redraw();
  }
  /**
   * @param {Schema<"LiveCluster">} cluster
   * @param {Schema<"ClusterHistory">} [history]
   */
  return (cluster, history) => {
    if (!cluster.nodes.length) {
      const text = "This node is waiting for the voters of the metadata quorum.";
      return panel({ title: "Cluster" }, empty({ title: "No metadata yet", text, icon: "broker" }));
    }
    const nodes = cluster.nodes.toSorted((a, b) => rackOf(a).localeCompare(rackOf(b), "en", { numeric: true }));
    const loads = new Map(history?.brokers.map((load) => [load.node_id, load]));
    /** @param {Node} node */
    const item = (node) => html`<li data-node=${node.node_id} ?data-marked=${node.node_id === marked}
      aria-label=${nodeName(node)}>${details(node, cluster, loads.get(node.node_id))}</li>`;
    const content = html`<div class="nodes" ?data-moving=${movingReplicas(cluster)}
      @pointerover=${mark} @pointerleave=${mark} @focusin=${mark} @focusout=${mark}>
      ${diagram(cluster, Map.groupBy(nodes, rackOf), marked)}
      <ul class="node-list" aria-label="Nodes">${repeat(nodes, (node) => node.node_id, item)}</ul>
    </div>`;
    return panel({ title: "Cluster", actions: legend(cluster), flush: true }, content);
  };
}

/** @param {Schema<"LiveCluster">} cluster */
function legend(cluster) {
  const { links, link_count, partitions } = cluster;
  const { reassigning } = partitions;
  const isMoving = movingReplicas(cluster) > 0;
  const moving = html`<a href=${href(["reassignments"])}>${format.plural(reassigning, "reassignment")}</a>`;
  const omitted = links.length < link_count ? `(${links.length} of ${format.integer(link_count)})` : "";
  return html`<small class="diagram-legend" ?data-moving=${isMoving}>
    ${reassigning ? moving : nothing}
    <span class="leaders">Leaders</span>
    <span class="followers">Followers</span>
    <span class="out-of-sync">${isMoving ? "Moving" : "Out of sync"}</span>
    <span class="link">Partitions replicated ${omitted}</span>
  </small>`;
}

/**
 * @param {Node} node
 * @param {Schema<"LiveCluster">} cluster
 * @param {Schema<"LoadSeries">} [load]
 */
function details(node, cluster, load) {
  const { controller, links } = cluster;
  const { node_id, is_broker, state, gossip, out_of_sync } = node;
  const voter = node.is_voter ? badge("Voter") : nothing;
  const followers = (controller === null ? [] : links)
    .filter((link) => link.leader === node_id)
    .map((l) => `${l.partitions} to broker ${l.follower}`);
  const leaders = currentLeaders(node, controller);
  const inSync = `${format.integer(node.replicas - out_of_sync)}/${format.integer(node.replicas)}`;
  const isMoving = out_of_sync > 0 && movingReplicas(cluster) > 0;
  const counts = html`<div class="node-counts">
    <span><b>${format.integer(leaders)}</b> <small>${leaders === 1 ? "leader" : "leaders"}</small></span>
    <span>
      <b class=${out_of_sync && !isMoving ? "text-bad" : ""}>${inSync}</b>
      <small>in sync${isMoving ? `, ${format.integer(out_of_sync)} moving` : nothing}</small>
    </span>
    <span><b>${format.byteRate(state === "down" ? null : load?.bytes_in.at(-1))}</b> <small>produced</small></span>
    ${sparkline(load?.bytes_in.slice(-TREND_POINTS), "Produced")}
    ${followers.length ? html`<span class="sr-only">Replicates partitions: ${followers.join(", ")}</span>` : nothing}
  </div>`;
  return html`<div class="row">
      <a href=${href(["brokers", is_broker ? node_id : "quorum"])}>${nodeName(node)}</a>
      ${node_id === controller ? html`<span class="badge controller">Controller</span>` : voter}
      ${node.maintenance ? badge("Maintenance", "info") : nothing}
      ${node.cordoned ? badge("Cordoned", "info") : nothing}
      <span class="spacer"></span>
      ${status(format.words(state), STATES[state].tone)}
    </div>
    <small class="node-place">
      <span class="truncate">${[node.rack, node.address.replace(/:\d+$/, "")].filter(Boolean).join(" · ")}</span>
      ${gossip ? html`<span class="nowrap">Gossip: ${gossip}</span>` : nothing}
    </small>
    ${is_broker ? counts : nothing}`;
}
