// Buttons, menus, toolbar controls and form fields. Each redraws the page after its callback.

import { isAbort } from "../api.js";
import { html, live, nothing, redraw, ref } from "../html.js";
import { icon } from "./icons.js";
import { messageOf, toast } from "./toast.js";

/** @import { Content, IconName } from "../ui.js" */
/** @typedef {Event & { currentTarget: HTMLInputElement }} ControlEvent */
/** @typedef {readonly (string | readonly string[])[]} Choices Values, or pairs of value and label. */

const TYPING_PAUSE_MS = 200;

/** @param {() => unknown} action */
async function run(action) {
  try {
    redraw();
    await action();
  } catch (error) {
    if (!isAbort(error)) toast(messageOf(error), "bad");
  }
  redraw();
}

/**
 * @param {object} options
 * @param {string} options.label
 * @param {() => unknown} [options.onClick] The button ignores clicks until its promise settles.
 * @param {IconName} [options.icon]
 * @param {"primary" | "danger" | "quiet"} [options.kind]
 * @param {boolean} [options.small]
 * @param {boolean} [options.iconOnly]
 * @param {boolean} [options.disabled]
 * @param {string | false | null} [options.denied] Disables the button and says why.
 * @param {boolean} [options.pressed]
 */
export function button({ label, onClick, icon: symbol, kind, small, iconOnly, disabled, denied, pressed }) {
  /** @param {ControlEvent} event */
  async function click({ currentTarget: element }) {
    if (denied || !onClick || element.hasAttribute("data-working")) return;
    element.toggleAttribute("data-working", true);
    await run(onClick);
    element.toggleAttribute("data-working", false);
  }
  return html`<button type="button" class="button ${kind} ${small ? "small" : ""} ${iconOnly ? "square" : ""}"
    ?disabled=${disabled} aria-disabled=${denied ? "true" : nothing} aria-pressed=${pressed ?? nothing}
    aria-label=${iconOnly ? label : nothing} title=${denied || (iconOnly ? label : nothing)} @click=${click}
    >${symbol && icon(symbol)}${iconOnly ? nothing : label}</button>`;
}

/**
 * @param {string} text
 * @param {string} [label]
 */
