// The dialog that tests a schema against its subject, and registers it.

import { api, toJson } from "../../lib/api.js";
import { drawNow, html, nothing, repeat } from "../../lib/html.js";
import { href, navigate } from "../../lib/router.js";
import { messageOf } from "../../lib/ui/toast.js";
import { button, dialog, field, notice, toast } from "../../lib/ui.js";
import { prettyJson } from "../records/json.js";
import { TYPES } from "./parts.js";

/**
 * @param {AbortSignal} signal
 * @param {() => string | false} denied Why the user can only test.
 * @param {import("../../lib/api.js").Schema<"SchemaBody">} [base] The version to start from.
 */
export function registerSchema(signal, denied, base) {
  const draft = {
    subject: base?.subject ?? "",
    type: base?.schemaType ?? "AVRO",
    text: prettyJson(base?.schema ?? ""),
  };
  const references = (base?.references ?? []).map((used) => ({ ...used, version: String(used.version) }));
  /** @type {{ request: string, result: unknown } | undefined} Shown until the draft changes. */
  let tested;

  const request = () => ({
    path: { subject: draft.subject.trim() },
    body: {
      schemaType: draft.type,
      schema: draft.text,
      references: references.map((used) => ({ ...used, version: Number(used.version || -1) })),
    },
  });

  async function test() {
    const sent = request();
    const result = await api
      .post("/compatibility/subjects/{subject}/versions", { ...sent, query: { verbose: true } })
      .then(({ is_compatible, messages }) =>
        is_compatible
          ? notice("ok", "Compatible.")
          : notice("bad", html`<b>Not compatible.</b> ${messages?.map((message) => html`<p>${message}</p>`)}`),
      )
      .catch((error) => notice("bad", messageOf(error)));
    tested = { request: toJson(sent), result };
    drawNow();
    document.querySelector("dialog [role=status]")?.scrollIntoView({ block: "nearest" });
  }

  /** @param {(typeof references)[number]} used */
  function drawReference(used) {
    const onClick = () => references.splice(references.indexOf(used), 1);
    return html`<div class="fields">
        ${field({ label: "Reference name", required: true, mono: true, ...bind(used, "name") })}
        ${field({ label: "Referenced subject", required: true, mono: true, ...bind(used, "subject") })}
        ${field({ label: "Referenced version", type: "number", min: 1, placeholder: "Latest", ...bind(used, "version") })}
      </div>
      <div>${button({ label: "Remove reference", icon: "close", kind: "quiet", small: true, onClick })}</div>`;
  }

  const addReference = () => references.push({ name: "", subject: "", version: "" });
  const hint = "Serializers use TOPIC-value or TOPIC-key by default.";
  return dialog({
    title: base ? "Test or register a version" : "Register a schema",
    wide: true,
    signal,
    body: () => html`
      ${denied() ? notice("info", `${denied()}. You can still test a schema.`) : nothing}
      <div class="fields">
        ${field({ label: "Subject", required: true, mono: true, disabled: Boolean(base), hint, ...bind(draft, "subject") })}
        ${field({ label: "Type", options: Object.entries(TYPES), ...bind(draft, "type") })}
      </div>
      ${field({ label: "Schema", type: "textarea", rows: 12, required: true, mono: true, ...bind(draft, "text") })}
      ${repeat(references, (used) => used, drawReference)}
      <div class="row">
        ${button({ label: "Add reference", icon: "plus", onClick: addReference })}
        ${button({ label: "Test compatibility", disabled: !draft.subject.trim() || !draft.text, onClick: test })}
      </div>
      <div role="status">${tested && tested.request === toJson(request()) ? tested.result : nothing}</div>`,
    submit: "Register",
    canSubmit: () => !denied(),
    async onSubmit() {
      const sent = request();
      // An alias must not send the version to a subject that the dialog does not show.
      const query = { expectedSubject: sent.path.subject };
      const { id, version } = await api.post("/subjects/{subject}/versions", { ...sent, query });
      toast(`Registered with id ${id}`);
      navigate(href(["schemas", sent.path.subject], { version }));
    },
  });
}

/**
 * Makes a field edit one property of `owner`.
 * @param {Record<string, string>} owner
 * @param {string} name
 */
function bind(owner, name) {
  return { name, value: owner[name], onInput: (/** @type {string} */ text) => Object.assign(owner, { [name]: text }) };
}
