// Changes a subject's compatibility level, removes its alias, and deletes versions.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { href, navigate } from "../../lib/router.js";
import { confirmDestructive, dialog, field, toast } from "../../lib/ui.js";
import { contextOf } from "./parts.js";

/** @type {Record<string, string>} */
const LEVELS = {
  BACKWARD: "A new version reads the records of the previous one. Upgrade consumers first.",
  BACKWARD_TRANSITIVE: "A new version reads the records of all earlier ones. Upgrade consumers first.",
  FORWARD: "The previous version reads the records of a new one. Upgrade producers first.",
  FORWARD_TRANSITIVE: "All earlier versions read the records of a new one. Upgrade producers first.",
  FULL: "A new version and the previous one read each other's records.",
  FULL_TRANSITIVE: "A new version and all earlier ones read each other's records.",
  NONE: "Nothing is checked, so a new version can break consumers.",
};

/**
 * @param {string} subject
 * @param {string} current A level, or "DEFAULT" if the subject inherits it.
 */
export async function setLevel(subject, current) {
  const path = { subject: contextOf(subject) || ":.:" };
  const inherited = (await api.get("/config/{subject}", { path, query: { defaultToGlobal: true } })).compatibilityLevel;
  let compatibility = current;
  const levels = Object.keys(LEVELS).map((level) => [level, format.words(level)]);
  const options = [["DEFAULT", `Registry default (${format.words(inherited)})`], ...levels];
  const hint = () => LEVELS[compatibility === "DEFAULT" ? (inherited ?? "") : compatibility];
  const onInput = (/** @type {string} */ level) => {
    compatibility = level;
  };
  return dialog({
    title: "Set compatibility",
    body: () => field({ label: "Level", name: "level", value: current, options, hint: hint(), onInput }),
    submit: "Save",
    onSubmit: () => api.put("/config/{subject}", { path: { subject }, body: { compatibility } }),
  });
}

/**
 * @param {string} subject
 * @param {string} target
 */
export function removeAlias(subject, target) {
  return confirmDestructive({
    title: "Remove alias",
    loses: `Producers that use ${subject} will no longer find the versions of ${target}. No version is deleted.`,
    action: "Remove",
    async onConfirm() {
      await api.put("/config/{subject}", { path: { subject }, body: { alias: "" } });
      toast(`Removed the alias of ${subject}`);
      navigate(href(["schemas"]));
    },
  });
}

/**
 * Deletes one version, or all. Only what is soft-deleted can be deleted permanently.
 * @param {{ subject: string, version?: number, permanent: boolean }} target
 */
export async function deleteVersions({ subject, version, permanent }) {
  const preview = await checkedPreviewOf({ action: "delete_schemas", schemas: { subject, version, permanent } });
  const name = version === undefined ? `all versions of ${subject}` : `version ${version} of ${subject}`;
  return confirmDestructive({
    title: version === undefined ? "Delete subject" : "Delete version",
    loses: consequences(preview),
    action: permanent ? "Delete permanently" : "Delete",
    typeName: permanent ? subject : "",
    async onConfirm() {
      const query = { permanent };
      if (version === undefined) await api.delete("/subjects/{subject}", { path: { subject }, query });
      else
        await api.delete("/subjects/{subject}/versions/{version}", { path: { subject, version: `${version}` }, query });
      toast(`Deleted ${name}`);
      navigate(href(version === undefined ? ["schemas"] : ["schemas", subject]));
    },
  });
}
