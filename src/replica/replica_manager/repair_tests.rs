//! Tests the repair of damaged batches from another replica, on two brokers that start with the
//! same batches.
//!
//! The *scrub* reads all batches in the background to find damage. A *run* is several damaged
//! batches that one request repairs, and a *round* is one iteration of the repair task. A log that
//! cannot be repaired is marked *failed*, and is replaced by an empty one.

use super::repair::Waiting;
use super::*;
use crate::consumer::fetch_session::ConsumerFetch;
use crate::error::{CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR};
use crate::message::{BatchRequest, DivergingEpoch, FetchPartition, RUN_BATCHES_MAX, RunRequest};
use crate::partition::{FollowerState, Role};
use crate::replica_manager::repair::{DamageCounts, UnreportedLogs};
use crate::testing::*;
use bytes::Bytes;
use rookery_raft::ids::DirectoryId;
use rookery_raft::record::{FeatureLevel, MetadataRecord, PartitionChange};
use rookery_storage::{LocalPartitionId, LogClass, LogStore, MemoryStore, ReadLimit};

/// Those of the leader and of the follower.
const BROKER_EPOCHS: [i64; 2] = [5, 6];
/// A byte position after the header.
const PAYLOAD: usize = 65;

struct Broker {
    store: Arc<MemoryStore>,
    clock: Arc<TestClock>,
    manager: Arc<ReplicaManager>,
    waiting: Waiting,
}

struct Pair {
    wire: Wire,
    log: Log,
    leader: Broker,
    follower: Broker,
}

/// The batches in the store, as they are on disk.
fn stored(store: &MemoryStore) -> Vec<Bytes> {
    let class = LogClass::Hours256;
    let of = |id| store.read_batches(LocalPartitionId(id), class, 0..i64::MAX, usize::MAX).unwrap();
    (0..4).flat_map(of).map(|stored| stored.batch).collect()
}

impl Broker {
    fn start(wire: &Wire, node: NodeId, store: Arc<MemoryStore>) -> Broker {
        let clock = Arc::new(TestClock::default());
        let manager = wire.start(node, &store, clock.clone());
        Broker { store, clock, manager, waiting: Waiting::default() }
    }

    fn corrupt(&self, last_offset: i64) {
        self.store.corrupt_batch(LocalPartitionId(0), LogClass::Hours256, last_offset, PAYLOAD);
    }

    fn partition(&self) -> Arc<Partition> {
        self.manager.partition(P).expect("a replica")
    }

    async fn scrub(&self) -> u64 {
        self.manager.scrub_now();
        self.manager.maintenance.scrub.pass().await;
        self.manager.scrub_status().found.damaged
    }

    /// Runs a round, compares a failed log with the leader's, and returns the number of writes.
    async fn run_round(&mut self) -> usize {
        self.round().await;
        self.manager.maintenance.diverged.retire_once(P).await;
        self.store.commit()
    }

    /// Runs a round without a commit, and returns the pause before the next.
    async fn round(&mut self) -> Option<Duration> {
        self.manager.maintenance.repair.run_round(&mut self.waiting).await
    }

    /// Applies a fetch response with these batches and this high watermark.
    fn apply_fetch(&self, leader_epoch: LeaderEpoch, batches: &[Bytes], high_watermark: i64) {
        let (partition, requested) = (self.partition(), self.partition().log().end());
        partition.append_as_follower(leader_epoch, requested, batches, high_watermark).unwrap();
    }

    /// The error of a consumer's fetch, or how many batches it gets.
    fn consume(&self, offset: i64) -> Result<usize, i16> {
        let requested = ConsumerFetch { offset, max_bytes: 1 << 20, current_leader_epoch: -1, last_fetched_epoch: -1 };
        let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
        let read = self.partition().consumer_read(&requested, limit, true);
        read.map(|read| read.expect("it may block").batches.len()).map_err(|error| error.kafka_code())
    }
}

impl Pair {
    fn new() -> Pair {
        Pair::with_batches(3)
    }

