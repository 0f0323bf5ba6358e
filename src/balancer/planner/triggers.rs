//! Tracks how long each imbalance has lasted, so that a load spike moves nothing. An *imbalance* is
//! a broker's distance from its fair share of a metric. This is the planner's only memory.
//!
//! | state of an imbalance | becomes | when |
//! |---|---|---|
//! | absent | waiting | a plan finds it beyond the start threshold |
//! | waiting | absent | a plan finds it within the start threshold |
//! | waiting | due | it has lasted for [`Settings::imbalance_delay`] |
//! | due | stuck | a plan has no move for it |
//! | stuck | due | a plan has a move for it, while no imbalance that may be a spike is waiting |
//! | due, stuck | absent | it is within the start threshold, and a plan has no move for it |

use super::{Metric, Plan, Settings};
use rookery_base::mutation::mutation;
use rookery_raft::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Where a broker is relative to its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Above,
    Below,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Imbalance {
    pub broker: NodeId,
    pub metric: Metric,
    pub side: Side,
}

/// What one plan contributes to [`Triggers`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Imbalances {
    /// Beyond the start threshold before the plan.
    pub found: BTreeSet<Imbalance>,
    /// The plan has moves for these.
    pub pursued: BTreeSet<Imbalance>,
}

/// The imbalances that successive plans have found. Losing it only restarts their delays.
#[derive(Clone, Debug, Default)]
pub(crate) struct Triggers {
    due_at: BTreeMap<Imbalance, Duration>,
    stuck: BTreeSet<Imbalance>,
    now: Duration,
}

impl Triggers {
    /// Records a plan that was made at `now`, on a monotonic clock.
    pub(crate) fn observe(&mut self, plan: &Plan, settings: &Settings, now: Duration) {
        let Imbalances { found, pursued } = &plan.imbalances;
        let delay = if mutation!(BalanceWithoutDelay) { Duration::ZERO } else { settings.imbalance_delay };
        let latest = now.saturating_add(delay);
        self.stuck = found.difference(pursued).copied().filter(|imbalance| self.is_due(*imbalance)).collect();
        self.now = now;
        self.due_at.retain(|imbalance, _| found.contains(imbalance));
        for imbalance in found {
            self.due_at.entry(*imbalance).and_modify(|at| *at = latest.min(*at)).or_insert(latest);
        }
        self.due_at.extend(pursued.iter().map(|imbalance| (*imbalance, now)));
    }

    /// The stuck imbalances to leave alone, because one of `found` in the same or an earlier metric
    /// is still waiting. A spike distorts the shares, which would permit useless moves.
    pub(super) fn deferred(&self, found: &BTreeSet<Imbalance>) -> BTreeSet<Imbalance> {
        let waiting = found.iter().filter(|imbalance| !self.is_due(**imbalance));
        let first = waiting.map(|imbalance| imbalance.metric).min();
        self.stuck.iter().copied().filter(|stuck| first.is_some_and(|metric| metric <= stuck.metric)).collect()
    }

    /// Whether the last plan found no imbalance.
    pub(crate) fn is_empty(&self) -> bool {
        self.due_at.is_empty()
    }

    pub(super) fn is_due(&self, imbalance: Imbalance) -> bool {
        self.due_at.get(&imbalance).is_some_and(|at| *at <= self.now)
    }
}
