// The dialog that starts reassignments. It first shows the server's dry run, and starts only the
// plan that it has shown.

import { toJson } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, redraw, ref } from "../../lib/html.js";
import { dialog, notice, table, toast } from "../../lib/ui.js";
import { movedReplicas, partitionName, throttleField, throttleOf } from "./parts.js";

/** @import { Schema } from "../../lib/api.js" */
/** @import { Form } from "../../lib/ui/dialog.js" */
/** @typedef {{ dry_run: boolean, bytes_per_second: number | null }} PlanOptions */

const ROWS_MAX = 10;

/**
 * @param {object} options
 * @param {string} options.title
 * @param {(signal: AbortSignal) => import("../../lib/ui.js").Content} options.fields
 * @param {(form: Form, options: PlanOptions) => Promise<Schema<"Moves">>} options.send
 * @param {string} options.unchanged The error for a plan that changes nothing.
 */
export function planDialog({ title, fields, send, unchanged }) {
  /** @type {Schema<"Moves"> | undefined} */
  let preview;
  let isReplaced = false;
  let edits = 0;
  function discardPreview() {
    edits += 1;
    preview = undefined;
    redraw();
  }
  return dialog({
    title,
    body: (signal) => html`<div class="stack" @input=${discardPreview}>${fields(signal)} ${throttleField()}</div>
      <div class="stack" role="status">${preview ? effects(preview, isReplaced) : nothing}</div>`,
    submit: () => (preview ? (preview.losses?.length ? "Remove replicas" : "Start reassignment") : "Preview"),
    danger: () => Boolean(preview?.losses?.length),
    async onSubmit(form) {
      const bytes_per_second = throttleOf(form);
      const shown = preview;
      const editsSent = edits;
      const plan = await send(form, { dry_run: true, bytes_per_second });
      if (edits !== editsSent) return false;
      const changes = changesOf(plan);
      preview = changes.length > 0 ? plan : undefined;
      if (!preview) throw new Error(unchanged);
      isReplaced = Boolean(shown) && toJson(plan) !== toJson(shown);
      if (!shown || isReplaced) return false;
      await send(form, { dry_run: false, bytes_per_second });
      const subject = changes.length === 1 ? partitionName(changes[0]) : format.plural(changes.length, "partition");
      return toast(`Reassigning ${subject}`);
    },
  });
}

/** @param {Schema<"Moves">} plan */
const changesOf = (plan) => plan.moves.filter((move) => !move.is_unchanged);

/** @param {Element} [element] */
const reveal = (element) => queueMicrotask(() => element?.scrollIntoView({ block: "nearest" }));

/**
 * @param {Schema<"Moves">} plan
 * @param {boolean} isReplaced Whether it differs from the plan that the user has confirmed.
 */
function effects(plan, isReplaced) {
  const changes = changesOf(plan);
  const count = (/** @type {"adding" | "removing"} */ side) => changes.flatMap((move) => move[side]).length;
  const rate = plan.bytes_per_second ? `at up to ${format.byteRate(plan.bytes_per_second)} per broker` : "unthrottled";
  const rows = table({
    label: "Planned reassignments",
    rows: changes.slice(0, ROWS_MAX),
    key: partitionName,
    columns: [
      { label: "Partition", cell: (move) => move.partition },
      { label: "Replicas", cell: movedReplicas },
      { label: "Preferred leader", cell: (move) => move.to[0] },
    ],
  });
  return html`<div class="stack" ${ref(reveal)}>
      ${isReplaced ? notice("warn", "Nothing was started, because the cluster has changed. Check this plan.") : nothing}
      ${plan.losses?.map((loss) => notice("bad", `${loss}.`))}
      <p>
        This changes ${format.plural(changes.length, "partition")}.
        ${count("adding") ? `It copies ${format.plural(count("adding"), "replica")}, ${rate}.` : "It copies nothing."}
        ${count("removing") ? `It deletes ${format.plural(count("removing"), "replica")}.` : nothing}
      </p>
    </div>
    ${rows}
    ${changes.length > ROWS_MAX ? html`<small>and ${format.integer(changes.length - ROWS_MAX)} more</small>` : nothing}`;
}
