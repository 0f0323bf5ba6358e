//! Tests diverged replicas on two brokers with their background tasks. [`ME`] has committed records
//! that [`OTHER`] lacks.
//!
//! After a clean election, `ME` *holds* such records: it keeps its log, stops replicating and
//! reports a stall. After an unclean one (`Recovering`), it writes them to a file, the *saved
//! tail*, and truncates. Tests write a log as a string with one letter per record.

mod mirrored;
mod retired;
mod tiered;

use super::*;
use crate::ReplicaLane;
use crate::testing::*;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::stalls::Kind;
use rookery_peer::{AddressBook, Carrier, Lane, PeerError, PeerEvents, PeerService, ProbeOutcome};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::controller::{AlterPartitionRequest, ControllerError};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{DirectoryId, QuorumNodeId, TermId};
use rookery_raft::quorum::recovery::{Rewrite, StoredMetadata};
use rookery_raft::quorum::{MemoryDisk, MemorySnapshots};
use rookery_raft::record::{ConfigResource, FeatureLevel, LeaderRecoveryState, MetadataRecord, PartitionChange, Voter};
use rookery_storage::saved_tails::RETENTION_MS;
use rookery_storage::{LocalPartitionId, LogClass, LogStore, MemoryStore, ReadLimit, inline};
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::time::{Instant, sleep};
use tokio_util::sync::DropGuard;

type Lanes = Arc<Mutex<BTreeMap<NodeId, ReplicaLane>>>;

/// Carries the requests of the broker with this id to the other brokers, in the process.
struct Link(NodeId, Lanes);

impl Carrier for Link {
    fn call(&self, node: NodeId, _: Lane, kind: u16, body: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let from = peer(self.0);
        let lane = self.1.lock().get(&node).cloned();
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            let lane = lane.ok_or(PeerError::Closed(node))?;
            Ok(lane.call(from, kind, body).await?.concat().into())
        })
    }

    fn probe(&self, _: NodeId) -> BoxFuture<'static, ProbeOutcome> {
        Box::pin(std::future::pending())
    }
}

struct NoController;

impl IsrChannel for NoController {
    fn alter_partitions(
        &self,
        _: AlterPartitionRequest,
    ) -> BoxFuture<'static, Option<Vec<Result<(), ControllerError>>>> {
        Box::pin(std::future::pending())
    }
}

struct Time {
    start: Instant,
    wall_ms: AtomicI64,
}

impl Clock for Time {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn wall_ms(&self) -> i64 {
        self.wall_ms.load(Ordering::Relaxed)
    }
}

struct Broker {
    store: Arc<MemoryStore>,
    manager: Arc<ReplicaManager>,
    _running: DropGuard,
}

/// Nothing replicates until a test awaits.
struct Pair {
    metadata: Log,
    time: Arc<Time>,
    lanes: Lanes,
    brokers: BTreeMap<NodeId, Broker>,
}

fn config(name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config { resource: ConfigResource::topic("t"), name: name.into(), value: Some(value.into()) }
}

/// The image as `rookery quorum recover` would rewrite it.
fn recovered(image: Arc<MetadataImage>) -> Arc<MetadataImage> {
    let mut log = MemoryDisk::new().open();
    let snapshots = MemorySnapshots::default();
    let mut source = StoredMetadata::read(&mut log, &snapshots).unwrap();
    source.image = image;
    let voter = Voter { id: QuorumNodeId { node_id: ME, directory_id: DirectoryId::NONE }, address: "h:1".into() };
    Rewrite::new(vec![voter], TermId(1)).write(&source, &mut log, &snapshots).unwrap()
}

/// The first byte of each value, and `?` for a damaged batch.
fn values(batches: Vec<Bytes>) -> String {
    let letters = |batch: Bytes| -> String {
        let Ok(batch) = RecordBatch::parse(batch) else { return "?".to_owned() };
        batch.records(1 << 30).unwrap().map(|record| char::from(record.unwrap().value.unwrap()[0])).collect()
    };
    batches.into_iter().map(letters).collect()
}