    fn with_batches(count: i64) -> Pair {
        let (wire, mut log) = (Wire::default(), Log::new());
        let leader = Broker::start(&wire, ME, store());
        let follower = Broker::start(&wire, OTHER, store());
        log.entry(&[registration(ME, BROKER_EPOCHS[0]), registration(OTHER, BROKER_EPOCHS[1])]);
        let mut pair = Pair { wire, log, leader, follower };
        pair.register();
        pair.append_and_publish(&topic("t", TOPIC, ME));
        for n in 0..count {
            append(&pair.leader.manager, P, 0).unwrap();
            pair.leader.store.commit();
            let batch = pair.leader.partition().log().read(n, n + 1, ReadLimit { max_bytes: 0, at_least_one: true });
            let batches = batch.unwrap().batches;
            pair.follower.apply_fetch(LeaderEpoch(0), &batches, n);
            pair.follower.store.commit();
        }
        pair.commit(count);
        assert_eq!(stored(&pair.leader.store), stored(&pair.follower.store));
        pair
    }

    fn register(&mut self) {
        for (broker, epoch) in [(&self.leader, BROKER_EPOCHS[0]), (&self.follower, BROKER_EPOCHS[1])] {
            broker.manager.registered(BrokerEpoch(epoch));
            broker.manager.heartbeat_acknowledged(Duration::ZERO);
        }
        self.append_and_publish(&[]);
    }

    fn append_and_publish(&mut self, records: &[MetadataRecord]) {
        let delta = self.log.entry(records);
        for broker in [&self.leader, &self.follower] {
            broker.manager.on_metadata_update(&delta, &self.log.0);
        }
    }

    /// The follower reports `synced`, and receives it back as the high watermark.
    fn commit(&self, synced: i64) {
        let (_, leader_epoch) = self.leader.partition().role();
        let requested = FetchPartition {
            id: P,
            leader_epoch,
            fetch_offset: synced,
            synced,
            last_fetched_epoch: LeaderEpoch(0),
            log_start: 0,
            max_bytes: 1,
        };
        self.leader.partition().follower_fetch(OTHER, BrokerEpoch(BROKER_EPOCHS[1]), &requested).unwrap();
        self.follower.apply_fetch(leader_epoch, &[], synced);
        let both = [&self.leader, &self.follower].map(|broker| broker.partition().high_watermark());
        assert_eq!(both, [synced; 2]);
    }
}

#[tokio::test]
async fn damage_that_a_scrub_finds_on_a_follower_is_repaired_from_its_leader() {
    let mut pair = Pair::new();
    assert_eq!(pair.follower.scrub().await, 0);
    pair.follower.corrupt(1);
    assert_eq!(pair.follower.scrub().await, 1);
    assert_eq!(pair.follower.manager.damage().batches, 1);
    pair.wire.cut(ME);
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.damage().batches, 1, "the leader is unreachable");
    let lane = crate::ReplicaLane::default();
    lane.open(pair.leader.manager.clone());
    pair.wire.join(ME, lane);
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.damage().batches, 1, "the retry is not due");
    pair.follower.clock.advance(Duration::from_secs(1));
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.damage(), DamageCounts::default());
    assert_eq!(stored(&pair.leader.store), stored(&pair.follower.store));
    assert_eq!(pair.follower.scrub().await, 0);
}

#[tokio::test]
async fn damage_that_a_consumer_finds_on_a_leader_is_repaired_from_an_in_sync_follower() {
    let mut pair = Pair::new();
    pair.leader.corrupt(1);
    assert_eq!(pair.leader.consume(0), Ok(1));
    assert_eq!(pair.leader.consume(1), Err(KAFKA_STORAGE_ERROR), "a retriable error");
    assert_eq!(pair.leader.consume(2), Ok(1));
    pair.leader.run_round().await;
    assert_eq!(pair.leader.consume(0), Ok(3));
    assert_eq!(stored(&pair.leader.store), stored(&pair.follower.store));
}

