//! The log cleaner's scheduling and limits, and its interaction with replication and repair.
//!
//! The *head* is the newest part of a log, which is not cleaned, like Kafka's active segment. A
//! *pass* cleans one log, in *steps*. Tombstones and markers below the *horizon* may be removed.

use super::*;
use crate::ReplicaManager;
use crate::message::{DivergingEpoch, FetchPartition};
use crate::partition::horizon::FollowerLog;
use crate::replica_manager::repair::Waiting;
use crate::testing::*;
use bytes::Bytes;
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatchHeader};
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId};
use rookery_raft::record::{ConfigResource, FeatureLevel, MetadataRecord};
use rookery_storage::{CompactionState, MemoryStore, ReadLimit};

const MEMORY: usize = 4 << 20;
const BROKER_EPOCH: BrokerEpoch = BrokerEpoch(1);
const EPOCH: LeaderEpoch = LeaderEpoch(0);
const WEEK_MS: &str = "604800000";

/// A broker on which every topic is compacted as soon as it is dirty enough.
struct Broker {
    store: Arc<MemoryStore>,
    clock: Arc<TestClock>,
    metadata: Log,
    manager: Arc<ReplicaManager>,
    cleaner: Arc<Cleaner>,
}

impl Broker {
    fn start(wire: &Wire, node: NodeId, topics: &[MetadataRecord]) -> Self {
        let store = store();
        let clock = Arc::new(TestClock::default());
        let manager = wire.start(node, &store, clock.clone());
        manager.enable_cleaner(MEMORY);
        manager.registered(BROKER_EPOCH);
        let cleaner = manager.maintenance.cleaner.clone();
        let mut broker = Self { store, clock, metadata: Log::new(), manager, cleaner };
        broker.apply(&[ME, OTHER].map(|id| registration(id, BROKER_EPOCH.0)));
        broker.set("log.cleanup.policy", "compact");
        broker.set("log.roll.ms", "1");
        broker.apply(topics);
        broker
    }

    fn new(topics: &[MetadataRecord]) -> Self {
        Self::start(&Wire::default(), ME, topics)
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        self.metadata.append_and_publish(&self.manager, records);
    }

    fn set(&mut self, name: &str, value: &str) {
        let resource = ConfigResource::cluster();
        self.apply(&[MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }]);
    }

    fn partition(&self) -> Arc<Partition> {
        self.manager.partition(P).unwrap()
    }

    /// Appends one batch per letter; see [`keyed`].
    fn produce(&self, id: TopicIdPartition, keys: &str) {
        self.manager.heartbeat_acknowledged(self.cleaner.context.clock.now());
        for key in keys.bytes() {
            let partition = self.manager.partition(id).unwrap();
            partition.append_as_leader(keyed(key, 0, 0), acks_of_leader(LeaderEpoch::NONE)).unwrap();
        }
        self.wait();
    }

    /// Appends 2 MB of updates to one key.
    fn produce_much(&self, id: TopicIdPartition) {
        self.manager.heartbeat_acknowledged(self.cleaner.context.clock.now());
        for _ in 0..20 {
            let mut batch = RecordBatchBuilder::new();
            batch.push(0, Some(b"a"), Some(&[0; 100_000]), &[]);
            let batch = batch.build().unwrap().into_bytes();
            self.manager.partition(id).unwrap().append_as_leader(batch, acks_of_leader(LeaderEpoch::NONE)).unwrap();
            self.store.commit();
        }
        self.wait();
    }

    /// Commits, and lets the records age out of the head.
    fn wait(&self) {
        for _ in 0..2 {
            self.store.commit();
            self.clock.advance(Duration::from_secs(10));
            self.cleaner.survey();
        }
    }

    fn due(&self) -> Vec<TopicIdPartition> {
        self.cleaner.survey().iter().rev().map(|partition| partition.id()).collect()
    }

    /// Runs a pass over every log that is due.
    async fn clean(&self) {
        for partition in self.cleaner.survey() {
            let pass = tokio::spawn(self.cleaner.clone().clean(partition, self.cleaner.settings()));
            while !pass.is_finished() {
                self.store.commit();
                sleep(Duration::from_millis(1)).await;
            }
        }
        self.wait();
    }

    /// The offsets of the records that are left.
    fn offsets(&self) -> Vec<i64> {
        let log = self.partition().log();
        let limit = ReadLimit { max_bytes: 0, at_least_one: true };
        let has_record = |offset: &i64| {
            let batches = log.read(*offset, offset + 1, limit).unwrap().batches;
            batches.iter().any(|batch| RecordBatchHeader::parse(batch).unwrap().records_count > 0)
        };
        (0..log.offsets().log_end).filter(has_record).collect()
    }
}

