// Short reports of what an action did.

import { sentence } from "../format.js";
import { html, render } from "../html.js";
import { notice, withCode } from "./display.js";
import { icon } from "./icons.js";

const VISIBLE_MS = 6000;
const TOASTS_MAX = 4;

const region = Object.assign(document.createElement("div"), { className: "toasts", popover: "manual", role: "status" });
document.body.append(region);

/**
 * A failure or a warning stays until the user dismisses it.
 * @param {string} text
 * @param {import("../ui.js").Tone} [tone]
 */
export function toast(text, tone = "ok") {
  const element = document.createElement("div");
  const dismiss = () => element.remove();
  const close = html`<button class="button quiet small square" aria-label="Dismiss" @click=${dismiss}>
    ${icon("close")}
  </button>`;
  render([notice(tone, withCode(text)), close], element);
  if (region.childElementCount >= TOASTS_MAX) region.firstElementChild?.remove();
  region.append(element);
  // Reopening raises it above a dialog.
  region.togglePopover(false);
  region.togglePopover(true);
  if (tone !== "bad" && tone !== "warn") setTimeout(dismiss, VISIBLE_MS);
}

/** @param {unknown} error */
export function messageOf(error) {
  return sentence(error instanceof Error ? error.message : String(error));
}
