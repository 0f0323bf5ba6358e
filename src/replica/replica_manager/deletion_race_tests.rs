//! Fetches whose disk read is overtaken by a deletion, on a broker without a tail cache.

use super::*;
use crate::consumer::fetch_session::ConsumerFetch;
use crate::error::OFFSET_OUT_OF_RANGE;
use crate::message::{FetchPartition, ReplicaFetchRequest, SessionTurn};
use crate::testing::*;
use rookery_raft::record::{ConfigResource, MetadataRecord};
use rookery_storage::ReadLimit;

/// A leader of nine committed records. Those below offset 5 are deleted just before its next read.
fn overtaken_leader() -> Arc<ReplicaManager> {
    let (store, mut log) = (store(), Log::new());
    let manager = Wire::default().start(ME, &store, Arc::default());
    log.register(&manager, 1);
    let mut records = alone_of_two("t", TOPIC);
    records.push(MetadataRecord::Config {
        resource: ConfigResource::topic("t"),
        name: "min.insync.replicas".to_owned(),
        value: Some("1".to_owned()),
    });
    log.append_and_publish(&manager, &records);
    for _ in 0..9 {
        append(&manager, P, 0).unwrap();
        store.commit();
    }
    let partition = manager.partition(P).unwrap();
    store.clone().before_next_read(move || {
        partition.delete_records(5, Default::default()).unwrap();
        store.commit();
    });
    manager
}

#[tokio::test]
async fn a_consumer_gets_offset_out_of_range() {
    let manager = overtaken_leader();
    let requested = ConsumerFetch { offset: 2, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 1 << 20 };
    let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
    let error = manager.partition(P).unwrap().consumer_read(&requested, limit, true).unwrap_err();
    assert_eq!(error.kafka_code(), OFFSET_OUT_OF_RANGE);
}

#[tokio::test]
async fn a_follower_gets_offset_out_of_range_and_the_new_log_start() {
    let manager = overtaken_leader();
    let requested = FetchPartition {
        id: P,
        leader_epoch: LeaderEpoch(0),
        fetch_offset: 2,
        synced: 2,
        last_fetched_epoch: LeaderEpoch(0),
        log_start: 0,
        max_bytes: 1 << 20,
    };
    let request = ReplicaFetchRequest {
        cluster: ClusterId(uuid::Uuid::from_u128(3)),
        broker: OTHER,
        broker_epoch: BrokerEpoch(2),
        session: SessionTurn::default(),
        max_wait_ms: 0,
        max_bytes: 1 << 20,
        changed: vec![requested],
        forgotten: vec![],
    };
    let service = manager.service().unwrap();
    service.begin(&request, &Default::default()).unwrap();
    let (response, _) = service.read_copies(&request, &Default::default(), 1 << 20).unwrap();
    let fetched = &response.partitions[0];
    assert_eq!((fetched.error, fetched.log_start, fetched.leader_epoch), (OFFSET_OUT_OF_RANGE, 5, LeaderEpoch(0)));
}

#[tokio::test]
async fn a_replica_that_repairs_a_batch_gets_offset_out_of_range() {
    let manager = overtaken_leader();
    let error = manager.partition(P).unwrap().committed_batch(LeaderEpoch(0), 2).unwrap_err();
    assert_eq!(error.kafka_code(), OFFSET_OUT_OF_RANGE);
}
