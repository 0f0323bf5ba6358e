// One consumer group: its lag in each partition.

import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { href, hrefWith } from "../../lib/router.js";
import { sparkline } from "../../lib/sparkline.js";
import { button, empty, listState, stats, status, table } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { groupFrame } from "./frame.js";
import { amount, groupHref, oldest, partitionName, sum, topicLink } from "./parts.js";
import { resetOffsets } from "./reset.js";
import { skipRecords } from "./skip.js";
import { lagChart, partitionTrends, TREND_LABEL } from "./trends.js";

/** @import { Schema } from "../../lib/api.js" */
/** @import { Group } from "./parts.js" */
/** @typedef {Schema<"GroupPartition">} Partition */

/** @type {import("../../lib/page.js").View} */
export default function consumerGroup(page) {
  return groupFrame(page, "groups", [{ path: "", label: "Lag", view: lagTab }]);
}

/** @type {import("./frame.js").TabView} */
function lagTab(page) {
  const list = listState(page, { sort: "topic" });
  const trends = partitionTrends(page);
  const history = lagChart(page, "Lag");
  return (group) => {
    if (group.partitions.length === 0) {
      return empty({
        title: "No offsets",
        icon: "group",
        text: "The group has no offset or assignment in a topic that you may see.",
      });
    }
    const { rows, total } = list.apply(group.partitions, {
      text: partitionName,
      sort: { topic: (row) => row.topic, lag: (row) => row.lag, age: (row) => row.lag_seconds },
    });
    /** @type {import("../../lib/ui.js").Column<Partition>[]} */
    const columns = [
      { label: "Topic", sort: "topic", cell: (row) => topicLink(row.topic) },
      { label: "Partition", numeric: true, cell: (row) => row.partition },
      { label: "Member", wide: true, cell: memberCell(group) },
      { label: "Committed", numeric: true, wide: true, cell: offsetCell },
      { label: "End", numeric: true, wide: true, cell: (row) => amount(row.high_watermark) },
      { label: "Lag", sort: "lag", numeric: true, cell: (row) => amount(row.lag) },
      { label: "Oldest unread", sort: "age", numeric: true, wide: true, cell: (row) => oldest([row]) },
      {
        label: TREND_LABEL,
        wide: true,
        cell: (row) => sparkline(trends.data?.get(partitionName(row)), `Lag in ${partitionName(row)}`),
      },
      { label: "Actions", actions: true, cell: (row) => rowActions(group, row) },
    ];
    return html`${summary(group)} ${history()}
      <div class="toolbar">${list.search("Filter partitions")}</div>
      ${table({ label: "Partitions", list, columns, rows, key: partitionName, detail: warnings })}
      ${list.pager(total)}`;
  };
}

/** @param {Group} group */
function summary({ partitions, members }) {
  const known = partitions.filter((row) => row.lag !== null);
  const failed = partitions.filter((row) => row.error).length;
  const uncommitted = partitions.filter((row) => row.lag === null && !row.error).length;
  const omitted = [
    failed && format.plural(failed, "unavailable partition"),
    uncommitted && `${format.plural(uncommitted, "partition")} with no commit`,
  ].filter(Boolean);
  const worst = partitions.reduce((a, b) => ((b.lag ?? -1) > (a.lag ?? -1) ? b : a));
  const isHeld = partitions.some((row) => row.held_back);
  const idle = members.filter((member) => Object.keys(member.assignment).length === 0).length;
  return stats([
    {
      label: "Total lag",
      value: format.integer(known.length > 0 ? sum(known.map((row) => row.lag)) : null),
      hint: omitted.length > 0 ? `without ${omitted.join(" and ")}` : "records after committed offsets",
      tone: omitted.length > 0 ? "warn" : "neutral",
    },
    { label: "Largest lag", value: format.integer(worst.lag), hint: worst.lag ? `in ${partitionName(worst)}` : "" },
    {
      label: "Oldest unread",
      value: oldest(partitions),
      hint: isHeld ? "without open transactions" : "age of the record",
    },
    {
      label: "Partitions",
      value: format.integer(partitions.length),
      hint: `of ${format.plural(new Set(partitions.map((row) => row.topic)).size, "topic")}`,
    },
    { label: "Members", value: format.integer(members.length), hint: idle ? `${idle} without partitions` : "" },
  ]);
}

/** @param {Group} group */
function memberCell(group) {
  return (/** @type {Partition} */ { topic, partition }) => {
    const member = group.members.find(
      ({ assignment }) => Object.hasOwn(assignment, topic) && assignment[topic]?.includes(partition),
    );
    if (!member) return html`<span class="muted">Unassigned</span>`;
    const { member_id, instance_id, client_id, client_host } = member;
    const link = hrefWith({ search: member_id }, groupHref(group, "members"));
    return html`<a class="truncate short-name" href=${link} title=${member_id}
      >${instance_id || client_id || member_id}</a>
      <span class="muted">${client_host.replace(/^\//, "")}</span>`;
  };
}

/** @param {Partition} row */
function offsetCell({ topic, partition, offset }) {
  if (offset === null) return amount(offset);
  const link = href(["topics", topic, "records"], { partition, order: "oldest", offset });
  return html`<a href=${link} title="Show the unread records">${format.integer(offset)}</a>`;
}

/**
 * @param {Group} group
 * @param {Partition} row
 */
function rowActions(group, row) {
  if (!group.authorized_operations.includes("READ")) return nothing;
  const style = /** @type {const} */ ({ kind: "quiet", small: true });
  const maySkip = group.is_controllable && Boolean(row.lag) && !row.held_back;
  const reset = () => resetOffsets(group, row);
  return html`<div class="row">
    ${maySkip ? button({ label: "Skip…", ...style, onClick: () => skipRecords(group, row) }) : nothing}
    ${button({ label: `Reset ${partitionName(row)}`, icon: "edit", iconOnly: true, ...style, onClick: reset })}
  </div>`;
}

/** @param {Partition} row */
function warnings(row) {
  const { topic, partition, error, offset = null, high_watermark = null, held_back, deleted_unread } = row;
  const doubt = row.deleted_may_be_markers ? ", possibly only transaction markers" : "";
  const transactions = html`<a href=${href(["transactions"], { search: topic })}>Show transactions</a>`;
  const lines = [
    error && html`${status(format.sentence(error), "bad")} ${whyLink({ topic, partition })}`,
    offset !== null &&
      high_watermark !== null &&
      offset > high_watermark &&
      status("The committed offset is beyond the end of the log.", "warn"),
    deleted_unread &&
      status(`Deleted before the group read them: ${format.plural(deleted_unread, "offset")}${doubt}.`, "warn"),
    held_back &&
      html`${status(`An open transaction holds back ${format.plural(held_back, "record")}.`, "info")} ${transactions}`,
  ].filter(Boolean);
  return lines.length > 0 ? lines.map((line) => html`<div>${line}</div>`) : undefined;
}
