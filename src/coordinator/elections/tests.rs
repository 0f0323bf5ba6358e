//! Coordinator shards load and unload with the leadership of their partitions.
//!
//! These tests use the group coordinator. `Fixture::until` probes it with an OffsetFetch:
//! `NotCoordinator` means that no shard is loaded, and -1 that no offset is committed.

mod second_coordinator;

use super::*;
use crate::CoordinatorError;
use crate::group::{CommittedPartition, CommittedTopic, OffsetCommitRequest};
use crate::group::{FetchTopic, GroupConfig, GroupCoordinator, GroupElections, OffsetFetchRequest};
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_raft::ids::NodeId;
use rookery_raft::record::{ConfigResource, MetadataRecord};
use rookery_replica::testing::*;
use rookery_storage::memory_store::Fault;
use rookery_storage::{LogStore, MemoryStore};
use std::time::Duration;

// Far longer than any expected wait: a test that reaches it has failed.
const LONG: Duration = Duration::from_secs(60);
const OFFSETS: &str = "__consumer_offsets";

struct Fixture {
    store: Arc<MemoryStore>,
    log: Log,
    clock: Arc<TestClock>,
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupCoordinator<ReplicaLog>>,
    elections: Arc<GroupElections>,
    stop: CancellationToken,
}

impl Fixture {
    /// A registered broker that coordinates nothing. A shard deletes the offsets of unknown topics
    /// when it loads, so the topic of the commits exists.
    fn start() -> Self {
        let mut fixture = Self::without_topics();
        fixture.publish(&alone("t", TopicId(uuid::Uuid::from_u128(99))));
        fixture
    }

    fn without_topics() -> Self {
        let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
        let replicas = start_with_clock(&store, clock.clone());
        log.register(&replicas, 1);
        let groups = Arc::new(GroupCoordinator::new(
            GroupConfig::default(),
            Default::default(),
            || 7,
            StateBudget::unlimited(StateKind::Groups),
        ));
        let elections = Arc::new(GroupElections::new(replicas.clone(), groups.clone()));
        let stop = CancellationToken::new();
        tokio::spawn(elections.clone().run(stop.clone()));
        Self { store, log, clock, replicas, groups, elections, stop }
    }

    fn publish(&mut self, records: &[MetadataRecord]) {
        let delta = self.log.entry(records);
        self.replicas.on_metadata_update(&delta, &self.log.0);
        self.elections.on_metadata_update(&delta, &self.log.0);
    }

    async fn fetch(&self) -> Result<i64, CoordinatorError> {
        let topics = vec![FetchTopic { name: "t".into(), topic_id: TopicId::NONE, partitions: vec![0] }];
        let request = OffsetFetchRequest { group_id: "g".into(), topics: Some(topics), require_stable: false };
        Ok(self.groups.fetch_offsets(request).await?[0].partitions[0].offset)
    }

    /// Repeats the OffsetFetch until it returns `expected`.
    async fn until(&self, expected: Result<i64, CoordinatorError>) {
        let mut last = None;
        let polling = async {
            while last.as_ref() != Some(&expected) {
                self.store.commit();
                last = Some(self.fetch().await);
                tokio::task::yield_now().await;
            }
        };
        assert!(tokio::time::timeout(LONG, polling).await.is_ok(), "{last:?} instead of {expected:?}");
    }

