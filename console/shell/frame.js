// What surrounds every screen: the navigation, the theme switch and the current user.

import { html, nothing, redraw } from "../lib/html.js";
import { parseHref } from "../lib/router.js";
import { mayOnCluster, session } from "../lib/session.js";
import { setTheme, theme } from "../lib/theme.js";
import { button, icon } from "../lib/ui.js";
import { NAVIGATION } from "../routes.js";
import { askForLogin, logOut } from "./access.js";
import { openJump } from "./jump.js";
import { outageBanner } from "./outage.js";

const THEMES = /** @type {const} */ (["system", "light", "dark"]);
const JUMP_KEY = navigator.userAgent.includes("Mac") ? "⌘ K" : "Ctrl K";

/** Only a narrow screen folds the navigation away. */
let isExpanded = false;

/** @param {boolean} value */
function expand(value) {
  isExpanded = value;
  redraw();
}

/** @param {Event} event */
function skip(event) {
  event.preventDefault();
  document.querySelector("main")?.focus();
}

/** @param {import("../lib/ui.js").Content} screen */
export function frame(screen) {
  return html`<div class="frame">
    <header class="rail" ?data-expanded=${isExpanded}>
      <a class="button skip" href="#main" @click=${skip}>Skip to content</a>
      <a class="brand" href="#/"><img src="logo.svg" alt="">Rookery</a>
      <button class="button rail-jump" @click=${openJump}>
        ${icon("search")}Jump to<kbd class="wide-only" aria-hidden="true">${JUMP_KEY}</kbd>
      </button>
      <button class="button quiet square rail-toggle" aria-label="Menu" aria-expanded=${isExpanded}
        @click=${() => expand(!isExpanded)}>${icon(isExpanded ? "close" : "menu")}</button>
      <nav aria-label="Main" @click=${() => expand(false)}>${navigation()}</nav>
      <div class="rail-foot">${user()} ${themes()}</div>
    </header>
    <main id="main" class="stack" tabindex="-1">${outageBanner()} ${screen}</main>
  </div>`;
}

function navigation() {
  const [current] = parseHref().path.split("/");
  const allowed = NAVIGATION.filter(({ needs }) => !needs || mayOnCluster(needs));
  return allowed.map(
    ({ section, path, label, icon: symbol }, index) => html`
      ${section && section !== allowed[index - 1]?.section ? html`<p>${section}</p>` : nothing}
      <a href="#/${path}" aria-current=${path === current ? "page" : nothing}>${icon(symbol)}${label}</a>`,
  );
}

function user() {
  const isAnonymous = session.method === "anonymous";
  const style = /** @type {const} */ ({ kind: "quiet", small: true });
  return html`<div>
    <span class="truncate" title=${session.principal}>
      ${isAnonymous ? "Anonymous" : session.principal.replace(/^User:/, "")}
    </span>
    ${isAnonymous && session.login_enabled ? button({ ...style, label: "Log in", onClick: askForLogin }) : nothing}
    ${session.method === "cookie" ? button({ ...style, label: "Log out", icon: "logout", onClick: logOut }) : nothing}
  </div>`;
}

function themes() {
  const style = /** @type {const} */ ({ kind: "quiet", small: true, iconOnly: true });
  return html`<div>
    <span class="truncate muted small" title="The node that serves this console">${location.host}</span>
    ${THEMES.map((name) =>
      button({
        ...style,
        label: `Use the ${name} theme`,
        icon: name,
        pressed: theme() === name,
        onClick: () => setTheme(name),
      }),
    )}
  </div>`;
}
