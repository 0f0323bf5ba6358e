// The entry point: draws the login form or the current screen, and handles the global keys.

import { drawNow, html, onFrame, render } from "./lib/html.js";
import { failure, loading } from "./lib/ui.js";
import { access, identify } from "./shell/access.js";
import { frame } from "./shell/frame.js";
import { openJump } from "./shell/jump.js";
import { enter, gate, loginForm } from "./shell/login.js";
import { drawScreen, followLink, leaveScreen, placeFocus } from "./shell/screen.js";

function app() {
  if (access.state === "admitted") return frame(drawScreen());
  if (access.state === "login") return gate("Log in", loginForm());
  if (access.error) return gate("Cannot open the console", failure(access.error, identify));
  return html`<main>${loading()}</main>`;
}

onFrame("prepare", () => (access.state === "admitted" ? followLink() : leaveScreen()));
onFrame("draw", () => {
  render(app(), document.body);
  const title = [document.querySelector("h1")?.textContent, "Rookery"].filter(Boolean).join(" · ");
  if (document.title !== title) document.title = title;
  placeFocus();
});

addEventListener("hashchange", drawNow);
addEventListener("keydown", (event) => {
  if (access.state !== "admitted" || document.querySelector("dialog[open]")) return;
  const isJump = event.key === "k" && (event.ctrlKey || event.metaKey);
  const isSearch = event.key === "/" && !document.activeElement?.matches("input, textarea, select");
  if (!isJump && !isSearch) return;
  event.preventDefault();
  const search = document.querySelector("main input[type=search]");
  if (isSearch && search instanceof HTMLInputElement) search.focus();
  else void openJump();
});

drawNow();
void enter();
