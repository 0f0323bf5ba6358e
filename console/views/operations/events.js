// The cluster's event log, with filters and pages.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { hrefWith } from "../../lib/router.js";
import { empty, pageHeader, panel, searchBox, select, show } from "../../lib/ui.js";
import { FAILURES, timeline, WARNINGS } from "./timeline.js";

const PAGE_SIZE = 50;

/** The link's `kind` is one of these groups, or a list of the API's own kinds. */
const GROUPS = new Map([
  ["problems", [...FAILURES, ...WARNINGS].join()],
  ["brokers", "broker_registered,broker_fenced,broker_unfenced,broker_shutting_down,broker_unregistered"],
  ["leaders", "leader_elected,leader_lost,leader_renewed,leader_recovered,unclean_leader_elected"],
  ["replication", "isr_shrunk,isr_grown,eligible_changed,assignment_changed"],
  ["disks", "disk_low,disk_full,disk_stalled,disk_in_order,directories_changed"],
  ["quorum", "cluster_formed,controller_activated,deposed,voter_added,voter_removed"],
  ["topics", "topics_created,topics_deleted,partitions_added"],
  ["configs", "configs_changed,feature_changed"],
  ["mirrors", "mirror_changed"],
  ["security", "security_changed"],
]);

/** @type {import("../../lib/page.js").View} */
export default function events(page) {
  const browser = eventBrowser(page);
  return () => [pageHeader({ title: "Events", description: "What changed in the cluster, and why." }), browser()];
}

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {number} [onlyBroker]
 */
export function eventBrowser(page, onlyBroker) {
  const number = (/** @type {string} */ name) => (page.query(name) ? Number(page.query(name)) : null);
  const query = () => ({
    kind: GROUPS.get(page.query("kind")) ?? page.query("kind"),
    broker: onlyBroker ?? number("broker"),
    topic: page.query("topic"),
    before: number("before"),
    // The additional event shows whether there is an older page.
    limit: PAGE_SIZE + 1,
  });
  const log = page.load((signal) => api.get("/admin/v1/events", { query: query(), signal }), {
    key: query,
    every: 3000,
  });
  const live = onlyBroker === undefined ? page.load((signal) => api.get("/admin/v1/live", { signal })) : undefined;
  const nodeIds = () => live?.data?.nodes.map((node) => `${node.node_id}`) ?? [];
  const setter = (/** @type {string} */ name) => (/** @type {string} */ value) =>
    page.setQuery({ [name]: value.trim(), before: null });

  /**
   * A select that also offers the link's value, such as a broker that has left.
   * @param {string} name
   * @param {Iterable<string>} values
   * @param {(value: string) => string} label
   */
  function filter(name, values, label) {
    const value = page.query(name);
    const options = [...new Set(["", ...values, value])].map((each) => [each, each ? label(each) : `All ${name}s`]);
    return select({ label: format.words(name), value, options, onChange: setter(name) });
  }

  /** @param {import("../../lib/api.js").Schema<"EventPage">} data */
  function results({ events }) {
    const shown = events.slice(-PAGE_SIZE);
    const older = html`<a class="button" href=${hrefWith({ before: shown[0]?.number })}>Older events</a>`;
    const none = empty({ title: "No event matches", icon: "event", text: "The cluster keeps only its recent events." });
    return html`${shown.length > 0 ? panel({}, timeline(shown)) : none}
      <div class="row">
        ${page.query("before") && html`<a class="button" href=${hrefWith({ before: null })}>Newest events</a>`}
        ${events.length > PAGE_SIZE ? older : nothing}
      </div>`;
  }

  return () => html`<div class="toolbar">
      ${searchBox({ label: "Exact topic name", value: page.query("topic"), onInput: setter("topic") })}
      ${filter("kind", GROUPS.keys(), format.words)}
      ${live ? filter("broker", nodeIds(), (id) => `Broker ${id}`) : nothing}
    </div>
    ${show(log, results)}`;
}
