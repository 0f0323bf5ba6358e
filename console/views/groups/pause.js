// The dialogs that pause and resume a group.

import { api } from "../../lib/api.js";
import { html, nothing } from "../../lib/html.js";
import { button, dialog } from "../../lib/ui.js";
import { Operation } from "./operation.js";

/** @import { Group } from "./parts.js" */

/** @param {Group} group */
export function pauseButton(group) {
  if (!group.is_controllable) return nothing;
  return group.state === "PAUSED"
    ? button({ label: "Resume", icon: "play", kind: "primary", onClick: () => resume(group) })
    : button({ label: "Pause", icon: "pause", onClick: () => pause(group) });
}

/** @param {Group} group */
function pause({ name, members }) {
  const operation = new Operation(name);
  return dialog({
    title: `Pause group ${name}?`,
    body: () => html`<p>
        Its members keep running, and get no partitions until you resume it. Retention still deletes its unread
        records. A consumer that assigns its own partitions is not a member, and keeps reading.
      </p>
      ${members.length > 0 ? operation.timeoutField() : nothing} ${operation.progress()}`,
    submit: "Pause group",
    async onSubmit() {
      const options = { path: { group: name }, body: { timeout_ms: operation.timeoutMs } };
      await operation.follow(await api.post("/admin/v1/groups/{group}/pause", options), "Paused the group");
    },
  });
}

/** @param {Group} group */
function resume({ name }) {
  const operation = new Operation(name);
  return dialog({
    title: `Resume group ${name}?`,
    body: () => html`<p>Its members get partitions again, and read from the committed offsets.</p>
      ${operation.progress()}`,
    submit: "Resume group",
    async onSubmit() {
      const options = { path: { group: name }, body: {} };
      await operation.follow(await api.post("/admin/v1/groups/{group}/resume", options), "Resumed the group");
    },
  });
}
