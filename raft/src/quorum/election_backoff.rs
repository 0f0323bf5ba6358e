//! Tracks when a voter last heard its leader, and delays its candidacy after repeated elections.
//!
//! On starved machines every leader stalls for longer than an election timeout. Elections then
//! follow each other, and no controller lasts long enough to decide anything. So a voter counts the
//! terms that end early, and waits longer before it campaigns.
//!
//! | terms that ended early | the voter campaigns after a silence of |
//! |---|---|
//! | 0, 1 | a lease and an election timeout, as in openraft |
//! | 2 | 4 leases (1.4 s) |
//! | 3 (the maximum) | 8 leases (2.8 s) |
//!
//! The count drops by one every [`FORGOTTEN_AFTER`]. A term that ends without a silence was a
//! leadership transfer, and does not count.
//!
//! The election timeout is 250 to 350 ms. In simulation, 100 to 200 ms elects 270 ms sooner, but
//! 100 ms of jitter then causes needless elections.
//!
//! # Invariants
//!
//! 1. Only this voter's own pre-vote requests are delayed. Its votes and the lease are unaffected,
//!    so safety does not depend on this module.
//! 2. There is no backoff for a leader that is known to be dead. A voter learns that only if the
//!    leader's node is also a broker.
//! 3. A leader that can send but not receive is still replaced. It probes for one lease between its
//!    silences (`lease`), and resent entries can extend a probe at both ends. So the silence counts
//!    from the last time that the leader was heard continuously for more than three leases.
//!
//! The state belongs to one run, under its lock in [`Peers`](super::network::Peers).

use crate::ids::NodeId;
use std::time::Duration;
use tokio::time::Instant;

/// A term has ended early if it lasted less than this many leases plus the current backoff.
const EARLY: u32 = 8;
const EARLY_ENDS_MAX: u32 = 3;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    lease: Duration,
    term: Option<Term>,
    /// The count, and the time of its last increase.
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
    resumed_at: Instant,
    /// When the leader was last heard steadily (invariant 3), which starts the backoff. `None` if
    /// the leader is dead.
    steady_until: Option<Instant>,
}

impl ElectionBackoff {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, ..Self::default() }
    }

    /// The leader that was last heard, and when.
    pub(crate) fn heard(&self) -> Option<(NodeId, Instant)> {
        self.term.map(|term| (term.leader, term.heard))
    }

    /// Records a message from the leader of term `number`.
    pub(crate) fn record_message(&mut self, number: u64, leader: NodeId, now: Instant) {
        let was_silent = self.term.is_some_and(|term| now - term.heard > self.lease);
        match &mut self.term {
            // A message of the next leader has overtaken this one.
            Some(term) if term.number > number => {}
            Some(term) if term.number == number => {
                term.heard = now;
                if was_silent {
                    term.resumed_at = now;
                } else if term.resumed_at == term.began || now - term.resumed_at > self.lease * 3 {
                    term.steady_until = term.steady_until.and(Some(now));
                }
            }
            term => {
                let next = Term { number, leader, began: now, heard: now, resumed_at: now, steady_until: Some(now) };
                if let Some(before) = term.replace(next).filter(|before| was_silent && before.steady_until.is_some()) {
                    // The terms in between had this voter as their leader, or none.
                    let terms = u32::try_from(number - before.number).unwrap_or(u32::MAX);
                    self.ended((now - before.began) / terms, now);
                }
            }
        }
    }

    /// Records that the process of `node` has ended.
    pub(crate) fn note_death(&mut self, node: NodeId) {
        if let Some(term) = self.term.as_mut().filter(|term| term.leader == node) {
            term.steady_until = None;
        }
    }

    /// Whether this voter must delay a candidacy that openraft would start.
    pub(crate) fn delays_candidacy(&self, now: Instant) -> bool {
        self.term.and_then(|term| term.steady_until).is_some_and(|steady| now - steady < self.campaign_delay(now))
    }

    /// Counts a term that `lasted` this long, if it ended early.
    fn ended(&mut self, lasted: Duration, now: Instant) {
        let before = self.campaign_delay(now);
        if lasted < self.lease * EARLY + before {
            self.early_ends = Some(((self.count(now) + 1).min(EARLY_ENDS_MAX), now));
        }
        let campaign_delay = self.campaign_delay(now);
        if campaign_delay > before {
            tracing::warn!(patience = ?campaign_delay, "repeated controller elections; raising this voter's election timeout");
        }
    }

    /// The number of terms that ended early, without those that are forgotten by `now`.
    fn count(&self, now: Instant) -> u32 {
        let forgotten = |since: Instant| (now - since).div_duration_f32(FORGOTTEN_AFTER) as u32;
        self.early_ends.map_or(0, |(count, since)| count.saturating_sub(forgotten(since)))
    }

    /// The silence after which this voter may campaign; zero without a backoff.
    fn campaign_delay(&self, now: Instant) -> Duration {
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

    /// The state after `spells`: each is a term, then milliseconds of heartbeats and of silence.
    fn after(spells: &[(u64, u64, u64)]) -> (ElectionBackoff, Instant) {
        let (mut backoff, mut now) = (ElectionBackoff::new(Duration::from_millis(350)), Instant::now());
        for (term, speaks, silent) in spells {
            for _ in 0..speaks / HEARTBEAT {
                now += Duration::from_millis(HEARTBEAT);
                backoff.record_message(*term, LEADER, now);
            }
            now += Duration::from_millis(*silent);
        }
        (backoff, now)
    }

    fn terms(count: u64, speaks: u64, silent: u64) -> Vec<(u64, u64, u64)> {
        (1..=count).map(|term| (term, speaks, silent)).collect()
    }

    fn campaign_delay(spells: &[(u64, u64, u64)]) -> u128 {
        let (backoff, now) = after(spells);
        backoff.campaign_delay(now).as_millis()
    }

    #[test]
    fn it_grows_with_terms_that_end_early_and_goes_with_time() {
        assert_eq!([2, 3, 4, 9].map(|count| campaign_delay(&terms(count, 1000, 600))), [0, 1400, 2800, 2800]);
        let calm_for = |ms| campaign_delay(&[terms(9, 1000, 600), vec![(9, ms, 0)]].concat());
        assert_eq!([30_000, 60_000].map(calm_for), [1400, 0]);
    }

    #[test]
    fn long_terms_and_hand_overs_do_not_count() {
        assert_eq!(campaign_delay(&terms(9, 5000, 600)), 0);
        assert_eq!(campaign_delay(&terms(9, 1000, 0)), 0);
    }

    #[test]
    fn nobody_bears_with_a_leader_that_is_dead_or_only_probes() {
        let (mut backoff, now) = after(&terms(9, 1000, 600));
        assert!(backoff.delays_candidacy(now));
        backoff.note_death(LEADER);
        assert!(!backoff.delays_candidacy(now));
        for (speaks, delays_candidacy) in [(350, false), (1200, true)] {
            let (backoff, now) = after(&[terms(9, 1000, 600), vec![(9, speaks, 1200); 2]].concat());
            assert_eq!(backoff.delays_candidacy(now), delays_candidacy, "{speaks}");
        }
    }
}
