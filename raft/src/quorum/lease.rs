//! The leader's lease, and the heartbeats that renew it.
//!
//! A voter that has heard a leader votes for no other candidate for the length of the lease, which
//! is openraft's longest election timeout. It campaigns only after a further election timeout. So
//! once a majority has acknowledged a message, no other leader is elected until one lease after
//! that message was **sent**. Until then the leader is the active controller; afterwards its state
//! may be stale.
//!
//! # States of a leader
//!
//! | state | heartbeats | its controller | becomes |
//! |---|---|---|---|
//! | holding | every interval | is active | waiting, when the newest message that a majority acknowledged is older than the lease |
//! | waiting | every interval, for one more lease | is paused, and keeps its soft state | holding if a majority responds, else silent |
//! | silent | none, for as long as an election takes | has resigned | a follower of the new leader, else probing |
//! | probing | every interval, for one lease | has resigned | holding if a majority responds, else silent |
//!
//! [`Leadership::active`](super::Leadership::active) is true while holding. Only then does the
//! controller serve requests, and only a majority's response restores it.
//! [`Leadership::is_controller`](super::Leadership::is_controller) is true while holding or
//! waiting, and preserves the controller's soft state. That affects only when a broker is declared
//! dead, and the waiting time does not count as a broker's silence. The node logs once when it
//! resigns, and once when it regains the lease or stops leading.
//!
//! # Why the controller does not resign when the lease lapses
//!
//! Only one message per follower is in flight. When a response arrives, the previously acknowledged
//! message is therefore two round trips and one interval old. So the lease lapses in every round if
//! the fastest follower takes more than 155 ms, although responses may take up to 249 ms. A
//! controller that resigned each time would restart all sessions, and never detect a dead broker.
//! Two of the slowest round trips and an interval are 538 ms, within the 700 ms of holding and
//! waiting.
//!
//! # Avoiding split votes
//!
//! Each voter draws an election timeout of 250 to 350 ms, and two voters with similar ones split
//! their votes. So the first remaining voter campaigns 60 ms before the shortest timeout ends
//! ([`leader_is_silent`](super::MetadataQuorum::leader_is_silent)). The timeouts apply if it fails.
//!
//! # Progress: the lease returns, or another leader is elected
//!
//! Once a majority can respond in time, one of two things happens within one silence and one probe.
//! Either it acknowledges a heartbeat, or its members hear nothing for a lease and an election
//! timeout, and have the rest of the silence for an election. Voters that have backed off take up
//! to three silences (`election_backoff`).
//!
//! The silence exists for a leader that can send but not receive, whose heartbeats would prevent
//! elections forever. A batch in flight is still resent, but only once in five election timeouts,
//! which is longer than a silence (tested by `a_leader_that_can_send_but_not_hear…`). The silence
//! starts one lease late, because a stalled machine loses its lease too, and an election would not
//! help it.
//!
//! # Why this module triggers the heartbeats
//!
//! openraft uses one setting for both the heartbeat interval and the heartbeat timeout. At 40 ms,
//! responses from a busy machine or over a slow link would never count. The leader would have no
//! lease, yet its heartbeats would prevent an election. (Entries have their own timeout and would
//! renew the lease, but proposing one needs the lease.) So openraft's setting is the timeout, just
//! below the shortest election timeout, and this module triggers each heartbeat.
//!
//! # When a follower may start an election
//!
//! openraft's election timer is switched off while a follower hears its leader, and on again after
//! two checks in a row without a message. So when a stalled machine resumes, the leader has one
//! heartbeat interval to be heard. The checks end long before the lease and the election timeout,
//! so no election is delayed. A node that is no longer a voter leaves the timer off (`standby`).
//!
//! # At most one active controller
//!
//! A voter keeps the time at which it last heard the leader only in memory. After a restart it
//! therefore neither grants nor requests votes for one lease, unless it has never voted or the
//! leader is transferring leadership. Otherwise it could elect a new leader while the old one's
//! lease still relies on its acknowledgement.
//!
//! This assumes that all voters have the same `quorum.election.timeout.max.ms`. If they differ,
//! during a rolling restart or by mistake, a voter with the shorter lease may elect a new leader
//! while the old one still responds from memory, for up to the difference. Writes stay safe,
//! because they need a majority in the leader's own term.

