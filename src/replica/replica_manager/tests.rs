//! [`ReplicaManager`] on one broker: metadata changes, store failures, retention and disk space.

use super::*;
use crate::IsolationLevel::ReadUncommitted;
use crate::leader::replica_service::Collected;
use crate::message::{FetchPartition, ReplicaFetchRequest, SessionTurn};
use crate::partition::leader_ops::{AckWait, AppendRequest, RequiredAcks};
use crate::partition::{FollowerState, Role};
use crate::testing::*;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::ids::{DirectoryId, TopicId};
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS};
use rookery_raft::record::{ConfigResource, MetadataRecord, PartitionChange};
use rookery_storage::memory_store::Fault;
use rookery_storage::{AppendOrigin, LogClass, LogStore};

const THIRD_TOPIC: TopicId = TopicId(uuid::Uuid::from_u128(9));

#[tokio::test]
async fn the_log_of_a_topic_deleted_during_downtime_is_removed() {
    let (store, mut log) = (store(), Log::new());
    let before_restart = start(&store);
    log.register(&before_restart, 1);
    log.append_and_publish(&before_restart, &topic("t", TOPIC, ME));
    log.append_and_publish(&before_restart, &topic("u", OTHER_TOPIC, ME));
    append(&before_restart, P, 0).unwrap();
    assert_eq!(on_disk(&store), [P, Q]);
    drop(before_restart);

    log.entry(&[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    let after_restart = start(&store);
    log.register(&after_restart, 5);
    assert_eq!(on_disk(&store), [Q]);
    assert!(after_restart.partition(P).is_none() && after_restart.partition(Q).is_some());
}

#[tokio::test]
async fn the_log_of_a_replica_reassigned_during_downtime_is_removed() {
    let (store, mut log) = (store(), Log::new());
    let before_restart = start(&store);
    log.register(&before_restart, 1);
    log.append_and_publish(&before_restart, &topic("t", TOPIC, OTHER));
    assert_eq!(on_disk(&store), [P]);
    drop(before_restart);

    log.entry(&[moved_away(1)]);
    let after_restart = start(&store);
    log.register(&after_restart, 5);
    assert_eq!(on_disk(&store), [P], "it has not been compared yet");
    after_restart.maintenance.diverged.retire_once(P).await;
    assert_eq!(on_disk(&store), []);
}

#[tokio::test]
async fn before_level_7_the_log_of_a_reassigned_replica_is_removed_without_a_comparison() {
    let (store, mut log) = (store(), Log::new());
    log.entry(&rookery_raft::record::FeatureLevel::METADATA_6.as_newest());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("t", TOPIC, ME));
    assert_eq!((append(&manager, P, 0), on_disk(&store)), (Ok(0), vec![P]));
    log.append_and_publish(&manager, &[moved_away(1)]);
    assert_eq!(on_disk(&store), []);
}

/// Leaves [`OTHER`] as the only replica.
fn moved_away(n: i32) -> MetadataRecord {
    MetadataRecord::PartitionChange(PartitionChange {
        replicas: Some([OTHER].into_iter().collect()),
        directories: Some([DirectoryId::NONE].into_iter().collect()),
        isr: Some([OTHER].into_iter().collect()),
        leader: Some(OTHER),
        ..change(n)
    })
}

/// After a restart, the replay yields images that predate the topic and this incarnation.
#[tokio::test]
async fn an_image_that_is_behind_deletes_nothing() {
    let (store, mut log) = (store(), Log::new());
    let before_restart = start(&store);
    log.register(&before_restart, 1);
    let before_the_topic = log.0.clone();
    log.append_and_publish(&before_restart, &topic("t", TOPIC, ME));
    assert_eq!(on_disk(&store), [P]);
    drop(before_restart);

    let after_restart = start(&store);
    let whole = MetadataDelta::between(MetadataImage::empty(), &before_the_topic);
    after_restart.on_metadata_update(&whole, &before_the_topic);
    assert_eq!(on_disk(&store), [P], "no registration is known yet");
    after_restart.registered(BrokerEpoch(5));
    after_restart.retry_unfinished();
    assert_eq!(on_disk(&store), [P], "the image has an earlier broker epoch");
    let missed = MetadataDelta::between(before_the_topic, &log.0);
    after_restart.on_metadata_update(&missed, &log.0);
    log.append_and_publish(&after_restart, &[registration(ME, 5)]);
    assert_eq!(on_disk(&store), [P], "the topic is there");

    // The broker re-registers. Until the image has the new epoch, it may be out of date.
    after_restart.registered(BrokerEpoch(9));
    after_restart.reconciler.unfinished.lock().strays = true;
    after_restart.directory().get_or_create(Q, LogClass::of(false, -1, -1)).unwrap();
    after_restart.retry_unfinished();
    assert_eq!(on_disk(&store), [P, Q]);
    log.append_and_publish(&after_restart, &[registration(ME, 9)]);
    assert_eq!(on_disk(&store), [P]);
}

/// A client with newer metadata pipelines batches. The replica is created between the first two.
#[tokio::test]
async fn a_batch_refused_before_its_replica_exists_is_not_overtaken() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    let of_producer = |sequence| {
        let mut batch = RecordBatchBuilder::new().producer(9, 0, sequence);
        batch.push(0, None, Some(b"v"), &[]);
        batch.build().unwrap().into_bytes()
    };
    let append = |id, sequence| {
        let partition: Arc<Partition> = manager.partition(id).unwrap();
        partition
            .append_as_leader(of_producer(sequence), acks_of_leader(LeaderEpoch::NONE))
            .map(|taken| taken.info.first_offset)
    };
    let refuse = |topic| {
        manager.refused_without_replica(topic, 0, &of_producer(0), ReplicaError::UnknownTopicOrPartition);
    };
    refuse(NamedTopic::Name("t".into()));
    // Storing illegal names could cost up to 100 MB for each partition in a request.
    refuse(NamedTopic::Name("x".repeat(250).into()));
    refuse(NamedTopic::Id(OTHER_TOPIC));
    assert_eq!(manager.reconciler.early_refusals.len(), 2);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    log.append_and_publish(&manager, &alone("u", OTHER_TOPIC));
    for id in [P, Q] {
        assert_eq!(append(id, 1), Err(ReplicaError::UnknownTopicOrPartition), "it waits for the first");
        assert_eq!((append(id, 0), append(id, 1)), (Ok(0), Ok(1)));
    }
    // The replica is created after the handler's lookup, but before the rejection is recorded.
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    log.append_and_publish(&manager, &alone("t", THIRD_TOPIC));
    refuse(NamedTopic::Name("t".into()));
    let id = TopicIdPartition { topic_id: THIRD_TOPIC, partition: 0 };
    assert_eq!(append(id, 1), Err(ReplicaError::UnknownTopicOrPartition));
    assert_eq!((append(id, 0), append(id, 1)), (Ok(0), Ok(1)));
}

