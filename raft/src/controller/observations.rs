//! Queues *observations* for the cluster's event log: what the controller has noticed about a node,
//! such as a suspected failure or a disk's condition. A `Finding` is the kind of an observation.
//!
//! An observation is written with the next decision, or alone after [`WAIT_MAX`]. Each kind is
//! written at most once per broker in [`REPEAT_INTERVAL`], with a count, so that a flapping network
//! cannot fill the metadata log. A deposed controller drops its queue, which then appears only in
//! its process log. No decision depends on observations.
//!
//! Invariant: **when a broker is fenced for silence or a closed connection, the event log shows the
//! suspicion first**, unless its batch is full.
//!
//! Voter changes are Raft membership entries, which have neither a time nor an author. So the
//! active controller also writes an observation for each of them, without delay.

use crate::ids::{BrokerEpoch, NodeId, QuorumNodeId};
use crate::record::{FenceReason, Finding, Observation, Voter};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long an observation waits to share an entry with a decision.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long repeats of a written observation are only counted.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The most pairs of broker and finding that are tracked. Further ones are dropped.
const PAIRS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Observations {
    seen: BTreeMap<(NodeId, Finding), TrackedObservation>,
    /// The sequence number of the latest observation.
    noted: u64,
    /// The voters at the last check.
    voters: BTreeSet<QuorumNodeId>,
}

struct TrackedObservation {
    /// The pending observation. Its count is 0 once it is written.
    unreported: Observation,
    since: Duration,
    /// The sequence number of its latest occurrence.
    last: u64,
    reported: Option<Duration>,
}

impl TrackedObservation {
    fn is_due(&self, now: Duration) -> bool {
        self.unreported.count > 0
            && self.reported.is_none_or(|reported| now.saturating_sub(reported) >= REPEAT_INTERVAL)
    }
}

impl Observations {
    /// Drops the queue, when the controller becomes active or resigns.
    pub(super) fn restart(&mut self, voters: &[Voter]) {
        *self = Self { voters: ids(voters), ..Self::default() };
    }

    /// The voters added and removed since the last call. A node with a new directory id counts as
    /// added, but not as removed.
    pub(super) fn voters(&mut self, current: &[Voter]) -> Vec<Observation> {
        if current.len() == self.voters.len() && current.iter().all(|voter| self.voters.contains(&voter.id)) {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.voters, ids(current));
        let reported = |finding| {
            move |id: &QuorumNodeId| Observation { broker: id.node_id, epoch: BrokerEpoch::UNKNOWN, finding, count: 1 }
        };
        let stays = |id: &&QuorumNodeId| self.voters.iter().any(|voter| voter.node_id == id.node_id);
        let removed = before.difference(&self.voters).filter(|id| !stays(id)).map(reported(Finding::VoterRemoved));
        self.voters.difference(&before).map(reported(Finding::VoterAdded)).chain(removed).collect()
    }

    pub(super) fn note(&mut self, observation: Observation, now: Duration) {
        let key = (observation.broker, observation.finding);
        if self.seen.len() >= PAIRS_MAX && !self.seen.contains_key(&key) {
            return;
        }
        let empty = Observation { count: 0, ..observation };
        let seen = self.seen.entry(key).or_insert(TrackedObservation {
            unreported: empty,
            since: now,
            last: 0,
            reported: None,
        });
        if seen.unreported.count == 0 {
            seen.since = now;
        }
        self.noted += 1;
        seen.last = self.noted;
        seen.unreported.epoch = observation.epoch;
        seen.unreported.count = seen.unreported.count.saturating_add(observation.count);
    }

    /// Queues the suspicion behind a fencing, unless the broker has a recent one. The failure
    /// detector reports it only once, and may have done so before the queue was last dropped.
    pub(super) fn note_evidence(&mut self, broker: NodeId, epoch: BrokerEpoch, why: FenceReason, now: Duration) {
        let finding = match why {
            FenceReason::ConnectionClosedAndRefused => Finding::ConnectionClosed,
            FenceReason::SilentAndRefused | FenceReason::SilentAndPingsUnanswered => Finding::Silent,
            FenceReason::OtherIncarnationAnswered => return,
        };
        let suspicions = [Finding::ConnectionClosed, Finding::Silent, Finding::SuspectedByGossip];
        if !suspicions.iter().any(|suspicion| self.seen.contains_key(&(broker, *suspicion))) {
            self.note(Observation { broker, epoch, finding, count: 1 }, now);
        }
    }

    /// Takes the due observations, ordered by their latest occurrence. `has_entry` means that a log
    /// entry is written anyway, so they need not wait.
    pub(super) fn take(&mut self, has_entry: bool, now: Duration) -> Vec<Observation> {
        let waited = |seen: &TrackedObservation| seen.is_due(now) && now.saturating_sub(seen.since) >= WAIT_MAX;
        if !has_entry && !self.seen.values().any(waited) {
            return Vec::new();
        }
        let mut due: Vec<(u64, Observation)> = Vec::new();
        for seen in self.seen.values_mut().filter(|seen| seen.is_due(now)) {
            due.push((seen.last, seen.unreported));
            seen.unreported.count = 0;
            seen.reported = Some(now);
        }
        self.seen.retain(|_, seen| {
            seen.unreported.count > 0 || seen.reported.is_some_and(|t| now.saturating_sub(t) < REPEAT_INTERVAL)
        });
        due.sort_by_key(|(last, _)| *last);
        due.into_iter().map(|(_, observation)| observation).collect()
    }
}