#[tokio::test]
async fn one_failed_read_starts_the_repair_of_the_following_batches_too() {
    let mut pair = Pair::new();
    pair.leader.corrupt(0);
    pair.leader.corrupt(2);
    assert_eq!(pair.leader.consume(0), Err(KAFKA_STORAGE_ERROR));
    assert_eq!(pair.leader.manager.damage().batches, 1);
    pair.leader.run_round().await;
    pair.leader.run_round().await;
    assert_eq!(stored(&pair.leader.store), stored(&pair.follower.store));
}

#[tokio::test]
async fn a_run_of_damaged_batches_takes_one_request_and_one_write() {
    let mut pair = Pair::with_batches(600);
    (50..550).for_each(|offset| pair.leader.corrupt(offset));
    assert_eq!(pair.leader.consume(50), Err(KAFKA_STORAGE_ERROR));
    assert_eq!((pair.leader.run_round().await, pair.wire.requests()), (1, 1));
    assert!(stored(&pair.leader.store) == stored(&pair.follower.store));
    assert_eq!(pair.leader.round().await, None);
}

#[tokio::test]
async fn a_mebibyte_of_small_batches_is_repaired_in_one_round_without_waiting_for_a_commit() {
    let count = (1 << 20) / batch(&[1000]).len();
    let mut pair = Pair::with_batches(count as i64);
    (0..count as i64).for_each(|offset| pair.leader.corrupt(offset));
    assert_eq!(pair.leader.consume(0), Err(KAFKA_STORAGE_ERROR));
    let writes = pair.leader.run_round().await;
    assert!(writes <= count / RUN_BATCHES_MAX + 2, "{writes} writes for {count} batches");
    assert_eq!(pair.wire.requests(), writes as u64);
    assert!(stored(&pair.leader.store) == stored(&pair.follower.store));
}

#[tokio::test]
async fn stalled_commits_limit_the_queued_repairs() {
    const BATCHES: i64 = 24_000;
    let mut pair = Pair::with_batches(BATCHES);
    (0..BATCHES).for_each(|offset| pair.leader.corrupt(offset));
    assert_eq!(pair.leader.consume(0), Err(KAFKA_STORAGE_ERROR));
    assert_eq!(pair.leader.round().await, Some(Duration::from_secs(1)));
    let queued = pair.leader.store.queued();
    assert_eq!(pair.leader.round().await, Some(Duration::from_secs(1)));
    assert_eq!(pair.leader.store.commit(), queued);
    assert_ne!(pair.leader.run_round().await, 0);
    assert!(stored(&pair.leader.store) == stored(&pair.follower.store));
    assert_eq!(pair.leader.round().await, None);
}

#[tokio::test]
async fn a_round_leaves_the_rest_of_a_slow_repair_to_the_next() {
    const BATCHES: i64 = 10_100;
    let mut pair = Pair::with_batches(BATCHES);
    pair.wire.shorten_runs();
    (0..BATCHES).for_each(|offset| pair.leader.corrupt(offset));
    assert_eq!(pair.leader.consume(0), Err(KAFKA_STORAGE_ERROR));
    assert_eq!(pair.leader.round().await, Some(Duration::ZERO));
    assert!(pair.leader.store.commit() <= 100);
    pair.leader.run_round().await;
    assert!(stored(&pair.leader.store) == stored(&pair.follower.store));
}

#[tokio::test]
async fn batches_without_a_copy_do_not_hold_up_the_rest_of_their_run() {
    let mut pair = Pair::with_batches(200);
    (0..200).for_each(|offset| pair.leader.corrupt(offset));
    (0..150).for_each(|offset| pair.follower.corrupt(offset));
    pair.leader.scrub().await;
    assert_eq!((pair.leader.run_round().await, pair.wire.requests()), (1, 1));
    assert_eq!(pair.leader.manager.damage().no_intact_copy, 150);
    assert_eq!(pair.leader.consume(150), Ok(50));
    assert_eq!(pair.leader.round().await, Some(Duration::from_secs(30)));
}

