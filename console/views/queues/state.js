// The delivery state of a queue's partitions, and the names of the record states.

import { api } from "../../lib/api.js";

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"UnfinishedState">} RecordState */

/** @type {{ state: RecordState, label: string, tone: import("../../lib/ui.js").Tone }[]} */
export const STATES = [
  { state: "unread", label: "Unread", tone: "neutral" },
  { state: "available", label: "Available", tone: "neutral" },
  { state: "locked", label: "Locked", tone: "info" },
  { state: "delayed", label: "Delayed", tone: "neutral" },
  { state: "backing_off", label: "Backing off", tone: "warn" },
  { state: "blocked", label: "Blocked by key", tone: "neutral" },
  { state: "dead_lettering", label: "Dead-lettering", tone: "bad" },
];

/**
 * @param {string} share_group_id
 * @param {AbortSignal} signal
 */
export async function loadPartitions(share_group_id, signal) {
  const options = { path: { share_group_id }, query: { page_size: 10_000 }, signal };
  const { data } = await api.get("/v3/clusters/{cluster_id}/share-groups/{share_group_id}/partitions", options);
  return data.map((row) => ({ ...row, topic: row.topic_name, partition: row.partition_id }));
}