/// A batch with one record. A capital letter is the tombstone of the small one.
fn keyed(key: u8, offset: i64, epoch: i32) -> Bytes {
    let mut batch = RecordBatchBuilder::new().place(offset, epoch);
    batch.push(0, Some(&[key.to_ascii_lowercase()]), key.is_ascii_lowercase().then_some(b"value"), &[]);
    batch.build().unwrap().into_bytes()
}

fn position(leader_epoch: LeaderEpoch, fetch_offset: i64) -> FetchPartition {
    FetchPartition {
        id: P,
        leader_epoch,
        fetch_offset,
        synced: fetch_offset,
        last_fetched_epoch: EPOCH,
        log_start: 0,
        max_bytes: 1,
    }
}

/// A leader and a follower that have committed the same batches.
fn pair(keys: &str) -> [Broker; 2] {
    let wire = Wire::default();
    let [leader, follower] = [ME, OTHER].map(|id| Broker::start(&wire, id, &topic("t", TOPIC, ME)));
    leader.produce(P, keys);
    let batches: Vec<_> = keys.bytes().zip(0..).map(|(key, offset)| keyed(key, offset, 0)).collect();
    let partition = follower.partition();
    partition.append_as_follower(EPOCH, partition.log().end(), &batches, i64::MAX).unwrap();
    follower.wait();
    exchange(&leader, &follower);
    [leader, follower]
}

