// One queue: its unfinished records, counted by partition and state.

import * as format from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { sparkline } from "../../lib/sparkline.js";
import { listState, show, stats, status, table } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { groupFrame } from "../groups/frame.js";
import { amount, groupHref, partitionName, sum, topicLink } from "../groups/parts.js";
import { lagChart, partitionTrends, TREND_LABEL } from "../groups/trends.js";
import { deadLettersTab, loadDeadLetters } from "./dead-letters.js";
import { recordsTab } from "./records.js";
import { loadPartitions } from "./state.js";

/** @import { Column } from "../../lib/ui.js" */
/** @import { RecordState } from "./state.js" */
/** @typedef {Awaited<ReturnType<typeof loadPartitions>>[number]} Partition */

/** @type {{ label: string, hint: string, states: RecordState[], wide?: boolean }[]} */
const FIGURES = [
  { label: "Waiting", hint: "for a consumer", states: ["unread", "available"] },
  { label: "Locked", hint: "being processed", states: ["locked"] },
  { label: "Delayed", hint: "not due yet", states: ["delayed", "backing_off"], wide: true },
  { label: "Blocked", hint: "behind the same key", states: ["blocked"], wide: true },
];

/** @type {import("../../lib/page.js").View} */
export default function queue(page) {
  return groupFrame(page, "queues", [
    { path: "", label: "Partitions", view: partitionsTab },
    { path: "records", label: "Records", view: recordsTab },
    { path: "dead-letters", label: "Dead letters", view: deadLettersTab },
  ]);
}

/** @type {import("../groups/frame.js").TabView} */
function partitionsTab(page) {
  const name = page.param("group");
  const list = listState(page);
  const partitions = page.load((signal) => loadPartitions(name, signal), { every: 3000 });
  const letters = page.load((signal) => loadDeadLetters(name, "", signal), { every: 30_000 });
  const trends = partitionTrends(page);
  const history = lagChart(page, "Unfinished records");

  /** @type {(figure: (typeof FIGURES)[number]) => Column<Partition>} */
  const countColumn = ({ label, states, wide }) => ({
    label,
    wide,
    numeric: true,
    cell(row) {
      const present = states.filter((state) => row.counts?.[state]);
      if (present.length === 0) return amount(count([row], states));
      const query = { partition: partitionName(row), state: present.length === 1 && present.join() };
      return html`<a href=${href(["queues", name, "records"], query)}>${format.integer(count([row], states))}</a>`;
    },
  });
  /** @type {Column<Partition>[]} */
  const columns = [
    { label: "Topic", cell: (row) => topicLink(row.topic) },
    { label: "Partition", numeric: true, cell: (row) => row.partition },
    { label: "First unfinished", numeric: true, wide: true, cell: (row) => amount(row.start_offset) },
    ...FIGURES.map(countColumn),
    {
      label: TREND_LABEL,
      wide: true,
      cell: (row) => sparkline(trends.data?.get(partitionName(row)), `Unfinished in ${partitionName(row)}`),
    },
  ];

  return (group) =>
    show(partitions, (all) => {
      const { rows, total } = list.apply(all);
      const failed = all.filter((row) => row.error).length;
      const partial = failed > 0 && `without ${format.plural(failed, "unavailable partition")}`;
      const figures = FIGURES.map(({ label, hint, states }) => ({
        label,
        hint: partial || hint,
        value: format.integer(count(all, states)),
      }));
      return [
        stats([...figures, deadLetterFigure(group, letters.data)]),
        history(),
        table({
          label: "Partitions",
          columns,
          rows,
          key: partitionName,
          detail: (row) => warning(name, row),
          empty: "The queue consumes no topic that you may see",
        }),
        list.pager(total),
      ];
    });
}

/**
 * Queues can share a dead-letter topic, so its offsets give no count. This counts the first page.
 * @param {import("../groups/parts.js").Group} group
 * @param {Awaited<ReturnType<typeof loadDeadLetters>>} [found]
 * @returns {Parameters<typeof stats>[0][number]}
 */
function deadLetterFigure(group, found) {
  return {
    label: "Dead letters",
    value: found && group.dead_letter_topic ? `${found.rows.length}${found.next ? "+" : ""}` : format.integer(null),
    hint: group.dead_letter_topic ? "to redrive" : "not kept",
    tone: found?.rows.length ? "warn" : "neutral",
    href: groupHref(group, "dead-letters"),
  };
}

/**
 * @param {Partition[]} partitions
 * @param {RecordState[]} states
 */
function count(partitions, states) {
  const known = partitions.flatMap((row) => row.counts ?? []);
  return known.length > 0 ? sum(known.flatMap((counts) => states.map((state) => counts[state]))) : null;
}

/**
 * @param {string} group
 * @param {Partition} row
 */
function warning(group, { topic, partition, error, read_error, dead_letter_error, stall }) {
  if (error) return html`${status(format.sentence(error.detail), "bad")} ${whyLink({ topic, partition })}`;
  const text =
    (read_error && `The log cannot be read: ${read_error}`) ||
    (dead_letter_error && `Dead letters cannot be written: ${dead_letter_error}`) ||
    (stall && `No new record is delivered: ${stall}`);
  return text && html`${status(text, "warn")} ${whyLink({ group })}`;
}
