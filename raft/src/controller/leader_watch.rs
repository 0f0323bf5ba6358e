//! Lets a voter suspect the quorum leader before the election, which shortens a failover.
//!
//! The voters are the first to notice a controller that hangs or is cut off. They elect a successor
//! only after its lease and roughly one election timeout. The new controller never had a
//! heartbeat from its predecessor, and would then wait again, for three pings. So every voter
//! starts pinging as soon as the leader's messages stop, and the winner continues its suspicion
//! ([`FailureWatcher::take_over`]).
//!
//! | from | to | when |
//! |---|---|---|
//! | trusted | suspected: pinged every 100 ms | the leader sends nothing for two heartbeat intervals |
//! | suspected | trusted | a message or ping response arrives, the leader or its broker epoch changes, or this voter was paused |
//! | either | unchanged | this voter is elected: it keeps pinging a suspect, but starts no new suspicion |
//!
//! This module decides nothing, and does not weaken the rule for fencing: 400 ms without a ping
//! response, and three intervals of silence. Both periods may merely start before the election,
//! which itself shows that a majority of the voters has timed out on the leader. A paused voter has
//! processed no messages, so a pause drops the suspicion.

use super::failure_watcher::{Evidence, FailureWatcher, FailureWatcherConfig, Probe, WatchAction};
use crate::ids::{BrokerEpoch, NodeId};
use std::time::Duration;

/// A follower's view of the quorum leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowedLeader {
    /// The leader's node id.
    pub id: NodeId,
    /// The epoch of the broker on that node.
    pub epoch: BrokerEpoch,
    /// When its last message came.
    pub heard: Duration,
}

/// An open suspicion of an unresponsive leader.
#[derive(Debug)]
pub struct Suspicion {
    of: FollowedLeader,
    probe: Probe,
    next_ping: Duration,
}

/// Watches the leader for one voter that follows it.
#[derive(Debug)]
pub struct LeaderWatch {
    config: FailureWatcherConfig,
    last_tick: Duration,
    /// Silence counts only from this time. Until then this voter was paused or was the leader, or
    /// the leader responded to a ping.
    not_before: Duration,
    suspicion: Option<Suspicion>,
}

impl LeaderWatch {
    /// Starts without a suspicion.
    pub fn new(config: FailureWatcherConfig, now: Duration) -> Self {
        Self { config, last_tick: now, not_before: now, suspicion: None }
    }

    /// Starts, continues or drops a suspicion, and returns the ping that is due. Call about every
    /// 20 ms while this voter is not the active controller. `leader` is the last known leader, or
    /// `None` once this voter leads.
    pub fn tick(&mut self, leader: Option<FollowedLeader>, now: Duration) -> Option<WatchAction> {
        let own_lag = now.saturating_sub(self.last_tick);
        self.last_tick = now;
        if own_lag > self.config.heartbeat_interval * 3 {
            self.not_before = now;
            self.suspicion = None;
        }
        match leader {
            Some(followed) => {
                self.follow(FollowedLeader { heard: followed.heard.max(self.not_before), ..followed }, now)
            }
            None => self.not_before = now,
        }
        let Suspicion { of, probe, next_ping } = self.suspicion.as_mut()?;
        if now < *next_ping {
            return None;
        }
        // The latest ping may still get a response, so keep sending: one is always outstanding.
        *next_ping = now + self.config.heartbeat_interval;
        probe.pings_sent += 1;
        Some(WatchAction::Ping { id: of.id, epoch: of.epoch })
    }

    /// Whether [`Self::tick`] has nothing to do for a heartbeat interval.
    pub fn is_idle(&self, leader: Option<FollowedLeader>, now: Duration) -> bool {
        self.suspicion.is_none()
            && leader.is_none_or(|leader| now.saturating_sub(leader.heard) <= self.config.heartbeat_interval)
    }

    fn follow(&mut self, of: FollowedLeader, now: Duration) {
        // A suspicion starts after two intervals of silence, so a new message is more than one
        // interval later than the previous one.
        let has_new_message =
            |before: FollowedLeader| of.heard.saturating_sub(before.heard) > self.config.heartbeat_interval;
        let is_other_leader = |before: FollowedLeader| (before.id, before.epoch) != (of.id, of.epoch);
        if self
            .suspicion
            .as_ref()
            .is_some_and(|suspicion| is_other_leader(suspicion.of) || has_new_message(suspicion.of))
        {
            self.suspicion = None;
        }
        if self.suspicion.is_none() && now.saturating_sub(of.heard) > self.config.heartbeat_interval * 2 {
            self.suspicion = Some(Suspicion { of, probe: Probe::open(now), next_ping: now });
        }
    }

