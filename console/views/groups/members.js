// The members of a group of any type, and their assignments.

import { html, nothing } from "../../lib/html.js";
import { badge, empty, listState, table } from "../../lib/ui.js";
import { amount, clipped, LAG_NOTE, partitionList, partitionName, sum } from "./parts.js";

/** @import { Group } from "./parts.js" */
/** @typedef {ReturnType<typeof withLag>[number]} Member */

/** @type {import("../../lib/ui.js").Column<Member>[]} */
const COLUMNS = [
  { label: "Member", sort: "client", cell: identity },
  { label: "Host", sort: "host", wide: true, cell: (member) => member.client_host.replace(/^\//, "") },
  { label: "Assigned partitions", cell: (member) => partitionList(member.assignment) },
  { label: "Lag", sort: "lag", numeric: true, cell: (member) => amount(member.lag) },
];

/** @type {import("./frame.js").TabView} */
export function membersTab(page) {
  const list = listState(page, { sort: "client" });
  return (group) => {
    const isQueue = group.type === "SHARE";
    if (group.members.length === 0) {
      const others = isQueue ? "HTTP receivers" : "Consumers that choose their own partitions";
      return empty({ title: "No members", icon: "group", text: `${others} do not join the group.` });
    }
    const { rows, total } = list.apply(withLag(group), {
      text: (member) => [member.member_id, member.instance_id, member.client_id, member.client_host].join(" "),
      sort: { client: (member) => member.client_id, host: (member) => member.client_host, lag: (member) => member.lag },
    });
    // The members of a queue share their partitions, so none has a lag of its own.
    const columns = COLUMNS.filter((column) => !isQueue || column.sort !== "lag");
    return html`<div class="toolbar">${list.search("Filter members")}</div>
      ${table({ label: "Members", list, columns, rows, key: (member) => member.member_id })}
      ${list.pager(total)} ${isQueue ? nothing : LAG_NOTE}`;
  };
}

/** @param {Group} group */
function withLag({ members, partitions }) {
  const byName = new Map(partitions.map((row) => [partitionName(row), row]));
  return members.map((member) => {
    const rows = Object.entries(member.assignment).flatMap(([topic, numbers]) =>
      numbers.flatMap((partition) => byName.get(partitionName({ topic, partition })) ?? []),
    );
    const isKnown = rows.some((row) => row.lag !== null) && !rows.some((row) => row.error);
    return { ...member, lag: isKnown ? sum(rows.map((row) => row.lag)) : null };
  });
}

/** @param {Member} member */
function identity({ client_id, member_id, instance_id, is_reconciling }) {
  return html`<div class="row">
      ${clipped(client_id)} ${instance_id ? badge(clipped(`Static: ${instance_id}`)) : nothing}
      ${is_reconciling ? badge("Reconciling", "warn") : nothing}
    </div>
    <div class="mono muted small wide-only">${member_id}</div>`;
}