/// A produce must not wait for its timeout, since a new one would be rejected at once.
#[tokio::test]
async fn raising_min_insync_replicas_fails_waiting_produces() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    let min = |value: &str| MetadataRecord::Config {
        resource: ConfigResource::cluster(),
        name: "min.insync.replicas".into(),
        value: Some(value.into()),
    };
    log.append_and_publish(&manager, &[min("1")]);
    log.append_and_publish(&manager, &alone_of_two("t", TOPIC));
    let partition = manager.partition(P).unwrap();
    let append = || {
        let options = AppendRequest { acks: RequiredAcks::All, ..acks_of_leader(LeaderEpoch::NONE) };
        partition.append_as_leader(batch(&[1000]), options)
    };
    let AckWait::Committed(mut waits) = append().unwrap().wait else { panic!("acks=all waits for the high watermark") };
    assert_eq!(waits.try_result(), None, "the leader has not synced it");
    log.append_and_publish(&manager, &[min("2")]);
    assert_eq!(waits.try_result(), Some(Err(ReplicaError::NotEnoughReplicasAfterAppend)));
    assert_eq!(append().unwrap_err(), ReplicaError::NotEnoughReplicas);
}

#[tokio::test]
async fn a_deletion_that_the_store_refuses_is_retried() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("t", TOPIC, ME));
    store.commit();
    store.set_queued_bytes_max(0);
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    store.set_queued_bytes_max(usize::MAX);
    assert_eq!(on_disk(&store), [P]);
    manager.retry_unfinished();
    assert_eq!(on_disk(&store), []);
}