#[tokio::test]
async fn a_run_is_read_once_however_often_its_repair_is_retried() {
    let mut pair = Pair::with_batches(100);
    (0..100).for_each(|offset| pair.leader.corrupt(offset));
    assert_eq!(pair.leader.consume(0), Err(KAFKA_STORAGE_ERROR));
    pair.leader.store.set_reads_left(Some(1));
    pair.wire.cut(OTHER);
    assert_eq!(pair.leader.run_round().await, 0);
    let lane = crate::ReplicaLane::default();
    lane.open(pair.follower.manager.clone());
    pair.wire.join(OTHER, lane);
    pair.leader.clock.advance(Duration::from_secs(1));
    assert_eq!(pair.leader.run_round().await, 1);
    pair.leader.store.set_reads_left(None);
    assert_eq!(pair.leader.consume(0), Ok(100));
}

#[tokio::test]
async fn a_run_is_fenced_and_ends_at_the_high_watermark() {
    let pair = Pair::new();
    append(&pair.leader.manager, P, 0).unwrap();
    pair.leader.store.commit();
    let valid = RunRequest {
        cluster: pair.log.0.cluster.cluster_id().unwrap(),
        broker: OTHER,
        broker_epoch: BrokerEpoch(BROKER_EPOCHS[1]),
        id: P,
        leader_epoch: LeaderEpoch(0),
        last_offsets: vec![0, 2, 3, i64::MAX],
    };
    let fetch = async |request| {
        let response = pair.leader.manager.run_for(request, CompactionStates::default()).await.0;
        (response.error, response.batches.len())
    };
    assert_eq!(fetch(valid.clone()).await, (0, 2));
    // 78 is `OFFSET_NOT_AVAILABLE`, 75 `UNKNOWN_LEADER_EPOCH` and 77 `STALE_BROKER_EPOCH`.
    assert_eq!(fetch(RunRequest { last_offsets: vec![i64::MAX], ..valid.clone() }).await, (78, 0));
    assert_eq!(fetch(RunRequest { leader_epoch: LeaderEpoch(1), ..valid.clone() }).await, (75, 0));
    assert_eq!(fetch(RunRequest { broker_epoch: BrokerEpoch(4), ..valid.clone() }).await, (77, 0));
    assert_eq!(fetch(RunRequest { broker: NodeId(3), ..valid.clone() }).await, (77, 0));
}

#[tokio::test]
async fn a_batch_without_an_intact_copy_is_reported_and_left_unchanged() {
    let mut pair = Pair::new();
    pair.leader.corrupt(1);
    pair.follower.corrupt(1);
    let damaged = stored(&pair.leader.store);
    pair.leader.scrub().await;
    pair.leader.run_round().await;
    assert_eq!(pair.leader.consume(1), Err(CORRUPT_MESSAGE), "as Kafka has it");
    assert_eq!((pair.leader.consume(0), pair.leader.consume(2)), (Ok(1), Ok(1)), "the rest is served");
    let damage = pair.leader.manager.damage();
    assert_eq!((damage.batches, damage.no_intact_copy), (1, 1));
    assert!(damage.example.is_some());
    assert_eq!(stored(&pair.leader.store), damaged);
    // The follower has found its own damage by now. Flipping the byte again restores its copy.
    assert_eq!(pair.follower.manager.damage().batches, 1);
    pair.follower.corrupt(1);
    pair.leader.clock.advance(Duration::from_secs(30));
    pair.leader.manager.heartbeat_acknowledged(Duration::from_secs(30));
    pair.leader.run_round().await;
    pair.follower.run_round().await;
    assert_eq!(pair.leader.consume(0), Ok(3));
    assert_eq!(pair.follower.manager.damage().batches, 0);
}

