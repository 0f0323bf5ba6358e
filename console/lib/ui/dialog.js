// Modal dialogs. The browser's <dialog> confines and restores the focus, and closes on Escape.
//
// A repeated Enter or click never confirms a loss. In a dangerous dialog, and in any dialog after
// its first step, Enter in a field submits only what was typed since the last Enter. A new step
// takes the focus off the main button, and the second click of a double click is ignored.

import { html, nothing, onFrame, redraw, render } from "../html.js";
import { reloadAll } from "../resource.js";
import { button, field } from "./controls.js";
import { notice, withCode } from "./display.js";
import { messageOf, toast } from "./toast.js";

/** @import { Content } from "../ui.js" */
/** @typedef {ReturnType<typeof readForm>} Form */
/** @typedef {SubmitEvent & { currentTarget: HTMLFormElement }} FormEvent */

/** @param {HTMLFormElement} form */
export function readForm(form) {
  const data = new FormData(form);
  return {
    text: (/** @type {string} */ name) => String(data.get(name) ?? ""),
    has: (/** @type {string} */ name) => data.has(name),
    all: (/** @type {string} */ name) => data.getAll(name).map(String),
  };
}

/**
 * @typedef {object} DialogOptions
 * @property {string} title
 * @property {(signal: AbortSignal) => Content} body The signal aborts when the dialog closes.
 * @property {string | (() => string)} [submit] The label of the main button.
 * @property {(form: Form) => unknown} [onSubmit] An error keeps it open. So does the result
 *   `false`, which begins the next step, such as the confirmation of a preview.
 * @property {() => boolean} [canSubmit]
 * @property {boolean | (() => boolean)} [danger]
 * @property {boolean} [wide]
 * @property {boolean} [drawer] Opens it at the side of the window.
 * @property {AbortSignal} [signal] Closes it.
 */

/**
 * Opens a dialog. A successful submission reloads the page's data.
 * @param {DialogOptions} options
 * @returns {Promise<boolean>} whether it was submitted
 */
export async function dialog({ title, body, submit, onSubmit, canSubmit, danger, wide, drawer, signal }) {
  const element = document.createElement("dialog");
  const lifetime = new AbortController();
  const close = () => element.close();
  /** @type {Promise<void> | undefined} */
  let pending;
  let isSubmitted = false;
  let problem = "";
  const isDangerous = () => Boolean(typeof danger === "function" ? danger() : danger);
  let isGuarded = isDangerous();
  let isEdited = false;

  /** @param {Form} form */
  async function attempt(form) {
    problem = "";
    try {
      if ((await onSubmit?.(form)) === false) return beginStep();
      isSubmitted = true;
      close();
      reloadAll();
    } catch (error) {
      problem = messageOf(error);
      if (!element.open) toast(problem, "bad");
    }
  }

  function beginStep() {
    isGuarded = true;
    if (element.querySelector("footer :focus")) element.querySelector("div")?.focus();
  }

  /** @param {KeyboardEvent & { target: Element }} event */
  function guardEnter(event) {
    if (event.key !== "Enter" || !event.target.matches("input, select")) return;
    if (isGuarded && !isEdited) event.preventDefault();
    isEdited = false;
  }

  function noteEdit() {
    isEdited = true;
  }

  /** @param {FormEvent} event */
  async function send(event) {
    event.preventDefault();
    if (!submit || pending || canSubmit?.() === false) return;
    pending = attempt(readForm(event.currentTarget));
    draw();
    await pending;
    pending = undefined;
    redraw();
  }

  // The button is not `disabled`: that would swallow an Enter that comes before the next redraw.
  const footer = () => html`<footer>
    ${button({ label: "Cancel", onClick: close, disabled: Boolean(pending) })}
    <button class="button primary ${isDangerous() ? "danger" : ""}" ?data-working=${pending}
      aria-disabled=${Boolean(pending) || canSubmit?.() === false} @click=${ignoreDoubleClick}
      >${typeof submit === "function" ? submit() : submit}</button>
  </footer>`;

  function draw() {
    const form = html`<form @submit=${send} @keydown=${guardEnter} @input=${noteEdit}>
      <header>
        <h2>${title}</h2>
        ${button({ label: "Close", icon: "close", kind: "quiet", iconOnly: true, onClick: close })}
      </header>
      <div class="dialog-body stack" tabindex="0">${body(lifetime.signal)}</div>
      ${problem ? html`<div class="dialog-problem" role="alert">${notice("bad", withCode(problem))}</div>` : nothing}
      ${submit ? footer() : nothing}
    </form>`;
    render(form, element);
  }

  element.ariaLabel = title;
  element.classList.toggle("wide", Boolean(wide));
  element.classList.toggle("drawer", Boolean(drawer));
  // A stray click outside must not discard a form.
  if (!submit) element.addEventListener("mousedown", (event) => event.target === element && close());
  signal?.addEventListener("abort", close, { signal: lifetime.signal });
  document.body.append(element);
  draw();
  onFrame("draw", draw, lifetime.signal);
  element.querySelector(":is(input, select, textarea):enabled")?.setAttribute("autofocus", "");
  element.showModal();

  await new Promise((resolve) => element.addEventListener("close", resolve));
  lifetime.abort();
  render(nothing, element);
  element.remove();
  // Closing does not recall a request that was sent.
  await pending;
  redraw();
  return isSubmitted;
}

/** @param {MouseEvent} event */
function ignoreDoubleClick(event) {
  if (event.detail > 1) event.preventDefault();
}

/**
 * Asks before an action that cannot be undone.
 * @param {object} options
 * @param {string} options.title
 * @param {Content} options.loses What will be lost, with names and amounts.
 * @param {string} options.action The label of the button.
 * @param {string} [options.typeName] A name that the user must type first.
 * @param {() => unknown} options.onConfirm
 */
export function confirmDestructive({ title, loses, action, typeName, onConfirm }) {
  let typed = "";
  const onInput = (/** @type {string} */ text) => {
    typed = text;
  };
  return dialog({
    title,
    body: () => [
      notice("bad", loses),
      typeName ? field({ label: `Type ${typeName} to confirm`, name: "confirmation", mono: true, onInput }) : nothing,
    ],
    submit: action,
    danger: true,
    canSubmit: () => !typeName || typed === typeName,
    onSubmit: onConfirm,
  });
}