#[tokio::test]
async fn a_replica_follows_the_metadata_from_its_first_registration_to_its_end() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    let role = || manager.partition(P).map(|partition| partition.role());
    assert_eq!(role(), None);
    log.append_and_publish(&manager, &topic("t", TOPIC, ME));
    assert_eq!(role(), Some((Role::Leader, LeaderEpoch(0))));
    assert_eq!(manager.led_partitions(TOPIC), BTreeMap::from([(0, LeaderEpoch(0))]));
    assert_eq!(append(&manager, P, 0), Ok(0));
    assert_eq!(manager.counts(), ReplicaCounts { replicas: 1, leaders: 1, ..ReplicaCounts::default() });

    log.append_and_publish(&manager, &[change_of(1, OTHER)]);
    assert_eq!(role(), Some((Role::Follower(FollowerState { leader: OTHER }), LeaderEpoch(1))));
    assert_eq!(append(&manager, P, 1), Err(ReplicaError::NotLeaderOrFollower));
    assert!(manager.reconciler.streams.lock().contains_key(&OTHER), "it fetches");

    log.append_and_publish(&manager, &[change_of(2, ME)]);
    assert_eq!(role(), Some((Role::Leader, LeaderEpoch(2))));
    assert!(manager.reconciler.streams.lock().is_empty(), "no follower stream is left");
    assert_eq!(append(&manager, P, 2), Ok(1), "it appends after its earlier record");
    assert_eq!(append(&manager, P, 1), Err(ReplicaError::FencedLeaderEpoch));

    let removed = manager.partition(P).unwrap().log();
    log.append_and_publish(&manager, &[moved_away(3)]);
    assert_eq!((role(), manager.led_partitions(TOPIC)), (None, BTreeMap::new()));
    assert_eq!(on_disk(&store), [P], "it has not been compared yet");
    assert_eq!(manager.reconciler.delete_retired(&removed, retired::Proof::Replicated(removed.end())), Ok(true));
    assert_eq!(on_disk(&store), []);

    log.append_and_publish(&manager, &topic("u", OTHER_TOPIC, ME));
    assert_eq!(on_disk(&store), [Q]);
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: OTHER_TOPIC }]);
    assert_eq!(on_disk(&store), []);
    assert_eq!(manager.counts(), ReplicaCounts::default());
}

#[tokio::test]
async fn a_store_that_failed_and_reopened_leads_only_in_the_next_leader_epoch() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    assert_eq!(append(&manager, P, 0), Ok(0));
    store.commit();
    assert_eq!(append(&manager, P, 0), Ok(1));
    store.inject(Fault::FsyncFails { kept: 0 });
    store.commit();
    assert!(manager.store_failure().borrow().is_some());
    assert_eq!(manager.counts().offline, 1);
    assert_eq!(append(&manager, P, 0), Err(ReplicaError::NotLeaderOrFollower));

    store.reopen().unwrap();
    manager.store_reopened(open(&store)).unwrap();
    assert!(manager.store_failure().borrow().is_none());
    assert_eq!(append(&manager, P, 0), Err(ReplicaError::NotLeaderOrFollower), "it resigned this leader epoch");
    log.append_and_publish(&manager, &[change_of(1, ME)]);
    assert_eq!(append(&manager, P, 1), Ok(1), "what was not synced is gone");
    assert_eq!(manager.counts().offline, 0);
}

/// The only write that fails belongs to a deleted replica, so no partition reports it.
#[tokio::test]
async fn a_store_failure_under_a_deleted_replica_is_detected() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    log.append_and_publish(&manager, &alone("u", OTHER_TOPIC));
    store.commit();
    store.inject(Fault::FsyncFails { kept: 0 });
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: OTHER_TOPIC }]);
    store.commit();
    assert!(manager.store_failure().borrow().is_none(), "no partition reports the failure");
    manager.reconciler.check_store();
    assert!(manager.store_failure().borrow().is_some());
    assert_eq!(manager.counts().offline, 1);
}

