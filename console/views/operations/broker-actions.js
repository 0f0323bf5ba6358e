// The dialogs that take a broker out of service and back: maintenance, drain, restore, unregister.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { Resource, reloadAll } from "../../lib/resource.js";
import { href, navigate } from "../../lib/router.js";
import { mayOnCluster } from "../../lib/session.js";
import { checkbox, confirmDestructive, dialog, field, notice, show, table, toast } from "../../lib/ui.js";
import { partitionName, throttleField, throttleOf } from "./parts.js";

/** @typedef {import("../../lib/api.js").Schema<"BrokerState">} BrokerState */
/** @typedef {import("../../lib/api.js").Schema<"CanStop">} CanStop */

const MINUTE = 60_000;
const DURATIONS = [15, 60, 240, 1440, 10_080].map((minutes) => [`${minutes}`, format.duration(minutes * MINUTE)]);

/**
 * The actions that the broker's state and the user's ACLs allow.
 * @param {BrokerState} broker
 */
export function brokerActions(broker) {
  /** @type {[boolean, string, import("../../lib/ui.js").IconName, (broker: BrokerState) => unknown][]} */
  const actions = [
    [true, broker.maintenance_until ? "Extend maintenance" : "Start maintenance", "wrench", startMaintenance],
    [Boolean(broker.maintenance_until), "End maintenance", "play", endMaintenance],
    [broker.replicas > 0 || !(broker.cordoned || broker.fenced), "Drain", "move", drain],
    [broker.cordoned && !broker.fenced, "Restore", "refresh", restore],
    [broker.fenced && broker.replicas === 0, "Unregister", "trash", unregister],
  ];
  return actions
    .filter(([applies]) => applies && mayOnCluster("ALTER"))
    .map(([, label, icon, action]) => ({ label, icon, onClick: () => action(broker) }));
}

/**
 * @param {number} broker
 * @param {AbortSignal} lifetime
 */
export function loadStopCheck(broker, lifetime) {
  return new Resource(
    (signal) => api.get("/admin/v1/brokers/{broker}/can-stop", { path: { broker }, signal }),
    lifetime,
    { every: 5000 },
  );
}

/** @param {BrokerState} state */
function startMaintenance({ node_id: broker, maintenance_until }) {
  /** @type {Resource<CanStop> | undefined} */
  let check;
  const extend = Boolean(maintenance_until);
  const label = extend ? "Extend by" : "End automatically after";
  let isForced = false;
  const onChange = (/** @type {boolean} */ checked) => {
    isForced = checked;
  };
  /** @param {CanStop} result */
  function safety(result) {
    if (result.can_stop) return notice("ok", `Broker ${broker} can stop without blocking writes or the quorum.`);
    return [
      notice("warn", `${format.sentence(result.summary)}.`),
      checkbox({
        label: "Continue although the broker cannot stop safely",
        name: "force",
        checked: isForced,
        onChange,
      }),
      result.partitions.length > 0 ? blockedPartitions(result) : nothing,
    ];
  }
  return dialog({
    title: `Maintenance of broker ${broker}`,
    body(signal) {
      check ??= loadStopCheck(broker, signal);
      return html`<p>Leadership moves to other brokers. This broker keeps its replicas, even while it is down.</p>
        ${extend ? html`<p>The maintenance now ends at ${format.dateTime(maintenance_until)}.</p>` : nothing}
        ${field({ label, name: "minutes", value: 60, options: DURATIONS })}
        ${show(check, safety)}`;
    },
    submit: extend ? "Extend maintenance" : "Start maintenance",
    canSubmit: () => isForced || check?.data?.can_stop === true,
    async onSubmit(form) {
      const body = { duration_ms: Number(form.text("minutes")) * MINUTE, extend, force: form.has("force") };
      const result = await api.post("/admin/v1/brokers/{broker}/maintenance", { path: { broker }, body });
      const until = result.maintenance_until ? ` until ${format.dateTime(result.maintenance_until)}` : "";
      toast(`Broker ${broker} is in maintenance${until}`);
    },
  });
}

/** @param {CanStop} check */
function blockedPartitions({ partitions }) {
  return table({
    label: "Partitions that need this broker",
    rows: partitions,
    key: partitionName,
    columns: [
      { label: "Partition", cell: partitionName },
      { label: "In sync without it", numeric: true, cell: (row) => row.remaining },
      { label: "Required", numeric: true, cell: (row) => row.min_insync_replicas },
    ],
  });
}

/** @param {BrokerState} state */
async function endMaintenance({ node_id: broker }) {
  await api.delete("/admin/v1/brokers/{broker}/maintenance", { path: { broker } });
  toast(`Broker ${broker} is out of maintenance`);
  reloadAll();
}

/** @param {BrokerState} state */
async function drain({ node_id: broker }) {
  const preview = await checkedPreviewOf({ action: "drain_broker", broker });
  return dialog({
    title: `Drain broker ${broker}`,
    body: () => [notice("warn", consequences(preview)), throttleField()],
    submit: "Drain broker",
    danger: true,
    async onSubmit(form) {
      const body = { bytes_per_second: throttleOf(form) };
      const { begun, warnings } = await api.post("/admin/v1/brokers/{broker}/drain", { path: { broker }, body });
      toast(`Draining broker ${broker}: started ${format.plural(begun, "reassignment")}`);
      for (const warning of warnings ?? []) toast(format.sentence(warning), "bad");
    },
  });
}

/** @param {BrokerState} state */
async function restore({ node_id: broker }) {
  await api.post("/admin/v1/brokers/{broker}/restore", { path: { broker } });
  toast(`Broker ${broker} accepts new replicas again`);
  reloadAll();
}

/** @param {BrokerState} state */
async function unregister({ node_id: broker }) {
  const preview = await checkedPreviewOf({ action: "unregister_broker", broker });
  return confirmDestructive({
    title: `Unregister broker ${broker}`,
    loses: consequences(preview),
    action: "Unregister broker",
    async onConfirm() {
      await api.delete("/admin/v1/brokers/{broker}", { path: { broker } });
      toast(`Broker ${broker} is unregistered`);
      navigate(href(["brokers"]));
    },
  });
}