#[tokio::test]
async fn damage_stays_retriable_while_a_replica_is_unreachable() {
    let mut pair = Pair::new();
    pair.leader.corrupt(1);
    pair.wire.cut(OTHER);
    pair.leader.scrub().await;
    pair.leader.run_round().await;
    assert_eq!(pair.leader.consume(1), Err(KAFKA_STORAGE_ERROR));
    assert_eq!(pair.leader.manager.damage().no_intact_copy, 0);
}

#[tokio::test]
async fn a_batch_request_with_a_wrong_epoch_or_an_uncommitted_offset_is_refused() {
    let mut pair = Pair::new();
    append(&pair.leader.manager, P, 0).unwrap();
    pair.leader.store.commit();
    let valid = BatchRequest {
        cluster: pair.log.0.cluster.cluster_id().unwrap(),
        broker: OTHER,
        broker_epoch: BrokerEpoch(BROKER_EPOCHS[1]),
        id: P,
        leader_epoch: LeaderEpoch(0),
        last_offset: 2,
    };
    let error_code_of = |request: BatchRequest| {
        let manager = pair.leader.manager.clone();
        async move { manager.batch_for(request, CompactionStates::default()).await.0.error }
    };
    assert_eq!(error_code_of(valid.clone()).await, 0);
    assert_eq!(error_code_of(BatchRequest { last_offset: 3, ..valid.clone() }).await, 78, "not committed");
    assert_eq!(
        error_code_of(BatchRequest { leader_epoch: LeaderEpoch(1), ..valid.clone() }).await,
        75,
        "an unknown leader epoch"
    );
    assert_eq!(
        error_code_of(BatchRequest { broker_epoch: BrokerEpoch(4), ..valid.clone() }).await,
        77,
        "a stale broker epoch"
    );
    assert_eq!(error_code_of(BatchRequest { broker: NodeId(3), ..valid.clone() }).await, 77, "no replica");
    assert_eq!(error_code_of(BatchRequest { id: Q, ..valid.clone() }).await, 77);
    pair.append_and_publish(&[change_of(1, ME)]);
    let fenced = pair.leader.manager.batch_for(valid.clone(), CompactionStates::default()).await.0;
    assert_eq!(fenced.error, 74, "a fenced leader epoch");
}

/// A copy from an earlier leader epoch is unsafe, because the log may have been truncated since.
#[tokio::test]
async fn a_copy_that_comes_after_a_change_of_leaders_is_not_written() {
    let mut pair = Pair::new();
    pair.follower.corrupt(1);
    pair.follower.scrub().await;
    let copy = pair.leader.partition().committed_batch(LeaderEpoch(0), 1).unwrap();
    let partition = pair.follower.partition();
    pair.append_and_publish(&[change_of(1, ME)]);
    let copies = [(1, Some(copy))].into();
    assert!(partition.repair_run(LeaderEpoch(0), &copies, None).is_err());
    assert_eq!(pair.follower.store.queued(), 0);
    partition.repair_run(LeaderEpoch(1), &copies, None).unwrap().remove(0).unwrap();
}

#[tokio::test]
async fn damage_that_is_not_committed_waits_for_the_high_watermark() {
    let mut pair = Pair::new();
    append(&pair.leader.manager, P, 0).unwrap();
    append(&pair.leader.manager, P, 0).unwrap();
    pair.leader.store.commit();
    let all = pair.leader.partition().log().read(3, 5, ReadLimit { max_bytes: 1 << 20, at_least_one: true });
    let batches = all.unwrap().batches;
    pair.follower.apply_fetch(LeaderEpoch(0), &batches, 3);
    pair.follower.store.commit();
    pair.follower.corrupt(3);
    pair.follower.scrub().await;
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.damage().batches, 1);
    assert_eq!(pair.follower.partition().log().offsets().synced_end, 5, "the synced end does not move back");
    pair.commit(5);
    pair.follower.clock.advance(Duration::from_secs(1));
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.damage().batches, 0);
    assert_eq!(stored(&pair.leader.store), stored(&pair.follower.store));
}

