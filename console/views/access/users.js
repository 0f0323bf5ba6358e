// The users that have a password (SCRAM) or stored groups.

import { api } from "../../lib/api.js";
import { html, nothing, stylesheet } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnCluster, session } from "../../lib/session.js";
import {
  badge,
  button,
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
import { changeAccess } from "./lockout.js";
import { editGroups, groupLinks, loadAccounts } from "./memberships.js";

/** @import { Account } from "./memberships.js" */

await stylesheet(new URL("./access.css", import.meta.url));

const isSelf = (/** @type {string} */ user) => session.principal === `User:${user}`;

/** @type {import("../../lib/ui.js").Column<Account>[]} */
const COLUMNS = [
  { label: "Name", cell: userCell },
  { label: "Groups", cell: (user) => groupLinks(user.groups) },
  { label: "Mechanisms", wide: true, cell: (user) => user.mechanisms.join(", ") },
  { label: "Actions", actions: true, cell: (user) => (mayOnCluster("ALTER") ? rowActions(user) : nothing) },
];

/** @param {Account} account */
export function userCell({ name, mechanisms }) {
  return html`<a href=${href(["acls", "principal"], { principal: `User:${name}` })}>${name}</a>
    ${isSelf(name) ? badge("You") : nothing} ${mechanisms.length > 0 ? nothing : badge("No password")}`;
}

/** @type {import("../../lib/page.js").View} */
export default function users(page) {
  const list = listState(page);
  const all = page.load(loadAccounts, { every: 30_000 });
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
      description: "Users with a password or stored groups. Others can log in with a certificate or a token.",
      actions: mayOnCluster("ALTER") && create,
    })}
    ${session.method === "anonymous" ? notice("info", open) : nothing}
    ${all.data?.length ? html`<div class="toolbar">${list.search("Filter users")}</div>` : nothing}
    ${show(all, (found) => {
      const { rows, total } = list.apply(found, { text: (user) => [user.name, ...user.groups].join(" ") });
      return [
        table({ label: "Users", list, rows, columns: COLUMNS, key: (user) => user.name, empty: none }),
        list.pager(total),
      ];
    })}`;
}

/** @param {Account} account */
function rowActions(account) {
  const { name, mechanisms } = account;
  const style = /** @type {const} */ ({ kind: "quiet", small: true, iconOnly: true });
  const ofPassword = { ...style, disabled: mechanisms.length === 0 };
  return [
    button({ ...style, label: `Edit the groups of ${name}`, icon: "group", onClick: () => editGroups(account) }),
    button({ ...ofPassword, label: `Change the password of ${name}`, icon: "lock", onClick: () => setPassword(name) }),
    button({ ...ofPassword, label: `Delete ${name}`, icon: "trash", onClick: () => deleteUser(name) }),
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
      await api.put("/admin/v1/users/{user}", { path: { user }, body: { password, only_new: !existing } });
      toast(existing ? `Changed the password of ${user}` : `Created ${user}`);
    },
  });
}

/** @param {string} user */
function deleteUser(user) {
  return changeAccess({
    access: { delete_users: [user] },
    title: `Delete ${user}?`,
    effect: `${user} loses its password, sessions, delegation tokens and groups. It stays in any group that has a
      Deny ACL. Its ACLs and quotas stay too, and apply to a later user of the same name.`,
    action: "Delete user",
    typeName: user,
    async apply() {
      await api.delete("/admin/v1/users/{user}", { path: { user } });
      toast(`Deleted ${user}`);
    },
  });
}