#[tokio::test]
async fn retention_applies_to_a_topic_with_both_cleanup_policies() {
    for (policy, log_start) in [("compact", 0), ("delete", 1), ("compact,delete", 1), ("delete,compact", 1)] {
        let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
        let manager = start_with_clock(&store, clock.clone());
        log.register(&manager, 1);
        let config = |name: &str, value: &str| MetadataRecord::Config {
            resource: ConfigResource::topic("t"),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let mut records = alone("t", TOPIC);
        records.extend([config("cleanup.policy", policy), config("retention.ms", "5000")]);
        log.append_and_publish(&manager, &records);
        append(&manager, P, 0).unwrap(); // its timestamp is 1,000 ms
        store.commit();
        manager.maintenance.retention.retain();
        assert_eq!(manager.partition(P).unwrap().log().offsets().log_start, 0, "{policy}: too young to go");
        clock.advance(Duration::from_secs(7));
        manager.maintenance.retention.retain();
        assert_eq!(manager.partition(P).unwrap().log().offsets().log_start, log_start, "{policy}");
    }
}

/// The start offsets of a queue (share group), or `None` if they are unknown.
struct Reported(Option<crate::StartOffsets>);

impl crate::ReaderProgress for Reported {
    fn start_offsets<'a>(&'a self, _: &'a crate::Reader) -> BoxFuture<'a, Option<crate::StartOffsets>> {
        Box::pin(std::future::ready(self.0.clone()))
    }
}

/// A queue's topic that sets no retention of its own keeps the records that the queue still needs.
#[tokio::test]
async fn inherited_retention_deletes_only_what_the_queue_reports_as_finished() {
    use rookery_raft::image::queue_topics::CREATED_TOPIC_IDS;
    use rookery_raft::record::{ConfigResourceType, DeadLetterOwner};

    let config = |kind, resource: &str, name: &str, value: &str| MetadataRecord::Config {
        resource: ConfigResource { kind, name: resource.to_owned() },
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let by_id = || config(ConfigResourceType::Group, "q", CREATED_TOPIC_IDS, &TOPIC.to_string());
    let by_name = |queue| config(ConfigResourceType::Group, queue, DeadLetterOwner::TOPIC_CONFIG, "");
    let own_retention = config(ConfigResourceType::Topic, "t", "retention.ms", "5000");
    let other_partition = TopicIdPartition { partition: 1, ..P };
    for (case, configs, report, log_start) in [
        ("unknown", vec![by_id()], None, 0),
        ("partly finished", vec![by_id()], Some((P, 2)), 2),
        ("finished", vec![by_id()], Some((P, 3)), 3),
        ("added partition", vec![by_id()], Some((other_partition, 3)), 0),
        ("not consumed", vec![by_id()], Some((Q, 0)), 3),
        ("named after the queue", vec![by_name("t")], Some((P, 1)), 1),
        ("another queue", vec![by_name("q")], Some((P, 1)), 3),
        ("set on the topic", vec![by_id(), own_retention], None, 3),
    ] {
        let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
        let manager = start_with_clock(&store, clock.clone());
        let progress = Arc::new(Reported(report.map(|start| [start].into())));
        manager.set_reader_progress(Arc::<Reported>::downgrade(&progress));
        log.register(&manager, 1);
        log.append_and_publish(&manager, &alone("t", TOPIC));
        log.append_and_publish(&manager, &configs);
        for _ in 0..3 {
            append(&manager, P, 0).unwrap();
        }
        store.commit();
        let retention = &manager.maintenance.retention;
        retention.retain();
        clock.advance(Duration::from_hours(8 * 24));
        retention.request_reports().await;
        retention.retain();
        assert_eq!(manager.partition(P).unwrap().log().offsets().log_start, log_start, "{case}");
        assert_eq!(manager.age_retention_limit(P).await.min(3), log_start, "{case}");
    }
}

#[tokio::test]
async fn retention_does_not_use_a_report_that_a_redrive_may_have_outdated() {
    use rookery_raft::record::{ConfigResourceType, DeadLetterOwner};

    let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
    let manager = start_with_clock(&store, clock.clone());
    let progress = Arc::new(Reported(Some([(P, 1)].into())));
    manager.set_reader_progress(Arc::<Reported>::downgrade(&progress));
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    let queue = [MetadataRecord::Config {
        resource: ConfigResource { kind: ConfigResourceType::Group, name: "t".to_owned() },
        name: DeadLetterOwner::TOPIC_CONFIG.to_owned(),
        value: Some(String::new()),
    }];
    log.append_and_publish(&manager, &queue);
    append(&manager, P, 0).unwrap();
    store.commit();
    let retention = &manager.maintenance.retention;
    let partition = manager.partition(P).unwrap();
    let retain = || {
        retention.retain();
        partition.log().offsets().log_start
    };
    retain();
    clock.advance(Duration::from_hours(8 * 24));

    retention.request_reports().await;
    drop(partition.begin_redrive());
    assert_eq!(retain(), 0, "a redrive after the report");
    let running = partition.begin_redrive();
    retention.request_reports().await;
    assert_eq!((retain(), running.first_offset), (0, 0), "a redrive that is not committed yet");
    drop(running);
    assert_eq!(retain(), 0, "no report");
    retention.request_reports().await;
    assert_eq!((retain(), partition.begin_redrive().first_offset), (1, 1));
}

#[tokio::test]
async fn retention_never_deletes_committed_offsets() {
    let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
    let manager = start_with_clock(&store, clock.clone());
    log.register(&manager, 1);
    // Both topics have the defaults: cleanup.policy=delete, and a retention of seven days.
    log.append_and_publish(&manager, &alone("t", TOPIC));
    log.append_and_publish(&manager, &alone("__consumer_offsets", OTHER_TOPIC));
    append(&manager, P, 0).unwrap();
    append(&manager, Q, 0).unwrap();
    store.commit();
    manager.maintenance.retention.retain();
    clock.advance(Duration::from_hours(8 * 24));
    manager.maintenance.retention.retain();
    assert_eq!([P, Q].map(|id| manager.partition(id).unwrap().log().offsets().log_start), [1, 0]);
}

/// A leader that was paused or briefly cut off rejects produces until its lease is renewed.
#[tokio::test]
async fn a_transient_refusal_causes_no_sequence_error_for_the_next_batch() {
    let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
    let manager = start_with_clock(&store, clock.clone());
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("t", TOPIC, ME));
    let partition = manager.partition(P).unwrap();
    let send = |sequence| {
        let mut batch = RecordBatchBuilder::new().producer(9, 0, sequence);
        batch.push(1000, None, Some(b"v"), &[]);
        let records = batch.build().unwrap().into_bytes();
        partition.append_as_leader(records, acks_of_leader(LeaderEpoch(0))).map(|outcome| outcome.info.first_offset)
    };
    assert_eq!(send(0), Ok(0));
    clock.advance(Duration::from_secs(8));
    assert_eq!(send(1), Err(ReplicaError::NotLeaderOrFollower), "its leadership is not confirmed");
    manager.heartbeat_acknowledged(clock.now());
    assert_eq!(send(2), Err(ReplicaError::NotLeaderOrFollower), "1 came before it");
    assert_eq!((send(1), send(2)), (Ok(1), Ok(2)), "again, in order");
}

#[tokio::test]
async fn a_disk_short_of_space_refuses_only_the_records_of_clients() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    assert_eq!(append(&manager, P, 0), Ok(0));
    store.commit();
    for space in [DiskSpace::Low, DiskSpace::Reserve] {
        manager.set_disk_space(space);
        let refused = append(&manager, P, 0).unwrap_err();
        assert_eq!((refused.clone(), refused.kafka_code()), (ReplicaError::ShortOfSpace, 56), "clients try again");
        let read = manager.find_offset(P, LeaderEpoch::NONE, OffsetSpec::Latest, ReadUncommitted).await.unwrap();
        assert!(read.offset > 0, "it is read");
    }
    let partition = manager.partition(P).unwrap();
    let coordinator = AppendRequest { origin: AppendOrigin::Coordinator, ..acks_of_leader(LeaderEpoch(0)) };
    assert_eq!(
        partition.append_as_leader(batch(&[1000]), coordinator).unwrap().info.first_offset,
        1,
        "offsets are committed"
    );
    store.commit();
    assert_eq!(partition.delete_records(2, Default::default()), Ok(()), "space is given back");
    manager.set_disk_space(DiskSpace::Ample);
    assert_eq!(append(&manager, P, 0), Ok(2));
}