/// The change to leader epoch `n`, with this leader and ISR.
fn isr(n: i32, leader: NodeId, isr: &[NodeId]) -> MetadataRecord {
    let isr = Some(isr.iter().copied().collect());
    MetadataRecord::PartitionChange(PartitionChange { leader: Some(leader), isr, ..change(n) })
}

#[tokio::test]
async fn a_log_that_cannot_be_opened_is_reported_and_copied_again() {
    let mut pair = Pair::new();
    let store = pair.follower.store.clone();
    // The offset delta of a batch that an open replays: its header is beyond recovery.
    [25, 26].into_iter().for_each(|at| store.corrupt(P, 2, at));
    store.crash(0);
    store.reopen().unwrap();
    pair.follower = Broker::start(&pair.wire, OTHER, store);
    pair.register();
    let manager = pair.follower.manager.clone();
    assert_eq!(pair.follower.partition().role().0, Role::Offline);
    assert!(
        !manager.reconciler.streams.lock().values().any(|stream| stream.fetcher().lock().has_space(P).is_some()),
        "the failed log is not fetched"
    );
    assert_eq!(manager.unreported_logs().lost, [P]);

    let held = stored(&pair.follower.store);
    pair.follower.run_round().await;
    assert_eq!(stored(&pair.follower.store), held, "it is in the ISR still");
    pair.append_and_publish(&[isr(1, NodeId::NONE, &[ME])]);
    pair.follower.run_round().await;
    assert_eq!(stored(&pair.follower.store), held, "no leader: it may be the last copy");
    assert_eq!(manager.damage().failed_logs, 1);

    pair.append_and_publish(&[isr(2, ME, &[ME])]);
    assert_eq!(manager.unreported_logs(), UnreportedLogs::default());
    pair.follower.run_round().await;
    assert_eq!(stored(&pair.follower.store), Vec::<Bytes>::new());
    assert_eq!(pair.follower.partition().role(), (Role::Follower(FollowerState { leader: ME }), LeaderEpoch(2)));
    let log = pair.follower.partition().log();
    assert_eq!((log.offsets().log_end, pair.follower.partition().high_watermark(), log.failure()), (0, 0, None));
    assert_eq!(manager.damage(), DamageCounts::default());
    assert!(
        manager.reconciler.streams.lock().values().any(|stream| stream.fetcher().lock().has_space(P).is_some()),
        "the new log is fetched"
    );
}

#[tokio::test]
async fn the_scrub_continues_behind_an_unreadable_range() {
    let pair = Pair::with_batches(40);
    (5..18).for_each(|offset| pair.follower.store.corrupt_key(LocalPartitionId(0), LogClass::Hours256, offset));
    [18, 39].into_iter().for_each(|offset| pair.follower.corrupt(offset));
    assert_eq!(pair.follower.scrub().await, 2);
    assert_eq!(pair.follower.manager.scrub_status().last.unwrap().logs_unread, 1);
}

#[tokio::test]
async fn a_log_with_an_unreadable_key_is_replaced() {
    let mut pair = Pair::new();
    pair.follower.store.corrupt_key(LocalPartitionId(0), LogClass::Hours256, 1);
    assert_eq!(pair.follower.scrub().await, 0, "no batch is known to be damaged");
    assert_eq!(pair.follower.manager.scrub_status().last.unwrap().logs_unread, 1);
    pair.follower.run_round().await;
    assert_eq!(pair.follower.manager.unreported_logs().lost, [P]);
    assert_eq!(pair.follower.manager.damage().failed_logs, 1);
    pair.append_and_publish(&[isr(1, ME, &[ME])]);
    pair.follower.run_round().await;
    assert!(stored(&pair.follower.store).is_empty(), "an empty log replaces it");
    assert_eq!(pair.follower.manager.damage(), DamageCounts::default());

    // A leader's log fails too, so that another replica takes over.
    pair.append_and_publish(&[isr(2, ME, &[ME, OTHER])]);
    pair.leader.store.corrupt_key(LocalPartitionId(0), LogClass::Hours256, 2);
    pair.leader.scrub().await;
    pair.leader.run_round().await;
    assert_eq!(pair.leader.partition().role().0, Role::Offline);
    assert_eq!(pair.leader.manager.unreported_logs().lost, [P]);
}

