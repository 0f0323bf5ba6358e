// What the access screens show on a cluster without security.

import { ApiError } from "../../lib/api.js";
import { html } from "../../lib/html.js";
import { empty, facts, panel } from "../../lib/ui.js";

export function setupGuide() {
  const code = (/** @type {string[]} */ ...lines) => lines.map((line) => html`<p><code>${line}</code></p>`);
  return panel(
    { title: "Turn security on", description: "One command sets up TLS, logins, ACLs and the audit log." },
    facts([
      ["To try it", code("make cluster SECURE=1")],
      [
        "A new cluster",
        code(
          "rookery security init /etc/rookery/secrets --host n1 --host n2 --host n3",
          "rookery server --config /etc/rookery/secrets/server.properties …",
        ),
      ],
      ["A running cluster", html`Follow the rolling restarts in <code>docs/secure/security.md</code>.`],
    ]),
  );
}

/**
 * Replaces an ACL screen if `error` says that there is no authorizer.
 * @param {Error | undefined} error
 */
export function withoutAuthorizer(error) {
  if (!(error instanceof ApiError && error.kafkaError === "SECURITY_DISABLED")) return undefined;
  const text = html`Every client may do everything, because <code>authorizer.class.name</code> is not set.`;
  return [empty({ title: "ACLs are off", icon: "shield", text }), setupGuide()];
}
