// The dialogs that set and reset a config.

import { html } from "../../lib/html.js";
import { checkedPreviewOf, consequences, previewOf } from "../../lib/preview.js";
import { Resource, sleep } from "../../lib/resource.js";
import { confirmDestructive, dialog, field, toast } from "../../lib/ui.js";
import { documentation, fallbackOf, valueText } from "./text.js";

/** @typedef {import("../../lib/api.js").Schema<"ConfigData">} ConfigData */
/** @import { ConfigStore } from "./store.js" */

const TYPING_PAUSE_MS = 150;

/**
 * @param {ConfigStore} store
 * @param {ConfigData} config
 */
export async function editConfig(store, config) {
  const { name, is_sensitive, choices, syntax } = config;
  let value = config.value ?? "";
  const input = {
    label: "Value",
    name: "value",
    value,
    mono: true,
    // A key or certificate has line breaks, which a password field would drop.
    type: /^(?!.*password).*ssl.*\.(key|chain|certificates)$/.test(name)
      ? "textarea"
      : is_sensitive
        ? "password"
        : "text",
    required: is_sensitive,
    options: choices?.includes(value) ? choices : undefined,
    onInput(/** @type {string} */ text) {
      value = is_sensitive ? text : text.trim();
    },
  };
  const lifetime = new AbortController();
  const parsed = new Resource(parse, lifetime.signal, { key: () => value });

  /** @param {AbortSignal} signal */
  async function parse(signal) {
    const text = value;
    if (is_sensitive || !syntax) return null;
    await sleep(TYPING_PAUSE_MS, signal);
    const { values } = await previewOf(proposal(store, name, text), { brief: true, signal });
    return { text, meaning: values[0]?.meaning };
  }

  function hint() {
    const meaning = parsed.data?.text === value && parsed.data.meaning;
    return [meaning ? `Means ${meaning}. ` : undefined, syntax ? `Type ${syntax}.` : undefined];
  }

  await dialog({
    title: `Edit ${name}`,
    submit: "Save",
    body: () => html`<p class="muted">${documentation(config)}</p> ${field({ ...input, hint: hint() })}`,
    onSubmit: () => change(store, name, value),
  });
  lifetime.abort();
}

/**
 * @param {ConfigStore} store
 * @param {ConfigData} config
 */
export function resetConfig(store, config) {
  const fallback = fallbackOf(config);
  return dialog({
    title: `Reset ${config.name}?`,
    submit: "Reset",
    body: () => html`<p>This removes the override ${valueText(config)} from ${store.label}. The default
      ${fallback === undefined ? "" : valueText(fallback)} applies again.</p>`,
    onSubmit: () => change(store, config.name, null),
  });
}

/**
 * Applies a change, after a confirmation if it can lose data.
 * @param {ConfigStore} store
 * @param {string} name
 * @param {string | null} value Null resets the config.
 * @returns {Promise<boolean>} false if the user declined
 */
async function change(store, name, value) {
  /** @type {import("../../lib/api.js").Schema<"ConfigChange">[]} */
  const data = [{ name, value, operation: value === null ? "DELETE" : "SET" }];
  async function apply() {
    await store.alter({ data });
    toast(`${value === null ? "Reset" : "Saved"} ${name}`);
    return true;
  }
  const preview = await checkedPreviewOf(proposal(store, name, value));
  if (preview.losses.length === 0 && preview.warnings.length === 0) return apply();
  return confirmDestructive({
    title: "This change can lose data",
    loses: [consequences(preview), html`<p>This applies to ${store.label}.</p>`],
    action: `Change ${name}`,
    onConfirm: apply,
  });
}

/**
 * @param {ConfigStore} store
 * @param {string} name
 * @param {string | null} value
 * @returns {import("../../lib/api.js").Schema<"ProposedChange">}
 */
function proposal(store, name, value) {
  return { action: "alter_configs", ...store.target, configs: { [name]: value } };
}
