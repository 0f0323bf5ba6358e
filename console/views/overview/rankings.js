// The busiest topics and the groups with the most lag, among those that the user may describe.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { sparkline } from "../../lib/sparkline.js";
import { empty, panel, show, table } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { newest } from "./history.js";

/** @import { Schema } from "../../lib/api.js" */
/** @import { Resource } from "../../lib/resource.js" */

export const ROWS = 5;

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {number} minutes
 */
export function loadRankings(page, minutes) {
  const query = () => ({ since: Date.now() - minutes * 60_000 });
  const options = { every: 10_000 };
  return {
    topics: page.load((signal) => api.get("/admin/v1/history/topics", { query: query(), signal }), options),
    groups: page.load((signal) => api.get("/admin/v1/history/groups", { query: query(), signal }), options),
  };
}

/** @type {(list: string, name: string) => import("../../lib/ui.js").Content} */
const nameLink = (list, name) => html`<a class="truncate" href=${href([list, name])}>${name}</a>`;

/** @param {Resource<Schema<"TopicHistory">>} history */
export function topicRanking(history) {
  const title = "Busiest topics";
  const content = show(history, ({ topics }) =>
    table({
      label: title,
      rows: topics.slice(0, ROWS),
      key: (topic) => topic.name,
      columns: [
        { label: "Topic", cell: (topic) => nameLink("topics", topic.name) },
        { label: "Trend", wide: true, cell: (topic) => sparkline(topic.bytes_in, "Produced") },
        { label: "Produced", numeric: true, cell: (topic) => format.byteRate(newest(topic.bytes_in)) },
        { label: "Consumed", numeric: true, cell: (topic) => format.byteRate(newest(topic.bytes_out)) },
      ],
      empty: empty({
        title: "No traffic",
        text: "Topics appear here once clients write or read them.",
        icon: "topic",
      }),
    }),
  );
  return panel(
    { title, flush: true, actions: html`<a class="small" href=${href(["topics"])}>All topics</a>` },
    content,
  );
}

/** @param {Resource<Schema<"GroupHistory">>} history */
export function groupRanking(history) {
  const title = "Groups with the most lag";
  const content = show(history, ({ groups }) =>
    table({
      label: title,
      rows: groups.slice(0, ROWS),
      key: (group) => group.name,
      columns: [
        { label: "Group", cell: (group) => nameLink("groups", group.name) },
        { label: "Trend", wide: true, cell: (group) => sparkline(group.lag, "Lag") },
        { label: "Lag", numeric: true, cell: (group) => format.compact(newest(group.lag)) },
        {
          label: "Actions",
          actions: true,
          cell: ({ name, lag }) => (newest(lag) === 0 ? "" : whyLink({ group: name })),
        },
      ],
      empty: empty({ title: "No groups", text: "Groups appear here once they have committed offsets.", icon: "group" }),
    }),
  );
  return panel(
    { title, flush: true, actions: html`<a class="small" href=${href(["groups"])}>All groups</a>` },
    content,
  );
}
