//! How the partitions of a follower share responses that are full.

use super::*;
use crate::leader::replica_service::{Collected, SessionSlot};
use crate::message::{FetchPartition, FetchedPartition, ReplicaFetchRequest, SessionTurn};
use crate::testing::*;

struct Leader {
    log: Log,
    manager: Arc<ReplicaManager>,
}

/// A follower in the current leader epoch whose log ends at `fetch_offset`.
fn at(id: TopicIdPartition, fetch_offset: i64, last_epoch: i32) -> FetchPartition {
    let (leader_epoch, last_fetched_epoch) = (LeaderEpoch(i32::from(id == P)), LeaderEpoch(last_epoch));
    FetchPartition {
        id,
        leader_epoch,
        fetch_offset,
        synced: fetch_offset,
        last_fetched_epoch,
        log_start: 0,
        max_bytes: 1 << 20,
    }
}

impl Leader {
    /// [`P`] has one record of each of the leader epochs 0 and 1. [`Q`] is empty, in epoch 0.
    fn new() -> Self {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &[registration(OTHER, 1)]);
        log.append_and_publish(&manager, &[topic("p", TOPIC, ME), topic("q", OTHER_TOPIC, ME)].concat());
        append(&manager, P, 0).unwrap();
        log.append_and_publish(&manager, &[change_of(1, ME)]);
        append(&manager, P, 1).unwrap();
        store.commit();
        Self { log, manager }
    }

    fn begin(&self, session: SessionTurn, changed: Vec<FetchPartition>) -> Arc<SessionSlot> {
        let request = ReplicaFetchRequest {
            cluster: self.log.0.cluster.cluster_id().unwrap(),
            broker: OTHER,
            broker_epoch: BrokerEpoch(1),
            session,
            max_wait_ms: 0,
            max_bytes: 1 << 20,
            changed,
            forgotten: Vec::new(),
        };
        self.manager.service().unwrap().begin(&request, &Default::default()).unwrap()
    }

    /// The next response of the session, with at most `max_bytes`.
    fn collect(&self, slot: &SessionSlot, max_bytes: usize) -> Vec<FetchedPartition> {
        match self.manager.service().unwrap().collect(slot, max_bytes, true, true) {
            Collected::Ready(partitions) => partitions,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_partition_that_fills_every_response_does_not_starve_the_next() {
    let leader = Leader::new();
    append(&leader.manager, Q, 0).unwrap();
    let one_batch = batch(&[1000]).len();
    let with_records = |slot: &SessionSlot| {
        let partitions = leader.collect(slot, one_batch).into_iter();
        partitions.filter(|fetched| fetched.size() > 0).map(|fetched| fetched.id).collect::<Vec<_>>()
    };
    let slot = leader.begin(SessionTurn::default(), vec![at(P, 0, -1), at(Q, 0, -1)]);
    assert_eq!(with_records(&slot), [P]);
    leader.begin(SessionTurn { id: slot.session_id(), epoch: 1 }, vec![at(P, 1, 0)]);
    assert_eq!(with_records(&slot), [Q]);
}

#[tokio::test]
async fn a_partition_that_got_only_the_rest_of_a_response_is_first_in_the_next() {
    let leader = Leader::new();
    for _ in 0..10 {
        append(&leader.manager, P, 1).unwrap();
        append(&leader.manager, Q, 0).unwrap();
    }
    let one_batch = batch(&[1000]).len();
    let of_p = |fetch_offset, last_epoch| FetchPartition {
        max_bytes: 3 * one_batch as u32,
        ..at(P, fetch_offset, last_epoch)
    };
    let batches = |slot: &SessionSlot| {
        let partitions = leader.collect(slot, 4 * one_batch).into_iter().filter(|fetched| fetched.size() > 0);
        partitions.map(|fetched| (fetched.id, fetched.batches.len())).collect::<Vec<_>>()
    };
    let slot = leader.begin(SessionTurn::default(), vec![of_p(0, -1), at(Q, 0, -1)]);
    assert_eq!(batches(&slot), [(P, 3), (Q, 1)]);
    leader.begin(SessionTurn { id: slot.session_id(), epoch: 1 }, vec![of_p(3, 1), at(Q, 1, 0)]);
    assert_eq!(batches(&slot), [(Q, 4)]);
}
