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

/**
 * The used part of the file system, from 0 to 1.
 * @param {DataDirectory} [disk]
 */
export function diskUse(disk) {
  return disk?.total_bytes ? 1 - Number(disk.usable_bytes) / Number(disk.total_bytes) : undefined;
}

/** @param {DataDirectory} [disk] */
export function diskMeter(disk) {
  const used = diskUse(disk);
  if (used === undefined) return html`<span class="muted" title=${disk?.error ?? ""}>–</span>`;
  const max = Number(disk?.total_bytes);
  const tone = used > 0.9 ? "bad" : used > 0.8 ? "warn" : "neutral";
  return byteMeter({ value: used * max, max, label: "Disk used", tone });
}
