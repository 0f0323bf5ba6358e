// The login through an OpenID Connect provider; src/security/oauth/oidc describes the protocol.
// While the browser is at the provider, the tab's session storage keeps the attempt and the link.

import { api } from "../lib/api.js";
import { beforeLogin, LOGIN_TIMEOUT_MS, openSession } from "./access.js";

const CONSOLE_URL = new URL("../", import.meta.url).href;
const STORAGE_KEY = `oidc ${CONSOLE_URL}`;

/** The provider's host, or "" if the node has no provider. */
export async function providerHost() {
  const { issuer } = await beforeLogin(() => api.get("/admin/v1/login/oidc"));
  return issuer ? new URL(issuer).host : "";
}

export async function leaveForProvider() {
  const options = { body: { redirect_uri: CONSOLE_URL }, timeout: LOGIN_TIMEOUT_MS };
  const { url, attempt } = await beforeLogin(() => api.post("/admin/v1/login/oidc/start", options));
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ attempt, link: location.hash }));
  location.assign(url);
}

/** Completes the login that this tab has started. Returns false if the URL has no response to one. */
export async function returnFromProvider() {
  const { state, code, error } = Object.fromEntries(new URLSearchParams(location.search));
  if (!state) return false;
  /** @type {{ attempt?: string, link?: string }} */
  const { attempt, link = "" } = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "{}");
  sessionStorage.removeItem(STORAGE_KEY);
  history.replaceState(null, "", CONSOLE_URL + link);
  if (!attempt) return false;
  if (!code) throw new Error(`The identity provider refused the login: ${error?.match(/^\w+/) ?? "no reason"}.`);
  const options = { body: { redirect_uri: CONSOLE_URL, attempt, state, code }, timeout: LOGIN_TIMEOUT_MS };
  await openSession(() => api.post("/admin/v1/login/oidc/finish", options));
  return true;
}
