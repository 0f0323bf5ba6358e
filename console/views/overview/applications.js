// The clients and groups that the cluster's health names, with links to their screens.

import * as format from "../../lib/format.js";
import { href } from "../../lib/router.js";

/** @typedef {import("../../lib/api.js").Schema<"NodeFinding">} NodeFinding */
/** @typedef {{ title: string, link: string, linkText: string }} Named */
/** @typedef {Named & { detail: string, isNotice: boolean }} Application */

/** @type {Record<string, (finding: NodeFinding) => Named>} By the finding's code. */
const NAMES = {
  client_unbatched: (finding) => client(finding, "does not batch its records"),
  client_producer_churn: (finding) => client(finding, "keeps creating producers"),
  client_logins_fail: (finding) => client(finding, "cannot log in"),
  client_version_unsupported: (finding) => client(finding, "uses an unsupported version"),
  retention_held: (finding) => group(finding, "holds back the retention of"),
  retention_hold_overridden: (finding) => group(finding, "has lost unread records of"),
};

/**
 * Several brokers can report the same application, which is listed once.
 * @param {NodeFinding[]} findings
 * @returns {Application[]}
 */
export function applicationsIn(findings) {
  const all = findings
    .filter(({ code }) => Object.hasOwn(NAMES, code))
    .map((finding) => ({
      ...NAMES[finding.code](finding),
      detail: `${format.sentence(finding.cause)}. ${format.sentence(finding.remedy)}.`,
      isNotice: finding.severity === "notice",
    }));
  const distinct = new Map(all.map((found) => [found.title, found]));
  return [...distinct.values()].sort((a, b) => Number(a.isNotice) - Number(b.isNotice));
}

/**
 * @param {NodeFinding} finding
 * @param {string} predicate
 */
function client({ client_id }, predicate) {
  return {
    title: `${client_id ? `Client ${client_id}` : "A client"} ${predicate}`,
    // A `*` stands for the varying part of several ids.
    link: href(["clients"], { search: client_id?.split("*")[0] ?? "" }),
    linkText: "Clients",
  };
}

/**
 * @param {NodeFinding} finding
 * @param {string} predicate
 */
function group({ group: name, topic }, predicate) {
  return {
    title: `${name ? `Group ${name}` : "A group"} ${predicate} ${topic ?? "a topic"}`,
    link: href(name ? ["groups", name] : ["groups"]),
    linkText: "Group",
  };
}
