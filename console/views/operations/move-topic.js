// The dialog that moves a whole topic to other brokers, or changes its replication factor.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { checkbox, field } from "../../lib/ui.js";
import { statesOf } from "./broker-state.js";
import { planDialog } from "./plan-dialog.js";

/** @typedef {import("../../lib/api.js").Schema<"BrokerState">} BrokerState */

/** Kafka's protocol has 16 bits for it. The server compares it with the brokers. */
const FACTOR_MAX = 32_767;
const CHANGES = [
  ["factor", "The replication factor"],
  ["brokers", "The brokers"],
];

/**
 * Needs Alter on the cluster.
 * @param {string} topicName
 * @returns {Promise<boolean>} whether reassignments were started
 */
export async function moveTopic(topicName) {
  const describe = async () =>
    (await api.get("/admin/v1/topics/{topic_name}", { path: { topic_name: topicName }, query: { limit: 1 } })).topic;
  const [topic, { brokers }] = await Promise.all([
    describe(),
    api.get("/admin/v1/brokers", { query: { limit: 10_000 } }),
  ]);
  const draft = { change: "factor", factor: `${topic.replication_factor}` };
  /** @type {Set<number>} */
  const chosen = new Set();

  const factorField = () =>
    field({
      label: "Replication factor",
      name: "factor",
      type: "number",
      value: draft.factor,
      min: 1,
      max: FACTOR_MAX,
      required: true,
      hint: "New replicas go first to racks that have none.",
      onInput: (factor) => Object.assign(draft, { factor }),
    });

  /** @param {BrokerState} broker */
  function brokerBox(broker) {
    const id = broker.node_id;
    const states = statesOf(broker).flatMap(([label, tone]) => (tone === "ok" ? [] : label));
    return checkbox({
      label: `Broker ${id}`,
      hint: [broker.rack ?? [], states].flat().join(", "),
      checked: chosen.has(id),
      onChange: (checked) => (checked ? chosen.add(id) : chosen.delete(id)),
    });
  }

  const brokerBoxes = () => html`<div class="fields" role="group" aria-label="Brokers">${brokers.map(brokerBox)}</div>
    <small>Every partition gets a replica on each chosen broker. They take turns as the preferred leader.</small>`;

  return planDialog({
    title: `Move ${topicName}`,
    fields: () => [
      html`<p>It has ${format.plural(topic.partitions, "partition")} and a replication factor of
        ${topic.replication_factor}.</p>`,
      field({
        label: "Change",
        name: "change",
        value: draft.change,
        options: CHANGES,
        onInput: (change) => Object.assign(draft, { change }),
      }),
      draft.change === "factor" ? factorField() : brokerBoxes(),
    ],
    async send(_, options) {
      if (draft.change === "factor") {
        const body = { topics: [topicName], replication_factor: Number(draft.factor), ...options };
        return api.post("/admin/v1/reassignments/replication-factor", { body });
      }
      if (chosen.size === 0) throw new Error("Choose at least one broker.");
      const ids = [...chosen].sort((a, b) => a - b);
      // The topic may have grown since the dialog opened.
      const partitions = Array.from({ length: (await describe()).partitions }, (_, partition) => ({
        topic: topicName,
        partition,
        replicas: ids.map((_, index) => ids[(partition + index) % ids.length]),
      }));
      return api.post("/admin/v1/reassignments", { body: { partitions, ...options } });
    },
    unchanged: "The topic already has these replicas.",
  });
}
