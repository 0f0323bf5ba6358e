// The heading, actions and tabs of one group or queue.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { href, hrefWith, navigate } from "../../lib/router.js";
import {
  badge,
  button,
  confirmDestructive,
  empty,
  icon,
  menu,
  notice,
  pageHeader,
  show,
  tabs,
  toast,
} from "../../lib/ui.js";
import { whyHref, whyLink } from "../../lib/why.js";
import { configEditor } from "../configs/editor.js";
import { queueActions } from "../queues/actions.js";
import { membersTab } from "./members.js";
import { groupHref, stateOf, toneOf, typeOf } from "./parts.js";
import { pauseButton } from "./pause.js";
import { resetOffsets } from "./reset.js";

/** @import { Page } from "../../lib/page.js" */
/** @import { Group } from "./parts.js" */
/** @typedef {(page: Page) => (group: Group) => import("../../lib/ui.js").Content} TabView */
/** @typedef {{ path: string, label: string, view: TabView, needs?: string, count?: () => format.Quantity }} Tab */

/**
 * @param {Page} page
 * @param {"groups" | "queues"} section
 * @param {Tab[]} ownTabs They come before the members and the configs.
 */
export function groupFrame(page, section, ownTabs) {
  const name = page.param("group");
  const details = page.load(load, { every: 3000 });
  const may = (/** @type {string} */ operation) => details.data?.authorized_operations.includes(operation) ?? false;
  /** @param {import("../../lib/api.js").Schema<"ConfigData">} config */
  const applies = ({ group_types }) => group_types?.some((type) => type === details.data?.type) ?? true;
  const configsTab = () => configEditor(page, { group: name }, () => may("ALTER_CONFIGS"), applies);
  /** @type {Tab[]} */
  const allTabs = [
    ...ownTabs,
    { path: "members", label: "Members", view: membersTab, count: () => details.data?.members.length },
    { path: "configs", label: "Configs", view: configsTab, needs: "DESCRIBE_CONFIGS" },
  ];
  const content = allTabs.find((tab) => tab.path === page.param("tab"))?.view(page);

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const group = await api.get("/admin/v1/groups/{group}", { path: { group: name }, signal });
    // Other screens link to a group without knowing its type.
    if ((group.type === "SHARE") !== (section === "queues")) {
      location.replace(hrefWith({ why: page.query("why") }, groupHref(group, page.param("tab"))));
    }
    return group;
  }

  /** @param {Group} group */
  const heading = (group) => ({
    badges: badge(...stateOf(group)),
    description: [
      `${typeOf(group)} protocol`,
      group.assignor && `${group.assignor} assignor`,
      `coordinated by broker ${group.coordinator}`,
    ]
      .filter(Boolean)
      .join(" · "),
    actions: [
      whyButton(name),
      html`<a class="button" href=${href(["clients"], { group: name })}>Clients</a>`,
      pauseButton(group),
      may("READ") ? button({ label: "Reset offsets", icon: "refresh", onClick: () => resetOffsets(group) }) : nothing,
      group.type === "SHARE" ? queueActions(group) : groupActions(group),
    ],
  });

  /** @param {Group} group */
  const links = (group) =>
    allTabs
      .filter((tab) => !tab.needs || may(tab.needs))
      .map(({ path, label, count }) => ({ label, href: groupHref(group, path), count: count?.() }));

  const crumbs = [{ label: format.words(section), href: href([section]) }];
  return () => html`
    ${pageHeader({ title: name, crumbs, ...(details.data ? heading(details.data) : { actions: whyButton(name) }) })}
    ${show(details, (group) => [notices(group), tabs(links(group)), content?.(group) ?? empty({ title: "No such tab" })])}`;
}

/** @param {Group} group */
function notices({ name, state, troubles }) {
  const paused = "The group is paused: its members get no partitions. Retention still deletes its unread records.";
  return [
    state === "PAUSED" ? notice("warn", paused) : nothing,
    troubles.map((trouble) => {
      const seen = trouble.summary.slice(trouble.kind.length);
      const link = whyLink({ group: name }, "What to do");
      return notice(toneOf(trouble), html`<strong>${format.sentence(trouble.kind)}</strong>${seen}. ${link}`);
    }),
  ];
}

/** @param {string} group */
function whyButton(group) {
  return html`<a class="button" href=${whyHref({ group })} aria-haspopup="dialog">${icon("help")}Why?</a>`;
}

/** @param {Group} group */
function groupActions(group) {
  if (!group.authorized_operations.includes("DELETE")) return nothing;
  async function onConfirm() {
    await api.delete("/admin/v1/groups/{group}", { path: { group: group.name } });
    toast(`Deleted group ${group.name}`);
    navigate(href(["groups"]));
  }
  const label = "Delete group";
  async function onClick() {
    const loses = consequences(await checkedPreviewOf({ action: "delete_group", group: group.name }));
    return confirmDestructive({ title: `${label} ${group.name}?`, loses, action: label, onConfirm });
  }
  return menu("More actions", [{ label, icon: "trash", danger: true, onClick }]);
}