    /// Records the result of a ping.
    pub fn on_evidence(&mut self, evidence: Evidence, now: Duration) {
        let Some(suspicion) = &mut self.suspicion else { return };
        match evidence {
            Evidence::PingRefused { id, epoch } if (id, epoch) == (suspicion.of.id, suspicion.of.epoch) => {
                suspicion.probe.refused = true;
            }
            // A response from any incarnation ends the silence.
            Evidence::PingResponse { id, .. } if id == suspicion.of.id => {
                self.not_before = now;
                self.suspicion = None;
            }
            _ => {}
        }
    }

    /// Takes the suspicion of the previous leader, when this voter becomes the active controller.
    pub fn take(&mut self) -> Option<Suspicion> {
        self.suspicion.take()
    }
}

impl FailureWatcher {
    /// Continues this node's suspicion of the previous controller. Call after [`Self::on_cluster`].
    pub fn take_over(&mut self, Suspicion { of, probe, .. }: Suspicion) {
        self.continue_probe(of.id, of.epoch, of.heard, probe);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::IncarnationId;
    use uuid::Uuid;

    const LEADER: NodeId = NodeId(2);
    const EPOCH: BrokerEpoch = BrokerEpoch(2);

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn followed(heard: u64) -> Option<FollowedLeader> {
        Some(FollowedLeader { id: LEADER, epoch: EPOCH, heard: ms(heard) })
    }

    /// Ticks while the leader is silent. Returns the times of the pings.
    fn silence(watch: &mut LeaderWatch, from: u64, to: u64, heard: u64) -> Vec<u64> {
        (from..to).step_by(20).filter(|at| watch.tick(followed(heard), ms(*at)).is_some()).collect()
    }

    #[test]
    fn no_ping_is_due_within_an_interval_of_being_idle() {
        let mut watch = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
        assert!(watch.is_idle(followed(0), ms(100)));
        assert!(!watch.is_idle(followed(0), ms(101)));
        assert_eq!(silence(&mut watch, 100, 240, 0), [220]);
        assert!(!watch.is_idle(None, ms(240)), "an open case needs ticks");
    }

    #[test]
    fn a_leader_that_stays_away_is_asked_for_as_long_as_that_lasts() {
        let mut watch = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
        for at in (0..1000).step_by(20) {
            assert_eq!(watch.tick(followed(at), ms(at)), None);
        }
        assert_eq!(silence(&mut watch, 1000, 1500, 980), [1200, 1300, 1400]);
        // Elected, and not active yet.
        let elected: Vec<u64> = (1500..1700).step_by(20).filter(|at| watch.tick(None, ms(*at)).is_some()).collect();
        assert_eq!(elected, [1500, 1600]);
        let taken = watch.take().expect("it was silent all the time");
        assert_eq!((Some(taken.of), taken.probe.opened, taken.probe.pings_sent), (followed(980), ms(1200), 5));
        assert_eq!(silence(&mut watch, 1700, 1820, 980), [], "while this voter led it had nothing to say");
    }

    #[test]
    fn clock_jitter_does_not_make_an_old_leader_message_count_as_new() {
        let mut watch = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
        let off = |at: u64| Duration::from_micros(at * 7 % 13);
        let pinged = (0..600).step_by(20).filter(|at| {
            let leader = FollowedLeader { id: LEADER, epoch: EPOCH, heard: off(*at) };
            watch.tick(Some(leader), ms(*at)).is_some()
        });
        assert_eq!(pinged.collect::<Vec<u64>>(), [220, 320, 420, 520]);
        assert_eq!(watch.take().map(|s| s.probe.opened), Some(ms(220)));
    }

    #[test]
    fn any_sign_of_life_acquits_it() {
        let incarnation = IncarnationId(Uuid::from_u128(7));
        let mut watch = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
        silence(&mut watch, 0, 500, 0);
        watch.on_evidence(Evidence::PingResponse { id: LEADER, incarnation }, ms(500));
        assert!(watch.take().is_none(), "it answered");
        assert_eq!(silence(&mut watch, 500, 900, 0), [720, 820], "which counts as a word of it");
        assert_eq!(watch.tick(followed(900), ms(900)), None);
        assert!(watch.take().is_none(), "it spoke");
        silence(&mut watch, 900, 1400, 900);
        assert_eq!(
            watch.tick(Some(FollowedLeader { epoch: BrokerEpoch(9), ..followed(900).expect("some") }), ms(1400)),
            Some(WatchAction::Ping { id: LEADER, epoch: BrokerEpoch(9) }),
            "another life of it is another case"
        );
        assert_eq!(watch.take().map(|s| s.probe.opened), Some(ms(1400)));
    }

    #[test]
    fn a_paused_voter_does_not_blame_the_leader_for_the_silence() {
        let mut watch = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
        silence(&mut watch, 0, 300, 0);
        assert_eq!(silence(&mut watch, 5000, 5200, 0), []);
        assert!(watch.take().is_none());
    }
}
