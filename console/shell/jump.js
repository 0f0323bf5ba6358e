// The quick jump: finds a screen, topic, group or queue by a part of its name.

import { api } from "../lib/api.js";
import { drawNow, html, nothing, redraw } from "../lib/html.js";
import { Resource, sleep } from "../lib/resource.js";
import { href, navigate } from "../lib/router.js";
import { mayOnCluster } from "../lib/session.js";
import { dialog, icon } from "../lib/ui.js";
import { NAVIGATION } from "../routes.js";

/** @typedef {{ label: string, kind: string, icon: import("../lib/ui.js").IconName, link: string }} Target */
/** @typedef {(search: string, signal: AbortSignal) => Promise<Target[]>} Finder */

const MATCHES_MAX = 8;
const TYPING_PAUSE_MS = 120;

/** @type {Finder} */
async function findTopics(search, signal) {
  const { topics } = await api.get("/admin/v1/topics", { query: { search, limit: MATCHES_MAX }, signal });
  return topics.map(({ name }) => ({ label: name, kind: "Topic", icon: "topic", link: href(["topics", name]) }));
}

/** @type {Finder} */
async function findGroups(search, signal) {
  const { groups } = await api.get("/admin/v1/groups", { query: { search, limit: MATCHES_MAX }, signal });
  return groups.map(({ name, type }) =>
    type.toLowerCase() === "share"
      ? { label: name, kind: "Queue", icon: "queue", link: href(["queues", name]) }
      : { label: name, kind: "Group", icon: "group", link: href(["groups", name]) },
  );
}

export async function openJump() {
  const lifetime = new AbortController();
  let search = "";
  /** The selection follows its target when later results arrive. */
  let selectedLink = "";

  const screens = NAVIGATION.filter(({ needs }) => !needs || mayOnCluster(needs)).map(({ label, icon, path }) => ({
    label,
    icon,
    kind: "Screen",
    link: href([path]),
  }));
  const sources = [findTopics, findGroups].map((find) => {
    /** @param {AbortSignal} signal */
    const fetcher = (signal) => sleep(TYPING_PAUSE_MS, signal).then(() => (search ? find(search, signal) : []));
    return new Resource(fetcher, lifetime.signal, { key: () => search });
  });

  function results() {
    const all = [...screens, ...sources.flatMap((source) => source.data ?? [])];
    const targets = all.filter(({ label }) => label.toLowerCase().includes(search.toLowerCase()));
    const index = targets.findIndex(({ link }) => link === selectedLink);
    return { targets, selected: Math.max(index, 0) };
  }

  /** @param {Target} target */
  function go(target) {
    lifetime.abort();
    navigate(target.link);
  }

  /** @param {import("../lib/ui/controls.js").ControlEvent} event */
  function input(event) {
    search = event.currentTarget.value.trim();
    selectedLink = "";
    redraw();
  }

  /** @param {KeyboardEvent} event */
  function keydown(event) {
    const { targets, selected } = results();
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    const target = step !== undefined && targets.at((selected + step) % targets.length);
    if (!target || event.isComposing) return;
    event.preventDefault();
    if (step === 0) return go(target);
    selectedLink = target.link;
    drawNow();
    document.querySelector(".jump [aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }

  /** @param {boolean} hasResults */
  function remark(hasResults) {
    if (sources.some((source) => source.error)) return "Some topics or groups could not be searched.";
    if (hasResults) return "↑ ↓ to select, Enter to open";
    return sources.some((source) => source.loading) ? "Searching…" : "No matches";
  }

  function body() {
    const { targets, selected } = results();
    const hasResults = targets.length > 0;
    return html`<div class="jump">
      <input role="combobox" aria-label="Topic, group or screen" placeholder="Topic, group or screen"
        aria-controls="jump-results" aria-expanded=${hasResults} autocomplete="off" spellcheck="false"
        aria-activedescendant=${hasResults ? `jump-${selected}` : nothing} @input=${input} @keydown=${keydown}>
      <div id="jump-results" role="listbox" aria-label="Matches" ?hidden=${!hasResults}>
        ${targets.map(
          (target, index) => html`<div id="jump-${index}" role="option" aria-selected=${index === selected}
            @click=${() => go(target)}>
            ${icon(target.icon)}<span class="truncate">${target.label}</span> <small>${target.kind}</small>
          </div>`,
        )}
      </div>
      <small role="status">${remark(hasResults)}</small>
    </div>`;
  }

  await dialog({ title: "Jump to", body, signal: lifetime.signal });
  lifetime.abort();
}
