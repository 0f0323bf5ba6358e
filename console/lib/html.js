// Templates and drawing. State lives in plain variables, and every change draws the whole page
// again. lit-html escapes all values and touches only the nodes that differ.

export { keyed } from "../vendor/lit-html/directives/keyed.js";
export { live } from "../vendor/lit-html/directives/live.js";
export { ref } from "../vendor/lit-html/directives/ref.js";
export { repeat } from "../vendor/lit-html/directives/repeat.js";
export { html, nothing, render, svg } from "../vendor/lit-html/lit-html.js";

/** @typedef {unknown} Content Anything that lit-html renders. Strings always become text. */

const frames = new EventTarget();
let scheduled = 0;

/** Draws the page in the next animation frame. */
export function redraw() {
  scheduled ||= requestAnimationFrame(drawNow);
}

export function drawNow() {
  cancelAnimationFrame(scheduled);
  scheduled = 0;
  frames.dispatchEvent(new Event("prepare"));
  frames.dispatchEvent(new Event("draw"));
}

/**
 * Runs `listener` in each redraw, until `signal` aborts.
 * @param {"prepare" | "draw"} phase
 * @param {() => void} listener
 * @param {AbortSignal} [signal]
 */
export function onFrame(phase, listener, signal) {
  frames.addEventListener(phase, listener, signal && { signal });
}

/**
 * Loads a view's own CSS.
 * @param {URL} url
 */
export function stylesheet(url) {
  return new Promise((resolve, reject) => {
    const link = Object.assign(document.createElement("link"), { rel: "stylesheet", href: url.href });
    link.onload = resolve;
    link.onerror = () => reject(new Error(`Cannot load ${url.pathname}`));
    document.head.append(link);
  });
}