/// One fetch without batches.
fn exchange(leader: &Broker, follower: &Broker) {
    let [leader, follower] = [leader, follower].map(Broker::partition);
    let end = follower.log().end();
    leader.follower_reports(OTHER, BROKER_EPOCH, &position(EPOCH, end.offset), follower.compaction_state()).unwrap();
    follower.append_fetched(EPOCH, end, &[], end.offset, leader.compaction_state()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn nothing_is_cleaned_or_sent_in_a_new_format_before_finalization() {
    let mut broker = Broker::new(&[FeatureLevel::METADATA_2.as_newest(), alone("t", TOPIC)].concat());
    broker.produce(P, "abab");
    broker.partition().delete_records(1, Default::default()).unwrap();
    assert_eq!(broker.due(), []);
    assert_eq!(broker.partition().compaction_state(), CompactionState::default());
    broker.apply(&[FeatureLevel::METADATA_3.record()]);
    broker.wait();
    assert_eq!(broker.due(), [P]);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_gets_the_batch_after_an_empty_one_even_above_its_limit() {
    let broker = Broker::new(&alone("t", TOPIC));
    broker.produce(P, "aab");
    broker.clean().await;
    broker.manager.heartbeat_acknowledged(broker.cleaner.context.clock.now());
    let limit = ReadLimit { max_bytes: 100, at_least_one: true };
    let counts = |batches: Vec<Bytes>| -> Vec<_> {
        batches.iter().map(|batch| RecordBatchHeader::parse(batch).unwrap().records_count).collect()
    };
    assert_eq!(counts(broker.partition().log().read(0, 3, limit).unwrap().batches), [0]);
    let fetch = crate::consumer::fetch_session::ConsumerFetch {
        offset: 0,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        max_bytes: 100,
    };
    assert_eq!(counts(broker.partition().consumer_read(&fetch, limit, true).unwrap().unwrap().batches), [1]);
}

#[tokio::test(start_paused = true)]
async fn internal_and_uncompacted_topics_are_not_cleaned() {
    let mut broker = Broker::new(&[alone("t", TOPIC), alone("__consumer_offsets", OTHER_TOPIC)].concat());
    broker.produce(P, "aa");
    broker.produce(Q, "aa");
    for (policy, due) in [("compact", &[P][..]), ("delete", &[]), ("compact,delete", &[P])] {
        broker.set("log.cleanup.policy", policy);
        assert_eq!(broker.due(), due, "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_schemas_topic_has_a_small_head() {
    let mut broker = Broker::new(&[alone("t", TOPIC), alone("_schemas", OTHER_TOPIC)].concat());
    broker.set("log.roll.ms", WEEK_MS);
    broker.produce_much(P);
    broker.produce_much(Q);
    assert_eq!(broker.due(), [Q]);
}

#[tokio::test(start_paused = true)]
async fn a_low_disk_leaves_the_head_alone_until_segment_ms_is_lowered() {
    let mut broker = Broker::new(&alone("t", TOPIC));
    broker.set("log.roll.ms", WEEK_MS);
    broker.produce_much(P);
    broker.clock.advance(Duration::from_secs(3600));
    broker.produce(P, "aa");
    broker.manager.set_disk_space(DiskSpace::Low);
    assert_eq!(broker.due(), []);
    broker.set("log.roll.ms", "300000");
    assert_eq!(broker.due(), [P]);
    broker.clean().await;
    assert_eq!(broker.offsets(), [19, 20, 21]);
}

#[tokio::test(start_paused = true)]
async fn the_dirtiest_log_goes_first() {
    let broker = Broker::new(&[alone("t", TOPIC), alone("u", OTHER_TOPIC)].concat());
    broker.produce(P, "ab");
    broker.produce(Q, "ab");
    broker.clean().await;
    for (id, keys, due) in [(P, "a", &[][..]), (P, "aa", &[P]), (Q, "aaaa", &[Q, P]), (P, "aa", &[P, Q])] {
        broker.produce(id, keys);
        assert_eq!(broker.due(), due);
    }
}

#[tokio::test(start_paused = true)]
async fn all_threads_together_fit_the_memory_whatever_is_configured() {
    let mut broker = Broker::new(&[]);
    for (threads, bytes) in [("1", "2000000000"), ("1000", "2000000000"), ("3", "0")] {
        broker.set("log.cleaner.threads", threads);
        broker.set("log.cleaner.dedupe.buffer.size", bytes);
        broker.set("log.cleaner.io.buffer.size", bytes);
        let CleanerSettings { threads, map_bytes, step_bytes, outpaced_step_bytes, .. } = broker.cleaner.settings();
        assert!(outpaced_step_bytes >= step_bytes);
        assert!(threads * map_bytes * step_bytes > 0 && threads * (map_bytes + 2 * outpaced_step_bytes) <= MEMORY);
    }
    broker.cleaner.enable(0);
    assert_eq!(broker.cleaner.settings().threads, 0);
}

#[tokio::test(start_paused = true)]
async fn more_threads_do_not_make_the_steps_smaller() {
    let mut broker = Broker::new(&[]);
    broker.cleaner.enable(64 << 20);
    let step_bytes = broker.cleaner.settings().step_bytes;
    broker.set("log.cleaner.threads", "8");
    assert_eq!(broker.cleaner.settings().step_bytes, step_bytes);
}

#[tokio::test(start_paused = true)]
async fn a_running_pass_stops_if_the_cleaner_is_paused_or_records_must_stay_longer() {
    for (name, value, remaining_records) in [
        ("log.cleaner.threads", "2", 2),
        ("log.cleaner.threads", "0", 4),
        ("log.cleaner.min.compaction.lag.ms", "999999999", 4),
        ("log.cleaner.delete.retention.ms", "999999999", 4),
        ("log.roll.ms", "999999999", 4),
    ] {
        let mut broker = Broker::new(&alone("t", TOPIC));
        broker.set("log.cleaner.io.max.bytes.per.second", "1000");
        broker.produce(P, "abab");
        let pass = tokio::spawn(broker.cleaner.clone().clean(broker.partition(), broker.cleaner.settings()));
        sleep(Duration::from_millis(1)).await;
        broker.set(name, value);
        while !pass.is_finished() {
            broker.store.commit();
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(broker.offsets().len(), remaining_records, "{name}={value}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pass_keeps_to_the_io_limit() {
    let mut broker = Broker::new(&alone("t", TOPIC));
    broker.set("log.cleaner.io.max.bytes.per.second", "1000");
    broker.produce(P, "abab");
    // At 1,000 bytes per second a byte takes a millisecond, and a pass reads the log twice.
    let read_twice = Duration::from_millis(2 * broker.partition().log().size_bytes());
    let started = Instant::now();
    broker.clean().await;
    assert_eq!(broker.offsets(), [2, 3]);
    assert!(started.elapsed() >= read_twice);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_cannot_be_cleaned_is_reported_until_a_pass_succeeds() {
    let broker = Broker::new(&alone("t", TOPIC));
    broker.produce(P, "aa");
    broker.manager.set_disk_space(DiskSpace::Reserve);
    broker.clean().await;
    assert_eq!(broker.cleaner.problems(), [(P, CompactionProblem::Uncleanable("the disk is full".into()))]);
    broker.manager.set_disk_space(DiskSpace::Low);
    broker.clean().await;
    assert_eq!((broker.offsets(), broker.cleaner.problems()), (vec![1], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_stays_until_the_follower_has_caught_up_with_the_leaders_cleaner() {
    let [mut leader, mut follower] = pair("aAb");
    leader.set("log.cleaner.delete.retention.ms", "1");
    follower.set("log.cleaner.min.cleanable.ratio", "1");
    follower.set("log.roll.ms", WEEK_MS);
    leader.clean().await;
    leader.clock.advance(Duration::from_secs(600));
    leader.clean().await;
    assert_eq!(leader.offsets(), [1, 2]);
    assert_eq!(leader.cleaner.problems(), [(P, CompactionProblem::HeldBackBy(OTHER))]);

    exchange(&leader, &follower);
    assert_eq!(follower.due(), []);
    follower.clock.advance(Duration::from_secs(60));
    follower.clean().await;
    exchange(&leader, &follower);
    assert_eq!(leader.due(), [], "the retention starts only now");
    leader.wait();
    leader.clean().await;
    assert_eq!((leader.offsets(), leader.cleaner.problems()), (vec![2], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_repair_waits_until_the_peer_has_cleaned_as_far() {
    let [leader, mut follower] = pair("aAb");
    follower.set("log.cleaner.min.cleanable.ratio", "1");
    follower.set("log.roll.ms", WEEK_MS);
    leader.clean().await;
    leader.store.corrupt(P, 0, 30);
    let log = leader.partition().log();
    log.scrub(0, usize::MAX).unwrap();
    for damaged in [1, 0] {
        leader.manager.maintenance.repair.run_round(&mut Waiting::default()).await;
        leader.store.commit();
        assert_eq!((log.damaged().len(), leader.manager.damage().no_intact_copy), (damaged, 0));
        follower.clean().await;
    }
    assert_eq!(leader.offsets(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_batch_that_the_peer_has_removed_is_removed_too() {
    let [leader, follower] = pair("abbc");
    leader.clean().await;
    follower.store.corrupt(P, 1, 30);
    follower.clean().await;
    assert!(matches!(follower.cleaner.problems()[..], [(P, CompactionProblem::Uncleanable(_))]));
    follower.manager.maintenance.repair.run_round(&mut Waiting::default()).await;
    follower.store.commit();
    assert_eq!(follower.offsets(), [0, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_needs_a_tombstone_that_its_peer_has_removed_is_marked_failed() {
    let [mut leader, follower] = pair("aAb");
    leader.set("log.cleaner.delete.retention.ms", "1");
    leader.clean().await;
    leader.partition().log().update_compaction_state(|state, _| state.horizon = 3).unwrap();
    leader.wait();
    leader.clean().await;
    follower.store.corrupt(P, 1, 30);
    follower.partition().log().scrub(0, usize::MAX).unwrap();
    let mut waiting = Waiting::default();
    for failed_in in [None, Some(EPOCH)] {
        follower.manager.maintenance.repair.run_round(&mut waiting).await;
        assert_eq!(follower.partition().failed_in(), failed_in);
        follower.clock.advance(Duration::from_secs(601));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_restart_leaves_a_log_that_was_copied_again() {
    let [_, follower] = pair("a");
    let partition = follower.partition();
    let end = partition.log().end();
    let restart =
        || partition.resolve_divergence(EPOCH, end, DivergingEpoch::restart_at(0), CompactionState::default());
    let empty = restart().unwrap().end();
    assert_eq!((empty.offset, partition.high_watermark()), (0, 0));
    let leader = CompactionState { lineage: 1, ..CompactionState::default() };
    partition.append_fetched(EPOCH, empty, &[keyed(b'a', 0, 0)], 1, leader).unwrap();
    assert_eq!(restart().unwrap().end(), end);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_ends_before_the_leaders_first_batch_restarts() {
    let mut broker = Broker::new(&topic("t", TOPIC, OTHER));
    let partition = broker.partition();
    broker.apply(&[change_of(1, OTHER)]);
    let source = CompactionState { basis_offset: 6, basis_epoch: 1, ..CompactionState::default() };
    partition.append_fetched(LeaderEpoch(1), partition.log().end(), &[keyed(b'a', 5, 1)], 6, source).unwrap();
    broker.apply(&[change_of(2, ME)]);
    let check = |fetch_offset| {
        partition.check_follower_log(OTHER, &position(LeaderEpoch(2), fetch_offset), CompactionState::default())
    };
    assert!(matches!(check(3), Ok(FollowerLog::Restarts)), "epoch 1 may have begun below offset 3");
    assert!(matches!(check(0), Ok(FollowerLog::Continues(_))));
}

#[tokio::test(start_paused = true)]
async fn an_epoch_without_records_before_a_gap_does_not_restart_an_in_sync_follower() {
    let mut broker = Broker::new(&topic("t", TOPIC, OTHER));
    let partition = broker.partition();
    partition.append_as_follower(EPOCH, partition.log().end(), &[keyed(b'a', 0, 0)], 1).unwrap();
    broker.apply(&[change_of(1, ME)]);
    assert_eq!(partition.log().epoch_of(1), Some(LeaderEpoch(1)));
    broker.apply(&[change_of(2, OTHER)]);
    // The new leader had offsets 1 to 4 from epoch 0, and has compacted them away.
    let source = CompactionState { basis_offset: 6, basis_epoch: 2, ..CompactionState::default() };
    partition.append_fetched(LeaderEpoch(2), partition.log().end(), &[keyed(b'a', 5, 2)], 6, source).unwrap();
    broker.apply(&[change_of(3, ME)]);

    let requested = FetchPartition { last_fetched_epoch: LeaderEpoch(2), ..position(LeaderEpoch(3), 6) };
    let follower = CompactionState { basis_offset: 5, basis_epoch: 0, ..CompactionState::default() };
    assert!(matches!(partition.check_follower_log(OTHER, &requested, follower), Ok(FollowerLog::Continues(_))));
}

#[tokio::test(start_paused = true)]
async fn an_empty_log_forgets_an_open_transaction_only_if_its_marker_may_be_gone() {
    for (horizon, last_stable_offset) in [(1, 1), (2, 3)] {
        let broker = Broker::new(&topic("t", TOPIC, OTHER));
        let partition = broker.partition();
        let log = partition.log();
        let mut open = RecordBatchBuilder::new().place(0, 0).producer(7, 0, 0).transactional(true);
        open.push(0, Some(b"a"), None, &[]);
        partition.append_as_follower(EPOCH, log.end(), &[open.build().unwrap().into_bytes()], 1).unwrap();
        broker.store.commit();
        partition.follow_log_start(EPOCH, 1, Default::default()).unwrap();

        let leader = CompactionState { horizon, basis_offset: 3, ..CompactionState::default() };
        partition.append_fetched(EPOCH, log.end(), &[keyed(b'b', 2, 0)], 3, leader).unwrap();
        assert_eq!(log.last_stable_offset(3), last_stable_offset);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_was_unavailable_gets_time_to_clean_before_the_log_is_marked_failed() {
    let [mut leader, mut follower] = pair("aAb");
    leader.clean().await;
    leader.store.corrupt(P, 0, 30);
    let log = leader.partition().log();
    log.scrub(0, usize::MAX).unwrap();
    // The peer refuses requests until it knows the new leader epoch.
    let elections = [change_of(1, OTHER), change_of(2, ME)];
    leader.apply(&elections);
    let repair = &leader.manager.maintenance.repair;
    let mut waiting = Waiting::default();
    repair.run_round(&mut waiting).await;
    leader.clock.advance(Duration::from_secs(601));

    follower.apply(&elections);
    repair.run_round(&mut waiting).await;
    assert_eq!((leader.partition().failed_in(), log.damaged().len()), (None, 1));
    follower.clean().await;
    leader.clock.advance(Duration::from_secs(1));
    repair.run_round(&mut waiting).await;
    leader.store.commit();
    assert_eq!(leader.offsets(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_step_waits_while_other_steps_hold_half_of_the_decompression_seats() {
    let broker = Broker::new(&alone("t", TOPIC));
    broker.produce(P, "aa");
    let half = broker.cleaner.context.config.decompressors.seats() / 2;
    let others = broker.cleaner.steps.try_acquire_many(half as u32).unwrap();
    let mut clean = std::pin::pin!(broker.clean());
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut clean).await.is_err());
    drop(others);
    clean.await;
    assert_eq!(broker.offsets(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_pass_waits_for_no_commit_before_its_first_rewrite() {
    let broker = Broker::new(&alone("t", TOPIC));
    broker.produce(P, "aa");
    let pass = tokio::spawn(broker.cleaner.clone().clean(broker.partition(), broker.cleaner.settings()));
    // The paused clock advances only once the pass is waiting.
    sleep(Duration::from_secs(1)).await;
    assert!(broker.partition().log().has_step_in_flight());
    broker.store.commit();
    pass.await.unwrap();
    assert_eq!(broker.offsets(), [1]);
}

#[test]
fn cleaner_configs_that_the_first_release_accepted_are_accepted() {
    use rookery_raft::controller::{AlterConfigsRequest, ControllerRequest, ControllerResponse};
    let mut cluster = rookery_testing::scenario::Scenario::with_brokers(1);
    let stored = [("log.cleaner.min.compaction.lag.ms", "10"), ("log.cleaner.max.compaction.lag.ms", "9")];
    for (name, value) in stored {
        let resource = ConfigResource::cluster();
        cluster.replay(&[MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }]);
    }
    let accepts = |change: (&'static str, &'static str)| {
        let configs = stored.into_iter().chain([change]).map(|(name, value)| (name.to_owned(), value.to_owned()));
        let resources = vec![(ConfigResource::cluster(), configs.collect())];
        match cluster.request(ControllerRequest::AlterConfigs(AlterConfigsRequest { resources, validate_only: true })) {
            ControllerResponse::AlterConfigs(results) => results[0].is_ok(),
            other => panic!("unexpected response {other:?}"),
        }
    };
    assert_eq!(
        [("log.cleaner.threads", "0"), (stored[0].0, "11"), (stored[0].0, "-1")].map(accepts),
        [true, true, false]
    );
}
