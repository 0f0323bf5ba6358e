//! Decides which of the balancer's planned reassignments (*moves*) start now, within its limits.

use super::config::Config;
use super::copies::Copies;
use rookery_base::mutation::mutation;
use rookery_raft::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
/// The most moves in one command. Heartbeats wait for it in the controller, so it must be short.
const STARTS_PER_STEP: usize = 500;
/// The rate limit of moves that only reorder replicas. Each new leader interrupts the partition's
/// clients briefly.
const REORDERS_PER_SECOND: usize = 100;
/// A follower cannot throttle a partition that fits into one fetch, so starts are spaced out by the
/// time that this first fetch may take.
pub(super) const FIRST_FETCH_BYTES: u64 = 1 << 20;

/// A waiting move.
pub(super) struct Candidate<'a> {
    pub from: &'a [NodeId],
    pub to: &'a [NodeId],
    /// The size of all new replicas.
    pub bytes: u64,
    /// Whether it counts against `balancer.bytes.per.hour`.
    pub is_budgeted: bool,
}

/// What the limits remember between passes.
#[derive(Default)]
pub(super) struct Admission {
    /// When each broker may start its next copy.
    next_start: BTreeMap<NodeId, Duration>,
    /// The time and size of the budgeted moves of the last hour.
    charges: VecDeque<(Duration, u64)>,
    charged: u64,
    reorders: usize,
    reorders_until: Duration,
}

/// One pass over the waiting moves, most urgent first.
pub(super) struct Pass<'a> {
    admission: &'a mut Admission,
    config: &'a Config,
    now: Duration,
    copies: BTreeMap<NodeId, usize>,
    bytes_per_second: u64,
    started: usize,
    /// When a move that waits only for time can start.
    pub retry_at: Option<Duration>,
    pub is_over_budget: bool,
}

impl Admission {
    pub fn pass<'a>(&'a mut self, running: &Copies, config: &'a Config, now: Duration) -> Pass<'a> {
        self.next_start.retain(|_, at| *at > now);
        while let Some((_, bytes)) = self.charges.pop_front_if(|(at, _)| *at + HOUR <= now) {
            self.charged = self.charged.saturating_sub(bytes);
        }
        if now >= self.reorders_until {
            self.reorders = 0;
            self.reorders_until = now + Duration::from_secs(1);
        }
        Pass {
            admission: self,
            config,
            now,
            copies: running.per_receiver(),
            bytes_per_second: running.lowest_rate(config),
            started: 0,
            retry_at: None,
            is_over_budget: false,
        }
    }

    /// Forgets delays that were computed from an earlier rate.
    pub fn reset_spacing(&mut self) {
        self.next_start.clear();
    }
}

impl Pass<'_> {
    /// Whether the move may start. If so, it counts as started.
    pub fn admit(&mut self, candidate: &Candidate<'_>) -> bool {
        if self.started >= STARTS_PER_STEP {
            return false;
        }
        let is_reorder = receivers(candidate.from, candidate.to).next().is_none();
        let is_admitted = if is_reorder { self.admit_reorder() } else { self.admit_copy(candidate) };
        self.started += usize::from(is_admitted);
        is_admitted
    }

    fn admit_reorder(&mut self) -> bool {
        if self.admission.reorders >= REORDERS_PER_SECOND {
            self.retry_by(self.admission.reorders_until);
            return false;
        }
        self.admission.reorders += 1;
        true
    }

    fn admit_copy(&mut self, candidate: &Candidate<'_>) -> bool {
        let settings = &self.config.planner;
        let brokers = || receivers(candidate.from, candidate.to);
        let is_busy = |broker| self.copies.get(&broker).is_some_and(|count| *count >= settings.copies_per_broker);
        if brokers().any(is_busy) && !mutation!(UnlimitedCopies) {
            return false;
        }
        // The last move may overdraw the budget; otherwise a large partition could never move.
        if candidate.is_budgeted && self.admission.charged >= self.config.bytes_per_hour {
            self.is_over_budget = true;
            return false;
        }
        if let Some(at) = brokers().filter_map(|broker| self.admission.next_start.get(&broker).copied()).max() {
            self.retry_by(at);
            return false;
        }
        let spacing = Duration::from_millis(candidate.bytes.min(FIRST_FETCH_BYTES) * 1000 / self.bytes_per_second);
        for broker in brokers() {
            *self.copies.entry(broker).or_default() += 1;
            if !spacing.is_zero() {
                self.admission.next_start.insert(broker, self.now + spacing);
            }
        }
        if candidate.is_budgeted && candidate.bytes > 0 {
            self.admission.charges.push_back((self.now, candidate.bytes));
            self.admission.charged = self.admission.charged.saturating_add(candidate.bytes);
        }
        true
    }

    fn retry_by(&mut self, at: Duration) {
        self.retry_at = Some(self.retry_at.map_or(at, |earlier| earlier.min(at)));
    }
}

/// The brokers that get a new replica.
pub(super) fn receivers(from: &[NodeId], to: &[NodeId]) -> impl Iterator<Item = NodeId> {
    to.iter().copied().filter(|broker| !from.contains(broker))
}
