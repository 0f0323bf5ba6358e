// Deletes the oldest records. The request names the offsets that the user saw, so a record that
// arrives while the dialog is open is never deleted.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { consequences, previewOf } from "../../lib/preview.js";
import { Resource } from "../../lib/resource.js";
import { dialog, field, notice, show, toast } from "../../lib/ui.js";
import { partitionChoices } from "./query.js";
import { describeErrors } from "./search.js";

const RANGES_SHOWN = 6;

/**
 * @param {string} topic
 * @param {string} partition The initial choice, or "" for all.
 * @param {AbortSignal} signal
 * @param {() => void} onDeleted Also called if only some partitions succeed.
 */
export async function deleteRecords(topic, partition, signal, onDeleted) {
  const path = { topic_name: topic };
  const details = await api.get("/admin/v1/topics/{topic_name}", { path, query: { limit: 10_000 }, signal });
  const options = partitionChoices(Number(details.total), "All partitions");
  const form = { partition, before: "", name: "" };
  /** @param {keyof typeof form} name */
  const bound = (name) => ({
    name,
    value: form[name],
    onInput: (/** @type {string} */ text) => Object.assign(form, { [name]: text }),
  });

  function plan() {
    const chosen = details.partitions.filter((log) => !form.partition || String(log.partition) === form.partition);
    const known = chosen.flatMap(({ partition, start_offset = null, end_offset = null }) =>
      start_offset === null || end_offset === null
        ? []
        : { partition, start: BigInt(start_offset), end: BigInt(end_offset) },
    );
    const typed = form.before.trim();
    const before = /^\d+$/.test(typed) ? BigInt(typed) : 0n;
    const ranges = known.map((range) => (typed && before < range.end ? { ...range, end: before } : range));
    return {
      ranges: ranges.filter(({ start, end }) => start < end),
      unknown: (form.partition ? 1 : Number(details.total)) - known.length,
    };
  }

  const offsets = () => plan().ranges.map(({ partition, end }) => ({ partition, offset: end }));
  const lifetime = new AbortController();
  const preview = new Resource(
    async (signal) =>
      offsets().length > 0 ? previewOf({ action: "delete_records", topic, offsets: offsets() }, { signal }) : null,
    lifetime.signal,
    { key: offsets },
  );

  function body() {
    const { ranges, unknown } = plan();
    const lines = ranges
      .slice(0, RANGES_SHOWN)
      .map(({ partition, start, end }) => `Partition ${partition}: offsets ${start} to ${end - 1n}`);
    if (ranges.length > RANGES_SHOWN) lines.push(format.plural(ranges.length - RANGES_SHOWN, "more partition"));
    /** @param {import("../../lib/api.js").Schema<"ChangePreview"> | null} found */
    function loss(found) {
      if (!found) return notice("neutral", "This selects no records.");
      const selection = html`<p>The search does not apply.</p> <ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>`;
      if (found.obstacles.length > 0) return found.obstacles.map((text) => notice("warn", format.sentence(text)));
      return notice("bad", [consequences(found), selection]);
    }
    return html`<div class="fields">
        ${field({ label: "Partition", options, ...bound("partition") })}
        ${field({ label: "Before offset", placeholder: "The current end", pattern: "\\s*\\d+\\s*", ...bound("before") })}
      </div>
      ${show(preview, loss)}
      ${unknown ? notice("warn", `Left out: ${format.plural(unknown, "partition")} with unknown offsets.`) : nothing}
      ${field({ label: `Type ${topic} to confirm`, mono: true, ...bound("name") })}`;
  }

  await dialog({
    title: `Delete records of ${topic}`,
    signal,
    body,
    submit: "Delete records",
    danger: true,
    canSubmit: () => form.name.trim() === topic && !preview.loading && preview.data?.obstacles.length === 0,
    async onSubmit() {
      const body = {
        topic_id: details.topic_id,
        partitions: plan().ranges.map(({ partition, end }) => ({ partition_id: partition, before_offset: end })),
      };
      const result = await api.post("/v3/clusters/{cluster_id}/topics/{topic_name}/records:delete", { path, body });
      onDeleted();
      const outcome = `Deleted records in ${format.plural(result.partitions.length, "partition")}`;
      if (result.errors.length > 0) throw new Error(`${outcome}. ${describeErrors(result.errors)}`);
      toast(outcome);
    },
  });
  lifetime.abort();
}