use super::config::QuorumConfig;
use super::network::Peers;
use super::raft_handle::Raft;
use super::types::TypeConfig;
use crate::control_runtime::until_tick;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use openraft::{AsyncRuntime, RaftMetrics, ServerState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The lease's durations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    /// How long an acknowledged message keeps the lease valid.
    pub(crate) length: Duration,
    interval: Duration,
    silence: Duration,
    /// How often a follower checks that it still hears its leader.
    follower_check: Duration,
}

/// The basis of this node's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseBasis<I> {
    /// It does not lead, or no majority has responded yet.
    Absent,
    /// When the newest message that a majority acknowledged was sent. The lease may have expired.
    Acknowledged(I),
    /// It is the only voter.
    SoleVoter,
}

impl Lease {
    pub(crate) fn new(config: &QuorumConfig) -> Self {
        let (length, short) = (config.election_max, config.timeouts().short);
        // The followers' lease, their election timeout, a pre-vote and a vote.
        Self {
            length,
            interval: config.heartbeat,
            silence: length + config.election_max + short * 2,
            follower_check: config.election_min * 2 / 5,
        }
    }

    pub(crate) fn basis<Rt: AsyncRuntime>(&self, metrics: &RaftMetrics<TypeConfig<Rt>>) -> LeaseBasis<Rt::Instant> {
        if metrics.state != ServerState::Leader {
            return LeaseBasis::Absent;
        }
        let mut voters = metrics.membership_config.voter_ids();
        if voters.next() == Some(metrics.id) && voters.next().is_none() {
            return LeaseBasis::SoleVoter;
        }
        metrics.last_quorum_acked.map_or(LeaseBasis::Absent, |sent| LeaseBasis::Acknowledged(sent.into_inner()))
    }

    /// Sends the leader's heartbeats while this node leads, and is the only task that switches
    /// openraft's election timer on and off. Ends with Raft.
    pub(crate) async fn keep<Rt: AsyncRuntime>(
        self,
        raft: Raft<Rt>,
        peers: Arc<Peers>,
        may_campaign: Arc<AtomicBool>,
    ) -> Result<(), String> {
        let metrics = raft.metrics();
        // While this node leads: its term, and since when.
        let mut leads: Option<(u64, Rt::Instant)> = None;
        let mut follows = false;
        loop {
            Rt::sleep(until_tick(if follows { self.follower_check } else { self.interval })).await;
            let now = Rt::Instant::now();
            let acknowledged = {
                let metrics = metrics.borrow_watched();
                let since = leads.filter(|(term, _)| *term == metrics.current_term).map_or(now, |(_, since)| since);
                leads = (metrics.state == ServerState::Leader).then_some((metrics.current_term, since));
                leads.map(|_| metrics.last_quorum_acked.map_or(since, |sent| sent.into_inner()))
            };
            let followed = follows;
            let heard = peers.backoff.lock().heard();
            follows = acknowledged.is_none() && heard.is_some_and(|(_, at)| at.elapsed() < self.follower_check);
            // A leader needs the timer too: it campaigns if its leadership transfer fails.
            let elects = !follows && !followed && may_campaign.load(Ordering::Relaxed);
            // Each switch wakes openraft.
            if raft.runtime_config().is_elect_enabled() != elects {
                raft.runtime_config().elect(elects);
            }
            let Some(acknowledged) = acknowledged else { continue };
            // Raft has stopped, and its metrics report why.
            if self.sends_heartbeats(now - acknowledged) && raft.trigger().heartbeat().await.is_err() {
                return Ok(());
            }
        }
    }

    /// The age of the newest acknowledged message at which the leader falls silent and resigns.
    pub(crate) fn resign_after(&self) -> Duration {
        self.length * 2
    }

    /// Whether the leader sends heartbeats when its newest acknowledged message has this `age`.
    fn sends_heartbeats(&self, age: Duration) -> bool {
        let Some(over) = age.checked_sub(self.resign_after()) else { return true };
        let turn = self.silence + self.length;
        over.as_nanos() % turn.as_nanos() >= self.silence.as_nanos()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_nobody_answers_falls_silent_and_probes_by_turns() {
        let ms = Duration::from_millis;
        let lease = Lease { length: ms(350), interval: ms(40), silence: ms(1200), follower_check: ms(100) };
        let spoken: Vec<u64> = (0..6000).step_by(10).filter(|age| lease.sends_heartbeats(ms(*age))).collect();
        let turns: Vec<(u64, u64)> = spoken.chunk_by(|a, b| a + 10 == *b).map(|t| (t[0], t[t.len() - 1])).collect();
        assert_eq!(turns, [(0, 690), (1900, 2240), (3450, 3790), (5000, 5340)]);
    }
}
