// Labels and cells that the screens of groups, queues and transactions share.

import * as format from "../../lib/format.js";
import { html, stylesheet } from "../../lib/html.js";
import { href } from "../../lib/router.js";

await stylesheet(new URL("./groups.css", import.meta.url));

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"GroupDetails">} Group */
/** @typedef {Pick<Group, "name" | "type" | "protocol_type" | "state">} AnyGroup */

/**
 * @param {AnyGroup} group
 * @param {string} [tab]
 */
export function groupHref({ name, type }, tab) {
  return href([type === "SHARE" ? "queues" : "groups", name, ...(tab ? [tab] : [])]);
}

/**
 * @param {AnyGroup} group
 * @returns {[string, import("../../lib/ui.js").Tone]}
 */
export function stateOf({ state }) {
  // Kafka's "Empty" would read as "has no records" beside a lag.
  if (state === "EMPTY") return ["No members", "neutral"];
  return [format.words(state), state === "STABLE" ? "ok" : "warn"];
}

/** @param {Schema<"GroupTrouble">} trouble */
export function toneOf({ kind }) {
  return ["at risk", "not advancing"].includes(kind) ? "warn" : "bad";
}

/**
 * How long the oldest record has waited.
 * @param {number | null | undefined} seconds
 */
export function age(seconds) {
  return seconds === 0 ? "0 s" : format.duration(typeof seconds === "number" ? seconds * 1000 : null);
}

/**
 * The largest lag in seconds of the partitions that have an offset or a known lag.
 * @param {Group["partitions"]} partitions
 */
export function oldest(partitions) {
  const counted = partitions.filter((row) => row.offset !== null || typeof row.lag_seconds === "number");
  const ages = counted.map((row) => row.lag_seconds ?? null);
  if (ages.length === 0) return age(null);
  if (ages.includes(null)) return "Unknown";
  return age(ages.reduce((/** @type {number} */ largest, seconds) => Math.max(largest, seconds ?? 0), 0));
}

/**
 * @param {string} text It may have thousands separators, as when it is copied from a table.
 * @returns {bigint | undefined}
 */
export function wholeNumber(text) {
  const digits = text.trim().replace(/,(?=\d{3})/g, "");
  return /^[+-]?\d+$/.test(digits) ? BigInt(digits) : undefined;
}

/**
 * Enter after typing a value must not apply a live preview that the user has not read.
 * @param {KeyboardEvent} event
 */
export function ignoreEnter(event) {
  if (event.key === "Enter") event.preventDefault();
}

/** @param {AnyGroup} group */
export function typeOf({ type, protocol_type }) {
  const isSpecial = type === "CLASSIC" && protocol_type !== "" && protocol_type !== "consumer";
  return isSpecial ? `Classic (${protocol_type})` : format.words(type);
}

/**
 * An exact number, muted if it is zero or absent.
 * @param {format.Quantity} value
 */
export function amount(value) {
  return html`<span class=${value ? "" : "muted"}>${format.integer(value)}</span>`;
}

/** @param {format.Quantity[]} values */
export function sum(values) {
  return values.map((value) => BigInt(value ?? 0)).reduce((total, value) => total + value, 0n);
}

/**
 * A name that a client chose, which can be very long.
 * @param {string} name
 */
export function clipped(name) {
  return html`<span class="truncate short-name" title=${name}>${name}</span>`;
}

/** @param {string} topic */
export function topicLink(topic) {
  return html`<a class="truncate short-name" title=${topic} href=${href(["topics", topic])}>${topic}</a>`;
}

/**
 * Partitions by topic, such as "orders 0–3, 7".
 * @param {Record<string, number[]>} byTopic
 */
export function partitionList(byTopic) {
  const lines = Object.entries(byTopic).map(
    ([topic, partitions]) => html`<div>${topicLink(topic)} <span class="muted">${ranges(partitions)}</span></div>`,
  );
  return lines.length > 0 ? lines : html`<span class="muted">None</span>`;
}

/** @param {number[]} numbers */
function ranges(numbers) {
  /** @type {{ first: number, last: number }[]} */
  const runs = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const run = runs.at(-1);
    if (run && run.last === number - 1) run.last = number;
    else runs.push({ first: number, last: number });
  }
  return runs.map(({ first, last }) => (first === last ? first : `${first}–${last}`)).join(", ");
}

/** @param {{ topic: string, partition: number }} row */
export function partitionName({ topic, partition }) {
  return `${topic}-${partition}`;
}

export const LAG_NOTE = html`<small>Lag omits partitions without a committed offset.</small>`;
