// The dialogs that add and delete ACLs.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, keyed, nothing, stylesheet } from "../../lib/html.js";
import { session } from "../../lib/session.js";
import { checkbox, confirmDestructive, dialog, field, notice, segmented, toast } from "../../lib/ui.js";
import { labelled, OPERATIONS, principalOf, resourceText } from "./acl-terms.js";
import { loadUsers } from "./users.js";

/** @typedef {import("../../lib/api.js").Schema<"AclBinding">} AclBinding */
/**
 * ACLs that differ only in their operation.
 * @typedef {Omit<AclBinding, "operation"> & { operations: string[] }} Rule
 */

await stylesheet(new URL("./acl-changes.css", import.meta.url));

/** What the usual kinds of client need. Read and Write imply Describe. */
const ROLES = new Map([
  ["Consumer", { operation: "READ", required: ["TOPIC", "GROUP"], optional: [] }],
  ["Producer", { operation: "WRITE", required: ["TOPIC"], optional: ["TRANSACTIONAL_ID"] }],
]);
const PATTERNS = [
  ["LITERAL", "Exact name"],
  ["PREFIXED", "Prefix"],
];

/** @param {string} principal The initial value. */
export async function addAcls(principal) {
  const suggestions = (await loadUsers()).map((user) => `User:${user.name}`);
  const choice = { role: "Consumer", type: "TOPIC" };

  function grantFields() {
    const role = ROLES.get(choice.role);
    if (role) {
      return html`${role.required.map((type) => patternFields(type, true))}
        ${role.optional.map((type) => patternFields(type, false))}
        <p class="muted small">Allows ${format.words(role.operation)} and Describe on each.</p>`;
    }
    const onInput = (/** @type {string} */ type) => Object.assign(choice, { type });
    return html`<div class="fields">
        ${field({
          label: "Resource type",
          name: "type",
          value: choice.type,
          options: labelled(OPERATIONS.keys()),
          onInput,
        })}
        ${field({ label: "Permission", name: "permission", value: "ALLOW", options: labelled(["ALLOW", "DENY"]) })}
      </div>
      ${choice.type === "CLUSTER" ? nothing : patternFields(choice.type, true)}
      ${keyed(choice.type, operationChoices(["ALL", ...(OPERATIONS.get(choice.type) ?? [])], false))}`;
  }

  await dialog({
    title: "Add ACLs",
    submit: "Add",
    body: () => html`<div class="fields">
        ${field({
          label: "Principal",
          name: "principal",
          value: principal,
          suggestions,
          required: true,
          hint: "User:* is every user, and Group:NAME the members of a group.",
        })}
        ${field({ label: "Host", name: "host", value: "*", required: true, hint: "An address, a CIDR range or *." })}
      </div>
      <div class="row">
        ${segmented({
          label: "Role",
          value: choice.role,
          options: [...ROLES.keys(), "Custom"],
          onChange: (role) => Object.assign(choice, { role }),
        })}
      </div>
      ${keyed(choice.role, grantFields())}`,
    onSubmit(form) {
      const role = ROLES.get(choice.role);
      if (!role) return create([ruleOf(form, choice.type, chosenOperations(form))]);
      const types = [...role.required, ...role.optional.filter((type) => form.text(type))];
      return create(types.map((type) => ruleOf(form, type, [role.operation])));
    },
  });
}

/**
 * @param {string} type
 * @param {boolean} required
 */
function patternFields(type, required) {
  const label = format.words(type);
  return html`<div class="fields">
    ${field({ label, name: type, required, placeholder: required ? "A name, or * for all" : "Optional" })}
    ${field({ label: `${label} pattern`, name: `${type}.pattern`, value: "LITERAL", options: PATTERNS })}
  </div>`;
}

/**
 * @param {string[]} operations
 * @param {boolean} checked
 */
function operationChoices(operations, checked) {
  return html`<fieldset class="operation-choices">
    <legend>Operations</legend>
    ${operations.map((value) => checkbox({ label: format.words(value), name: "operation", value, checked }))}
  </fieldset>`;
}

/** @param {import("../../lib/ui.js").Form} form */
function chosenOperations(form) {
  if (!form.has("operation")) throw new Error("Choose at least one operation.");
  return form.all("operation");
}

/**
 * @param {import("../../lib/ui.js").Form} form
 * @param {string} resource_type
 * @param {string[]} operations
 * @returns {Rule}
 */
function ruleOf(form, resource_type, operations) {
  const resource_name = resource_type === "CLUSTER" ? "kafka-cluster" : form.text(resource_type).trim();
  // Kafka would accept "orders*" and match nothing with it.
  if (/.\*$/.test(resource_name)) throw new Error("A * works only by itself. Remove it, and choose Prefix.");
  return {
    principal: principalOf(form.text("principal")),
    host: form.text("host").trim(),
    permission: form.text("permission") || "ALLOW",
    pattern_type: (resource_name !== "*" && form.text(`${resource_type}.pattern`)) || "LITERAL",
    resource_type,
    resource_name,
    operations,
  };
}

/** @param {Rule[]} rules */
function create(rules) {
  const data = rules.flatMap(({ operations, ...rule }) => operations.map((operation) => ({ ...rule, operation })));
  async function apply() {
    await api.post("/v3/clusters/{cluster_id}/acls:batch", { body: { data } });
    toast(`Added ${format.plural(data.length, "ACL")}`);
  }
  const denial = rules.find((rule) => rule.permission === "DENY");
  if (!denial) return apply();
  return confirmDestructive({
    title: `Deny access to ${denial.principal}?`,
    loses: html`${resourceText(denial)}: this denies ${denial.operations.map(format.words).join(", ")} at once, whatever
      other ACLs allow. ${lockOutWarning(denial)}`,
    action: "Deny",
    onConfirm: apply,
  });
}

/** @param {Rule} rule */
function lockOutWarning({ principal }) {
  const groups = session.groups.flatMap((name) => [`Group:${name}`, "Group:*"]);
  const isOwn = [session.principal, "User:*", ...groups].includes(principal);
  return isOwn ? html`<strong>This applies to you, and can lock you out.</strong>` : nothing;
}

/** @param {Rule} rule */
export function deleteAcls(rule) {
  const { operations, ...filter } = rule;
  const effect =
    rule.permission === "DENY"
      ? "regains these operations if another ACL allows them."
      : html`loses these operations at once, unless another ACL allows them. ${lockOutWarning(rule)}`;
  return dialog({
    title: "Delete ACLs?",
    submit: "Delete",
    danger: true,
    body: () => [
      notice("bad", html`${resourceText(rule)}: ${rule.principal} ${effect}`),
      operationChoices(operations, true),
    ],
    async onSubmit(form) {
      let count = 0;
      for (const operation of chosenOperations(form)) {
        const deleted = await api.delete("/v3/clusters/{cluster_id}/acls", { query: { ...filter, operation } });
        count += deleted.data.length;
      }
      toast(`Deleted ${format.plural(count, "ACL")}`);
    },
  });
}
