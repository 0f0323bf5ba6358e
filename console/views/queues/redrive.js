// The dialog that delivers a queue's dead letters again, in bounded steps.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, redraw } from "../../lib/html.js";
import { reloadAll } from "../../lib/resource.js";
import { checkbox, dialog, field, notice, toast } from "../../lib/ui.js";

const SOURCE_GONE = 410;

/** @param {string} share_group_id */
export async function redrive(share_group_id) {
  let delivered = 0;
  let isSourceGone = false;
  /** @type {string | undefined} Fixed by the first step, so records that fail again do not loop. */
  let until;
  /** @type {AbortSignal | undefined} */
  let closed;

  /** @param {import("../../lib/api.js").Schema<"RedriveRequest">} request */
  async function step(request) {
    const options = { path: { share_group_id }, body: { ...request, until } };
    const response = await api.post("/v3/clusters/{cluster_id}/share-groups/{share_group_id}/redrive", options);
    until = response.until;
    delivered += response.redriven + response.republished;
    isSourceGone = response.blocked?.status === SOURCE_GONE;
    redraw();
    return response;
  }

  /** @param {import("../../lib/ui.js").Form} form */
  async function run(form) {
    while (!closed?.aborted) {
      let response = await step({ republish_to: form.text("republish_to").trim() || null });
      if (isSourceGone && form.has("skip")) response = await step({ skip: true, max_records: 1 });
      if (response.blocked) throw new Error(`The redrive stopped: ${response.blocked.detail}.`);
      if (response.done) break;
    }
    toast(`${format.plural(delivered, "record")} redriven`);
  }

  /** @param {AbortSignal} signal */
  function body(signal) {
    closed = signal;
    const progress = `${format.plural(delivered, "record")} redriven so far. Closing this dialog stops the redrive.`;
    return html`<p>
        Every dead letter is delivered to this queue again. Other groups are not affected, and nothing is deleted from
        the dead-letter topic.
      </p>
      ${isSourceGone ? remedies() : nothing}
      ${delivered > 0 ? html`<div role="status">${notice("info", progress)}</div>` : nothing}`;
  }

  const isDone = await dialog({
    title: `Redrive the dead letters of ${share_group_id}?`,
    body,
    submit: "Redrive",
    onSubmit: run,
  });
  if (!isDone && until) reloadAll();
}

function remedies() {
  return [
    field({
      label: "Write the copies of deleted records to this topic",
      name: "republish_to",
      hint: "Every group that consumes the topic gets them.",
    }),
    checkbox({
      label: "Skip deleted records that are not written again",
      name: "skip",
      hint: "The queue never receives them.",
    }),
  ];
}
