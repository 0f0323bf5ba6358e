// The balancer's dry run. It is never polled, so the plan that is applied is the one on the screen.

import { ApiError, api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { button, dialog, empty, field, listState, notice, panel, show, table, toast } from "../../lib/ui.js";
import { loadPicture } from "./load-picture.js";
import { operatorButton, partitionColumn, partitionName, replicaList, transition } from "./parts.js";

/** @typedef {import("../../lib/api.js").Schema<"BalancerPlan">} BalancerPlan */
/** @typedef {{ if_joins: string, if_dies: string }} WhatIf */
/** @typedef {BalancerPlan & { whatIf: WhatIf, refusal?: string }} Plan */

/** Longer than the node waits for the controller. */
const PLAN_TIMEOUT_MS = 30_000;

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {() => boolean} isMoving
 */
export function balancerPlan(page, isMoving) {
  const list = listState(page);
  const whatIf = () => ({ if_joins: page.query("if_joins"), if_dies: page.query("if_dies") });
  // The planner does not see waiting moves, so its plan would balance the same load twice.
  const isDeferred = () => isMoving() && !assumption(whatIf());
  const dryRun = page.load(async (signal) => (isDeferred() ? null : fetchPlan(whatIf(), signal)), {
    key: () => [whatIf(), isDeferred()],
  });

  /** @param {Plan} plan */
  function overview(plan) {
    const isApplicable = plan.move_count > 0 && !assumption(plan.whatIf);
    const disabled = dryRun.loading || Boolean(plan.refusal);
    const applyButton = operatorButton({ label: "Apply plan", kind: "primary", disabled, onClick: () => apply(plan) });
    const refusal = plan.refusal && notice("warn", `${plan.refusal}. Nothing was moved: plan again.`);
    return html`<div class="toolbar">
        <div>
          <p class="plan-cost">${cost(plan)}</p>
          ${plan.bytes ? html`<p class="muted small">Includes what producers write during the moves.</p>` : nothing}
        </div>
        <span class="spacer"></span>
        ${isApplicable ? applyButton : nothing}
      </div>
      ${refusal && html`<div role="alert">${refusal}</div>`}
      ${plan.obstacles.map((obstacle) => notice("neutral", `Not solved: ${obstacle}.`))}
      ${loadPicture(plan.brokers, plan.whatIf.if_dies.match(/\d+/g)?.map(Number) ?? [])}`;
  }

  return () => {
    const assumed = assumption(whatIf());
    const header = {
      title: assumed ? `What if ${assumed}?` : "Plan",
      description: assumed
        ? "A simulation, which cannot be applied."
        : "The moves that would heal and balance the cluster now, as in mode full.",
      actions: [
        assumed &&
          button({
            label: "Back",
            icon: "left",
            onClick: () => page.setQuery({ if_joins: null, if_dies: null }),
          }),
        button({ label: "What if…", onClick: () => chooseWhatIf(page) }),
        button({ label: "Plan again", icon: "refresh", disabled: isDeferred(), onClick: dryRun.reload }),
      ],
    };
    const deferred = empty({ title: "The next plan follows the current moves", icon: "balance" });
    return [
      panel(
        header,
        show(dryRun, (plan) => (plan ? overview(plan) : deferred)),
      ),
      dryRun.data?.move_count ? plannedMoves(dryRun.data, list) : nothing,
    ];
  };
}

/**
 * @param {WhatIf} whatIf
 * @param {AbortSignal} signal
 * @returns {Promise<Plan>}
 */
async function fetchPlan(whatIf, signal) {
  return { ...(await api.get("/admin/v1/balancer/plan", { query: whatIf, signal, timeout: PLAN_TIMEOUT_MS })), whatIf };
}

/**
 * Such as "broker 4 joins rack east and broker 2 dies"; empty for the real cluster.
 * @param {WhatIf} whatIf
 */
function assumption({ if_joins, if_dies }) {
  const joins = if_joins.split(",").map((broker) => {
    const [id, rack] = broker.split(/:(.*)/);
    return id ? `broker ${id} joins${rack ? ` rack ${rack}` : ""}` : "";
  });
  const dies = if_dies.split(",").map((id) => id && `broker ${id} dies`);
  return new Intl.ListFormat("en").format([...joins, ...dies].filter(Boolean));
}

/** @param {Plan} plan */
function cost({ move_count, bytes, duration_ms }) {
  if (move_count === 0) return "No moves";
  const duration = duration_ms < 1000 ? "under a second" : `about ${format.duration(duration_ms)}`;
  const copying = bytes ? `${format.bytes(bytes)} to copy in ${duration}` : "no data to copy";
  return `${format.plural(move_count, "move")}, ${copying}`;
}

/**
 * @param {Plan} plan
 * @param {import("../../lib/ui/table.js").ListState} list
 */
function plannedMoves(plan, list) {
  const { rows, total } = list.apply(plan.moves, {
    text: (row) => `${partitionName(row)} ${row.reason}`,
    sort: { name: (row) => row.topic, bytes: (row) => row.bytes ?? 0 },
  });
  const moves = table({
    label: "Planned moves",
    list,
    rows,
    key: partitionName,
    columns: [
      { ...partitionColumn, sort: "name" },
      { label: "Replicas", cell: (row) => replicaList(row.from ?? [], row.to) },
      { label: "Preferred leader", wide: true, cell: (row) => transition(row.from?.[0] ?? "", row.to[0] ?? "") },
      { label: "Reason", cell: (row) => format.sentence(row.reason ?? "") },
      { label: "To copy", sort: "bytes", numeric: true, wide: true, cell: (row) => format.bytes(row.bytes) },
    ],
  });
  const header = {
    title: "Planned moves",
    description: truncation(plan),
    actions: list.search("Filter moves"),
    flush: true,
  };
  return [panel(header, moves), list.pager(total)];
}

/** @param {Plan} plan */
function truncation({ moves, move_count }) {
  if (moves.length === move_count) return "";
  return `Only the ${format.integer(moves.length)} most urgent moves are included. Plan again for the rest.`;
}

/** @param {Plan} plan */
function apply(plan) {
  const stale = new AbortController();
  return dialog({
    title: "Apply this plan",
    body: () => html`<p><strong>${cost(plan)}.</strong> ${truncation(plan)}</p>
      <p>The balancer slows the copies down if they affect producers. It deletes an old replica only when the
        replacement is in sync.</p>`,
    submit: "Apply plan",
    signal: stale.signal,
    async onSubmit() {
      try {
        await api.post("/admin/v1/balancer/apply", { body: { moves: plan.moves } });
        return toast(`Queued ${format.plural(plan.moves.length, "move")}`);
      } catch (error) {
        if (!(error instanceof ApiError && error.status === 409)) throw error;
        plan.refusal = format.sentence(error.message);
        stale.abort();
        return false;
      }
    },
  });
}

/** @param {import("../../lib/page.js").Page} page */
async function chooseWhatIf(page) {
  const { brokers } = await api.get("/admin/v1/brokers", { query: { limit: 10_000 }, signal: page.signal });
  const racks = [...new Set(brokers.flatMap((broker) => broker.rack ?? []))];
  const members = (/** @type {string} */ rack) =>
    brokers.flatMap((broker) => (broker.rack === rack ? broker.node_id : []));
  const losses = [
    ["", "Nothing"],
    ...brokers.map(({ node_id }) => [`${node_id}`, `Broker ${node_id}`]),
    ...racks.filter((rack) => members(rack).length > 1).map((rack) => [members(rack).join(), `Rack ${rack}`]),
  ];
  const placeholder = racks.length > 0 ? "Each rack in turn" : "None";
  const nextId = (brokers.at(-1)?.node_id ?? 0) + 1;
  await dialog({
    title: "Simulate a change",
    body: () => html`<div class="fields">
        ${field({ label: "Brokers to add", name: "count", type: "number", value: 0, min: 0, max: 20 })}
        ${field({ label: "Their rack", name: "rack", suggestions: racks, pattern: "[^,]*", placeholder })}
      </div>
      ${field({ label: "What fails", name: "lost", options: losses })}`,
    submit: "Simulate",
    onSubmit(form) {
      const joins = Array.from({ length: Number(form.text("count")) }, (_, index) => {
        const rack = form.text("rack").trim() || racks[index % racks.length];
        return `${nextId + index}${rack ? `:${rack}` : ""}`;
      });
      page.setQuery({ if_joins: joins.join(), if_dies: form.text("lost") });
    },
  });
}
