// The login form, for a password, a bearer token or an OpenID Connect provider.

import { ApiError } from "../lib/api.js";
import { html, keyed, nothing, redraw, ref } from "../lib/html.js";
import { session } from "../lib/session.js";
import { readForm } from "../lib/ui/dialog.js";
import { messageOf } from "../lib/ui/toast.js";
import { button, field, notice, segmented } from "../lib/ui.js";
import { access, askForLogin, identify, logIn } from "./access.js";
import { leaveForProvider, providerHost, returnFromProvider } from "./oidc.js";

let method = "password";
let problem = "";
let isSending = false;
let provider = "";

/** Finds out who the user is when the page loads. */
export async function enter() {
  try {
    if (!(await returnFromProvider())) await identify();
  } catch (error) {
    await identify();
    explain(error, "The node refused the login from the identity provider. Its log has the reason.");
    askForLogin();
  }
}

/**
 * @param {unknown} error
 * @param {string} refusal The message for a 401.
 */
function explain(error, refusal) {
  problem = error instanceof ApiError && error.status === 401 ? refusal : messageOf(error);
}

/**
 * The page around whatever comes before the console.
 * @param {string} title
 * @param {import("../lib/ui.js").Content} content
 */
export function gate(title, content) {
  return html`<main class="gate">
    <div class="brand"><img src="logo.svg" alt="">Rookery</div>
    <div class="gate-card stack">
      <header><h1>${title}</h1><p class="muted">${location.host}</p></header>
      ${content}
    </div>
  </main>`;
}

export function loginForm() {
  const options = Object.entries({ password: "Password", token: "Token" });
  const mayStayAnonymous = session.method === "anonymous" && !access.error;
  return html`<form class="stack" @submit=${submit} ${ref(onShown)}>
    ${session.method === "cookie" ? notice("info", "Your session has ended. Log in to continue.") : nothing}
    ${segmented({ label: "Login method", value: method, options, onChange: choose })}
    ${keyed(method, fields())}
    ${problem ? html`<div role="alert">${notice("bad", problem)}</div>` : nothing}
    <button class="button primary" ?data-working=${isSending}>Log in</button>
    ${provider ? button({ label: `Continue with ${provider}`, onClick: leaveForProvider }) : nothing}
    ${mayStayAnonymous ? button({ label: "Continue anonymously", kind: "quiet", onClick: identify }) : nothing}
  </form>`;
}

/** @param {Element} [form] */
async function onShown(form) {
  if (!form) return;
  // The form enters the document at the end of this redraw.
  queueMicrotask(() => form.querySelector("input")?.focus());
  provider = await providerHost().catch(() => provider);
  redraw();
}

/** @param {string} chosen */
function choose(chosen) {
  method = chosen;
  problem = "";
}

function fields() {
  const secret = { type: "password", required: true };
  if (method === "token") {
    const hint = "An OAuth access token from your identity provider.";
    return field({ ...secret, label: "Bearer token", name: "token", autocomplete: "off", pattern: "[ -~]+", hint });
  }
  return [
    field({ label: "User name", name: "username", autocomplete: "username", required: true }),
    field({ ...secret, label: "Password", name: "password", autocomplete: "current-password" }),
  ];
}

/** @param {import("../lib/ui.js").Form} form */
function authorization(form) {
  if (form.has("token")) return `Bearer ${form.text("token").trim()}`;
  const utf8 = new TextEncoder().encode(`${form.text("username")}:${form.text("password")}`);
  return `Basic ${btoa(String.fromCharCode(...utf8))}`;
}

/** @param {import("../lib/ui/dialog.js").FormEvent} event */
async function submit(event) {
  event.preventDefault();
  if (isSending) return;
  isSending = true;
  problem = "";
  redraw();
  try {
    await logIn(authorization(readForm(event.currentTarget)));
  } catch (error) {
    const refusal =
      method === "token"
        ? "The token is invalid or has expired, or this node does not accept tokens."
        : "Wrong user name or password.";
    explain(error, refusal);
  }
  isSending = false;
  redraw();
}