#[tokio::test]
async fn a_follower_in_its_disk_reserve_replicates_only_internal_topics() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
    log.append_and_publish(&manager, &topic("__consumer_offsets", OTHER_TOPIC, OTHER));
    let followed = || {
        manager.reconciler.streams.lock().get(&OTHER).map(|stream| {
            [P, Q].map(|id| stream.fetcher().lock().has_space(id).expect("the partition is still fetched"))
        })
    };
    assert_eq!(followed(), Some([true, true]));
    manager.set_disk_space(DiskSpace::Low);
    assert_eq!(followed(), Some([true, true]), "what others have acknowledged is still copied");
    manager.set_disk_space(DiskSpace::Reserve);
    assert_eq!(followed(), Some([false, true]));
    log.append_and_publish(&manager, &[change_of(1, ME)]);
    log.append_and_publish(&manager, &[change_of(2, OTHER)]);
    assert_eq!(followed(), Some([false, true]), "whatever the metadata says");
    manager.set_disk_space(DiskSpace::Low);
    assert_eq!(followed(), Some([true, true]));
}

#[tokio::test]
async fn a_partly_reopened_store_stays_offline() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    assert_eq!(append(&manager, P, 0), Ok(0));
    store.inject(Fault::DiskFull);
    store.commit();
    store.reopen().unwrap();
    let directory = open(&store);
    // The log was never written, so it must be created again, and the store rejects that write.
    store.set_queued_bytes_max(0);
    assert!(manager.store_reopened(directory).is_err());
    assert!(matches!(*manager.store_failure().borrow(), Some(StorageError::DiskFull(_))), "the first error is kept");
    log.append_and_publish(&manager, &[change_of(1, ME)]);
    assert_eq!(append(&manager, P, 1), Err(ReplicaError::NotLeaderOrFollower));

    store.set_queued_bytes_max(usize::MAX);
    store.reopen().unwrap();
    manager.store_reopened(open(&store)).unwrap();
    log.append_and_publish(&manager, &[change_of(2, ME)]);
    assert_eq!(append(&manager, P, 2), Ok(0));
}

