// Actions on a whole mirror. A response means that the action has begun.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { reloadAll } from "../../lib/resource.js";
import { checkbox, confirmDestructive, dialog, notice, toast } from "../../lib/ui.js";
import { operatorButton } from "../operations/parts.js";
import { abridged, findingText } from "./parts.js";

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"MirrorStatus">} Mirror */

const HALTED = ["paused", "stopped", "resyncing"];
const BEFORE_SWITCH = ["mirroring", "promoting", ...HALTED];

/** @param {Mirror} mirror */
const unswitched = (mirror) => mirror.topics.filter((topic) => BEFORE_SWITCH.includes(topic.state));

/** @param {Mirror} mirror */
export function mirrorActions(mirror) {
  /** @type {(label: string, action: "pause" | "resume" | "verification") => unknown} */
  const immediate = (label, action) =>
    operatorButton({
      label,
      onClick: () =>
        api.post(`/admin/v1/mirrors/{mirror}/${action}`, { path: { mirror: mirror.name } }).then(reloadAll),
    });
  const verify = immediate("Verify", "verification");
  if (mirror.phase === "closed" && unswitched(mirror).length === 0) return verify;
  const states = new Set([mirror.phase, ...mirror.topics.map((topic) => topic.state)]);
  const canPause = states.has("active") || states.has("mirroring");
  const canResume = states.has("paused") || states.has("stopped") || states.has("promoting");
  return [
    canPause ? immediate("Pause", "pause") : nothing,
    canResume ? immediate(states.has("promoting") ? "Cancel promotion" : "Resume", "resume") : nothing,
    verify,
    operatorButton({ label: "Promote", onClick: () => promote(mirror) }),
    operatorButton({ label: "Fail over", kind: "danger", onClick: () => failOver(mirror) }),
  ];
}

/** @param {Mirror} mirror */
function promote(mirror) {
  return dialog({
    title: `Promote ${mirror.name}`,
    body: () => [
      html`<p>This copies the last records and group offsets of ${format.plural(unswitched(mirror).length, "topic")}.
        They then become writable here together, and no longer follow the source.</p>`,
      notice("warn", "Stop the source's producers and consumers first. Records that it accepts later are not copied."),
      checkbox({
        label: "Deny writes to a Kafka source with an ACL",
        name: "fence",
        hint: "The topics of a Rookery source after 0.2.0 always become read-only.",
      }),
    ],
    submit: "Promote",
    async onSubmit(form) {
      const body = { fence: form.has("fence") };
      await api.post("/admin/v1/mirrors/{mirror}/promote", { path: { mirror: mirror.name }, body });
      toast("The promotion has begun");
    },
  });
}

/** @param {Mirror} mirror */
function failOver(mirror) {
  return confirmDestructive({
    title: `Fail over ${mirror.name}`,
    loses: html`<div class="stack">${risks(mirror)}</div>`,
    action: "Fail over",
    typeName: mirror.name,
    async onConfirm() {
      await api.post("/admin/v1/mirrors/{mirror}/failover", { path: { mirror: mirror.name } });
      toast("The failover has begun");
    },
  });
}

/**
 * Each kind of risk is abridged separately, so that many of one kind do not hide another.
 * @param {Mirror} mirror
 */
function risks(mirror) {
  const topics = unswitched(mirror);
  const lagOf = (/** @type {Schema<"MirrorTopicStatus">} */ { lag }) => Number(lag.records ?? Number.MAX_VALUE);
  const behind = topics.filter(lagOf).sort((a, b) => lagOf(b) - lagOf(a));
  const halted = topics.filter((topic) => HALTED.includes(topic.state));
  const incomplete = topics.filter((topic) => topic.is_compacted && !topic.caught_up_ms);
  const { read_ms } = mirror.groups;
  return [
    [`${format.plural(topics.length, "topic becomes", "topics become")} writable without contacting the source.`],
    behind.map(({ name, lag }) => {
      const amount = lag.records ? `at least ${format.plural(lag.records, "record")}` : "an unknown number of records";
      return `Topic ${name} lacks ${amount}.`;
    }),
    halted.map(({ name, state, error }) => `Topic ${name} is ${state}: ${error ?? "it lacks later records"}.`),
    incomplete.map(({ name }) => `The first copy of compacted topic ${name} is incomplete: any key may be missing.`),
    mirror.findings.filter((finding) => finding.is_error).map(findingText),
    [
      "Records and topics that the source received after the last contact are missing.",
      read_ms ? `Consumers repeat what they read after ${format.dateTime(read_ms)}.` : "Group offsets may be missing.",
      "Open transactions are aborted in each partition, even if they have committed in another.",
    ],
  ].map(abridged);
}