#[tokio::test]
async fn the_only_complete_copy_is_never_marked_failed() {
    let mut pair = Pair::new();
    let (isr, adding) = (Some([ME].into_iter().collect()), Some([OTHER].into_iter().collect()));
    pair.append_and_publish(&[MetadataRecord::PartitionChange(PartitionChange { isr, adding, ..change(1) })]);
    pair.leader.store.corrupt_key(LocalPartitionId(0), LogClass::Hours256, 2);
    pair.leader.scrub().await;
    pair.leader.run_round().await;
    assert_eq!(pair.leader.partition().role().0, Role::Leader);
    assert_eq!(pair.leader.manager.unreported_logs(), UnreportedLogs::default());
}

/// The change to leader epoch `n` that records the loss of the log on `failed`.
fn lost(n: i32, leader: NodeId, failed: NodeId) -> MetadataRecord {
    let slot = |node: NodeId| if node == failed { DirectoryId::LOST } else { DirectoryId::NONE };
    let directories = Some([ME, OTHER].map(slot).into_iter().collect());
    let isr = Some([ME, OTHER].into_iter().filter(|node| *node != failed).collect());
    MetadataRecord::PartitionChange(PartitionChange { leader: Some(leader), isr, directories, ..change(n) })
}

#[tokio::test]
async fn the_new_log_of_a_lost_replica_is_reported_to_the_controller() {
    let mut pair = Pair::new();
    pair.follower.partition().mark_failed("injected");
    pair.append_and_publish(&[lost(1, NodeId::NONE, OTHER)]);
    assert_eq!(pair.follower.manager.unreported_logs(), UnreportedLogs::default(), "the controller already knows");
    pair.append_and_publish(&[lost(2, ME, OTHER)]);
    pair.follower.run_round().await;
    assert!(stored(&pair.follower.store).is_empty());
    assert_eq!(pair.follower.manager.unreported_logs(), UnreportedLogs { lost: vec![], renewed: vec![P] });
    // The new log fails before it was reported. Its positions must be invalidated too.
    pair.follower.partition().mark_failed("again");
    assert_eq!(pair.follower.manager.unreported_logs(), UnreportedLogs { lost: vec![P], renewed: vec![] });
}

/// In that leader epoch, the leader may still count the old log's position.
#[tokio::test]
async fn a_log_is_not_replaced_in_the_leader_epoch_in_which_it_failed() {
    let mut pair = Pair::new();
    pair.append_and_publish(&[isr(1, ME, &[ME])]);
    pair.follower.partition().mark_failed("injected");
    assert_eq!(pair.follower.manager.unreported_logs().lost, [P], "reported even outside the ISR");
    pair.follower.run_round().await;
    assert!(!stored(&pair.follower.store).is_empty());
    pair.append_and_publish(&[isr(2, ME, &[ME])]);
    pair.follower.run_round().await;
    assert!(stored(&pair.follower.store).is_empty());
}

#[tokio::test]
async fn a_failed_log_waits_for_a_comparison_with_the_leader_from_level_7() {
    for (level, is_kept) in [(FeatureLevel::METADATA_6, false), (FeatureLevel::METADATA_7, true)] {
        let mut pair = Pair::new();
        pair.append_and_publish(&level.as_newest());
        pair.wire.cut(ME);
        pair.follower.partition().mark_failed("injected");
        pair.append_and_publish(&[lost(1, ME, OTHER)]);
        pair.follower.run_round().await;
        assert_eq!(!stored(&pair.follower.store).is_empty(), is_kept, "{level}");
    }
}

