// Lists of records that page forward with a token, which the link keeps in `from`.

import { html, nothing } from "../../lib/html.js";
import { hrefWith } from "../../lib/router.js";

export const PAGE_SIZE = 50;
/** A response can be empty although more follow, so a page takes up to this many requests. */
export const REQUESTS_MAX = 12;

/**
 * The token of the next page, or "" at the end.
 * @param {import("../../lib/api.js").Schema<"ListMetadata">} metadata
 */
export function nextToken({ next }) {
  return (next && new URL(next).searchParams.get("page_token")) ?? "";
}

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {string} next
 */
export function forwardPager(page, next) {
  if (!next && !page.query("from")) return nothing;
  return html`<div class="pager">
    ${page.query("from") ? html`<a class="button" href=${hrefWith({ from: null })}>First page</a>` : nothing}
    ${next ? html`<a class="button" href=${hrefWith({ from: next })}>Next page</a>` : nothing}
  </div>`;
}