#[tokio::test]
async fn a_partition_that_is_catching_up_takes_no_part_of_a_response() {
    assert_eq!(two_responses(two_of_three("p", TOPIC), 3, 1), [vec![Q], vec![]]);
}

#[tokio::test]
async fn all_follower_brokers_share_one_memory_budget() {
    assert_eq!(two_responses(topic("p", TOPIC, ME), 2, 1 << 20), [vec![P, Q], vec![]]);
    // 64 MiB for 1,000 responses: two batches of 50 kB do not fit into one.
    assert_eq!(two_responses(topic("p", TOPIC, ME), 501, 1 << 20), [vec![P], vec![Q]]);
}

/// The partitions with records in two responses to a follower that is in sync for `Q`.
fn two_responses(topic_of_p: Vec<MetadataRecord>, brokers: i32, max_bytes: u32) -> [Vec<TopicIdPartition>; 2] {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic_of_p);
    log.append_and_publish(&manager, &topic("in-sync", OTHER_TOPIC, ME));
    log.append_and_publish(&manager, &(2..brokers).map(|n| registration(NodeId(100 + n), 2)).collect::<Vec<_>>());
    for id in [P, Q] {
        manager.partition(id).unwrap().append_as_leader(batch(&[1000; 5_500]), acks_of_leader(LeaderEpoch(0))).unwrap();
    }
    store.commit();
    first_responses(&manager, &log, &[P, Q], max_bytes, 1 << 20)
}