#[tokio::test]
async fn a_leader_whose_uncommitted_batch_stays_damaged_marks_its_log_failed() {
    let mut pair = Pair::new();
    append(&pair.leader.manager, P, 0).unwrap();
    pair.leader.store.commit();
    append(&pair.leader.manager, P, 0).unwrap();
    pair.leader.store.commit();
    pair.leader.corrupt(3);
    pair.leader.scrub().await;
    pair.leader.run_round().await;
    assert_eq!(pair.leader.partition().role().0, Role::Leader, "it is too early to fail the log");
    pair.leader.clock.advance(Duration::from_secs(60));
    pair.leader.run_round().await;
    assert_eq!(pair.leader.partition().role().0, Role::Offline);
    assert_eq!(pair.leader.manager.unreported_logs().lost, [P]);
}

/// A truncation's reads fail while the store stays online.
#[tokio::test]
async fn a_replica_recovers_from_read_errors_in_a_truncation_without_a_restart() {
    let mut pair = Pair::new();
    let store = pair.follower.store.clone();
    // Only uncommitted records are truncated at once.
    for offset in [3, 4] {
        append(&pair.leader.manager, P, 0).unwrap();
        pair.leader.store.commit();
        pair.follower.apply_fetch(LeaderEpoch(0), &stored(&pair.leader.store)[offset..], 3);
        store.commit();
    }
    pair.append_and_publish(&[isr(1, ME, &[ME, OTHER])]);
    let truncate = |partition: &Partition, epoch: i32, end_offset: i64| {
        let diverging = DivergingEpoch { epoch: LeaderEpoch(0), end_offset };
        partition.truncate(LeaderEpoch(epoch), partition.log().end(), diverging)
    };
    let partition = pair.follower.partition();
    store.set_reads_left(Some(1));
    let error = truncate(&partition, 1, 4).unwrap_err();
    assert!(!partition.fail_if_unreadable(&error, Duration::from_secs(1)), "the error may be transient");
    assert_eq!(partition.follower_position(LeaderEpoch(1)).unwrap().fetch_offset, 5);

    // If it is elected meanwhile, it still has every record that it has reported.
    pair.append_and_publish(&[isr(2, OTHER, &[ME, OTHER])]);
    assert_eq!(partition.role(), (Role::Leader, LeaderEpoch(2)));
    pair.append_and_publish(&[isr(3, ME, &[ME, OTHER])]);
    store.set_reads_left(None);
    assert_eq!(truncate(&partition, 3, 4).unwrap().fetch_offset, 4, "the retry succeeds");

    store.set_reads_left(Some(1));
    let error = truncate(&partition, 3, 3).unwrap_err();
    let long = Duration::from_secs(60);
    assert!(!partition.fail_if_unreadable(&StorageError::QueueFull { queued_bytes: 1 }.into(), long), "a busy disk");
    assert!(partition.fail_if_unreadable(&error, long));
    assert_eq!(pair.follower.manager.unreported_logs().lost, [P]);
    pair.append_and_publish(&[lost(4, ME, OTHER)]);
    pair.follower.run_round().await;
    store.set_reads_left(None);
    assert!(stored(&store).is_empty(), "an empty log replaces it");
    assert_eq!(partition.role(), (Role::Follower(FollowerState { leader: ME }), LeaderEpoch(4)));
    assert_eq!(pair.follower.manager.damage(), DamageCounts::default());
}

/// A failed store returns errors for all logs, which does not mean that they are damaged.
#[tokio::test]
async fn errors_of_a_failed_store_mark_no_log_as_failed() {
    let pair = Pair::new();
    let partition = pair.follower.partition();
    pair.follower.store.lose_log();
    pair.follower.store.crash(0);
    let errors = [StorageError::Corrupt("a table".into()), StorageError::Offline("a disk".into())];
    for error in errors.iter().cloned().map(ReplicaError::Storage) {
        assert!(!partition.fail_if_unreadable(&error, Duration::from_secs(60)));
    }
    pair.follower.store.reopen().unwrap();
    assert!(!partition.fail_if_unreadable(&errors[1].clone().into(), Duration::from_secs(60)), "the log is an old one");
    assert_eq!(partition.failed_in(), None);
}