impl Pair {
    /// Both brokers have the records `ab`, and [`ME`] leads.
    async fn new() -> Self {
        Self::after(&[]).await
    }

    /// Like [`Self::new`], in a cluster whose metadata begins with `first`.
    async fn after(first: &[MetadataRecord]) -> Self {
        inline::turn_on();
        let time = Arc::new(Time { start: Instant::now(), wall_ms: AtomicI64::new(0) });
        let mut pair = Self { metadata: Log::new(), time, lanes: Lanes::default(), brokers: BTreeMap::new() };
        pair.apply(first);
        pair.start(ME, store());
        pair.start(OTHER, store());
        pair.apply(&alone_of_two("t", TOPIC));
        pair.apply(&[config("min.insync.replicas", "1"), config("retention.ms", "-1")]);
        pair.produce(ME, "ab", 1);
        pair.until(|pair| pair.log(OTHER) == "ab").await;
        pair
    }

    /// [`ME`] has diverged and holds `abcd` instead of truncating. [`OTHER`] leads with `abX`.
    async fn holding() -> Self {
        let mut pair = Self::new().await;
        pair.produce(ME, "cd", 1);
        pair.elect(OTHER, LeaderRecoveryState::Recovered);
        pair.produce(OTHER, "X", 1);
        pair.until(Self::reports_hold).await;
        pair
    }

    fn start(&mut self, node: NodeId, store: Arc<MemoryStore>) {
        let link = Arc::new(Link(node, self.lanes.clone()));
        let pool = PeerPool::carried_by(identity(node), AddressBook::new(), PeerEvents::new(), link);
        let manager = start_as(node, open(&store), self.time.clone(), pool);
        let lane = ReplicaLane::default();
        lane.open(manager.clone());
        self.lanes.lock().insert(node, lane);
        let stop = CancellationToken::new();
        tokio::spawn(manager.clone().run(Arc::new(NoController), stop.clone()));
        let epoch = self.metadata.0.offset.0 + 1;
        manager.registered(BrokerEpoch(epoch));
        self.brokers.insert(node, Broker { store, manager, _running: stop.drop_guard() });
        self.apply(&[registration(node, epoch)]);
    }

    fn crash(&mut self, node: NodeId) -> Arc<MemoryStore> {
        let broker = self.brokers.remove(&node).unwrap();
        broker.manager.stop_fetching();
        broker.store.durable_copy()
    }

    fn restart(&mut self, node: NodeId) {
        let store = self.crash(node);
        self.start(node, store);
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        let delta = self.metadata.entry(records);
        self.brokers.values().for_each(|broker| broker.manager.on_metadata_update(&delta, &self.metadata.0));
    }

    fn change(&mut self, edit: impl FnOnce(&mut PartitionChange)) {
        let state = self.metadata.0.partition(P).unwrap();
        let mut change = PartitionChange::new(TOPIC, 0, state.partition_epoch.next());
        change.leader_epoch = Some(state.leader_epoch.next());
        edit(&mut change);
        self.apply(&[MetadataRecord::PartitionChange(change)]);
    }

    /// Makes `leader` the leader and only ISR member. `Recovering` marks an unclean election.
    fn elect(&mut self, leader: NodeId, state: LeaderRecoveryState) {
        self.change(|change| {
            change.leader = Some(leader);
            change.isr = Some([leader].into_iter().collect());
            change.last_known_elr = Some(Default::default());
            change.recovery_state = Some(state);
        });
    }

    fn assign(&mut self, replicas: &[NodeId]) {
        self.change(|change| {
            change.replicas = Some(replicas.iter().copied().collect());
            change.directories = Some(replicas.iter().map(|_| DirectoryId::NONE).collect());
        });
    }

    fn manager(&self, node: NodeId) -> &ReplicaManager {
        &self.brokers[&node].manager
    }

    fn partition(&self, node: NodeId) -> Arc<Partition> {
        self.manager(node).partition(P).unwrap()
    }

