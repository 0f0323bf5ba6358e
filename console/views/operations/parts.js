// What the operations screens share: links, replica lists, copy progress and the throttle field.

import * as format from "../../lib/format.js";
import { html, nothing, stylesheet } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnCluster } from "../../lib/session.js";
import { button, field, meter } from "../../lib/ui.js";

/** @import { Int64 } from "../../lib/api.js" */
/** @typedef {{ topic: string, partition: number }} Partition */

await stylesheet(new URL("./operations.css", import.meta.url));

const MIB = 1024 * 1024;

/** @param {Partition} row */
export const partitionName = ({ topic, partition }) => `${topic}-${partition}`;

export const partitionColumn = {
  label: "Partition",
  cell: (/** @type {Partition} */ row) => html`<a href=${href(["topics", row.topic])}>${partitionName(row)}</a>`,
};

/** @param {number} id */
export const brokerLink = (id) => html`<a class="nowrap" href=${href(["brokers", id])}>Broker ${id}</a>`;

/**
 * A button that needs the Alter operation on the cluster.
 * @param {Parameters<typeof button>[0]} options
 */
export function operatorButton(options) {
  return button({ ...options, denied: !mayOnCluster("ALTER") && "Needs Alter on the cluster" });
}

/**
 * The broker ids of `to`, with those that join and leave marked.
 * @param {number[]} from
 * @param {number[]} [to]
 */
export function replicaList(from, to = from) {
  const staying = to.map((id) => (from.includes(id) ? html`<span>${id}</span> ` : html`<ins>+${id}</ins> `));
  const leaving = from.filter((id) => !to.includes(id)).map((id) => html`<del>−${id}</del> `);
  return html`<span class="replica-change">${staying}${leaving}</span>`;
}

/** @param {import("../../lib/api.js").Schema<"Move">} move */
export function movedReplicas({ to, adding, removing }) {
  return replicaList([...to.filter((id) => !adding.includes(id)), ...removing], to);
}

/**
 * "a → b", or one value if nothing changes.
 * @param {string | number} before
 * @param {string | number} after
 */
export function transition(before, after) {
  const change = before === after ? nothing : ` → ${after}`;
  return html`<span class="nowrap"><span class="muted">${before}</span>${change}</span>`;
}

/** @param {Parameters<typeof meter>[0]} bytes */
export function byteMeter(bytes) {
  return html`<div class="byte-meter">
    ${meter(bytes)}<span class="muted small nowrap">${format.bytes(bytes.value)} of ${format.bytes(bytes.max)}</span>
  </div>`;
}

/**
 * @param {Int64 | null} [bytesPerSecond] The throttle to change. Omit it for new moves, which by
 * default join the throttle of the running ones.
 */
export function throttleField(bytesPerSecond) {
  return field({
    label: "Throttle in MiB/s",
    name: "throttle",
    type: "number",
    value: bytesPerSecond && Number((Number(bytesPerSecond) / MIB).toPrecision(4)),
    min: 0.001,
    max: 1_000_000,
    step: "any",
    placeholder: bytesPerSecond === undefined ? "That of running moves, if any" : "None",
    hint: "The copy rate of each receiving broker. It must exceed the rate at which producers write.",
  });
}

/**
 * The throttle field in bytes per second, or null if it is empty.
 * @param {import("../../lib/ui/dialog.js").Form} form
 */
export function throttleOf(form) {
  return Math.round(Number(form.text("throttle")) * MIB) || null;
}
