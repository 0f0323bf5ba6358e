// A broker's state and disk, as the list and the broker's own screen show them.

import { html } from "../../lib/html.js";
import { byteMeter } from "./parts.js";

/** @typedef {import("../../lib/api.js").Schema<"BrokerState">} BrokerState */
/** @typedef {import("../../lib/api.js").Schema<"DataDirectory">} DataDirectory */
/** @typedef {[label: string, tone: import("../../lib/ui.js").Tone]} State */

/**
 * Every state that applies, worst first.
 * @param {BrokerState} broker
 * @returns {State[]}
 */
export function statesOf(broker) {
  /** @type {State[]} */
  const states = [];
  if (broker.unreachable) states.push(["Down", "bad"]);
  else if (broker.fenced) states.push(["Fenced", "bad"]);
  else if (broker.shutting_down) states.push(["Stopping", "warn"]);
  else if (broker.troubles.length > 0) states.push(["Degraded", "warn"]);
  if (broker.maintenance_until) states.push(["Maintenance", "info"]);
  if (broker.cordoned) states.push([broker.replicas > 0 ? "Cordoned" : "Drained", "info"]);
  return states.length > 0 ? states : [["Up", "ok"]];
}

/** @param {DataDirectory} disk */
const capacity = (disk) => Number(disk.replica_bytes) + Number(disk.usable_bytes);

/**
 * The part of their available space that the logs fill, as the balancer measures it.
 * @param {DataDirectory} [disk]
 */
export function diskUse(disk) {
  return disk?.total_bytes ? 1 - Number(disk.usable_bytes) / (capacity(disk) || 1) : undefined;
}

/** @param {DataDirectory} [disk] */
export function diskMeter(disk) {
  const used = diskUse(disk);
  if (!disk || used === undefined) return html`<span class="muted" title=${disk?.error ?? ""}>–</span>`;
  const tone = used > 0.9 ? "bad" : used > 0.8 ? "warn" : "neutral";
  return byteMeter({ value: disk.replica_bytes, max: capacity(disk), label: "Disk used", tone });
}
