// The contract between the shell and a view.

import { redraw } from "./html.js";
import { Resource } from "./resource.js";
import { hrefWith, parseHref } from "./router.js";

/**
 * A view runs once for each visit of its path. The function that it returns runs in every redraw.
 * @typedef {(page: Page) => () => import("./html.js").Content} View
 */

export class Page {
  #params;

  /**
   * @param {Map<string, string>} params
   * @param {AbortSignal} signal
   */
  constructor(params, signal) {
    this.#params = params;
    /** Aborts when the user leaves the view. */
    this.signal = signal;
  }

  /**
   * A parameter of the route's pattern, or "".
   * @param {string} name
   */
  param(name) {
    return this.#params.get(name) ?? "";
  }

  /**
   * A parameter of the link's query, or "".
   * @param {string} name
   */
  query(name) {
    return parseHref().query.get(name) ?? "";
  }

  /**
   * Changes the query without adding a history entry.
   * @param {import("./router.js").Query} changes
   */
  setQuery(changes) {
    if (this.signal.aborted) return;
    history.replaceState(null, "", hrefWith(changes));
    redraw();
  }

  /**
   * Loads data until the user leaves the view.
   * @template T
   * @param {(signal: AbortSignal) => Promise<T>} fetcher
   * @param {import("./resource.js").LoadOptions} [options]
   */
  load(fetcher, options) {
    return new Resource(fetcher, this.signal, options);
  }
}
