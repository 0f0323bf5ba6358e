// The config changes that delete records or weaken durability, and so need a confirmation.

import { withUnit } from "./values.js";

/**
 * What the change can lose, or undefined if it is harmless.
 * @param {string} name A topic config, or the broker config that is its default.
 * @param {string} before
 * @param {string} after
 */
export function riskOf(name, before, after) {
  const when = (/** @type {boolean} */ condition, /** @type {string} */ text) => (condition ? text : undefined);
  const gains = (/** @type {string} */ word) =>
    after.toLowerCase().includes(word) && !before.toLowerCase().includes(word);
  const shrinks = limit(after) < limit(before);
  const amount = withUnit(name, after) ?? after;
  // The reported values may differ by broker, so none is trusted.
  if (name.startsWith("log.retention.")) {
    return "Topics without their own retention will permanently delete the records beyond the new limit.";
  }
  switch (name.replace(/^log\.(cleaner\.)?/, "")) {
    case "retention.ms":
      return when(shrinks, `Retention will permanently delete records older than ${amount}.`);
    case "retention.bytes":
      return when(shrinks, `Retention will permanently delete the oldest records beyond ${amount} per partition.`);
    case "delete.retention.ms":
      return when(shrinks, `Compaction will delete tombstones after ${amount}. A slower consumer misses deletions.`);
    case "min.compaction.lag.ms":
      return when(shrinks, `Compaction may permanently delete superseded records after ${amount}.`);
    case "cleanup.policy":
      return (
        when(gains("compact"), "Compaction will permanently delete all but the latest record of each key.") ??
        when(gains("delete"), "Retention will permanently delete old records, even the latest of a key.")
      );
    case "remote.storage.enable":
      return when(gains("false"), "The records that are only in the bucket will be deleted.");
    case "unclean.leader.election.enable":
      return when(gains("true"), "An out-of-sync replica may become leader, which loses acknowledged records.");
    case "durability":
      return when(
        gains("os"),
        "Records will be acknowledged before they reach the disk. A power failure can lose them.",
      );
    case "min.insync.replicas":
      return when(shrinks, "Records will be acknowledged with fewer copies, so fewer disk failures can lose them.");
    default:
      return undefined;
  }
}

/**
 * A negative or missing value is no limit.
 * @param {string} value
 */
function limit(value) {
  return value !== "" && Number(value) >= 0 ? Number(value) : Number.POSITIVE_INFINITY;
}
