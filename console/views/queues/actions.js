// The changes to a whole queue: create, purge, delete.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { href, navigate } from "../../lib/router.js";
import { checkbox, confirmDestructive, dialog, field, menu, toast } from "../../lib/ui.js";

const LOCK = "share.record.lock.duration.ms";
const DELIVERIES = "share.delivery.count.limit";
const BACKOFF = "rookery.share.retry.backoff.ms";
const DELETE = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/delete";

export function createQueue() {
  const optional = { placeholder: "Cluster default" };
  return dialog({
    title: "Create a queue",
    submit: "Create",
    body: () => html`
      ${field({ label: "Name", name: "name", required: true, hint: "The queue gets a topic and a dead-letter topic." })}
      <div class="fields">
        ${field({ label: "Lock", name: LOCK, ...optional, hint: "Time to process a record, such as 1 min." })}
        ${field({ label: "Deliveries", name: DELIVERIES, type: "number", min: 1, ...optional, hint: "Then a record is dead-lettered." })}
      </div>
      <div class="fields">
        ${field({ label: "Retry backoff", name: BACKOFF, placeholder: "0 s", hint: "Doubles with each retry." })}
        ${field({ label: "Topic", name: "topic", placeholder: "As the queue", hint: "If it exists, the queue gets all its records." })}
      </div>
      ${checkbox({ label: "Deliver the records of each key in order", name: "ordered" })}`,
    async onSubmit(form) {
      const share_group_id = form.text("name").trim();
      if (!share_group_id) throw new Error("Enter a name for the queue.");
      const body = { only_new: true, topic_name: form.text("topic").trim() || null, configs: configsOf(form) };
      const options = { path: { share_group_id }, body };
      const { warnings } = await api.put("/v3/clusters/{cluster_id}/share-groups/{share_group_id}", options);
      toast([`Created queue ${share_group_id}`, ...warnings].join("; "), warnings.length > 0 ? "warn" : "ok");
      navigate(href(["queues", share_group_id]));
    },
  });
}

/** @param {import("../../lib/ui.js").Form} form */
function configsOf(form) {
  if ([LOCK, BACKOFF].some((name) => /^[1-9]\d*$/.test(form.text(name).trim()))) {
    throw new Error("A duration needs a unit: ms, s, min or h.");
  }
  const given = [LOCK, DELIVERIES, BACKOFF].filter((name) => form.text(name).trim());
  const configs = Object.fromEntries(given.map((name) => [name, form.text(name).trim()]));
  return form.has("ordered") ? { ...configs, "rookery.share.ordering": "key" } : configs;
}

/**
 * A menu of what the user may do.
 * @param {import("../groups/parts.js").Group} queue
 */
export function queueActions({ name, authorized_operations: allowed }) {
  /** @type {Parameters<typeof menu>[1]} */
  const items = [];
  const style = /** @type {const} */ ({ icon: "trash", danger: true });
  if (allowed.includes("READ")) items.push({ label: "Purge queue", ...style, onClick: () => purge(name) });
  if (allowed.includes("DELETE") && allowed.includes("ALTER_CONFIGS")) {
    items.push(
      { label: "Delete queue, keep topics", ...style, onClick: () => deleteQueue(name, true) },
      { label: "Delete queue", ...style, onClick: () => deleteQueue(name, false) },
    );
  } else if (allowed.includes("DELETE")) {
    items.push({ label: "Delete queue", ...style, onClick: () => deleteState(name) });
  }
  return items.length > 0 ? menu("More actions", items) : nothing;
}

/** @param {string} name */
async function purge(name) {
  const path = { share_group_id: name };
  const preview = await checkedPreviewOf({ action: "purge_queue", group: name });
  await confirmDestructive({
    title: `Purge queue ${name}?`,
    loses: consequences(preview),
    action: "Purge queue",
    async onConfirm() {
      const options = { path, body: {} };
      const { purged } = await api.post("/v3/clusters/{cluster_id}/share-groups/{share_group_id}/purge", options);
      toast(`${format.plural(purged, "record")} purged`);
    },
  });
}

/**
 * @param {string} name
 * @param {boolean} keep_topics
 */
async function deleteQueue(name, keep_topics) {
  const path = { share_group_id: name };
  const { deleted_topics, kept_topics } = await api.post(DELETE, { path, body: { keep_topics, dry_run: true } });
  const deleted = deleted_topics.map((topic) => html` <strong>Topic ${topic} is deleted with all records.</strong>`);
  const kept = kept_topics.map(({ topic_name, reason }) => ` Topic ${topic_name} stays: ${reason}.`);
  await confirmDestructive({
    title: `Delete queue ${name}?`,
    loses: html`The queue loses its delivery state and configs.${deleted}${kept}`,
    action: "Delete queue",
    typeName: deleted.length > 0 ? name : "",
    async onConfirm() {
      await api.post(DELETE, { path, body: { keep_topics: deleted.length === 0 } });
      toast(`Deleted queue ${name}`);
      navigate(href(["queues"]));
    },
  });
}

/**
 * For a user who may not remove the queue's configs.
 * @param {string} name
 */
async function deleteState(name) {
  const preview = await checkedPreviewOf({ action: "delete_group", group: name });
  await confirmDestructive({
    title: `Delete queue ${name}?`,
    loses: html`${consequences(preview)}<p>Its topics and configs stay.</p>`,
    action: "Delete queue",
    async onConfirm() {
      await api.delete("/admin/v1/groups/{group}", { path: { group: name } });
      toast(`Deleted queue ${name}`);
      navigate(href(["queues"]));
    },
  });
}
