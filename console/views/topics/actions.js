// The changes to a whole topic: add partitions, move, protect, delete.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { consequences, previewOf } from "../../lib/preview.js";
import { href, navigate } from "../../lib/router.js";
import { mayOnCluster } from "../../lib/session.js";
import { confirmDestructive, dialog, field, menu, notice, toast } from "../../lib/ui.js";
import { moveTopic } from "../operations/move-topic.js";
import { liftProtection, protect } from "./protection.js";
import { holdsClusterState } from "./writer.js";

/** @typedef {import("../../lib/api.js").Schema<"TopicDetails">} TopicDetails */
/** @typedef {import("../../lib/api.js").Schema<"TopicSummary">} TopicSummary */

const TOPIC = "/v3/clusters/{cluster_id}/topics/{topic_name}";

/**
 * A menu of what the user may do.
 * @param {TopicDetails} details
 */
export function topicActions(details) {
  const { topic, authorized_operations, may_delete, written_by } = details;
  const isOrdinary = !holdsClusterState(details);
  const mayConfigure = authorized_operations.includes("ALTER_CONFIGS");
  /** @type {Parameters<typeof menu>[1]} */
  const items = [];
  if (authorized_operations.includes("ALTER") && isOrdinary && written_by !== "mirror") {
    items.push({ label: "Add partitions", icon: "plus", onClick: () => addPartitions(topic) });
  }
  if (mayOnCluster("ALTER")) {
    items.push({ label: "Move or change replicas", icon: "move", onClick: () => moveTopic(topic.name) });
  }
  if (mayOnCluster("DESCRIBE")) {
    items.push(
      { label: "Show events", icon: "event", onClick: () => navigate(href(["events"], { topic: topic.name })) },
      { label: "Show ACLs", icon: "shield", onClick: () => navigate(href(["acls"], { topic: topic.name })) },
    );
  }
  if (mayConfigure && isOrdinary) {
    items.push(
      topic.is_protected
        ? { label: "Lift deletion protection", icon: "lock", onClick: () => liftProtection(topic.name, true) }
        : { label: "Protect against deletion", icon: "lock", onClick: () => protect(topic.name) },
    );
  }
  if (may_delete && isOrdinary) {
    const onClick = () => deleteTopic(topic.name, mayConfigure);
    items.push({ label: "Delete topic", icon: "trash", danger: true, onClick });
  }
  return menu("Manage", items, "wrench");
}

/** @param {TopicSummary} topic */
function addPartitions({ name, partitions }) {
  const least = partitions + 1;
  const hint = `The topic has ${format.plural(partitions, "partition")}.`;
  const warning = `Partitions cannot be removed again. Existing records stay where they are, so new records of a key
    may go to another partition and be read out of order.`;
  return dialog({
    title: `Add partitions to ${name}`,
    submit: "Add partitions",
    danger: true,
    body: () => [
      field({ label: "New total", name: "total", type: "number", min: least, value: least, required: true, hint }),
      notice("warn", warning),
    ],
    async onSubmit(form) {
      const partitions_count = Number(form.text("total"));
      await api.patch(TOPIC, { path: { topic_name: name }, body: { partitions_count } });
      toast(`${name} now has ${format.plural(partitions_count, "partition")}`);
    },
  });
}

/**
 * @param {string} name
 * @param {boolean} mayConfigure
 */
async function deleteTopic(name, mayConfigure) {
  const path = { topic_name: name };
  const { topic_id } = await api.get("/admin/v1/topics/{topic_name}", { path, query: { limit: 1 } });
  const preview = await previewOf({ action: "delete_topic", topic: name });
  if (preview.is_protected) return void (await liftProtection(name, mayConfigure));
  const [obstacle] = preview.obstacles;
  if (obstacle) throw new Error(obstacle);
  await confirmDestructive({
    title: `Delete ${name}?`,
    loses: consequences(preview),
    action: "Delete topic",
    typeName: name,
    async onConfirm() {
      await api.delete(TOPIC, { path, query: { topic_id } });
      toast(`Deleted ${name}`);
      navigate(href(["topics"]));
    },
  });
}
