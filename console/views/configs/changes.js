// The dialogs that set and reset a config.

import { html } from "../../lib/html.js";
import { confirmDestructive, dialog, field, toast } from "../../lib/ui.js";
import { riskOf } from "./risks.js";
import { documentation, fallbackOf, valueText } from "./text.js";
import { measureOf, withoutUnit, withUnit } from "./values.js";

/** @typedef {import("../../lib/api.js").Schema<"ConfigData">} ConfigData */
/** @import { ConfigStore } from "./store.js" */

/** A config whose value is in one of these lists gets the list as its choices. */
const CHOICES = [
  { names: /cleanup\.policy$/, values: ["delete", "compact", "compact,delete"] },
  { names: /^compression\.type$/, values: ["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"] },
  { names: /timestamp\.type$/, values: ["CreateTime", "LogAppendTime"] },
  { names: /durability$/, values: ["fsync", "os"] },
  { names: /\.enabled?$/, values: ["true", "false"] },
];

/**
 * @param {ConfigStore} store
 * @param {ConfigData} config
 */
export function editConfig(store, config) {
  const { name, is_sensitive } = config;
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
    options: CHOICES.find(({ names, values }) => names.test(name) && values.includes(value))?.values,
    onInput(/** @type {string} */ text) {
      value = is_sensitive ? text : withoutUnit(name, text);
    },
  };
  const hint = () => [withUnit(name, value) && `Means ${withUnit(name, value)}. `, measureOf(name)?.hint];
  return dialog({
    title: `Edit ${name}`,
    submit: "Save",
    body: () => html`<p class="muted">${documentation(config)}</p> ${field({ ...input, hint: hint() })}`,
    onSubmit: () => change(store, name, value),
  });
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
      ${fallback === undefined ? "" : valueText(config, fallback)} applies again.</p>`,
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
  // The value on screen may be outdated.
  const current = (await store.list()).data.find((config) => config.name === name);
  const risk = current && riskOf(name, current.value ?? "", value ?? fallbackOf(current) ?? "");
  if (!risk) return apply();
  await store.alter({ data, validate_only: true });
  return confirmDestructive({
    title: "This change can lose data",
    loses: html`<strong>${risk}</strong> This applies to ${store.label}.`,
    action: `Change ${name}`,
    onConfirm: apply,
  });
}
