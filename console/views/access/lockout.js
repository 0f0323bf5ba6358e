// Changes of ACLs, users and memberships. The server's preview says how one affects the caller.

import { html } from "../../lib/html.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { confirmDestructive } from "../../lib/ui.js";

/** @import { Content } from "../../lib/ui.js" */

const LOCKOUT_WORD = "lockout";

/**
 * Applies a change, after a confirmation if it has an `effect` or the server warns. Fails if the
 * server would refuse it.
 * @param {object} change
 * @param {Partial<import("../../lib/api.js").Schema<"ProposedAccess">>} change.access
 * @param {string} change.title
 * @param {string} change.action
 * @param {Content} [change.effect]
 * @param {string} [change.typeName]
 * @param {() => Promise<unknown>} change.apply
 * @returns {Promise<boolean>} whether it was applied
 */
export async function changeAccess({ access, title, action, effect, typeName, apply }) {
  const preview = await checkedPreviewOf({ action: "alter_access", access });
  const locksOut = preview.losses.length > 0;
  if (!effect && !locksOut && preview.warnings.length === 0) return apply().then(() => true);
  return confirmDestructive({
    title,
    loses: html`${effect && html`<p>${effect}</p>`}${consequences(preview)}`,
    action,
    typeName: locksOut ? LOCKOUT_WORD : typeName,
    onConfirm: apply,
  });
}
