// What stands in for data: the loading, empty, failed, forbidden and stale states.

import { ApiError } from "../api.js";
import * as format from "../format.js";
import { html, nothing } from "../html.js";
import { button } from "./controls.js";
import { notice } from "./display.js";
import { icon } from "./icons.js";
import { messageOf } from "./toast.js";

/** @import { Content, IconName } from "../ui.js" */

/**
 * Draws a resource's data, or the state that it is in.
 * @template T
 * @param {import("../resource.js").Resource<T>} resource
 * @param {(data: T) => Content} draw
 */
export function show(resource, draw) {
  const { data, error } = resource;
  if (data === undefined) return error ? failure(error, resource.reload) : loading();
  const stale = error && notice("warn", `Showing data from ${format.clock(resource.updatedAt)}. ${messageOf(error)}`);
  return html`${stale ? html`<div class="stale" role="status">${stale}</div>` : nothing}${draw(data)}${
    resource.loading ? html`<div class="reloading" aria-busy="true"></div>` : nothing
  }`;
}

export function loading() {
  return html`<div class="skeleton" role="status" aria-busy="true" aria-label="Loading"><i></i><i></i><i></i></div>`;
}

/** @param {{ title: string, text?: Content, icon?: IconName, action?: Content }} options */
export function empty({ title, text, icon: symbol = "search", action }) {
  return html`<div class="empty-state">
    ${icon(symbol)}
    <strong>${title}</strong>
    ${text ? html`<p>${text}</p>` : nothing}
    ${action}
  </div>`;
}

/** @type {Record<number, { title: string, icon: IconName }>} */
const REFUSALS = {
  403: { title: "You do not have access", icon: "lock" },
  404: { title: "Not found", icon: "search" },
};

/**
 * @param {unknown} error
 * @param {() => unknown} [retry]
 */
export function failure(error, retry) {
  const refusal = error instanceof ApiError ? REFUSALS[error.status] : undefined;
  const action = retry && button({ label: "Try again", icon: "refresh", onClick: retry });
  return html`<div class="failure" role="alert" data-tone=${refusal ? "neutral" : "bad"}>
    ${empty({ title: "Could not load this", icon: "alert", ...refusal, text: messageOf(error), action })}
  </div>`;
}
