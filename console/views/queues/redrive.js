// The dialogs that deliver a queue's dead letters again, or dismiss them, in bounded steps. Both
// end at the dead letter that was the last when they opened.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, redraw } from "../../lib/html.js";
import { reloadAll } from "../../lib/resource.js";
import { checkbox, dialog, field, notice, toast } from "../../lib/ui.js";
import { wholeNumber } from "../groups/parts.js";
import { nextToken, PAGE_SIZE } from "./paging.js";

/** @import { Schema } from "../../lib/api.js" */
/** @import { Form } from "../../lib/ui.js" */

const ROUTE = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/redrive";
const SOURCE_GONE = 410;
const STEP_MAX = 500;

/** One pass over the dead letters, and what it has done. */
class Pass {
  redriven = 0;
  republished = 0;
  skipped = 0;
  limit = Number.POSITIVE_INFINITY;
  isSourceGone = false;
  /** @type {AbortSignal | undefined} Aborts when the dialog closes. */
  closed;

  /**
   * @param {string} queue
   * @param {Schema<"RedriveResponse">} plan A dry run.
   */
  constructor(queue, plan) {
    this.queue = queue;
    this.plan = plan;
  }

  /** @param {string} queue */
  static async begin(queue) {
    return new Pass(queue, await api.post(ROUTE, { path: { share_group_id: queue }, body: { dry_run: true } }));
  }

  get handled() {
    return this.redriven + this.republished + this.skipped;
  }

  get mayContinue() {
    return !this.closed?.aborted && this.handled < this.limit;
  }

  /** @param {Form} form */
  readLimit(form) {
    const text = form.text("limit").trim();
    this.limit = text ? Number(wholeNumber(text)) : Number.POSITIVE_INFINITY;
    if (!(this.limit > 0)) throw new Error("Enter a whole number above 0, or nothing for all dead letters.");
  }

  /** @param {Partial<Schema<"RedriveRequest">>} request */
  async step(request) {
    const max_records = Math.min(this.limit - this.handled, STEP_MAX);
    const body = { until: this.plan.until, max_records, dry_run: false, ...request };
    const response = await api.post(ROUTE, { path: { share_group_id: this.queue }, body });
    this.redriven += response.redriven;
    this.republished += response.republished;
    this.skipped += response.skipped;
    this.isSourceGone ||= response.blocked?.status === SOURCE_GONE;
    redraw();
    return response;
  }

  /**
   * Redrives a page of dead letters one by one, and skips those whose source is gone. Each step
   * ends at its dead letter, so it cannot skip a later one if another redrive has moved the cursor.
   * @param {string | null} republish_to
   */
  async skipDeleted(republish_to) {
    const ends = this.plan.until.split(",").map(BigInt);
    for (const { partition_id, offset } of await nextLetters(this.queue, ends)) {
      if (!this.mayContinue) return;
      const until = ends.map((_, partition) => (partition === partition_id ? BigInt(offset) + 1n : 0n)).join();
      let response = await this.step({ until, republish_to });
      if (response.blocked?.status === SOURCE_GONE) response = await this.step({ until, skip: true, max_records: 1 });
      if (!isFinished(response)) return;
    }
  }

  /** @param {boolean} isShared */
  amount(isShared) {
    return html`<strong>${isShared ? "up to " : ""}${format.plural(this.plan.remaining, "dead letter")}</strong>`;
  }

  /** @param {string} done */
  progress(done) {
    const text = `So far: ${done}. Closing this dialog stops it.`;
    return this.handled > 0 ? html`<div role="status">${notice("info", text)}</div>` : nothing;
  }
}

/**
 * @param {string} queue
 * @param {boolean} isShared Whether other queues use its dead-letter topic.
 */
export async function redrive(queue, isShared) {
  const pass = await Pass.begin(queue);
  const outcome = () =>
    [
      `${format.plural(pass.redriven, "record")} redriven`,
      pass.republished > 0 && `${format.plural(pass.republished, "copy", "copies")} of deleted records written`,
      pass.skipped > 0 && `${format.plural(pass.skipped, "deleted record")} skipped`,
    ]
      .filter(Boolean)
      .join(", ");

  /** @param {Form} form */
  async function onSubmit(form) {
    const republish_to = form.text("republish_to").trim() || null;
    pass.readLimit(form);
    while (pass.mayContinue) {
      const response = await pass.step({ republish_to });
      if (response.blocked?.status === SOURCE_GONE && form.has("skip")) await pass.skipDeleted(republish_to);
      else if (isFinished(response)) break;
    }
    toast(outcome(), pass.skipped > 0 ? "warn" : "ok");
  }

  /** @param {AbortSignal} signal */
  function body(signal) {
    pass.closed = signal;
    return html`<p>
        This delivers the records of ${pass.amount(isShared)} to this queue again, also those that have succeeded since
        they failed, as after a reset. Other groups are not affected, and nothing is deleted.
      </p>
      ${limitField()} ${pass.isSourceGone ? remedies() : nothing} ${pass.progress(outcome())}`;
  }

  const title = `Redrive the dead letters of ${queue}?`;
  if (!(await dialog({ title, body, submit: "Redrive", danger: true, onSubmit }))) reloadAll();
}

/**
 * @param {string} queue
 * @param {boolean} isShared
 */
export async function dismiss(queue, isShared) {
  const pass = await Pass.begin(queue);
  const outcome = () => `${format.plural(pass.skipped, "dead letter")} dismissed`;

  /** @param {Form} form */
  async function onSubmit(form) {
    pass.readLimit(form);
    while (pass.mayContinue) {
      if (isFinished(await pass.step({ skip: true }))) break;
    }
    toast(outcome());
  }

  /** @param {AbortSignal} signal */
  function body(signal) {
    pass.closed = signal;
    const loss = html`This dismisses ${pass.amount(isShared)}. They stay in the dead-letter topic, but are no longer
      listed or redriven.`;
    return [notice("bad", loss), limitField(), pass.progress(outcome())];
  }

  const title = `Dismiss the dead letters of ${queue}?`;
  if (!(await dialog({ title, body, submit: "Dismiss dead letters", danger: true, onSubmit }))) reloadAll();
}

/**
 * Throws if the step was blocked.
 * @param {Schema<"RedriveResponse">} response
 */
function isFinished({ blocked, done }) {
  if (blocked) throw new Error(`It has stopped: ${blocked.detail}.`);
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

function limitField() {
  return field({ label: "Only the first", name: "limit", placeholder: "All", hint: "A count, in list order." });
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