    /// Commits one record of `bytes` per letter, which is also its key.
    fn produce(&self, node: NodeId, letters: &str, bytes: usize) {
        self.manager(node).heartbeat_acknowledged(self.time.now());
        let partition = self.partition(node);
        for letter in letters.bytes() {
            let mut batch = RecordBatchBuilder::new();
            batch.push(1, Some(&[letter]), Some(&vec![letter; bytes]), &[]);
            partition.append_as_leader(batch.build().unwrap().into_bytes(), acks_of_leader(LeaderEpoch::NONE)).unwrap();
        }
        self.brokers[&node].store.commit();
        assert_eq!(partition.high_watermark(), partition.log().offsets().log_end);
    }

    fn log(&self, node: NodeId) -> String {
        let Some(log) = self.manager(node).directory().get(&P) else { return "deleted".to_owned() };
        let all = ReadLimit { max_bytes: 1 << 30, at_least_one: true };
        values(log.read(log.local_start(), i64::MAX, all).unwrap().batches)
    }

    /// The records in the broker's saved tails.
    fn saved(&self, node: NodeId) -> String {
        values(self.brokers[&node].store.saved_tails().unwrap().batches(P))
    }

    /// Whether `ME` reports a stall of this kind.
    fn reports(&self, kind: Kind) -> bool {
        self.manager(ME).stalls().list().iter().any(|stall| stall.work.kind == kind)
    }

    fn reports_hold(&self) -> bool {
        self.reports(Kind::Diverged)
    }

    async fn run_for(&self, time: Duration) {
        for _ in 0..time.as_millis() / 100 {
            sleep(Duration::from_millis(100)).await;
            for broker in self.brokers.values() {
                broker.store.commit();
            }
        }
    }

    /// Runs until `condition` holds. The timeout is shorter than the pause of a diverged partition.
    async fn until(&self, condition: impl Fn(&Self) -> bool) {
        let started = Instant::now();
        while !condition(self) {
            let stalls = self.manager(ME).stalls().list();
            assert!(started.elapsed() < Duration::from_secs(20), "{} {} {stalls:?}", self.log(ME), self.log(OTHER));
            self.run_for(Duration::from_millis(100)).await;
        }
    }

