//! What all partitions of a broker share: settings, the clock, the event sink, the broker epoch,
//! the leader lease and the disk space level.

use super::activity::Activity;
use super::consumer::read_ahead::ReadAhead;
use super::consumer::response_budget::ResponseBudget;
use super::decompressors::Decompressors;
use super::leader::state::{FollowerFetch, IsrProposal, LeaderState};
use super::partition::backfill::BackfillTargets;
use super::partition::purgatory::PurgatoryLimit;
use super::table::AppliedImage;
use arc_swap::ArcSwap;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_base::stalls::Stalls;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{BrokerEpoch, DirectoryId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::record::FeatureLevel;
use rookery_remote::RemoteLogs;
use rookery_storage::{PartitionLog, StorageError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// The source of time, which tests and simulations replace.
pub trait Clock: Send + Sync {
    /// Monotonic time since some fixed moment.
    fn now(&self) -> Duration;
    /// Wall clock, milliseconds since 1970: for timestamps and retention only.
    fn wall_ms(&self) -> i64;
}

/// Receives a partition's events. Methods run with no partition lock held, and must not block.
pub trait PartitionEvents: Send + Sync {
    /// A leader's log end moved: followers can read more.
    fn log_end_moved(&self, id: TopicIdPartition);
    /// The high watermark or the log start moved.
    fn high_watermark_moved(&self, id: TopicIdPartition);
    /// A follower's records are on disk up to `synced()`. The receiver calls it once it holds the
    /// state that it updates, so that a delay cannot outdate the offset. `None` cancels the report.
    fn follower_synced(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, synced: &dyn Fn() -> Option<i64>);
    /// The leader proposes an ISR change.
    fn isr_proposed(&self, id: TopicIdPartition, proposal: IsrProposal);
    /// The log has found damage, or was marked failed.
    fn log_damaged(&self, _id: TopicIdPartition) {}
    /// The store under the partition failed.
    fn store_failed(&self, id: TopicIdPartition, error: &StorageError);
}

/// The settings that all replicas of a broker share.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// The lag that removes a follower from the ISR (`replica.lag.time.max.ms`, default 10 s).
    pub lag_max: Duration,
    /// How long a leader keeps serving without confirmation from the controller or its followers.
    pub lease: Duration,
    /// How many produces may wait for the high watermark.
    pub produce_purgatory: PurgatoryLimit,
    /// How many fetches may wait for records.
    pub fetch_purgatory: PurgatoryLimit,
    /// The memory budget for consumers' fetch responses.
    pub response_budget: ResponseBudget,
    /// The threads and memory for decompressing batches.
    pub decompressors: Decompressors,
}

impl Default for ReplicaConfig {
    fn default() -> Self {
        Self {
            lag_max: Duration::from_secs(10),
            lease: Duration::from_secs(3),
            produce_purgatory: PurgatoryLimit::new("produce", 100_000),
            fetch_purgatory: PurgatoryLimit::new("fetch", 100_000),
            response_budget: ResponseBudget::new(256 << 20),
            decompressors: Decompressors::default(),
        }
    }
}

/// Shared by all partitions of a broker.
pub struct ReplicaContext {
    /// This broker.
    pub node: NodeId,
    /// Settings.
    pub config: ReplicaConfig,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The receiver of the partitions' events.
    pub events: Arc<dyn PartitionEvents>,
    /// Prefetched records for consumers that are catching up.
    pub read_ahead: ReadAhead,
    pub(super) activity: Arc<Activity>,
    pub(super) stalls: Stalls,
    /// Never older than the role of any partition.
    pub(super) image: AppliedImage,
    /// The partitions whose log has diverged and is kept (`partition/hold.rs`), has records to save
    /// before a truncation, or must be compared with the leader's.
    pub(super) diverged: PartitionQueue,
    /// A saved tail, the file of records that a truncation removes, was written or deleted.
    pub(super) saved_tails_changed: Notify,
    /// The partitions that have a `TieredStep` to take.
    pub(super) tiered: PartitionQueue,
    pub(super) remote: OnceLock<Arc<RemoteLogs>>,
    /// Another cluster owns the bucket's prefix, or its objects are gone.
    pub(super) is_bucket_foreign: AtomicBool,
    pub(super) topic_configs: Arc<TopicConfigs>,
    pub(super) broker_configs: Arc<BrokerConfigs>,
    pub(super) backfills: BackfillTargets,
    confirmations: Mutex<Confirmations>,
    /// By log directory. [`DirectoryId::NONE`] stands for all of them.
    disk_space: Mutex<BTreeMap<DirectoryId, DiskSpace>>,
    /// The bytes of deleted records whose disk space has not been reclaimed yet.
    pub(crate) deleted_bytes: AtomicU64,
}

/// Partitions that wait for one background task.
#[derive(Default)]
pub(super) struct PartitionQueue {
    ids: Mutex<BTreeSet<TopicIdPartition>>,
    added: Notify,
}

impl PartitionQueue {
    pub fn add(&self, id: TopicIdPartition) {
        self.ids.lock().insert(id);
        self.added.notify_one();
    }

    /// Runs `work` for each added partition, for ever. An addition is dropped while its
    /// partition's work runs, so `work` must check for more after its last wait.
    pub async fn serve<F: Future<Output = ()>>(&self, work: impl Fn(TopicIdPartition) -> F) {
        let mut ids = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(id) = running.next() => {
                    ids.remove(&id);
                }
                added = self.take() => {
                    for id in added.into_iter().filter(|id| ids.insert(*id)) {
                        running.push(work(id).map(move |()| id));
                    }
                }
            }
        }
    }

    /// Waits for an addition. Cancelling it loses nothing.
    pub async fn take(&self) -> BTreeSet<TopicIdPartition> {
        self.added.notified().await;
        std::mem::take(&mut self.ids.lock())
    }
}

