// Components that only show something: page structure, figures and labels.

import * as format from "../format.js";
import { html, nothing } from "../html.js";
import { parseHref } from "../router.js";
import { icon } from "./icons.js";

/** @import { Content, IconName, Tone } from "../ui.js" */

/**
 * The screen's heading, which also becomes the title of the browser tab.
 * @param {object} header
 * @param {string} header.title
 * @param {{ label: string, href: string }[]} [header.crumbs]
 * @param {Content} [header.badges]
 * @param {Content} [header.description]
 * @param {Content} [header.actions]
 */
export function pageHeader({ title, crumbs = [], badges, description, actions }) {
  return html`<header class="page-header">
    <div class="page-title">
      ${crumbs.map((crumb) => html`<span class="crumb"><a href=${crumb.href}>${crumb.label}</a></span>`)}
      <h1>${title}</h1>
      ${badges}
    </div>
    ${actions ? html`<div class="row">${actions}</div>` : nothing}
    ${description ? html`<p class="muted">${description}</p>` : nothing}
  </header>`;
}

/** @param {{ label: string, href: string, count?: format.Quantity, current?: boolean }[]} links */
export function tabs(links) {
  return html`<nav class="tabs" aria-label="Sections">
    ${links.map(({ label, href, count = null, current = parseHref(href).path === parseHref().path }) => {
      const counter = count === null ? nothing : html`<span class="tab-count">${format.compact(count)}</span>`;
      return html`<a href=${href} aria-current=${current ? "page" : nothing}>${label} ${counter}</a>`;
    })}
  </nav>`;
}

/**
 * `flush` removes the padding, for a table.
 * @param {{ title?: Content, description?: Content, actions?: Content, flush?: boolean }} options
 * @param {Content} content
 */
export function panel({ title, description, actions, flush }, content) {
  const header = html`<header>
    <div><h2>${title}</h2>${description ? html`<p class="muted">${description}</p>` : nothing}</div>
    <div class="row">${actions}</div>
  </header>`;
  return html`<section class="panel">
    ${title ? header : nothing}
    <div class=${flush ? "flush" : "stack"}>${content}</div>
  </section>`;
}

/** @param {{ label: string, value: Content, hint?: Content, tone?: Tone, href?: string }[]} figures */
export function stats(figures) {
  return html`<dl class="stats">
    ${figures.map(
      ({ label, value, hint, tone = "neutral", href }) => html`<div>
        <dt>${label}</dt>
        <dd class="stat-value text-${tone}">${href ? html`<a href=${href}>${value}</a>` : value}</dd>
        ${hint ? html`<dd class="muted small">${hint}</dd>` : nothing}
      </div>`,
    )}
  </dl>`;
}

/** @param {Content[][]} pairs Labels and their values. */
export function facts(pairs) {
  return html`<dl class="facts">${pairs.map(([label, value]) => html`<dt>${label}</dt><dd>${value}</dd>`)}</dl>`;
}

/**
 * @param {Content} text
 * @param {Tone} [tone]
 */
export function badge(text, tone = "neutral") {
  return html`<span class="badge" data-tone=${tone}>${text}</span>`;
}

/**
 * A dot and a word: quieter than a badge, for the rows of a table.
 * @param {Content} text
 * @param {Tone} [tone]
 */
export function status(text, tone = "neutral") {
  return html`<span class="status" data-tone=${tone}>${text}</span>`;
}

/** @param {{ value: number | bigint, max: number | bigint, label: string, tone?: Tone }} options */
export function meter({ value, max, label, tone }) {
  const percent = Math.min(Math.max((100 * Number(value)) / Number(max) || 0, 0), 100).toFixed(1);
  return html`<svg class="meter" data-tone=${tone ?? "accent"} role="meter" aria-label=${label}
    aria-valuenow=${percent}><rect width="${percent}%" height="100%"></rect></svg>`;
}

/** @type {Record<Tone, IconName>} */
const TONE_ICONS = { neutral: "info", info: "info", ok: "check", warn: "alert", bad: "alert" };

/**
 * @param {Tone} tone
 * @param {Content} content
 */
export function notice(tone, content) {
  return html`<div class="notice" data-tone=${tone}>${icon(TONE_ICONS[tone])}<div>${content}</div></div>`;
}

/**
 * A message of the server, with its `quoted` names and commands as code.
 * @param {string} text
 */
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** @param {format.Instant} instant */
export function time(instant) {
  return html`<span class="nowrap" title=${format.dateTime(instant)}>${format.ago(instant)}</span>`;
}
