// Whether the user is logged in. The session is an HttpOnly cookie; no credential is kept here.
//
// unknown  -> admitted  whoami succeeds, also as User:ANONYMOUS
// any      -> login     a request gets 401, or an anonymous user asks to log in
// login    -> admitted  the login succeeds; the link is unchanged, so its screen opens

import { ApiError, api, apiEvents } from "../lib/api.js";
import { redraw } from "../lib/html.js";
import { session } from "../lib/session.js";
import { toast } from "../lib/ui/toast.js";

export const LOGIN_TIMEOUT_MS = 30_000;
const LOGOUT_FAILED = "rookery-logout-failed";

/** @type {{ state: "unknown" | "login" | "admitted", error?: unknown }} */
export const access = { state: "unknown" };

export function askForLogin() {
  access.state = "login";
  redraw();
}

export async function identify() {
  try {
    Object.assign(session, await api.get("/admin/v1/whoami"));
    access.state = "admitted";
    access.error = undefined;
  } catch (error) {
    access.error = error;
  }
  redraw();
}

/**
 * The node closes connections that have not logged in, possibly just as the browser reuses one.
 * @template T
 * @param {() => Promise<T>} send
 */
export function beforeLogin(send) {
  return send().catch((error) => (error instanceof ApiError && error.status === 0 ? send() : Promise.reject(error)));
}

/** @param {string} authorization The value of the Authorization header. */
export function logIn(authorization) {
  return openSession(() => api.post("/admin/v1/login", { headers: { authorization }, timeout: LOGIN_TIMEOUT_MS }));
}

/** @param {() => Promise<unknown>} send Requests the session cookie. */
export async function openSession(send) {
  await beforeLogin(send);
  await identify();
  if (access.error) throw new Error("The login succeeded, but the session did not start. Are cookies blocked?");
}

export async function logOut() {
  await api.post("/admin/v1/logout", { timeout: LOGIN_TIMEOUT_MS }).catch((error) => {
    if (error.status !== 401) sessionStorage.setItem(LOGOUT_FAILED, "true");
  });
  // Reloading drops everything that this user has read.
  history.replaceState(null, "", "#/");
  location.reload();
}

if (sessionStorage.getItem(LOGOUT_FAILED)) {
  sessionStorage.removeItem(LOGOUT_FAILED);
  toast("The logout did not reach every node. Log out again when the cluster is available.", "bad");
}

apiEvents.addEventListener("unauthenticated", askForLogin);
