// The running reassignments, with their progress, throttle and cancellation.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { reloadAll } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import {
  badge,
  confirmDestructive,
  dialog,
  empty,
  listState,
  notice,
  pageHeader,
  show,
  stats,
  table,
  toast,
} from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import {
  byteMeter,
  movedReplicas,
  operatorButton,
  partitionColumn,
  partitionName,
  throttleField,
  throttleOf,
} from "./parts.js";
import { reassignPartition } from "./reassign.js";
import { TimeLeft } from "./time-left.js";

/** @typedef {import("../../lib/api.js").Schema<"Move">} Move */
/** @typedef {import("../../lib/api.js").Schema<"MovePage">} MovePage */
/** @typedef {import("./time-left.js").Estimate} Estimate */

/** @type {import("../../lib/page.js").View} */
export default function reassignments(page) {
  const list = listState(page);
  const timeLeft = new TimeLeft();
  const running = page.load(
    async (signal) => {
      const data = await api.get("/admin/v1/reassignments", { signal });
      timeLeft.add(data, performance.now());
      return data;
    },
    { every: 2000 },
  );

  /** @param {MovePage} data */
  function progress(data) {
    const { rows, total } = list.apply(data.moves, { text: partitionName });
    const cancelButton = (/** @type {Move} */ move) =>
      operatorButton({
        label: `Cancel ${partitionName(move)}`,
        icon: "close",
        iconOnly: true,
        kind: "quiet",
        small: true,
        onClick: () => cancelOne(move),
      });
    return [
      summary(data, running.error ? { unknown: "no recent data" } : timeLeft.estimate),
      html`<div class="toolbar">
        ${list.search("Filter partitions")}<span class="spacer"></span>
        ${operatorButton({ label: "Throttle", icon: "gauge", onClick: () => changeThrottle(data) })}
        ${operatorButton({ label: "Cancel all", kind: "danger", onClick: cancelAll })}
      </div>`,
      table({
        label: "Reassignments",
        list,
        rows,
        key: partitionName,
        columns: [
          partitionColumn,
          { label: "Replicas", cell: movedReplicas },
          { label: "Progress", cell: progressCell },
          { label: "Throttle", numeric: true, wide: true, cell: (move) => throttleText(move.bytes_per_second) },
          { label: "Actions", actions: true, cell: cancelButton },
        ],
      }),
      list.pager(total),
    ];
  }

  return () => [
    pageHeader({
      title: "Reassignments",
      actions: operatorButton({
        label: "Reassign a partition",
        kind: "primary",
        onClick: () => reassignPartition(),
      }),
    }),
    show(running, (data) => (data.total > 0 ? progress(data) : idle(data))),
  ];
}

/**
 * @param {Move[]} moves
 * @param {"copied_bytes" | "total_bytes"} field
 */
function sum(moves, field) {
  return moves.reduce((total, move) => total + Number(move[field] ?? 0), 0);
}

/**
 * @param {MovePage} data
 * @param {Estimate} estimate
 */
function summary({ moves, total, next }, estimate) {
  const isComplete = !next && moves.every((move) => move.total_bytes !== undefined);
  // A broker that is down reports no size, which the sum counts as 0.
  const isCurrent = isComplete && !moves.some((move) => move.stalled);
  return stats([
    {
      label: "Partitions",
      value: format.integer(total),
      hint: next && `showing the first ${format.integer(moves.length)}`,
    },
    {
      label: "Copied",
      value: format.bytes(isCurrent ? sum(moves, "copied_bytes") : null),
      hint: `of ${isComplete ? "" : "at least "}${format.bytes(sum(moves, "total_bytes"))}`,
    },
    "unknown" in estimate
      ? { label: "Time left", value: "–", hint: estimate.unknown }
      : {
          label: "Time left",
          value: format.duration(1000 * Math.ceil(estimate.seconds)),
          hint: `at ${format.byteRate(estimate.rate)}`,
        },
    { label: "Throttle", ...throttleFigure(moves.filter((move) => move.adding.length > 0)) },
  ]);
}

/** @param {Move["bytes_per_second"]} rate */
const throttleText = (rate) => (rate ? format.byteRate(rate) : "None");

/**
 * Kafka's tools and the balancer start moves outside the throttle, so each move has its own.
 * @param {Move[]} moves
 */
function throttleFigure(moves) {
  const rates = moves.flatMap((move) => (move.bytes_per_second ? Number(move.bytes_per_second) : []));
  if (rates.length === 0) return { value: "None", hint: "the balancer limits its own moves" };
  const limited = `limits only ${format.integer(rates.length)} of ${format.plural(moves.length, "move")}`;
  return {
    value: new Set(rates).size === 1 ? throttleText(rates[0]) : "Varies",
    hint: rates.length === moves.length ? "per receiving broker" : limited,
  };
}

/** @param {Move} move */
function progressCell({ topic, partition, copied_bytes, total_bytes, stalled }) {
  if (stalled) {
    return html`<div class="row">${badge("Stalled", "warn")} ${whyLink({ topic, partition })}</div>
      <div class="muted small">${format.sentence(stalled)}</div>`;
  }
  if (total_bytes) return byteMeter({ value: copied_bytes ?? 0, max: total_bytes, label: "Copied" });
  return html`<div class="row">Waiting ${whyLink({ topic, partition })}</div>`;
}

/** @param {MovePage} data */
function idle({ bytes_per_second }) {
  const leftover = html`<div class="row">
    A throttle of ${format.byteRate(bytes_per_second)} is still set. It can delay a replica's recovery.
    ${operatorButton({ label: "Remove throttle", small: true, onClick: () => setThrottle(null).then(reloadAll) })}
  </div>`;
  return [
    bytes_per_second ? notice("warn", leftover) : nothing,
    empty({
      title: "No partition is moving",
      icon: "move",
      text: "Reassignments appear here while they run, whether you, a drain or the balancer started them.",
      action: html`<a class="button" href=${href(["events"], { kind: "assignment_changed" })}>Past reassignments</a>`,
    }),
  ];
}

/** @param {number | null} bytes_per_second */
async function setThrottle(bytes_per_second) {
  if (bytes_per_second) await api.post("/admin/v1/reassignments/throttle", { body: { bytes_per_second } });
  else await api.delete("/admin/v1/reassignments/throttle");
  toast(bytes_per_second ? "Throttle set" : "Throttle removed");
}

/** @param {MovePage} data */
function changeThrottle({ bytes_per_second }) {
  return dialog({
    title: "Throttle the reassignments",
    body: () => throttleField(bytes_per_second ?? null),
    submit: "Save",
    onSubmit: (form) => setThrottle(throttleOf(form)),
  });
}

function cancelAll() {
  return confirmCancel(undefined, () => api.delete("/admin/v1/reassignments"));
}

/** @param {Move} move */
function cancelOne(move) {
  return confirmCancel(move, () => api.delete("/admin/v1/reassignments/{topic}/{partition}", { path: move }));
}

/**
 * @param {Move | undefined} move Without one, all are cancelled.
 * @param {() => Promise<{ moves: Move[] }>} request
 */
async function confirmCancel(move, request) {
  const only = move && { topic: move.topic, partition: move.partition };
  const preview = await checkedPreviewOf({ action: "cancel_reassignments", ...only });
  return confirmDestructive({
    title: `Roll back the reassignment of ${move ? partitionName(move) : "all moving partitions"}`,
    loses: consequences(preview),
    action: "Roll back",
    onConfirm: async () => toast(`Cancelled ${format.plural((await request()).moves.length, "reassignment")}`),
  });
}
