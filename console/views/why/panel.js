// Explains the subject that the link's `why` parameter names (lib/why.js), and keeps it current.

import { ApiError, api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing, stylesheet } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnCluster } from "../../lib/session.js";
import { unquote } from "../../lib/shell-word.js";
import { notice, show, withCode } from "../../lib/ui.js";
import { labelled, whyLink } from "../../lib/why.js";

await stylesheet(new URL("./why.css", import.meta.url));

/** @import { Schema } from "../../lib/api.js" */
/** @import { Content } from "../../lib/ui.js" */

const TOPICS_MAX = 20;

/** @type {import("../../lib/page.js").View} */
export default function why(page) {
  const [kind, ...rest] = page.query("why").split("/");
  const name = rest.join("/");
  if (kind === "health") {
    const check = page.load((signal) => loadCheck(name, signal), { every: 10_000 });
    return () => show(check, healthCheck);
  }
  const link = href(kind === "partitions" ? ["topics", rest[0]] : [kind, name]);
  const found = page.load((signal) => loadWhy(kind, name, signal), { every: 3000 });
  return () => show(found, (data) => explanation(data, link));
}

/**
 * @param {string} kind
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function loadWhy(kind, name, signal) {
  switch (kind) {
    case "brokers":
      return api.get("/admin/v1/why/brokers/{broker}", { path: { broker: Number(name) }, signal });
    case "groups":
      return api.get("/admin/v1/why/groups/{group}", { path: { group: name }, signal });
    case "mirrors":
      return api.get("/admin/v1/why/mirrors/{mirror}", { path: { mirror: name }, signal });
    case "balancer":
      return api.get("/admin/v1/why/balancer", { signal });
    case "tiering":
      return api.get("/admin/v1/why/tiering", { signal });
    case "partitions": {
      const [topic, partition] = name.split("/");
      const path = { topic, partition: Number(partition) };
      return api.get("/admin/v1/why/partitions/{topic}/{partition}", { path, signal });
    }
    default:
      throw new ApiError(404, "The link names no broker, partition or group.");
  }
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function loadCheck(name, signal) {
  const { checks } = await api.get("/admin/v1/health", { signal });
  const check = checks.find((check) => check.name === name);
  if (!check) throw new ApiError(404, "The node did not run this health check.");
  return check;
}

/**
 * @param {Schema<"Why">} why
 * @param {string} link The subject's own screen.
 */
function explanation(why, link) {
  const { subject, healthy, summary, because, context = [], waiting_for, what_to_do, last_event, node_id } = why;
  const last = last_event && [{ time: last_event.time, event: last_event.number, text: last_event.what }];
  return html`<h3 class="why-subject"><a href=${link}>${format.sentence(subject)}</a></h3>
    ${notice(healthy ? "ok" : "warn", prose(summary))}
    ${section(healthy ? "Details" : "Causes", because.length && chain(because))}
    ${section("Last event", !because.length && last && chain(last))}
    ${section("Waiting for", prose(waiting_for))}
    ${section("What to do", prose(what_to_do))}
    ${section("Context", context.length && chain(context))}
    <small>As node ${node_id} sees it now. Times within sentences are in UTC.</small>`;
}

/** @param {Schema<"HealthCheck">} check */
function healthCheck({ name, status, found, repair, topics }) {
  const links = topics.slice(0, TOPICS_MAX).map((t) => html`<a class="truncate" href=${href(["topics", t])}>${t}</a>`);
  const more = topics.length > TOPICS_MAX ? "and more" : nothing;
  return html`<h3 class="why-subject">Health check: ${name}</h3>
    ${notice(status === "healthy" ? "ok" : "warn", prose(found))}
    ${section("What to do", remedy(repair))}
    ${section("Affected topics", links.length && html`<div class="row">${links} ${more}</div>`)}`;
}

/** @param {string | null} [repair] A `rookery why` command becomes a link. */
function remedy(repair) {
  const [, kind, word = ""] = repair?.match(/^`rookery why (queue|mirror) (?:-- )?([^`]+)`$/) ?? [];
  const name = unquote(word);
  if (kind === "queue") return whyLink({ group: name }, `See why ${name} is stalled`);
  if (kind === "mirror") return whyLink({ mirror: name }, `See why ${name} needs attention`);
  return prose(repair);
}

/** @param {Schema<"Reason">[]} reasons */
function chain(reasons) {
  const steps = reasons.map(({ time, event, text }) => {
    const clock = time ? format.clock(time) : "now";
    const link =
      (event ?? null) !== null && mayOnCluster("DESCRIBE") && href(["events"], { before: BigInt(event ?? 0) + 1n });
    return html`<li>
      <span class="mono muted" title=${time ? format.dateTime(time) : nothing}>${link ? html`<a href=${link}>${clock}</a>` : clock}</span>
      ${prose(text)}
    </li>`;
  });
  return html`<ol class="why-chain">${steps}</ol>`;
}

/**
 * @param {string} title
 * @param {Content} content
 */
function section(title, content) {
  return content ? html`<div class="why-section"><h4>${title}</h4>${content}</div>` : nothing;
}

/**
 * A sentence of the server, which puts commands in backticks.
 * @param {string | null | undefined} text
 */
function prose(text) {
  return text && html`<p class="why-text">${withCode(labelled(text))}</p>`;
}
