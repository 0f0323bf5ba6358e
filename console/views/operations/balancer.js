// The balancer's state, mode and running moves, above its plan.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnCluster } from "../../lib/session.js";
import {
  badge,
  confirmDestructive,
  dialog,
  empty,
  notice,
  pageHeader,
  panel,
  segmented,
  show,
  stats,
  table,
  toast,
} from "../../lib/ui.js";
import { whyLink } from "../../lib/why.js";
import { byteMeter, operatorButton, partitionColumn, partitionName, replicaList } from "./parts.js";
import { balancerPlan } from "./plan.js";

/** @typedef {import("../../lib/api.js").Schema<"BalancerStatus">} BalancerStatus */

const MOVES_SHOWN = 20;

/** @type {Record<string, string>} */
const MODES = {
  off: "starts no moves of its own",
  advise: "recommends moves, but starts none of its own",
  heal: "rebuilds the replicas of dead brokers, spreads replicas over racks and relieves full disks",
  full: "heals the cluster, evens out the load and fills new brokers",
};

/** @param {string} mode */
const describeMode = (mode) => html`In mode <strong>${mode}</strong>, the balancer ${MODES[mode]}.`;

/** @type {import("../../lib/page.js").View} */
export default function balancer(page) {
  const status = page.load((signal) => api.get("/admin/v1/balancer", { signal }), { every: 2000 });
  const plan = balancerPlan(page, () => status.data?.state === "moving");
  return () => [
    pageHeader({ title: "Balancer", ...(status.data && heading(status.data)) }),
    show(status, (data) => [
      notices(data),
      figures(data),
      data.running + data.pending > 0 ? moves(data) : nothing,
      plan(),
    ]),
  ];
}

/** @param {BalancerStatus} status */
function heading({ state, mode, reason }) {
  const options = Object.keys(MODES).map((name) => [name, format.words(name)]);
  const onChange = (/** @type {string} */ chosen) => chosen === mode || changeMode(chosen);
  return {
    badges: badge(format.words(state), state === "stalled" ? "warn" : state === "moving" ? "info" : "neutral"),
    description: html`${describeMode(mode)} ${state === "idle" ? `${format.sentence(reason)}.` : nothing}`,
    actions: mayOnCluster("ALTER") && segmented({ label: "Mode", value: mode, options, onChange }),
  };
}

/** @param {BalancerStatus} status */
function notices({ state, reason, obstacles }) {
  const causes = state === "stalled" ? [reason] : [];
  return [
    causes.map((cause) => notice("warn", html`${format.sentence(cause)}. ${whyLink({ balancer: true })}`)),
    obstacles.filter((note) => note !== reason).map((note) => notice("neutral", `${format.sentence(note)}.`)),
  ];
}

/** @param {BalancerStatus} status */
function figures(status) {
  return stats([
    {
      label: "Running moves",
      value: format.integer(status.running),
      hint: `${format.integer(status.pending)} waiting`,
    },
    {
      label: "Completed moves",
      value: format.integer(status.completed),
      hint: `since node ${status.controller} became controller`,
    },
    { label: "Copied", value: format.bytes(status.copied_bytes), hint: "by the completed moves" },
    {
      label: "Copy limit",
      value: format.byteRate(status.bytes_per_second),
      hint: status.reason.match(/slowed down.*/)?.[0] ?? "per receiving broker",
    },
  ]);
}

/** @param {BalancerStatus} status */
function moves(status) {
  const actions = [
    html`<a class="button" href=${href(["reassignments"])}>All reassignments</a>`,
    operatorButton({ label: "Discard plan", disabled: status.pending === 0, onClick: discard }),
  ];
  const running = table({
    label: "Running moves",
    rows: status.moves.slice(0, MOVES_SHOWN),
    key: partitionName,
    empty: empty({ title: "The next moves have not started yet", icon: "clock" }),
    columns: [
      partitionColumn,
      { label: "Replicas", cell: (row) => replicaList(row.from, row.to) },
      { label: "Goal", wide: true, cell: (row) => format.words(row.goal) },
      { label: "Progress", cell: (row) => byteMeter({ value: row.copied_bytes, max: row.bytes, label: "Copied" }) },
    ],
  });
  return panel({ title: "Running moves", actions, flush: true }, running);
}

/** @param {string} mode */
function changeMode(mode) {
  const heals = mode === "heal" || mode === "full";
  return dialog({
    title: `Switch to mode ${mode}`,
    body: () => html`<p>${describeMode(mode)} Running moves finish.</p>
      ${heals ? nothing : notice("warn", "The replicas of a dead broker will not be rebuilt automatically.")}`,
    submit: "Switch mode",
    async onSubmit() {
      await api.post("/admin/v1/balancer/mode", { body: { mode } });
      toast(`The balancer is in mode ${mode}`);
    },
  });
}

function discard() {
  return confirmDestructive({
    title: "Discard the applied plan",
    loses: "Its waiting moves are dropped. Running moves finish, and the balancer's own moves continue.",
    action: "Discard plan",
    onConfirm: () => api.post("/admin/v1/balancer/apply", { body: { moves: [] } }),
  });
}
