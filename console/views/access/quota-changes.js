// The dialogs that set and remove quotas. The server parses the limits and checks the names.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, keyed, nothing } from "../../lib/html.js";
import { mayOnCluster } from "../../lib/session.js";
import { confirmDestructive, dialog, field, toast } from "../../lib/ui.js";
import { loadAccounts } from "./memberships.js";

/** @typedef {import("../../lib/api.js").Schema<"EntityQuotas">} EntityQuotas */
/** @typedef {EntityQuotas["entity"]} Entity */

const BYTES = { text: format.byteRate, hint: "Bytes per second, such as 10 MiB." };

/** @type {{ name: string, label: string, hint: string, text: (limit: number) => string }[]} */
export const QUOTAS = [
  { name: "producer_byte_rate", label: "Produce", ...BYTES },
  { name: "consumer_byte_rate", label: "Consume", ...BYTES },
  { name: "request_percentage", label: "Request time", hint: "Percent of one thread.", text: (n) => `${n}%` },
  {
    name: "controller_mutation_rate",
    label: "Partition changes",
    hint: "Created or deleted per second.",
    text: (n) => `${n}/s`,
  },
  {
    name: "connection_creation_rate",
    label: "Connections",
    hint: "New connections per second.",
    text: (n) => `${n}/s`,
  },
];
const ENTITY_TYPES = new Map(Object.entries({ user: "user", "client-id": "client id", ip: "address" }));
const SCOPES = Object.entries({
  user: "A user",
  "client-id": "A client id",
  "user client-id": "A user with a client id",
  ip: "An address",
});

/** @param {Entity} entity */
export function entityText(entity) {
  const types = [...ENTITY_TYPES].filter(([type]) => type in entity);
  return types
    .map(([type, label]) => (entity[type] === null ? `each ${label}` : `${label} ${entity[type]}`))
    .join(" with ");
}

/**
 * The limits as the text of their fields. A size has a unit only if that is exact.
 * @param {EntityQuotas["limits"]} limits
 * @returns {Record<string, string>}
 */
function limitTexts(limits) {
  const texts = Object.entries(limits).map(([name, limit]) => {
    const power = name.endsWith("_byte_rate") && [3, 2, 1].find((power) => limit % 1024 ** power === 0);
    return [name, power ? `${limit / 1024 ** power} ${"KMG"[power - 1]}iB` : String(limit)];
  });
  return Object.fromEntries(texts);
}

/** @param {import("../../lib/ui.js").Content[]} fields */
function sideBySide(fields) {
  return fields.length > 0 ? html`<div class="fields">${fields}</div>` : nothing;
}

/**
 * @param {EntityQuotas} initial What the form starts with.
 * @param {{ isStored?: boolean }} [options] With `isStored`, it edits the quotas of that entity.
 */
export async function editQuotas(initial, { isStored = false } = {}) {
  const { applicable: byType } = await api.get("/admin/v1/quotas", { query: { limit: 1 } });
  let scope = [...ENTITY_TYPES.keys()].filter((type) => type in initial.entity).join(" ");
  const stored = isStored ? limitTexts(initial.limits) : {};
  /** @type {Record<string, string | null>} What was typed, also into fields that are now hidden. */
  const draft = { ...initial.entity, ...limitTexts(initial.limits) };
  const typed = (/** @type {string} */ name) => (draft[name] ?? "").trim();
  const applicable = () => QUOTAS.filter(({ name }) => scope.split(" ").every((type) => byType[type]?.includes(name)));

  /** @param {{ name: string, label: string, hint: string, required?: boolean, placeholder?: string }} spec */
  function draftField(spec) {
    const onInput = (/** @type {string} */ text) => Object.assign(draft, { [spec.name]: text });
    return keyed(spec.name, field({ ...spec, value: draft[spec.name], onInput }));
  }
  /** @param {string} name */
  function nameField(name) {
    const label = ENTITY_TYPES.get(name);
    return draftField({
      name,
      label: format.words(label),
      required: true,
      hint: `* is the default for each ${label}.`,
    });
  }
  /** @param {string} chosen */
  function setScope(chosen) {
    scope = chosen;
  }
  const entityFields = () => [
    field({ label: "Applies to", name: "scope", value: scope, options: SCOPES, onInput: setScope }),
    sideBySide(scope.split(" ").map(nameField)),
  ];
  const placeholder = isStored ? "Not set" : "Optional";
  const limitFields = () => applicable().map(({ name, label, hint }) => draftField({ name, label, hint, placeholder }));

  return dialog({
    title: isStored ? `Quotas of ${entityText(initial.entity)}` : "Set a quota",
    submit: "Save",
    body: () => [
      isStored ? nothing : entityFields(),
      sideBySide(limitFields().slice(0, 2)),
      sideBySide(limitFields().slice(2)),
      html`<p class="muted small">A limit applies on each broker, and to all topics.</p>`,
    ],
    async onSubmit() {
      const names = scope.split(" ").map((type) => [type, typed(type) === "*" ? null : typed(type)]);
      const entity = isStored ? initial.entity : Object.fromEntries(names);
      // Sending an untouched limit would undo another admin's change to it.
      const changed = applicable().filter(({ name }) => typed(name) !== (stored[name] ?? ""));
      if (isStored && changed.length === 0) return;
      const limits = Object.fromEntries(changed.map(({ name }) => [name, typed(name) || null]));
      await api.post("/admin/v1/quotas", { body: { entity, limits } });
      const saved = `Saved the quotas of ${entityText(entity)}`;
      if (!isStored && entity.user && (await lacksPassword(entity.user))) {
        const advice = "Check the spelling, unless this user logs in with a certificate or a token.";
        toast(`${saved}, but no SCRAM user has that name. ${advice}`, "warn");
      } else toast(saved);
    },
  });
}

/**
 * Whether the cluster has SCRAM users, and none with this name. False if they cannot be listed.
 * @param {string} user
 */
async function lacksPassword(user) {
  const accounts = mayOnCluster("DESCRIBE") ? await loadAccounts().catch(() => []) : [];
  const names = accounts.filter(({ mechanisms }) => mechanisms.length > 0).map(({ name }) => name);
  return names.length > 0 && !names.includes(user);
}

/** @param {EntityQuotas} quotas */
export function removeQuotas({ entity, limits }) {
  const names = Object.keys(limits);
  const body = { entity, limits: Object.fromEntries(names.map((name) => [name, null])) };
  return confirmDestructive({
    title: `Remove the quotas of ${entityText(entity)}?`,
    loses: `This removes ${names.join(", ")}. The clients then have a less specific quota, or no limit.`,
    action: "Remove quotas",
    onConfirm: () => api.post("/admin/v1/quotas", { body }),
  });
}