export function copyButton(text, label = "Copy") {
  function onClick() {
    // navigator.clipboard does not exist on a plain HTTP origin.
    document.oncopy = (event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    const copied = isSecureContext ? navigator.clipboard.writeText(text) : document.execCommand("copy");
    document.oncopy = null;
    if (!copied) throw new Error("The browser does not allow copying.");
    return Promise.resolve(copied).then(() => toast("Copied"));
  }
  return button({ label, onClick, icon: "copy", kind: "quiet", small: true, iconOnly: true });
}

/**
 * A button that reveals further actions. It shows its label only if it has a `symbol`.
 * @param {string} label
 * @param {{ label: string, onClick: () => unknown, icon?: IconName, danger?: boolean }[]} items
 * @param {IconName} [symbol]
 */
export function menu(label, items, symbol) {
  /** @param {ControlEvent} event */
  function place({ currentTarget: opener }) {
    const popup = /** @type {HTMLElement} */ (opener.nextElementSibling);
    const { top, right, bottom } = opener.getBoundingClientRect();
    const opensUp = bottom > innerHeight * 0.7;
    opener.popoverTargetElement = popup;
    popup.style.setProperty("--right-edge", `${right}px`);
    popup.style.insetBlock = opensUp ? `auto ${innerHeight - top}px` : `${bottom}px auto`;
  }
  // Closing first returns the focus to the opener, where a dialog will restore it.
  const close = {
    capture: true,
    handleEvent: (/** @type {ControlEvent} */ event) => event.currentTarget.hidePopover(),
  };
  if (items.length === 0) return nothing;
  return html`<button type="button" class="button ${symbol ? "" : "square"}" aria-label=${label} @click=${place}>
      ${symbol ? [icon(symbol), label, icon("down")] : icon("more")}
    </button>
    <div class="menu" popover @click=${close}>
      ${items.map((item) => button({ ...item, kind: item.danger ? "danger" : "quiet" }))}
    </div>`;
}

/** @type {WeakMap<Element, number>} The timers of search boxes with unreported input. */
const typing = new WeakMap();

/**
 * Reports its text once the user pauses. The "/" key focuses it.
 * @param {{ label: string, value: string, onInput: (value: string) => unknown }} options
 */
export function searchBox({ label, value, onInput }) {
  /** @param {ControlEvent} event */
  function input({ currentTarget: box }) {
    const report = () => typing.delete(box) && box.isConnected && run(() => onInput(box.value));
    clearTimeout(typing.get(box));
    typing.set(box, setTimeout(report, TYPING_PAUSE_MS));
  }
  /** @param {Element} [box] */
  function follow(box) {
    if (box instanceof HTMLInputElement && !typing.has(box) && box.value.trim() !== value.trim()) box.value = value;
  }
  return html`<div class="search-box">
    ${icon("search")}
    <input type="search" aria-label=${label} placeholder=${label} spellcheck="false" @input=${input} ${ref(follow)}>
  </div>`;
}

/** @param {Choices} choices */
function pairs(choices) {
  return choices.map((choice) => {
    const [value = "", label = value] = typeof choice === "string" ? [choice] : choice;
    return { value, label };
  });
}

/** @param {(value: string) => unknown} [callback] */
function reporter(callback) {
  return (/** @type {ControlEvent} */ event) => run(() => callback?.(event.currentTarget.value));
}

/** @typedef {{ label: string, value: string, options: Choices, onChange: (value: string) => unknown }} Choice */

/** @param {Choice} choice */
export function segmented({ label, value, options, onChange }) {
  return html`<div class="segmented" role="group" aria-label=${label}>
    ${pairs(options).map(
      (option) => html`<button type="button" value=${option.value} aria-pressed=${option.value === value}
        @click=${reporter(onChange)}>${option.label}</button>`,
    )}
  </div>`;
}

/** @param {Choice} choice */
export function select({ label, value, options, onChange }) {
  return html`<select aria-label=${label} @change=${reporter(onChange)}>
    ${pairs(options).map(
      (option) =>
        html`<option value=${option.value} .selected=${live(option.value === value)}>${option.label}</option>`,
    )}
  </select>`;
}

/**
 * A labelled form field. It keeps what the user types until `value` changes.
 * @param {object} spec
 * @param {string} spec.label
 * @param {string} spec.name
 * @param {string | number | bigint | null} [spec.value]
 * @param {string} [spec.type] An input type, or "textarea".
 * @param {Choices} [spec.options] Makes it a select.
 * @param {readonly string[]} [spec.suggestions]
 * @param {Content} [spec.hint]
 * @param {string} [spec.placeholder]
 * @param {string} [spec.pattern]
 * @param {string} [spec.autocomplete]
 * @param {number | string} [spec.min]
 * @param {number | string} [spec.max]
 * @param {number | string} [spec.step]
 * @param {number} [spec.rows]
 * @param {boolean} [spec.required]
 * @param {boolean} [spec.disabled]
 * @param {boolean} [spec.mono]
 * @param {(value: string) => unknown} [spec.onInput]
 */
export function field(spec) {
  const { name, type = "text", options, suggestions, required, disabled, placeholder = nothing } = spec;
  const value = String(spec.value ?? "");
  const input = reporter(spec.onInput);
  function control() {
    if (options) {
      return html`<select name=${name} ?required=${required} ?disabled=${disabled} @input=${input}>
        ${pairs(options).map(
          (option) => html`<option value=${option.value} .selected=${option.value === value}>${option.label}</option>`,
        )}
      </select>`;
    }
    if (type === "textarea") {
      return html`<textarea name=${name} rows=${spec.rows ?? 5} placeholder=${placeholder} spellcheck="false"
        ?required=${required} ?disabled=${disabled} .value=${value} @input=${input}></textarea>`;
    }
    return html`<input name=${name} type=${type} placeholder=${placeholder} pattern=${spec.pattern ?? nothing}
      min=${spec.min ?? nothing} max=${spec.max ?? nothing} step=${spec.step ?? nothing}
      autocomplete=${spec.autocomplete ?? (type === "password" ? "new-password" : "off")} autocapitalize="off"
      spellcheck="false" ?required=${required} ?disabled=${disabled} .value=${value} @input=${input}>`;
  }
  return html`<div class="field ${spec.mono ? "field-mono" : ""}" ${ref(linkField)}>
    <label>${spec.label}</label>
    ${control()}
    <small>${spec.hint}</small>
    ${suggestions && html`<datalist>${suggestions.map((text) => html`<option value=${text}></option>`)}</datalist>`}
  </div>`;
}

let fieldCount = 0;

/**
 * Connects a field's parts by ids. Names cannot serve as ids, because rows of a form repeat them.
 * @param {Element} [element]
 */
function linkField(element) {
  if (!element) return;
  const id = `field-${fieldCount++}`;
  const link = () => {
    const [label, control, hint, suggestions] = element.children;
    label?.setAttribute("for", id);
    control?.setAttribute("id", id);
    control?.setAttribute("aria-describedby", `${id}-hint`);
    hint?.setAttribute("id", `${id}-hint`);
    suggestions?.setAttribute("id", `${id}-list`);
    if (suggestions) control?.setAttribute("list", suggestions.id);
  };
  new MutationObserver(link).observe(element, { childList: true });
}

/**
 * @param {object} options
 * @param {Content} options.label
 * @param {string} [options.name]
 * @param {string} [options.value]
 * @param {boolean} [options.checked]
 * @param {boolean} [options.disabled]
 * @param {Content} [options.hint]
 * @param {(checked: boolean) => unknown} [options.onChange]
 */
export function checkbox({ label, name, value = "on", checked = false, disabled, hint, onChange }) {
  const change = (/** @type {ControlEvent} */ event) => run(() => onChange?.(event.currentTarget.checked));
  return html`<label class="checkbox">
    <input type="checkbox" name=${name ?? nothing} value=${value} .checked=${checked} ?disabled=${disabled}
      @change=${change}>
    <span>${label} <small>${hint}</small></span>
  </label>`;
}
