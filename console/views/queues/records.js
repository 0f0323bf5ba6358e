// A queue's unfinished records, partition by partition. Listing them locks nothing.

import { ApiError, api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { button, empty, notice, select, show, status, time } from "../../lib/ui.js";
import { amount, clipped, partitionName } from "../groups/parts.js";
import { forwardPager, nextToken, PAGE_SIZE, REQUESTS_MAX } from "./paging.js";
import { recordTable } from "./record-table.js";
import { loadPartitions, STATES } from "./state.js";

/** @typedef {import("../../lib/api.js").Schema<"UnfinishedRecord">} Unfinished */

const ROUTE =
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/topics/{topic_name}/partitions/{partition_id}/records";

/** @type {import("../../lib/ui.js").Column<Unfinished>[]} */
const COLUMNS = [
  { label: "State", cell: stateCell },
  { label: "Deliveries", numeric: true, wide: true, cell: (record) => amount(record.delivery_count) },
  { label: "Written", wide: true, cell: (record) => time(record.timestamp) },
];

/** @type {import("../groups/frame.js").TabView} */
export function recordsTab(page) {
  const records = page.load((signal) => loadPage(page, signal), {
    key: () => ["state", "partition", "from"].map((name) => page.query(name)),
  });
  const draw = recordTable(page, { label: "Unfinished records", columns: COLUMNS });

  /** @type {(name: string, options: (string | string[])[]) => unknown} */
  const filter = (name, options) =>
    select({
      label: format.words(name),
      value: page.query(name),
      options: [["", `All ${name}s`], ...options],
      onChange: (value) => page.setQuery({ [name]: value, from: null, record: null }),
    });

  return (group) => html`
    <div class="toolbar">
      ${filter(
        "state",
        STATES.map(({ state, label }) => [state, label]),
      )}
      ${filter("partition", group.partitions.map(partitionName))}
      ${button({ label: "Refresh", icon: "refresh", onClick: records.reload })}
    </div>
    ${show(records, ({ rows, next, errors }) => {
      const isPartial = next || errors.length > 0 || ["state", "partition", "from"].some((name) => page.query(name));
      return [
        errors.length > 0
          ? notice("warn", `${format.plural(errors.length, "partition")} not listed. ${errors[0]}`)
          : nothing,
        draw(rows, empty(isPartial ? { title: "No records here" } : { title: "No unfinished records", icon: "check" })),
        forwardPager(page, next),
      ];
    })}`;
}

/**
 * Fills a page from the partitions that have matching records. `from` is "partition@token".
 * @param {import("../../lib/page.js").Page} page
 * @param {AbortSignal} signal
 */
async function loadPage(page, signal) {
  const share_group_id = page.param("group");
  const state = STATES.find((known) => known.state === page.query("state"))?.state;
  const [first, firstToken] = page.query("from").split("@");
  const all = await loadPartitions(share_group_id, signal);
  const selected = all
    .slice(Math.max(all.map(partitionName).indexOf(first ?? ""), 0))
    .filter((row) => ["", partitionName(row)].includes(page.query("partition")));
  const errors = selected.flatMap((row) => (row.error ? `${partitionName(row)}: ${row.error.detail}` : []));
  const pending = selected
    .filter(({ counts }) => (state ? counts?.[state] : Object.values(counts ?? {}).some(Boolean)))
    .map((row) => ({ ...row, token: (partitionName(row) === first && firstToken) || "" }));
  /** @type {Unfinished[]} */
  const rows = [];
  for (let requests = 0; pending[0] && rows.length < PAGE_SIZE && requests < REQUESTS_MAX; requests++) {
    const current = pending[0];
    const path = { share_group_id, topic_name: current.topic, partition_id: current.partition };
    const query = { state, page_size: PAGE_SIZE - rows.length, page_token: current.token, decode: true };
    try {
      const { data, metadata } = await api.get(ROUTE, { path, query, signal });
      rows.push(...data);
      current.token = nextToken(metadata);
    } catch (error) {
      if (!(error instanceof ApiError) || error.status === 0) throw error;
      errors.push(`${partitionName(current)}: ${error.message}`);
      current.token = "";
    }
    if (!current.token) pending.shift();
  }
  return { rows, errors, next: pending[0] ? `${partitionName(pending[0])}@${pending[0].token}` : "" };
}

/** @param {Unfinished} record */
function stateCell({ state, consumer, remaining_ms = null, blocked_by = null }) {
  const known = STATES.find((candidate) => candidate.state === state);
  const remarks = [
    consumer && `by ${consumer}`,
    remaining_ms !== null && `${format.duration(remaining_ms)} left`,
    blocked_by !== null && `behind offset ${blocked_by}`,
  ];
  return html`<span class="nowrap">${status(known?.label ?? state, known?.tone)}
    <span class="muted wide-only">${clipped(remarks.filter(Boolean).join(", "))}</span></span>`;
}
