//! When a voter has heard its leader, and how long it bears with one that is silent.
//!
//! On starved machines every leader stalls for longer than an election time-out, and its successor is no better: elections follow each other, and no
//! controller stays long enough to decide anything. So a voter counts terms that end early, and waits longer before it stands.
//!
//! | early ends counted | it stands when the leader has been silent for |
//! |---|---|
//! | 0, 1 | a lease and an election time-out: Raft's own |
//! | 2 | 4 leases (1.4 s) |
//! | 3, the most | 8 leases (2.8 s) |
//!
//! One is forgotten every [`FORGOTTEN_AFTER`]. A term that ends without a silence was handed over, and does not count.
//!
//! # Invariants
//!
//! 1. Only this voter's own pre-votes are held back. Whom it votes for, and the lease, are as without it: safety does not rest on this file.
//! 2. Nobody bears with a leader that is known to be dead (which is known of brokers only).
//! 3. A leader that can send but not hear is replaced. It probes for one lease between its silences (`lease`), so the silence is counted from the
//!    last time that it spoke for longer than three: an entry that it sends again may lengthen a probe at both ends.
//!
//! It belongs to the lock in [`Peers`](super::network::Peers), and to one run.

use crate::ids::NodeId;
use std::time::Duration;
use tokio::time::Instant;

/// A term that lasts for fewer leases, beside what its leader is borne with, has ended early.
const EARLY: u32 = 8;
const EARLY_ENDS_MAX: u32 = 3;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    lease: Duration,
    term: Option<Term>,
    /// How many, as of the last one.
    early_ends: Option<(u32, Instant)>,
}

/// The newest term whose leader was heard.
#[derive(Debug, Clone, Copy)]
struct Term {
    number: u64,
    leader: NodeId,
    began: Instant,
    heard: Instant,
    /// The end of its last silence.
    speaks_since: Instant,
    /// From when it is borne with; never, if it is dead.
    steady_until: Option<Instant>,
}

impl ElectionBackoff {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, ..Self::default() }
    }

    /// Which leader spoke last, and when.
    pub(crate) fn heard(&self) -> Option<(NodeId, Instant)> {
        self.term.map(|term| (term.leader, term.heard))
    }

    /// The leader of this term has spoken.
    pub(crate) fn hear(&mut self, number: u64, leader: NodeId, now: Instant) {
        let was_silent = self.term.is_some_and(|term| now - term.heard > self.lease);
        match &mut self.term {
            // An answer that the next leader's has overtaken.
            Some(term) if term.number > number => {}
            Some(term) if term.number == number => {
                term.heard = now;
                if was_silent {
                    term.speaks_since = now;
                } else if term.speaks_since == term.began || now - term.speaks_since > self.lease * 3 {
                    term.steady_until = term.steady_until.and(Some(now));
                }
            }
            term => {
                let next = Term { number, leader, began: now, heard: now, speaks_since: now, steady_until: Some(now) };
                if let Some(before) = term.replace(next).filter(|before| was_silent && before.steady_until.is_some()) {
                    // Those between were this voter's own, or nobody's.
                    let terms = u32::try_from(number - before.number).unwrap_or(u32::MAX);
                    self.ended((now - before.began) / terms, now);
                }
            }
        }
    }

    /// The process of this node has ended.
    pub(crate) fn note_death(&mut self, node: NodeId) {
        if let Some(term) = self.term.as_mut().filter(|term| term.leader == node) {
            term.steady_until = None;
        }
    }

    /// Whether this voter does not stand yet, though Raft would.
    pub(crate) fn holds_back(&self, now: Instant) -> bool {
        self.term.and_then(|term| term.steady_until).is_some_and(|steady| now - steady < self.patience(now))
    }

    fn ended(&mut self, lasted: Duration, now: Instant) {
        let before = self.patience(now);
        if lasted < self.lease * EARLY + before {
            self.early_ends = Some(((self.count(now) + 1).min(EARLY_ENDS_MAX), now));
        }
        let patience = self.patience(now);
        if patience > before {
            tracing::warn!(?patience, "repeated controller elections; raising this voter's election timeout");
        }
    }

    fn count(&self, now: Instant) -> u32 {
        let forgotten = |since: Instant| (now - since).div_duration_f32(FORGOTTEN_AFTER) as u32;
        self.early_ends.map_or(0, |(count, since)| count.saturating_sub(forgotten(since)))
    }

    fn patience(&self, now: Instant) -> Duration {
        match self.count(now) {
            0 | 1 => Duration::ZERO,
            count => self.lease * (1 << count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId(1);
    const HEARTBEAT: u64 = 50;

    /// After a leader has spoken and then was silent, for so many milliseconds, in each of these terms.
    fn after(spells: &[(u64, u64, u64)]) -> (ElectionBackoff, Instant) {
        let (mut backoff, mut now) = (ElectionBackoff::new(Duration::from_millis(350)), Instant::now());
        for (term, speaks, silent) in spells {
            for _ in 0..speaks / HEARTBEAT {
                now += Duration::from_millis(HEARTBEAT);
                backoff.hear(*term, LEADER, now);
            }
            now += Duration::from_millis(*silent);
        }
        (backoff, now)
    }

    fn terms(count: u64, speaks: u64, silent: u64) -> Vec<(u64, u64, u64)> {
        (1..=count).map(|term| (term, speaks, silent)).collect()
    }

    fn patience(spells: &[(u64, u64, u64)]) -> u128 {
        let (backoff, now) = after(spells);
        backoff.patience(now).as_millis()
    }

    #[test]
    fn it_grows_with_terms_that_end_early_and_goes_with_time() {
        assert_eq!([2, 3, 4, 9].map(|count| patience(&terms(count, 1000, 600))), [0, 1400, 2800, 2800]);
        let calm_for = |ms| patience(&[terms(9, 1000, 600), vec![(9, ms, 0)]].concat());
        assert_eq!([30_000, 60_000].map(calm_for), [1400, 0]);
    }

    #[test]
    fn long_terms_and_hand_overs_do_not_count() {
        assert_eq!(patience(&terms(9, 5000, 600)), 0);
        assert_eq!(patience(&terms(9, 1000, 0)), 0);
    }

    #[test]
    fn nobody_bears_with_a_leader_that_is_dead_or_only_probes() {
        let (mut backoff, now) = after(&terms(9, 1000, 600));
        assert!(backoff.holds_back(now));
        backoff.note_death(LEADER);
        assert!(!backoff.holds_back(now));
        for (speaks, holds_back) in [(350, false), (1200, true)] {
            let (backoff, now) = after(&[terms(9, 1000, 600), vec![(9, speaks, 1200); 2]].concat());
            assert_eq!(backoff.holds_back(now), holds_back, "{speaks}");
        }
    }
}
