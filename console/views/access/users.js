// The users that log in with a password (SCRAM).

import { api } from "../../lib/api.js";
import { html, nothing } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnCluster, session } from "../../lib/session.js";
import {
  badge,
  button,
  confirmDestructive,
  dialog,
  empty,
  field,
  listState,
  notice,
  pageHeader,
  show,
  table,
  toast,
} from "../../lib/ui.js";
import { allPages } from "./pages.js";

/** @typedef {import("../../lib/api.js").Schema<"User">} User */

const isSelf = (/** @type {string} */ user) => session.principal === `User:${user}`;

/** @type {import("../../lib/ui.js").Column<User>[]} */
const COLUMNS = [
  {
    label: "Name",
    cell: ({ name }) => html`<a href=${href(["acls", "principal"], { principal: `User:${name}` })}>${name}</a>
      ${isSelf(name) ? badge("You") : nothing}`,
  },
  { label: "Mechanisms", wide: true, cell: (user) => Object.keys(user.mechanisms).join(", ") },
  { label: "Actions", actions: true, cell: ({ name }) => (mayOnCluster("ALTER") ? rowActions(name) : nothing) },
];

/** @type {import("../../lib/page.js").View} */
export default function users(page) {
  const list = listState(page);
  const all = page.load(loadUsers, { every: 30_000 });
  const create = button({ label: "Create user", icon: "plus", kind: "primary", onClick: () => setPassword() });
  const none = empty({
    title: "No users",
    icon: "user",
    text: "A user can log in to SASL listeners and this console.",
  });
  const open = html`This node does not require a login. You can create users now and
    <a href=${href(["security"])}>turn security on</a> later.`;
  return () => html`
    ${pageHeader({
      title: "Users",
      description: "Users with a password. Clients with a certificate or a token are not listed.",
      actions: mayOnCluster("ALTER") && create,
    })}
    ${session.method === "anonymous" ? notice("info", open) : nothing}
    ${all.data?.length ? html`<div class="toolbar">${list.search("Filter users")}</div>` : nothing}
    ${show(all, (found) => {
      const { rows, total } = list.apply(found, { text: (user) => user.name });
      return [
        table({ label: "Users", list, rows, columns: COLUMNS, key: (user) => user.name, empty: none }),
        list.pager(total),
      ];
    })}`;
}

/** @param {AbortSignal} [signal] */
export async function loadUsers(signal) {
  const pages = await allPages((query) => api.get("/admin/v1/users", { query, signal }));
  return pages.flatMap((page) => page.users);
}

/** @param {string} user */
function rowActions(user) {
  const style = /** @type {const} */ ({ kind: "quiet", small: true });
  return [
    button({ ...style, label: "Change password", onClick: () => setPassword(user) }),
    button({ ...style, label: `Delete ${user}`, icon: "trash", iconOnly: true, onClick: () => deleteUser(user) }),
  ];
}

/** @param {string} [existing] Without it, the dialog creates a user. */
function setPassword(existing) {
  const effect =
    existing && `The old password stops working, and ${isSelf(existing) ? "your" : "the user's"} console sessions end.`;
  return dialog({
    title: existing ? `Change the password of ${existing}` : "Create a user",
    submit: existing ? "Change password" : "Create",
    body: () => [
      effect ? notice("warn", effect) : field({ label: "Name", name: "name", required: true }),
      field({ label: "Password", name: "password", type: "password", required: true }),
      field({ label: "Repeat the password", name: "repeated", type: "password", required: true }),
    ],
    async onSubmit(form) {
      const user = existing ?? form.text("name").trim();
      const password = form.text("password");
      if (password !== form.text("repeated")) throw new Error("The passwords differ.");
      // The same request would replace that user's password.
      if (!existing && (await loadUsers()).some(({ name }) => name === user)) {
        throw new Error(`The user ${user} already exists.`);
      }
      await api.put("/admin/v1/users/{user}", { path: { user }, body: { password } });
      toast(existing ? `Changed the password of ${user}` : `Created ${user}`);
    },
  });
}

/** @param {string} user */
function deleteUser(user) {
  return confirmDestructive({
    title: `Delete ${user}?`,
    loses: html`<strong>${isSelf(user) ? "You" : user} will no longer be able to log in.</strong> The user's ACLs and
      quotas stay, and apply to a later user of the same name.`,
    action: "Delete user",
    typeName: user,
    async onConfirm() {
      await api.delete("/admin/v1/users/{user}", { path: { user } });
      toast(`Deleted ${user}`);
    },
  });
}