/// The latest evidence that this broker is not cut off, on which leader leases are based.
#[derive(Debug)]
struct Confirmations {
    broker_epoch: BrokerEpoch,
    heartbeat: Option<Duration>,
    fetches: BTreeMap<NodeId, FollowerFetch>,
    /// No confirmation counts while the broker knows that it is isolated.
    is_isolated: bool,
}

impl ReplicaContext {
    /// For the partitions of broker `node`, registered under `broker_epoch`.
    pub fn new(
        (node, broker_epoch): (NodeId, BrokerEpoch),
        config: ReplicaConfig,
        clock: Arc<dyn Clock>,
        events: Arc<dyn PartitionEvents>,
    ) -> Self {
        let confirmations =
            Confirmations { broker_epoch, heartbeat: None, fetches: BTreeMap::new(), is_isolated: false };
        Self {
            node,
            config,
            clock,
            events,
            read_ahead: ReadAhead::default(),
            activity: Arc::default(),
            stalls: Stalls::default(),
            image: Arc::new(ArcSwap::new(MetadataImage::empty())),
            diverged: PartitionQueue::default(),
            saved_tails_changed: Notify::new(),
            tiered: PartitionQueue::default(),
            remote: OnceLock::new(),
            is_bucket_foreign: AtomicBool::new(false),
            topic_configs: Arc::new(TopicConfigs::new(node, [])),
            broker_configs: Arc::new(BrokerConfigs::new(node, [])),
            backfills: BackfillTargets::default(),
            confirmations: Mutex::new(confirmations),
            disk_space: Mutex::default(),
            deleted_bytes: AtomicU64::new(0),
        }
    }

    /// The readers of this node's bucket, if it has one.
    pub(super) fn remote(&self) -> Option<&Arc<RemoteLogs>> {
        self.remote.get()
    }

    /// Whether a replica may go without its own copy of the records that the bucket has.
    pub(super) fn relies_on_bucket(&self) -> bool {
        self.remote().is_some()
            && !self.is_bucket_foreign.load(Ordering::Relaxed)
            && !self.image.load().cluster.history().is_recovering()
    }

    /// Whether no broker can roll back to a release that does not know early producer expiry.
    pub(super) fn may_expire_producers_early(&self) -> bool {
        self.image.load().features.is_finalized(FeatureLevel::METADATA_7)
    }

    /// Whether the rules of `partition/hold.rs` apply.
    pub(super) fn keeps_diverged_records(&self) -> bool {
        self.image.load().features.is_finalized(FeatureLevel::METADATA_7)
    }

