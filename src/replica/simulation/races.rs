//! Races between two threads on one partition, which the single-threaded simulation cannot show.
//!
//! In each round the two operations together must advance the high watermark, in either order.
//! Nothing else happens in a round, so if each misses the other, the high watermark stays behind.

use super::controller::{Controller, MIN_INSYNC};
use super::world::{PARTITION, SingleReplica};
use crate::message::{FetchPartition, ReplicaFetchRequest, ReplicaProgress, SessionTurn};
use crate::testing::batches::batch;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId};
use std::sync::Barrier;
use std::thread;

const ROUNDS: u32 = 2_000;
const FOLLOWER: (NodeId, BrokerEpoch) = (NodeId(2), BrokerEpoch(2));

pub(super) struct Leader {
    pub node: SingleReplica,
    session: SessionTurn,
}

impl Leader {
    pub fn new() -> Self {
        let ids = [NodeId(1), NodeId(2)];
        let node = SingleReplica::new(ids[0]);
        let entry = Controller::new(&ids).now().clone();
        node.partition.apply(&entry.state, &[], &entry.brokers).expect("it leads");
        node.partition.update_metadata(&entry.brokers, MIN_INSYNC);
        let mut leader = Self { node, session: SessionTurn::default() };
        let slot = leader.node.service.begin(&leader.fetch(0, 0), &Default::default()).expect("a session");
        leader.session = SessionTurn { id: slot.session_id(), epoch: 0 };
        leader
    }

    /// Appends one record; returns the log end.
    pub fn append(&self, round: u32) -> i64 {
        self.node.append(batch(7, i32::try_from(round).expect("few rounds"), u64::from(round))) + 1
    }

    pub fn next_fetch(&mut self, fetch_offset: i64, synced: i64) -> ReplicaFetchRequest {
        self.session.epoch += 1;
        self.fetch(fetch_offset, synced)
    }

    fn fetch(&self, fetch_offset: i64, synced: i64) -> ReplicaFetchRequest {
        let last_fetched_epoch = if fetch_offset == 0 { LeaderEpoch::NONE } else { LeaderEpoch(0) };
        let requested = FetchPartition {
            id: PARTITION,
            leader_epoch: LeaderEpoch(0),
            fetch_offset,
            synced,
            last_fetched_epoch,
            log_start: 0,
            max_bytes: 1000,
        };
        ReplicaFetchRequest {
            cluster: ClusterId::NONE,
            broker: FOLLOWER.0,
            broker_epoch: FOLLOWER.1,
            session: self.session,
            max_wait_ms: 0,
            max_bytes: 1000,
            changed: vec![requested],
            forgotten: vec![],
        }
    }

    fn progress(&self, synced: i64) -> ReplicaProgress {
        let synced = vec![(PARTITION, LeaderEpoch(0), synced)];
        ReplicaProgress { broker: FOLLOWER.0, broker_epoch: FOLLOWER.1, session: self.session, synced }
    }
}

/// Runs both concurrently. The delay of `other` varies by round, to cover all interleavings.
fn race(round: u32, one: impl FnOnce() + Send, other: impl FnOnce() + Send) {
    let start = Barrier::new(2);
    thread::scope(|scope| {
        scope.spawn(|| {
            start.wait();
            one();
        });
        start.wait();
        (0..round % 100 * 20).for_each(|_| std::hint::spin_loop());
        other();
    });
}

#[test]
fn the_leaders_commit_and_a_followers_progress_never_miss_each_other() {
    let mut leader = Leader::new();
    for round in 0..ROUNDS {
        let end = leader.append(round);
        let fetch = leader.next_fetch(end, end - 1);
        leader.node.service.begin(&fetch, &Default::default()).expect("in turn");
        let progress = leader.progress(end);
        let commit = || assert!(leader.node.store.commit() > 0);
        race(round, commit, || leader.node.service.progress(&progress).expect("its fetch is here"));
        assert_eq!(leader.node.partition.high_watermark(), end, "round {round}");
    }
}

#[test]
fn a_progress_report_that_races_with_its_fetch_is_counted_or_must_be_repeated() {
    let mut leader = Leader::new();
    for round in 0..ROUNDS {
        let end = leader.append(round);
        leader.node.store.commit();
        let fetch = leader.next_fetch(end, end - 1);
        let progress = leader.progress(end);
        let report_until_accepted = || while leader.node.service.progress(&progress).is_err() {};
        race(
            round,
            || drop(leader.node.service.begin(&fetch, &Default::default()).expect("in turn")),
            report_until_accepted,
        );
        assert_eq!(leader.node.partition.high_watermark(), end, "round {round}");
    }
}
