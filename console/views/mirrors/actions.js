// Actions on a whole mirror. A response means that the action has begun.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { consequences } from "../../lib/preview.js";
import { Resource, reloadAll } from "../../lib/resource.js";
import { checkbox, confirmDestructive, dialog, notice, show, toast } from "../../lib/ui.js";
import { operatorButton } from "../operations/parts.js";
import { abridged, findingText } from "./parts.js";

/** @import { Schema } from "../../lib/api.js" */
/** @typedef {Schema<"MirrorStatus">} Mirror */

const BEFORE_SWITCH = ["mirroring", "promoting", "paused", "stopped", "resyncing"];

/**
 * No action applies to a topic that could not be created here.
 * @param {Mirror} mirror
 */
const statesOfCopies = (mirror) => mirror.topics.flatMap((topic) => (topic.partition_count > 0 ? topic.state : []));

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
  const states = new Set([mirror.phase, ...statesOfCopies(mirror)]);
  if (mirror.phase === "closed" && !BEFORE_SWITCH.some((state) => states.has(state))) return verify;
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

/**
 * Excludes a source topic that could not be created here.
 * @param {Mirror} mirror
 * @param {string} topic
 */
export function leaveOutButton(mirror, topic) {
  const path = { mirror: mirror.name };
  const onClick = () =>
    dialog({
      title: `Leave out ${topic}`,
      body: () => html`<p>Mirror ${mirror.name} then ignores the source's topic, and a promotion or failover brings none
        of its records here. No topic is changed or deleted.</p>`,
      submit: "Leave out",
      async onSubmit() {
        const { settings } = await api.get("/admin/v1/mirrors/{mirror}", { path });
        const pattern = topic.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
        const body = { ...settings, exclude_topics: [...(settings.exclude_topics ?? []), pattern] };
        await api.put("/admin/v1/mirrors/{mirror}", { path, body });
        toast(`The mirror leaves out ${topic}`);
      },
    });
  return html`<div class="mirror-remedy">${operatorButton({ label: "Leave out", small: true, onClick })}</div>`;
}

/** @param {Mirror} mirror */
async function promote(mirror) {
  const path = { mirror: mirror.name };
  const body = { no_fence: false };
  const lifetime = new AbortController();
  const preview = new Resource(
    (signal) => api.post("/admin/v1/mirrors/{mirror}/promote/preview", { path, body, signal }),
    lifetime.signal,
    { key: () => body },
  );
  const accept = () =>
    checkbox({
      label: "The source's producers have stopped",
      name: "no_fence",
      checked: body.no_fence,
      hint: "Adds no ACL to a Kafka source, and accepts its recent writes.",
      onChange(checked) {
        body.no_fence = checked;
      },
    });
  await dialog({
    title: `Promote ${mirror.name}`,
    body: () => [show(preview, dryRun), body.no_fence || preview.data?.unfenced.length ? accept() : nothing],
    submit: "Promote",
    canSubmit: () => !preview.loading && !preview.error,
    async onSubmit() {
      await api.post("/admin/v1/mirrors/{mirror}/promote", { path, body });
      toast("The promotion has begun");
    },
  });
  lifetime.abort();
}

/** @param {Schema<"MirrorPromotionPreview">} preview */
function dryRun({ topics, findings }) {
  const obstacles = findings.filter((finding) => finding.is_error).map(findingText);
  const notes = findings.filter((finding) => !finding.is_error).map(findingText);
  const stack = (/** @type {string[]} */ lines) => html`<div class="stack">${abridged(lines)}</div>`;
  return [
    html`<p>This copies the last records and group offsets of ${format.plural(topics.length, "topic")}.
      The copy then becomes writable here all at once, and no longer follows the source.</p>`,
    obstacles.length > 0
      ? notice("bad", html`<strong>${format.plural(obstacles.length, "obstacle")}</strong>${stack(obstacles)}`)
      : html`<p>The dry run found no obstacle.</p>`,
    notes.length > 0 ? notice("warn", stack(notes)) : nothing,
  ];
}

/** @param {Mirror} mirror */
async function failOver(mirror) {
  const path = { mirror: mirror.name };
  // A failover is for emergencies, so it does not depend on its preview.
  const loses = await api
    .post("/admin/v1/mirrors/{mirror}/failover/preview", { path })
    .then(consequences, (error) => `The failover may lose data, and there is no preview: ${error.message}`);
  await confirmDestructive({
    title: `Fail over ${mirror.name}`,
    loses,
    action: "Fail over",
    typeName: mirror.name,
    async onConfirm() {
      await api.post("/admin/v1/mirrors/{mirror}/failover", { path });
      toast("The failover has begun");
    },
  });
}
