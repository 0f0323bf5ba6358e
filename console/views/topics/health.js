// How the topic screens show replication health.

import * as format from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { status } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";

/** @typedef {import("../../lib/api.js").Schema<"ReplicationHealth">} ReplicationHealth */
/** @typedef {import("../../lib/api.js").Schema<"TopicPartitionRow">} TopicPartitionRow */
/** @typedef {import("../../lib/api.js").Schema<"TopicSummary">} TopicSummary */

/** @type {Record<ReplicationHealth, { label: string, tone: import("../../lib/ui.js").Tone }>} */
const HEALTH = {
  healthy: { label: "healthy", tone: "ok" },
  under_replicated: { label: "under-replicated", tone: "warn" },
  under_min_isr: { label: "below min ISR", tone: "bad" },
  offline: { label: "offline", tone: "bad" },
};

/**
 * @param {TopicSummary} topic
 * @param {typeof status} [draw]
 */
export function topicHealth(topic, draw = status) {
  const { label, tone } = HEALTH[topic.health];
  if (topic.health !== "healthy") {
    const text = `${format.integer(topic.affected_partitions)} of ${format.integer(topic.partitions)} ${label}`;
    return explained(draw(text, tone), { topic: topic.name, partition: topic.affected_example ?? 0 });
  }
  const broker = topic.unresponsive_broker ?? null;
  if (broker !== null) return explained(draw(`No response from broker ${broker}`, "warn"), { broker });
  return topic.reassigning_partitions > 0 ? draw("Reassigning", "info") : draw("Healthy", tone);
}

/**
 * @param {string} topic
 * @param {TopicPartitionRow} row
 */
export function partitionHealth(topic, { partition, health, error, adding, removing }) {
  const { label, tone } = HEALTH[health];
  // A dead leader stays in the metadata until a controller fences it.
  if (error && health === "healthy") {
    return explained(html`<span title=${error}>${status("Offsets unavailable", "warn")}</span>`, { topic, partition });
  }
  if (health !== "healthy") {
    return explained(status(label.charAt(0).toUpperCase() + label.slice(1), tone), { topic, partition });
  }
  return adding.length + removing.length > 0 ? status("Reassigning", "info") : status("Healthy", tone);
}

/**
 * @param {import("../../lib/ui.js").Content} warning
 * @param {import("../../lib/why.js").Subject} subject
 */
function explained(warning, subject) {
  return html`<span class="row">${warning} ${whyLink(subject)}</span>`;
}