    /// Whether every broker reads append times, in a log's metadata and in a fetch response.
    pub(super) fn shares_append_times(&self) -> bool {
        self.image.load().features.is_finalized(FeatureLevel::METADATA_9)
    }

    /// Counts deleted bytes whose disk space can be reclaimed.
    pub fn note_deleted(&self, bytes: u64) {
        self.deleted_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The bytes deleted since disk space was last reclaimed.
    pub fn deleted_bytes(&self) -> u64 {
        self.deleted_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn take_deleted_bytes(&self) -> u64 {
        self.deleted_bytes.swap(0, Ordering::Relaxed)
    }

    /// This broker's current epoch.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.confirmations.lock().broker_epoch
    }

    /// Sets the broker epoch after a registration.
    pub fn set_broker_epoch(&self, epoch: BrokerEpoch) {
        self.confirmations.lock().broker_epoch = epoch;
    }

    /// The disk space level of the fullest log directory.
    pub fn disk_space(&self) -> DiskSpace {
        self.disk_space.lock().values().copied().max().unwrap_or_default()
    }

    pub(super) fn disk_space_in(&self, directory: DirectoryId) -> DiskSpace {
        let levels = self.disk_space.lock();
        levels.get(&directory).max(levels.get(&DirectoryId::NONE)).copied().unwrap_or_default()
    }

    pub(super) fn disk_space_of(&self, log: &PartitionLog) -> DiskSpace {
        self.disk_space_in(log.directory_id())
    }

    /// Sets the disk space level, and returns the previous one.
    pub fn set_disk_space(&self, space: DiskSpace) -> DiskSpace {
        self.set_disk_space_in(DirectoryId::NONE, space)
    }

    pub(super) fn set_disk_space_in(&self, directory: DirectoryId, space: DiskSpace) -> DiskSpace {
        self.disk_space.lock().insert(directory, space).unwrap_or_default()
    }

    /// Records that the controller has confirmed the heartbeat that was **sent** at `sent`.
    pub fn heartbeat_acknowledged(&self, sent: Duration) {
        let mut confirmations = self.confirmations.lock();
        confirmations.heartbeat = confirmations.heartbeat.max(Some(sent));
    }

    /// Records a follower's fetch, which counts for the lease of every partition in its session.
    pub fn fetch_received(&self, from: NodeId, fetch: FollowerFetch) {
        self.confirmations.lock().fetches.insert(from, fetch);
    }

    /// When the last confirmed heartbeat was sent.
    pub(super) fn last_heartbeat(&self) -> Option<Duration> {
        self.confirmations.lock().heartbeat
    }

    /// A lower bound of when the newest fetch of any follower was sent.
    pub(super) fn last_fetch(&self) -> Option<Duration> {
        self.confirmations.lock().fetches.values().map(|fetch| fetch.sent).max()
    }

    pub(super) fn set_isolated(&self, is_isolated: bool) {
        self.confirmations.lock().is_isolated = is_isolated;
    }

    /// Whether the controller has confirmed this broker within the lease time. If so, every local
    /// leader holds its lease.
    pub(super) fn has_lease(&self, now: Duration) -> bool {
        let confirmations = self.confirmations.lock();
        let heartbeat = confirmations.heartbeat.filter(|_| !confirmations.is_isolated);
        heartbeat.is_some_and(|sent| now.saturating_sub(sent) <= self.config.lease)
    }

    /// Whether the leadership was confirmed within the lease time, so that it may serve clients.
    pub(super) fn holds_lease(&self, leader_state: &LeaderState, now: Duration) -> bool {
        self.is_confirmed(leader_state, now.saturating_sub(self.config.lease), now)
    }

    /// Whether the controller or the ISR has confirmed this leadership at or after `since`.
    pub(super) fn is_confirmed(&self, leader_state: &LeaderState, since: Duration, now: Duration) -> bool {
        let confirmations = self.confirmations.lock();
        if confirmations.is_isolated {
            // Only a sole replica cannot have been replaced.
            return leader_state.follower_ids().next().is_none();
        }
        leader_state.is_lease_valid(confirmations.heartbeat, &confirmations.fetches, now, now.saturating_sub(since))
    }
}
