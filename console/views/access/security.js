// How far each node is secured, and which clients would fail if it enforced logins and ACLs.

import { api } from "../../lib/api.js";
import { html, nothing } from "../../lib/html.js";
import { notice, pageHeader, panel, show, status, table } from "../../lib/ui.js";
import { setupGuide } from "./setup.js";

/** @typedef {import("../../lib/api.js").Schema<"NodeSecurity">} NodeSecurity */
/** @typedef {import("../../lib/api.js").Schema<"SecurityStatus">} SecurityStatus */
/** @typedef {NodeSecurity & { id: string }} SecuredNode */

/** @type {Record<string, import("../../lib/ui.js").Content>} */
const MODES = {
  off: status("Off"),
  none: status("Off"),
  accept: status("Accepts TLS", "warn"),
  send: status("Sends TLS", "warn"),
  optional: status("Optional", "warn"),
  log: status("Logged only", "warn"),
  require: status("Required", "ok"),
  required: status("Required", "ok"),
  enforce: status("Enforced", "ok"),
};

const mode = (/** @type {string} */ name) => MODES[name] ?? name;

/** @type {import("../../lib/ui.js").Column<SecuredNode>[]} */
const COLUMNS = [
  { label: "Node", cell: (node) => node.id },
  { label: "Peer TLS", cell: (node) => mode(node.peer_security) },
  { label: "HTTP login", cell: (node) => mode(node.http_authentication) },
  { label: "ACLs", cell: (node) => mode(node.authorizer) },
];

/** @type {import("../../lib/page.js").View} */
export default function security(page) {
  const state = page.load((signal) => api.get("/admin/v1/security", { signal }), { every: 10_000 });
  return () => [pageHeader({ title: "Security" }), show(state, report)];
}

/** @param {SecurityStatus} state */
function report({ nodes: byId, unchecked_nodes }) {
  const nodes = Object.entries(byId).map(([id, node]) => ({ id, ...node }));
  const isOpen = nodes.some((node) => node.authorizer !== "enforce" && node.http_authentication !== "required");
  const hasAcls = nodes.some((node) => node.authorizer !== "off");
  return [
    isOpen ? notice("warn", "Anyone who reaches this cluster's ports has full access.") : nothing,
    unchecked_nodes.length > 0 ? notice("warn", `No status from these nodes: ${unchecked_nodes.join(", ")}.`) : nothing,
    table({ label: "Nodes", rows: nodes, columns: COLUMNS, key: (node) => node.id }),
    hasAcls
      ? panel(
          { title: "Recent denials", description: "What the ACLs denied, or would deny." },
          findings(nodes, "denials"),
        )
      : setupGuide(),
    panel(
      { title: "Anonymous clients", description: "They fail once a login is required." },
      findings(nodes, "anonymous_clients"),
    ),
  ];
}

/**
 * @param {SecuredNode[]} nodes
 * @param {"denials" | "anonymous_clients"} kind
 */
function findings(nodes, kind) {
  const lines = nodes.flatMap((node) => node[kind].map((text) => `node ${node.id}: ${text}`));
  if (lines.length === 0) return html`<p class="muted">None in the last ten minutes.</p>`;
  return html`<pre class="code" tabindex="0">${lines.join("\n")}</pre>`;
}
