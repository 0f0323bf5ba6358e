// The dialog for a preferred leader election.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { dialog, field, table, toast } from "../../lib/ui.js";
import { partitionName } from "./parts.js";

const LISTED_MAX = 100;

export async function electPreferredLeaders() {
  /** @type {import("../../lib/api.js").Schema<"ElectionOutcome">} */
  let outcome = { elected: [], refused: [] };
  const hasRun = await dialog({
    title: "Elect preferred leaders",
    body: () => html`<p>Each partition's first replica becomes its leader, if it is in sync.
        No data is copied or lost.</p>
      ${field({ label: "Topic", name: "topic", placeholder: "All topics" })}`,
    submit: "Elect leaders",
    async onSubmit(form) {
      outcome = await api.post("/admin/v1/leaders/elect", { body: { topic: form.text("topic").trim() || null } });
    },
  });
  if (!hasRun) return;
  const { elected, refused } = outcome;
  const result = `Elected ${format.plural(elected.length, "leader")}`;
  if (refused.length === 0) return toast(elected.length > 0 ? result : "The preferred replicas already lead");
  await dialog({
    title: `${result}, skipped ${format.plural(refused.length, "partition")}`,
    wide: true,
    body: () =>
      table({
        label: "Skipped partitions",
        rows: refused.slice(0, LISTED_MAX),
        key: partitionName,
        columns: [
          { label: "Partition", cell: partitionName },
          { label: "Reason", cell: (row) => format.sentence(row.detail.replace(`${row.kafka_error}: `, "")) },
        ],
      }),
  });
}
