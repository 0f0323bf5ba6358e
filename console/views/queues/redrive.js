// The dialog that delivers a queue's dead letters again, in bounded steps.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, redraw } from "../../lib/html.js";
import { reloadAll } from "../../lib/resource.js";
import { checkbox, dialog, field, notice, toast } from "../../lib/ui.js";
import { nextToken, PAGE_SIZE } from "./paging.js";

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
    const options = { path: { share_group_id }, body: { until, ...request } };
    const response = await api.post("/v3/clusters/{cluster_id}/share-groups/{share_group_id}/redrive", options);
    until ??= response.until;
    delivered += response.redriven + response.republished;
    isSourceGone ||= response.blocked?.status === SOURCE_GONE;
    redraw();
    return response;
  }

  /**
   * Redrives a page of dead letters one by one, and skips those whose source is gone. Each step
   * ends at its dead letter, so it cannot skip a later one if another redrive has moved the cursor.
   * @param {bigint[]} ends
   * @param {string | null} republish_to
   */
  async function skipDeleted(ends, republish_to) {
    for (const { partition_id, offset } of await nextLetters(share_group_id, ends)) {
      if (closed?.aborted) return;
      const until = ends.map((_, partition) => (partition === partition_id ? BigInt(offset) + 1n : 0n)).join();
      let response = await step({ until, republish_to });
      if (response.blocked?.status === SOURCE_GONE) response = await step({ until, skip: true, max_records: 1 });
      if (!isFinished(response)) return;
    }
  }

  /** @param {import("../../lib/ui.js").Form} form */
  async function run(form) {
    const republish_to = form.text("republish_to").trim() || null;
    while (!closed?.aborted) {
      const response = await step({ republish_to });
      if (response.blocked?.status === SOURCE_GONE && form.has("skip")) {
        await skipDeleted(response.until.split(",").map(BigInt), republish_to);
      } else if (isFinished(response)) break;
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

/**
 * Throws if the step was blocked.
 * @param {import("../../lib/api.js").Schema<"RedriveResponse">} response
 */
function isFinished({ blocked, done }) {
  if (blocked) throw new Error(`The redrive stopped: ${blocked.detail}.`);
  return done;
}

/**
 * The first dead letters that a redrive has yet to handle.
 * @param {string} share_group_id
 * @param {bigint[]} ends Where it ends in each partition of the dead-letter topic.
 */
async function nextLetters(share_group_id, ends) {
  let page_token = "";
  for (;;) {
    const options = { path: { share_group_id }, query: { page_size: PAGE_SIZE, page_token } };
    const page = await api.get("/v3/clusters/{cluster_id}/share-groups/{share_group_id}/dead-letters", options);
    const letters = page.data.filter(({ partition_id, offset }) => offset < (ends[partition_id] ?? 0));
    page_token = nextToken(page.metadata);
    if (letters.length > 0 || !page_token) return letters;
  }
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