#[tokio::test]
async fn a_full_response_to_a_follower_reads_no_further_partitions() {
    for (first, reads_further) in [(6000, false), (10, true)] {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        let ids = [1, 2, 3].map(|n| TopicIdPartition { topic_id: TopicId(uuid::Uuid::from_u128(n)), partition: 0 });
        for (id, (name, bytes)) in ids.into_iter().zip([("first", first), ("too-large", 11_000), ("last", 10)]) {
            log.append_and_publish(&manager, &topic(name, id.topic_id, ME));
            let mut batch = RecordBatchBuilder::new();
            batch.push(1000, None, Some(&vec![0; bytes]), &[]);
            let (batch, options) = (batch.build().unwrap().into_bytes(), acks_of_leader(LeaderEpoch(0)));
            manager.partition(id).unwrap().append_as_leader(batch, options).unwrap();
        }
        store.commit();
        let [response, next] = first_responses(&manager, &log, &ids, 10_000, 1 << 20);
        assert_eq!(response, if reads_further { vec![ids[0], ids[2]] } else { vec![ids[0]] }, "behind {first} bytes");
        assert_eq!(next, [ids[1]], "what did not fit is next");
    }
}

/// The partitions with records in the first two responses to a follower with empty logs.
fn first_responses(
    manager: &Arc<ReplicaManager>,
    log: &Log,
    ids: &[TopicIdPartition],
    max_bytes: u32,
    partition_max_bytes: u32,
) -> [Vec<TopicIdPartition>; 2] {
    let from_the_start = |&id| FetchPartition {
        id,
        leader_epoch: LeaderEpoch(0),
        fetch_offset: 0,
        synced: 0,
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start: 0,
        max_bytes: partition_max_bytes,
    };
    let request = ReplicaFetchRequest {
        cluster: log.0.cluster.cluster_id().expect("formed"),
        broker: OTHER,
        broker_epoch: BrokerEpoch(2),
        session: SessionTurn::default(),
        max_wait_ms: 0,
        max_bytes,
        changed: ids.iter().map(from_the_start).collect(),
        forgotten: vec![],
    };
    let service = manager.service().expect("the cluster is known");
    let slot = service.begin(&request, &Default::default()).expect("a session");
    let next = || match service.collect(&slot, max_bytes as usize, true, true) {
        Collected::Ready(read) => read.iter().filter(|read| !read.batches.is_empty()).map(|read| read.id).collect(),
        other => panic!("{other:?}"),
    };
    [next(), next()]
}

#[tokio::test]
async fn dropping_a_stopped_manager_frees_its_partitions() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("led", TOPIC, ME));
    log.append_and_publish(&manager, &topic("followed", OTHER_TOPIC, OTHER));
    let partitions = [P, Q].map(|id| Arc::downgrade(&manager.partition(id).unwrap()));
    manager.stop_fetching();
    drop(manager);
    tokio::task::yield_now().await; // the cancelled fetch task ends
    assert_eq!(partitions.map(|partition| partition.strong_count()), [0, 0]);
}

#[tokio::test]
async fn a_replica_is_throttled_while_it_is_listed_and_out_of_sync() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    let config = |resource, name: &str, value: &str| MetadataRecord::Config {
        resource,
        name: name.into(),
        value: Some(value.into()),
    };
    let list = |value| config(ConfigResource::topic("t"), FOLLOWER_THROTTLED_REPLICAS, value);
    let assign = |epoch, replicas: &[NodeId]| {
        MetadataRecord::PartitionChange(PartitionChange {
            replicas: Some(replicas.iter().copied().collect()),
            directories: Some(replicas.iter().map(|_| DirectoryId::NONE).collect()),
            isr: Some([OTHER].into_iter().collect()),
            ..change(epoch)
        })
    };
    log.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
    log.append_and_publish(&manager, &[config(ConfigResource::broker(ME), FOLLOWER_THROTTLED_RATE, "1000")]);
    for (step, record, is_throttled) in [
        ("listed, but in sync", list("0:1"), false),
        ("out of sync", assign(1, &[ME, OTHER]), true),
        ("reassigned away", assign(2, &[OTHER]), false),
        ("assigned after it was listed", assign(3, &[ME, OTHER]), true),
        ("another broker is listed", list("0:2"), false),
        ("all are listed", list("*"), true),
    ] {
        log.append_and_publish(&manager, &[record]);
        assert_eq!(!manager.pause_after_copying(P, 1 << 20, Duration::ZERO).is_zero(), is_throttled, "{step}");
    }
}