    async fn assert_keeps_holding(&self, log: &str) {
        self.run_for(Duration::from_secs(70)).await;
        assert_eq!((self.log(ME).as_str(), self.reports_hold()), (log, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_reports_what_the_leader_has_written_in_its_place() {
    let mut pair = Pair::new().await;
    pair.produce(ME, "cd", 1);
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    for (letters, text) in [("", "has written nothing"), ("XYZ", "other records up to offset 4")] {
        pair.produce(OTHER, letters, 1);
        pair.until(|pair| pair.manager(ME).stalls().list().iter().any(|stall| stall.cause.contains(text))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_survives_a_restart_and_the_leaders_retention_and_its_tail_expires() {
    for (log_start, remaining) in [(4, "ZW"), (5, "W")] {
        let mut pair = Pair::holding().await;
        pair.produce(OTHER, "YZW", 1);
        pair.partition(OTHER).delete_records(log_start, Default::default()).unwrap();
        pair.restart(ME);
        pair.assert_keeps_holding("abcd").await;
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        pair.until(|pair| pair.log(ME) == remaining && !pair.reports_hold()).await;
        for (now_ms, saved) in [(RETENTION_MS - 1, "cd"), (RETENTION_MS, "")] {
            pair.time.wall_ms.store(now_ms, Ordering::Relaxed);
            pair.run_for(Duration::from_secs(610)).await;
            assert_eq!(pair.saved(ME), saved);
            assert_eq!(pair.manager(ME).stalls().saved_tails().is_empty(), saved.is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_saved_tail_keeps_the_retention_with_which_it_was_saved() {
    let retention = |value: &str| MetadataRecord::Config {
        resource: ConfigResource::cluster(),
        name: "log.saved.tail.retention.ms".into(),
        value: Some(value.into()),
    };
    for restarts in [false, true] {
        let mut pair = Pair::holding().await;
        pair.apply(&[retention("30000")]);
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        pair.until(|pair| pair.log(ME) == "abX").await;
        pair.apply(&[retention("1000")]);
        if restarts {
            pair.restart(ME);
        }
        for (now_ms, saved) in [(29_999, "cd"), (30_000, "")] {
            pair.time.wall_ms.store(now_ms, Ordering::Relaxed);
            pair.run_for(Duration::from_secs(40)).await;
            assert_eq!(pair.saved(ME), saved);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unassigned_log_stays_held_until_a_side_is_chosen_or_its_topic_is_deleted() {
    for winner in [Some(ME), Some(OTHER), None] {
        let mut pair = Pair::holding().await;
        pair.assign(&[OTHER]);
        pair.assert_keeps_holding("abcd").await;
        pair.restart(ME);
        pair.assert_keeps_holding("abcd").await;
        if winner == Some(ME) {
            pair.assign(&[OTHER, ME]);
        }
        match winner {
            Some(leader) => pair.elect(leader, LeaderRecoveryState::Recovering),
            None => pair.apply(&[MetadataRecord::RemoveTopic { topic_id: TOPIC }]),
        }
        let (loser, log, saved) = match winner {
            Some(ME) => (OTHER, "abcd", "X"),
            Some(_) => (ME, "deleted", "cd"),
            None => (ME, "deleted", ""),
        };
        pair.until(|pair| pair.log(loser) == log && !pair.reports_hold()).await;
        assert_eq!(pair.saved(loser), saved);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_unassigned_while_its_broker_was_down_is_compared_before_it_is_deleted() {
    for (tail, is_checkpointed) in [("", true), ("cd", false), ("cd", true)] {
        let mut pair = Pair::new().await;
        pair.produce(ME, tail, 1);
        if is_checkpointed {
            pair.manager(ME).checkpoint();
        }
        let stamp = Stamp { term_id: TermId(1), offset: pair.metadata.0.offset };
        pair.manager(ME).directory().stamp().advance(stamp).unwrap();
        pair.brokers[&ME].store.commit();
        let store = pair.crash(ME);
        pair.elect(OTHER, LeaderRecoveryState::Recovered);
        pair.produce(OTHER, "XYZ", 1);
        pair.assign(&[OTHER]);
        pair.start(ME, store);
        if is_checkpointed && !tail.is_empty() {
            pair.assert_keeps_holding("abcd").await;
            pair.elect(OTHER, LeaderRecoveryState::Recovering);
        }
        pair.until(|pair| pair.log(ME) == "deleted").await;
        assert_eq!(pair.saved(ME), tail);
    }
}

#[tokio::test(start_paused = true)]
async fn the_readable_part_of_a_damaged_tail_is_saved() {
    for (replicas, log) in [(&[OTHER][..], "deleted"), (&[OTHER, ME], "ab")] {
        let mut pair = Pair::new().await;
        pair.produce(ME, "cdefghijklm", 1);
        pair.elect(OTHER, LeaderRecoveryState::Recovered);
        pair.until(Pair::reports_hold).await;
        pair.restart(ME);
        pair.assign(replicas);
        for offset in [3, 5, 6, 7, 8, 9] {
            pair.brokers[&ME].store.corrupt_key(LocalPartitionId(0), LogClass::Infinite, offset);
        }
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        pair.run_for(Duration::from_secs(30)).await;
        assert_eq!(pair.saved(ME), "c?e?klm");
        pair.elect(OTHER, LeaderRecoveryState::Recovered);
        pair.until(|pair| pair.log(ME) == log).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_holds_instead_of_restarting_and_is_not_cleaned() {
    let mut pair = Pair::new().await;
    pair.produce(ME, "ac", 1);
    pair.time.wall_ms.store(1_000_000, Ordering::Relaxed);
    let mut pass = pair.partition(ME).begin_cleaning(&EAGER_POLICY, 4096).unwrap().unwrap();
    while !pass.step(1 << 20, DecompressionLimits::of(1 << 20), 1_000_000).unwrap().is_done {
        pair.brokers[&ME].store.commit();
    }
    pair.produce(ME, "c", 1);
    pair.time.wall_ms.store(2_000_000, Ordering::Relaxed);
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    pair.assert_keeps_holding("bacc").await;
    assert!(pair.partition(ME).begin_cleaning(&EAGER_POLICY, 4096).unwrap().is_none());
    pair.elect(OTHER, LeaderRecoveryState::Recovering);
    pair.until(|pair| pair.log(ME) == "ab").await;
    assert_eq!(pair.saved(ME), "acc");
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_disk_saves_a_short_tail_and_keeps_a_long_one_until_there_is_space() {
    for bytes in [1, 3 << 20] {
        let mut pair = Pair::new().await;
        pair.produce(ME, "cde", bytes);
        pair.manager(ME).set_disk_space(DiskSpace::Reserve);
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        if bytes > 1 {
            pair.until(|pair| pair.reports(Kind::Storage)).await;
            assert_eq!([pair.log(ME), pair.saved(ME)], ["abcde", ""]);
            pair.manager(ME).set_disk_space(DiskSpace::Ample);
        }
        pair.until(|pair| pair.log(ME) == "ab" && !pair.reports(Kind::Storage)).await;
        assert_eq!(pair.saved(ME), "cde");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unclean_election_before_the_upgrade_causes_no_hold() {
    for (level, saved) in [(FeatureLevel::METADATA_6, ""), (FeatureLevel::METADATA_7, "cd")] {
        let mut pair = Pair::after(&FeatureLevel::METADATA_6.as_newest()).await;
        pair.produce(ME, "cd", 1);
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        pair.elect(OTHER, LeaderRecoveryState::Recovered);
        pair.apply(&[level.record()]);
        pair.until(|pair| pair.log(ME) == "ab").await;
        assert_eq!(pair.saved(ME), saved);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_of_the_isr_truncates_without_a_file() {
    let mut pair = Pair::new().await;
    pair.change(|change| change.isr = Some([ME, OTHER].into_iter().collect()));
    assert_eq!(append(pair.manager(ME), P, 1), Ok(2));
    pair.change(|change| change.leader = Some(OTHER));
    pair.until(|pair| pair.log(ME) == "ab").await;
    assert_eq!(pair.saved(ME), "");
}

#[tokio::test(start_paused = true)]
async fn a_recovery_finds_different_records_in_one_epoch_and_suspends_retention_and_compaction() {
    for (mine, leaders_records, saved) in [("cd", "XY", "cd"), ("c", "XY", "c"), ("cd", "", "cd"), ("X", "XY", "")] {
        let mut pair = Pair::new().await;
        let fork = pair.metadata.0.clone();
        let before = [(ME, mine), (OTHER, leaders_records)].map(|(node, letters)| (node, letters, pair.crash(node)));
        let after = before.map(|(node, letters, store)| {
            pair.metadata = Log(fork.clone());
            pair.start(node, store);
            pair.elect(node, LeaderRecoveryState::Recovered);
            pair.produce(node, letters, 1);
            (node, pair.crash(node))
        });
        pair.apply(&[
            config("min.insync.replicas", "2"),
            config("retention.ms", "1"),
            config("cleanup.policy", "compact,delete"),
        ]);
        pair.metadata = Log(recovered(pair.metadata.0.clone()));
        pair.time.wall_ms.store(1_000_000, Ordering::Relaxed);
        after.into_iter().for_each(|(node, store)| pair.start(node, store));
        pair.manager(OTHER).enable_cleaner(1 << 20);
        pair.apply(&[config("segment.ms", "1")]);
        pair.elect(OTHER, LeaderRecoveryState::Recovering);
        let log = format!("ab{leaders_records}");
        assert_eq!(pair.partition(OTHER).high_watermark(), log.len() as i64, "readable below min ISR");
        pair.time.wall_ms.store(2_000_000, Ordering::Relaxed);
        pair.manager(OTHER).maintenance.retention.retain();
        pair.run_for(Duration::from_secs(20)).await;
        assert_eq!([pair.log(ME), pair.log(OTHER), pair.saved(ME)], [log.as_str(), log.as_str(), saved]);
        assert_eq!(pair.partition(OTHER).compaction_state().clean_offset, 0);
        pair.apply(&[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
        assert_eq!(pair.log(OTHER), "deleted", "deleting a topic still frees its space");
    }
}
