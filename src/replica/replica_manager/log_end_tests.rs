//! What a leader sends to a follower that needs no read, and the order of a full response.

use super::*;
use crate::leader::replica_service::{Collected, SessionSlot};
use crate::message::{FetchPartition, FetchedPartition, ReplicaFetchRequest, SessionTurn};
use crate::testing::*;
use rookery_base::planted::{Mistake, plant};
use rookery_storage::MemoryStore;

struct Leader {
    store: Arc<MemoryStore>,
    log: Log,
    manager: Arc<ReplicaManager>,
}

/// A follower of leader epoch 1 whose log ends at `wanted`.
fn at(id: TopicIdPartition, wanted: i64, last_epoch: i32) -> FetchPartition {
    let (leader_epoch, last_fetched_epoch) = (LeaderEpoch(i32::from(id == P)), LeaderEpoch(last_epoch));
    FetchPartition { id, leader_epoch, wanted, synced: wanted, last_fetched_epoch, log_start: 0, max_bytes: 1 << 20 }
}

impl Leader {
    /// [`P`] has one record of each of the leader epochs 0 and 1. [`Q`] is empty, in epoch 0.
    fn new() -> Self {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.tell(&manager, &[registration(OTHER, 1)]);
        log.tell(&manager, &[topic("p", TOPIC, ME), topic("q", OTHER_TOPIC, ME)].concat());
        append(&manager, P, 0).unwrap();
        log.tell(&manager, &[change_of(1, ME)]);
        append(&manager, P, 1).unwrap();
        store.commit();
        Self { store, log, manager }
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
        self.manager.service().unwrap().begin(&request).unwrap()
    }

    fn collect(&self, slot: &SessionSlot, max_bytes: usize) -> Vec<FetchedPartition> {
        match self.manager.service().unwrap().collect(slot, max_bytes, true, true) {
            Collected::Answer(partitions) => partitions,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_follower_at_the_log_end_gets_what_a_read_would_return() {
    let leader = Leader::new();
    let slot = leader.begin(SessionTurn::default(), vec![at(P, 2, 1)]);
    let partition = leader.manager.partition(P).unwrap();
    let read = partition.follower_read(OTHER, BrokerEpoch(1), at(P, 2, 1)).unwrap().confirm(&partition).unwrap();
    assert_eq!(read.high_watermark, 2);
    assert_eq!(partition.status_at_log_end(OTHER, BrokerEpoch(1), &at(P, 2, 1)).as_ref(), Some(&read));
    assert_eq!(leader.collect(&slot, 1 << 20), [read]);
    append(&leader.manager, P, 1).unwrap();
    assert_eq!(leader.collect(&slot, 1 << 20)[0].batches.len(), 1);
}

#[tokio::test]
async fn a_follower_with_other_records_up_to_the_log_end_is_told_to_truncate() {
    for (is_mutated, expected) in [(false, Some(1)), (true, None)] {
        let _planted = is_mutated.then(|| plant(Mistake::SkipDivergenceAtLogEnd));
        let leader = Leader::new();
        let slot = leader.begin(SessionTurn::default(), vec![at(P, 2, 0)]);
        assert_eq!(leader.collect(&slot, 1 << 20)[0].diverging.map(|diverging| diverging.end_offset), expected);
    }
}

#[tokio::test]
async fn a_follower_at_the_log_end_is_fenced_by_a_new_leader_epoch() {
    for (is_mutated, expected) in [(false, ReplicaError::FencedLeaderEpoch.kafka_code()), (true, 0)] {
        let _planted = is_mutated.then(|| plant(Mistake::SkipFollowerCheckAtLogEnd));
        let mut leader = Leader::new();
        let slot = leader.begin(SessionTurn::default(), vec![at(P, 2, 1)]);
        leader.log.tell(&leader.manager, &[change_of(2, ME)]);
        assert_eq!(leader.collect(&slot, 1 << 20)[0].error, expected);
    }
}

#[tokio::test]
async fn a_follower_at_the_log_end_gets_the_compaction_state() {
    for (is_mutated, expected) in [(false, 2), (true, 0)] {
        let _planted = is_mutated.then(|| plant(Mistake::SkipCompactionAtLogEnd));
        let leader = Leader::new();
        let log = leader.manager.partition(P).unwrap().log();
        log.update_compaction_state(|state, _| (state.basis_offset, state.basis_epoch) = (2, 1)).unwrap();
        leader.store.commit();
        let slot = leader.begin(SessionTurn::default(), vec![at(P, 2, 1)]);
        let (_, states) = slot.response(leader.collect(&slot, 1 << 20));
        assert_eq!(states.get(P).basis_offset, expected);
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
