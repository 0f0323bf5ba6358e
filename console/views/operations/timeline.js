// Cluster events on a timeline, with links to what they concern.

import * as format from "../../lib/format.js";
import { html, nothing, redraw, repeat } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { table } from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { partitionColumn, partitionName, replicaList, transition } from "./parts.js";

/** @typedef {import("../../lib/api.js").Schema<"EventView">} EventView */
/** @typedef {import("../../lib/api.js").Schema<"PartitionPart">} PartitionPart */

export const FAILURES = ["broker_fenced", "leader_lost", "unclean_leader_elected", "disk_full", "disk_stalled"];
export const WARNINGS = [
  "isr_shrunk",
  "disk_low",
  "suspected_by_gossip",
  "connection_closed",
  "silent",
  "held_back_lonely",
  "held_back_again",
  "watcher_lagged",
];
const RECOVERIES = ["broker_unfenced", "isr_grown", "leader_recovered", "acquitted", "disk_in_order"];
const TONES = Object.entries({ bad: FAILURES, warn: WARNINGS, ok: RECOVERIES });
const DAY = new Intl.DateTimeFormat("en", { dateStyle: "full" });

/** @type {Set<EventView["number"]>} Only these events draw their table of partitions. */
const expanded = new Set();

/**
 * Draws events newest first.
 * @param {EventView[]} events Oldest first, as the API returns them.
 */
export function timeline(events) {
  const days = Map.groupBy(events.toReversed(), (event) => DAY.format(new Date(event.time)));
  return [...days].map(
    ([day, ofDay]) => html`<p class="muted small">${day}</p>
      <ol class="event-list" aria-label=${day}>${repeat(ofDay, (event) => event.number, entry)}</ol>`,
  );
}

/** @param {EventView} event */
function entry(event) {
  const tone = TONES.find(([, kinds]) => kinds.includes(event.kind))?.[0] ?? "neutral";
  const isCauseObvious = !event.because || event.because.startsWith("a client requested");
  const milliseconds = `${new Date(event.time).getMilliseconds()}`.padStart(3, "0");
  return html`<li class="event-${tone}">
    <a class="event-time mono small" href=${href(["events"], { before: BigInt(event.number) + 1n })}
      title="Link to event ${event.number}"
      >${format.clock(event.time)}<span class="wide-only">.${milliseconds}</span></a>
    <div>
      ${event.partitions ? partitionChanges(event, event.partitions) : html`<p>${linked(event)}</p>`}
      ${isCauseObvious ? nothing : html`<p class="muted small">because ${event.because}</p>`}
    </div>
  </li>`;
}

/**
 * The event's description, with the names of its broker, mirror and topics as links.
 * @param {EventView} event
 */
function linked({ what, kind, broker, topics = [], configs = [] }) {
  if (kind === "topics_deleted" || kind === "broker_unregistered") return format.sentence(what);
  const mirror = kind === "mirror_changed" && what.match(/^mirror ([\w.-]+):/)?.[1];
  const links = new Map(topics.map((topic) => [mirror ? `topic ${topic}` : topic, href(["topics", topic])]));
  if (mirror) links.set(`Mirror ${mirror}`, href(["mirrors", mirror]));
  if (broker) links.set(`Broker ${broker.id}`, href(["brokers", broker.id]));
  for (const config of configs) {
    const [type, name = ""] = config.of.split(" ");
    if (type === "topic" || type === "broker") links.set(config.of, href([`${type}s`, name, "configs"]));
  }
  const words = format.sentence(what).split(/((?:[Bb]roker |^Mirror |topic )?[\w.-]+)/);
  return words.map((word) => (links.has(word) ? html`<a href=${links.get(word)}>${word}</a>` : word));
}

/**
 * @param {EventView} event
 * @param {PartitionPart[]} partitions
 */
function partitionChanges({ what, number, more = 0 }, partitions) {
  const named = partitions.slice(0, 3).map(partitionName);
  const unnamed = partitions.length + more - named.length;
  /** @param {ToggleEvent} event */
  function toggle({ newState }) {
    if (newState === "open") expanded.add(number);
    else expanded.delete(number);
    redraw();
  }
  const changes = () =>
    table({
      label: `Partitions of event ${number}`,
      rows: partitions,
      key: partitionName,
      columns: [
        partitionColumn,
        { label: "Leader", cell: (row) => transition(row.leader_before ?? "none", row.leader ?? "none") },
        { label: "In sync", cell: (row) => replicaList(row.isr_before, row.isr) },
        { label: "Leader epoch", numeric: true, wide: true, cell: (row) => row.leader_epoch },
        { label: "Actions", actions: true, wide: true, cell: (row) => whyLink(row, "State now") },
      ],
    });
  return html`<details @toggle=${toggle}>
    <summary>
      ${format.sentence(what.split(": ")[0] ?? "")}: ${named.join(", ")}
      ${unnamed > 0 ? `and ${format.integer(unnamed)} more` : nothing}
    </summary>
    ${expanded.has(number) ? changes() : nothing}
    ${more > 0 ? html`<p class="muted small">The event does not list the other ${format.integer(more)}.</p>` : nothing}
  </details>`;
}
