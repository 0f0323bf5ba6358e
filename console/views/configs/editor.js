// The configs of a topic, a group, a broker or the cluster, with overrides apart from defaults.

import { html, nothing, stylesheet } from "../../lib/html.js";
import { button, checkbox, panel, searchBox, show } from "../../lib/ui.js";
import { editConfig, resetConfig } from "./changes.js";
import { configStore } from "./store.js";
import { documentation, fallbackOf, valueText } from "./text.js";

/** @typedef {import("../../lib/api.js").Schema<"ConfigData">} ConfigData */

await stylesheet(new URL("./editor.css", import.meta.url));

/** @type {Record<string, string>} */
const INHERITED = {
  DYNAMIC_BROKER_CONFIG: "Set for the broker",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "Set for the cluster",
  STATIC_BROKER_CONFIG: "Set at startup",
};

/** The configs that users look for most. They come first. */
const COMMON = /^(log\.)?(cleanup\.policy|retention\.(ms|bytes)|min\.insync\.replicas|max\.message\.bytes|durability)$/;

/**
 * Loads the configs and returns the function that draws them.
 * @param {import("../../lib/page.js").Page} page
 * @param {import("./store.js").Owner} owner
 * @param {() => boolean} mayAlter
 * @param {(config: ConfigData) => boolean} [applies] Whether a config can affect this owner.
 */
export function configEditor(page, owner, mayAlter, applies = () => true) {
  const store = configStore(owner);
  const configs = page.load(store.list, { every: 30_000 });
  const isOverride = (/** @type {ConfigData} */ config) => config.source === store.source;
  const hasEffect = (/** @type {ConfigData} */ config) =>
    applies(config) && !config.documentation?.startsWith("No effect");

  /** @param {ConfigData} config */
  function actions(config) {
    if (!mayAlter() || config.is_read_only || config.is_internal) return nothing;
    const style = /** @type {const} */ ({ kind: "quiet", small: true, iconOnly: true });
    const reset = () => resetConfig(store, config);
    return [
      isOverride(config)
        ? button({ ...style, label: `Reset ${config.name}`, icon: "refresh", onClick: reset })
        : nothing,
      button({ ...style, label: `Edit ${config.name}`, icon: "edit", onClick: () => editConfig(store, config) }),
    ];
  }

  /** @param {ConfigData} config */
  function row(config) {
    const fallback = fallbackOf(config);
    const note = isOverride(config) ? fallback && html`Default ${valueText(fallback)}` : INHERITED[config.source];
    return html`<li>
      <div><span class="mono">${config.name}</span> <p class="muted small">${documentation(config)}</p></div>
      <div>${valueText(config)} <p class="muted small">${note}</p></div>
      <div>${actions(config)}</div>
    </li>`;
  }

  /**
   * @param {string} title
   * @param {ConfigData[]} rows
   */
  function section(title, rows) {
    const none = html`<li class="muted">${page.query("config") ? "No config matches." : "None."}</li>`;
    const list = html`<ul class="config-list" aria-label=${title}>${rows.length > 0 ? rows.map(row) : none}</ul>`;
    return panel({ title, flush: true }, list);
  }

  /** @param {{ data: ConfigData[] }} all */
  function sections({ data }) {
    const search = page.query("config").trim().toLowerCase();
    const matching = data.filter((config) => config.name.includes(search));
    matching.sort((a, b) => Number(COMMON.test(b.name)) - Number(COMMON.test(a.name)));
    const isRelevant = (/** @type {ConfigData} */ config) =>
      !config.is_internal && (page.query("unused") || config.name === search || hasEffect(config));
    const inherited = matching.filter((config) => !isOverride(config) && isRelevant(config));
    const dynamic = inherited.filter((config) => !config.is_read_only);
    const fixed = inherited.filter((config) => config.is_read_only);
    return [
      section("Overrides", matching.filter(isOverride)),
      section("Defaults", dynamic),
      fixed.length > 0 ? section("topic" in owner ? "Fixed" : "Fixed until a restart", fixed) : nothing,
    ];
  }

  return () => html`
    <div class="toolbar">
      ${searchBox({
        label: "Filter configs",
        value: page.query("config"),
        onInput: (config) => page.setQuery({ config }),
      })}
      ${checkbox({
        label: "Show Kafka configs that have no effect",
        checked: Boolean(page.query("unused")),
        onChange: (unused) => page.setQuery({ unused }),
      })}
    </div>
    ${show(configs, sections)}`;
}
