// Tiered storage: its problems, upload lag, restore point, nodes and topics.

import { ApiError, api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { reloadAll } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { badge, empty, listState, notice, pageHeader, panel, show, stats, status, table, toast } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { operatorButton } from "./parts.js";

/** @import { Schema } from "../../lib/api.js" */
/** @import { Column, Tone } from "../../lib/ui.js" */
/** @typedef {Schema<"TieringStatus">} Tiering */

/** @type {Record<string, Tone>} */
const TONES = { writable: "ok", read_only: "info", unknown: "warn", foreign: "bad", denied: "bad", unavailable: "bad" };

/** @type {Column<Schema<"TieringNode">>[]} */
const NODE_COLUMNS = [
  { label: "Node", cell: (node) => node.node_id },
  { label: "Bucket", cell: ({ access }) => status(format.words(access?.state), TONES[access?.state ?? ""]) },
  { label: "Upload lag", numeric: true, wide: true, cell: ({ usage }) => format.duration(usage?.lag_ms) },
  { label: "Requests", numeric: true, cell: ({ requests }) => format.integer(requests?.total) },
  { label: "Failed", numeric: true, cell: ({ requests }) => format.integer(requests?.failed) },
  { label: "Uploaded", numeric: true, wide: true, cell: ({ requests }) => format.bytes(requests?.bytes_written) },
  { label: "Downloaded", numeric: true, wide: true, cell: ({ requests }) => format.bytes(requests?.bytes_read) },
];

/** @type {Column<Schema<"TieredTopic">>[]} */
const TOPIC_COLUMNS = [
  {
    label: "Topic",
    sort: "name",
    cell: ({ name = "" }) => html`<a class="truncate" href=${href(["topics", name])}>${name}</a>`,
  },
  { label: "Uploads", cell: uploads },
  { label: "In the bucket", sort: "remote", numeric: true, cell: ({ usage }) => format.bytes(usage?.remote_bytes) },
  { label: "Local", sort: "local", numeric: true, wide: true, cell: ({ usage }) => format.bytes(usage?.local_bytes) },
  { label: "Upload lag", sort: "lag", numeric: true, wide: true, cell: ({ usage }) => format.duration(usage?.lag_ms) },
];

/** @type {import("../../lib/page.js").View} */
export default function tiering(page) {
  const list = listState(page, { sort: "remote", order: "desc" });
  const state = page.load(loadStatus, { every: 5000 });
  const why = page.load((signal) => api.get("/admin/v1/why/tiering", { signal }), { every: 5000 });
  return () => [
    pageHeader({
      title: "Tiered storage",
      description: state.data?.url,
      badges: state.data?.nodes?.some(({ access }) => access?.state === "read_only") ? badge("Read-only") : nothing,
      actions: state.data && operatorButton({ label: "Publish restore point", onClick: publish }),
    }),
    why.data?.healthy === false
      ? notice("warn", html`${format.sentence(why.data.summary)}. ${whyLink({ tiering: true }, "What to do")}`)
      : nothing,
    show(state, (data) => (data ? [topicRestore(data), figures(data), nodes(data), topics(data, list)] : noBucket())),
  ];
}

/**
 * Null on a node without a bucket.
 * @param {AbortSignal} signal
 */
function loadStatus(signal) {
  return api.get("/admin/v1/tiering", { signal }).catch((error) => {
    if (error instanceof ApiError && error.status === 409) return null;
    throw error;
  });
}

function noBucket() {
  return empty({
    title: "No bucket",
    icon: "bucket",
    text: html`Set <code>remote.storage.url</code> and <code>remote.storage.restore.key.file</code> on every node.`,
  });
}

async function publish() {
  const { incomplete, stale_coordinators } = await api.post("/admin/v1/tiering/points");
  if (incomplete) toast(`The restore point has ${format.plural(incomplete, "incomplete partition")}`, "bad");
  else if (stale_coordinators) toast("The restore point lacks the latest offsets of some groups", "bad");
  else toast("Published a restore point");
  reloadAll();
}

/** @param {Tiering} tiering */
function topicRestore({ points }) {
  if (!points?.topic_restore || points.topic_restore.state === "done") return nothing;
  const { name, state, copied_bytes, bytes, error } = points.topic_restore;
  if (state === "failed") return notice("bad", `The restore of ${name} failed: ${error}`);
  const progress = `Restoring ${name}: ${format.bytes(copied_bytes)} of ${format.bytes(bytes)}`;
  return error ? notice("warn", `${progress}; retrying: ${error}`) : notice("info", progress);
}

/** @param {Tiering} tiering */
function figures({ usage, points, upload_interval_ms }) {
  const schedule = `one every ${format.duration(upload_interval_ms)}`;
  return stats([
    { label: "Upload lag", value: format.duration(usage?.lag_ms), hint: `${format.bytes(usage?.lag_bytes)} waiting` },
    { label: "Restore point age", value: format.duration(points?.age_ms), hint: schedule },
    {
      label: "In the bucket",
      value: format.bytes(usage?.remote_bytes),
      hint: format.plural(usage?.partitions, "partition"),
    },
    { label: "Local", value: format.bytes(usage?.local_bytes), hint: "before replication" },
  ]);
}

/** @param {Tiering} tiering */
function nodes({ nodes: rows = [] }) {
  return panel(
    { title: "Nodes", description: "Requests and transfers count from each node's start.", flush: true },
    table({
      label: "Nodes",
      rows,
      key: (node) => node.node_id,
      columns: NODE_COLUMNS,
      detail: ({ access }) => format.sentence(access?.cause ?? ""),
    }),
  );
}

/** @param {Schema<"TieredTopic">} topic */
function uploads({ usage, copy_disabled }) {
  if (!usage) return status("Not tiered");
  return copy_disabled ? status("Disabled", "warn") : status("Enabled", "ok");
}

/**
 * @param {Tiering} tiering
 * @param {ReturnType<typeof listState>} list
 */
function topics({ topics: tiered = [], untiered_topics = [] }, list) {
  const all = tiered.concat(untiered_topics.map((name) => ({ name })));
  const { rows, total } = list.apply(all, {
    text: ({ name = "" }) => name,
    sort: {
      name: ({ name }) => name,
      remote: ({ usage }) => usage?.remote_bytes,
      local: ({ usage }) => usage?.local_bytes,
      lag: ({ usage }) => usage?.lag_ms,
    },
  });
  const description = "A topic that is not tiered is empty after a restore.";
  return [
    panel(
      { title: "Topics", description, actions: list.search("Search topics"), flush: true },
      table({ label: "Topics", list, rows, key: ({ name }) => name, columns: TOPIC_COLUMNS, empty: "No topics" }),
    ),
    list.pager(total),
  ];
}