fn ids(voters: &[Voter]) -> BTreeSet<QuorumNodeId> {
    voters.iter().map(|voter| voter.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DirectoryId;
    use uuid::Uuid;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn seen(broker: i32, finding: Finding) -> Observation {
        Observation { broker: NodeId(broker), epoch: BrokerEpoch(7), finding, count: 1 }
    }

    fn reported(taken: &[Observation]) -> Vec<(i32, Finding, u32)> {
        taken.iter().map(|o| (o.broker.0, o.finding, o.count)).collect()
    }

    #[test]
    fn it_goes_along_with_a_decision_or_alone_after_a_second() {
        let mut observations = Observations::default();
        observations.note(seen(2, Finding::Silent), ms(0));
        assert_eq!(reported(&observations.take(false, ms(999))), []);
        assert_eq!(reported(&observations.take(false, ms(1000))), [(2, Finding::Silent, 1)]);
        observations.note(seen(3, Finding::Silent), ms(1001));
        assert_eq!(reported(&observations.take(true, ms(1001))), [(3, Finding::Silent, 1)]);
        assert_eq!(reported(&observations.take(true, ms(60_000))), [], "each is told once");
    }

    #[test]
    fn a_flapping_network_does_not_fill_the_log() {
        let mut observations = Observations::default();
        let mut written = Vec::new();
        for at in (0..60_000).step_by(20) {
            observations.note(seen(2, Finding::SuspectedByGossip), ms(at));
            observations.note(seen(2, Finding::Acquitted), ms(at));
            written.extend(observations.take(true, ms(at)));
        }
        assert_eq!(written.len(), 2 * 6, "each kind once in ten seconds: {written:?}");
        let total: u32 = written.iter().map(|observation| observation.count).sum();
        assert_eq!(total, 2 * (1 + 5 * 500), "and nothing is left out but the last seconds");
        observations.note(seen(2, Finding::Silent), ms(59_981));
        assert_eq!(reported(&observations.take(true, ms(59_981))), [(2, Finding::Silent, 1)], "another kind at once");
    }

    #[test]
    fn what_was_seen_last_is_told_last() {
        let mut observations = Observations::default();
        observations.note(seen(2, Finding::DiskFull), ms(0));
        observations.note(seen(2, Finding::DiskInOrder), ms(1));
        observations.take(true, ms(2));
        observations.note(seen(2, Finding::DiskInOrder), ms(3));
        observations.note(seen(2, Finding::DiskFull), ms(4));
        observations.note(seen(2, Finding::DiskInOrder), ms(4));
        observations.note(seen(2, Finding::DiskFull), ms(4));
        let last = observations.take(true, ms(20_000)).pop();
        assert_eq!(last.map(|o| o.finding), Some(Finding::DiskFull));
    }

    /// Voter changes within ten seconds of each other are neither merged nor dropped.
    #[test]
    fn each_change_of_the_voters_is_told_at_once() {
        let of = |voters: &[(i32, u128)]| -> Vec<Voter> {
            let id = |(id, disk): &(i32, u128)| QuorumNodeId {
                node_id: NodeId(*id),
                directory_id: DirectoryId(Uuid::from_u128(*disk)),
            };
            voters.iter().map(|voter| Voter { id: id(voter), address: String::new() }).collect()
        };
        let mut observations = Observations::default();
        observations.restart(&of(&[(1, 1), (2, 2), (3, 3)]));
        for (voters, expected) in [
            (&[(1, 1), (2, 2), (3, 3)][..], &[][..]),
            (&[(1, 1), (2, 2), (3, 3), (4, 4)], &[(4, Finding::VoterAdded, 1)]),
            (&[(1, 1), (2, 2), (3, 3)], &[(4, Finding::VoterRemoved, 1)]),
            (&[(1, 1), (2, 2), (3, 3), (4, 4)], &[(4, Finding::VoterAdded, 1)]),
            (&[(1, 1), (2, 2), (4, 4), (5, 5)], &[(5, Finding::VoterAdded, 1), (3, Finding::VoterRemoved, 1)]),
            (&[(1, 1), (2, 9), (4, 4), (5, 5)], &[(2, Finding::VoterAdded, 1)]),
        ] {
            assert_eq!(reported(&observations.voters(&of(voters))), expected, "{voters:?}");
        }
    }

    #[test]
    fn so_many_brokers_and_no_more() {
        let mut observations = Observations::default();
        (0..10_000).for_each(|id| observations.note(seen(id, Finding::Silent), ms(0)));
        assert_eq!(observations.take(true, ms(0)).len(), PAIRS_MAX);
    }
}