    /// Retries an offset commit until it is acknowledged.
    async fn commit(&self, offset: i64) {
        let partition = CommittedPartition { partition: 0, offset, leader_epoch: -1, metadata: "".into() };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation: -1,
            member_id: "".into(),
            group_instance_id: None,
            retention_ms: None,
            knows_group_id_not_found: true,
            topics: vec![CommittedTopic { name: "t".into(), topic_id: TopicId::NONE, partitions: vec![partition] }],
        };
        let committing = self.groups.offset_commit(request, 9);
        tokio::pin!(committing);
        let driven = async {
            loop {
                tokio::select! {
                    committed = &mut committing => return committed,
                    () = tokio::time::sleep(Duration::from_millis(1)) => drop(self.store.commit()),
                }
            }
        };
        tokio::time::timeout(LONG, driven).await.expect("a commit ends").expect("a coordinator takes it");
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[tokio::test]
async fn a_coordinator_comes_and_goes_with_the_leadership() {
    let mut f = Fixture::start();
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    f.publish(&alone(OFFSETS, TOPIC));
    f.until(Ok(-1)).await;
    f.commit(3).await;
    f.until(Ok(3)).await;
    f.publish(&[change_of(1, NodeId::NONE)]);
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    f.publish(&[change_of(2, ME)]);
    f.until(Ok(3)).await;
    f.publish(&[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    f.until(Err(CoordinatorError::NotCoordinator)).await;
}

#[tokio::test]
async fn a_replica_that_is_created_late_gets_a_coordinator() {
    let mut f = Fixture::start();
    f.store.set_queued_bytes_max(0);
    f.publish(&alone(OFFSETS, TOPIC));
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    f.store.set_queued_bytes_max(usize::MAX);
    f.replicas.retry_unfinished();
    f.until(Ok(-1)).await;
}

#[tokio::test]
async fn a_leader_epoch_that_begins_while_the_store_is_closed_gets_a_coordinator() {
    let mut f = Fixture::start();
    f.publish(&alone(OFFSETS, TOPIC));
    f.until(Ok(-1)).await;
    f.commit(3).await;
    f.store.inject(Fault::FsyncFails { kept: 0 });
    f.replicas.partition(P).expect("a replica").log().checkpoint(1).expect("the store takes a write");
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    // The controller learns of the failure, and elects this broker again before the store has
    // reopened.
    f.publish(&[change_of(1, ME)]);
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    f.store.reopen().expect("the memory reopens");
    f.replicas.store_reopened(open(&f.store)).expect("its logs are there");
    f.until(Ok(3)).await;
}

#[tokio::test]
async fn a_leader_has_a_coordinator_again_once_its_lease_is_renewed() {
    let mut f = Fixture::start();
    let mut records = alone_of_two(OFFSETS, TOPIC);
    records.push(MetadataRecord::Config {
        resource: ConfigResource::topic(OFFSETS),
        name: "min.insync.replicas".to_owned(),
        value: Some("1".to_owned()),
    });
    f.publish(&records);
    f.until(Ok(-1)).await;
    f.clock.advance(Duration::from_secs(3600));
    let committing = f.commit(3);
    tokio::pin!(committing);
    // Leaves time for the append to be refused.
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut committing).await.is_err());
    f.replicas.heartbeat_acknowledged(Duration::from_secs(3600));
    committing.await;
    f.until(Ok(3)).await;
}

#[tokio::test]
async fn a_recreated_topic_gets_new_coordinators() {
    let mut f = Fixture::start();
    f.publish(&alone(OFFSETS, TOPIC));
    f.until(Ok(-1)).await;
    f.commit(3).await;
    let mut recreation = vec![MetadataRecord::RemoveTopic { topic_id: TOPIC }];
    recreation.extend(alone(OFFSETS, OTHER_TOPIC));
    f.publish(&recreation);
    f.until(Ok(-1)).await;
}

#[tokio::test]
async fn groups_are_hashed_by_the_actual_partition_count() {
    let mut f = Fixture::start();
    // "g" hashes to 103: partition 3 of 50, and 1 of 3.
    let mut records = alone(OFFSETS, TOPIC);
    for partition in 1..3 {
        let MetadataRecord::Partition { registration, .. } = records[1].clone() else { panic!("the first partition") };
        records.push(MetadataRecord::Partition { topic_id: TOPIC, partition, registration });
    }
    f.publish(&records);
    f.until(Ok(-1)).await;
    f.commit(3).await;
    let partition_1 = f.replicas.partition(rookery_raft::ids::TopicIdPartition { topic_id: TOPIC, partition: 1 });
    assert_eq!(partition_1.expect("a replica").log().offsets().log_end, 1);
}

#[tokio::test]
async fn a_shard_that_is_elected_before_its_publisher_runs_keeps_the_offsets_of_new_topics() {
    let mut f = Fixture::without_topics();
    f.publish(&alone(OFFSETS, TOPIC));
    f.until(Ok(-1)).await;
    let older = f.log.0.clone();
    f.publish(&alone("t", OTHER_TOPIC));
    f.commit(3).await;
    // As on a broker that catches up: one delta has both the topic and the election.
    f.publish(&[change_of(1, NodeId::NONE)]);
    f.until(Err(CoordinatorError::NotCoordinator)).await;
    f.groups.runtime().set_image(&older);
    f.log.append_and_publish(&f.replicas, &[change_of(2, ME)]);
    f.until(Ok(3)).await;
    let barrier = f.groups.delete_groups(vec!["other".into()]);
    tokio::pin!(barrier);
    while futures_util::poll!(&mut barrier).is_pending() {
        f.store.commit();
        tokio::task::yield_now().await;
    }
    assert_eq!(f.fetch().await, Ok(3));
}
