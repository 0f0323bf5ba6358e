//! [`ReplicaManager`]: the rest of the broker's handle to its replicas.
//!
//! A *tail* is the records that a log has and its leader lacks. A *held* log keeps them
//! (`partition/hold.rs`). The *scrub* reads all stored batches to find damage.
//!
//! The manager builds the partition table and one type per job, and forwards each call to one of
//! them. No job refers to the manager, and none decides who leads: the metadata does.
//!
//! | type | file | job |
//! |---|---|---|
//! | `PartitionTable` | `../table.rs` | the local replicas and the applied image |
//! | `Activity` | `../activity.rs` | the replicas that need periodic work |
//! | `Reconciler` | `reconcile.rs`, `strays.rs` | applies metadata; the table's only writer |
//! | `Logs` | `logs.rs`, `retired.rs` | the log directories; configures logs, and deletes them given a proof |
//! | `LocalStore` | `local_store.rs` | the state of one directory |
//! | `Placement`, `LogMover` | `placement.rs`, `log_mover.rs` | which of several directories a replica uses |
//! | `FollowerStreams` | `../follower/streams.rs` | one fetch stream per leader broker |
//! | `EventRouter` | `events.rs`, `signals.rs` | passes partitions' events to the other jobs |
//! | `StoreFailure` | `store_failure.rs` | takes a store's replicas offline when it fails |
//! | `Maintenance` | `maintenance.rs` | the background task and its timers |
//! | `Retention` | `retention.rs` | deletes expired data and reclaims space |
//! | `RetentionHolds` | `retention_holds.rs`, `group_hold.rs`, `tight_disks.rs` | stops retention at the unfinished records of queues and named groups |
//! | `Offload` | `offload.rs`, `uploaded.rs` | deletes the local records that the bucket confirms |
//! | `Cleaner` | `cleaner/` | schedules log compaction |
//! | `DivergedLogs` | `diverged.rs`, `leader_epochs.rs`, `new_copies.rs` | saves tails before a truncation or deletion; reports held logs |
//! | `TieredLogs` | `tiered.rs` | rebuilds leaders and restarts followers from the bucket |
//! | `Backfill` | `backfill.rs` | downloads what replicas lack of their local retention |
//! | `ContentComparison` | `reused_epochs.rs` | finds divergence after a fork of the metadata |
//! | `Scrub`, `Repair` | [`scrub`], [`repair`] | find damage; repair it from other replicas |
//! | `ConsumerFetches`, `OffsetFinder` | `../consumer/` | Fetch and ListOffsets |
//! | `OpenTransactions` | `open_transactions.rs` | gauges of transactions that hold back partitions |
//! | `ReplicaLinks` | `links.rs` | reacts to partial network failures |
//! | `RecordDeleter` | [`delete_records`] | DeleteRecords |
//!
//! Ownership runs one way: manager → jobs → table → partitions → context → event router. A running
//! fetch stream holds the table until [`ReplicaManager::stop_fetching`]. `reconcile.rs` lists the
//! invariants of metadata handling.
//!
//! # When the disk fills up
//!
//! The broker reports the level with [`ReplicaManager::set_disk_space`]. The two watermarks are
//! amounts of free space. Below the soft watermark, leaders refuse clients' records; coordinator
//! writes, deletions, truncations and retention continue. Below the hard watermark, followers also
//! stop copying clients' records, but still delete what their leaders delete. Safety does not
//! depend on the levels: a record that slips past one is an ordinary record. The next maintenance
//! tick reclaims the space of deleted logs.

mod backfill;
pub(super) mod cleaner;
#[cfg(test)]
mod consumer_fetch_tests;
pub mod delete_records;
#[cfg(test)]
mod deletion_race_tests;
mod diverged;
#[cfg(test)]
mod diverged_tests;
mod events;
#[cfg(test)]
mod follower_read_tests;
#[cfg(test)]
mod full_response_tests;
pub(super) mod group_hold;
#[cfg(test)]
mod idle_tests;
pub(super) mod leader_epochs;
pub(super) mod links;
pub(super) mod local_store;
pub(super) mod log_mover;
mod logs;
mod maintenance;
pub(super) mod new_copies;
mod offload;
mod open_transactions;
mod placement;
#[cfg(test)]
mod placement_tests;
pub(crate) mod producer_expiry;
#[cfg(test)]
mod read_ahead_tests;
pub(super) mod reconcile;
pub mod repair;
#[cfg(test)]
mod repair_tests;
mod retention;
pub(super) mod retention_holds;
mod retired;
mod reused_epochs;
mod rotation;
pub mod scrub;
mod signals;
#[cfg(test)]
mod stall_tests;
mod store_failure;
mod strays;
#[cfg(test)]
mod stream_tests;
#[cfg(test)]
mod sync_report_tests;
#[cfg(test)]
mod tests;
mod tiered;
pub(super) mod tight_disks;
#[cfg(test)]
mod transaction_tests;
mod uploaded;

pub use super::activity::ReplicaCounts;

use super::consumer::fetch::{ConsumerFetches, FetchBounds, FetchResult};
use super::consumer::fetch_session::FetchContext;
use super::consumer::list_offsets::{LocalResult, OffsetFinder, TimeSearch};
use super::consumer::replica_selector::ClientLocation;
use super::consumer::response_budget::ResponseBudget;
use super::context::{Clock, ReplicaConfig, ReplicaContext};
use super::decompressors::Decompressors;
use super::error::ReplicaError;
use super::follower::fetch_task::FetchTaskContext;
use super::follower::fetcher::FetcherConfig;
use super::follower::streams::FollowerStreams;
use super::leader::isr_task::IsrChannel;
use super::leader::replica_service::ReplicaService;
use super::load::{BrokerLoad, LatencyMeter};
use super::message::{BatchRequest, BatchResponse, CompactionStates, RunRequest, RunResponse};
use super::named_topic::NamedTopic;
use super::partition::Partition;
use super::partition::consumer_read::IsolationLevel;
use super::partition::offset_spec::{FoundOffset, OffsetSpec};
use super::replicas::{LocalReplicas, Replicas};
use super::table::PartitionTable;
use super::traffic::TopicTraffic;
use cleaner::{Cleaner, CleanerConfigs, CompactionProblem};
use delete_records::{RecordDeleter, RecordsDeleted};
use diverged::DivergedLogs;
use events::EventRouter;
use futures_util::future::BoxFuture;
use local_store::LocalStore;
use log_mover::{FutureLog, LogMover};
use logs::Logs;
use maintenance::Maintenance;
use open_transactions::OpenTransactions;
use reconcile::Reconciler;
use repair::{DamageCounts, Repair, UnreportedLogs};
use retention::Retention;
use rookery_base::stalls::Stalls;
use rookery_peer::PeerPool;
use rookery_raft::controller::DiskSpace;
use rookery_raft::controller::directory_control::DirectoryAssignment;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_storage::{LogDirectory, StorageError, UnavailableDirectory};
use scrub::{Scrub, ScrubConfig, ScrubStatus};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tiered::TieredLogs;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Settings of a broker's replicas.
#[derive(Debug, Clone)]
pub struct ReplicaManagerConfig {
    /// This broker.
    pub node: NodeId,
    /// The settings that all replicas share.
    pub replica: ReplicaConfig,
    /// The settings for fetching from leaders.
    pub fetcher: FetcherConfig,
    /// Resolves topic configs with this broker's defaults.
    pub topic_configs: Arc<TopicConfigs>,
    /// `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// Resolves this broker's configs.
    pub broker_configs: Arc<BrokerConfigs>,
    /// The settings of the scrub.
    pub scrub: ScrubConfig,
}

/// Every replica of this broker.
pub struct ReplicaManager {
    config: ReplicaManagerConfig,
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    logs: Arc<Logs>,
    replicas: Arc<LocalReplicas>,
    events: Arc<EventRouter>,
    reconciler: Arc<Reconciler>,
    maintenance: Maintenance,
    fetches: Arc<ConsumerFetches>,
    produce_latency: Arc<LatencyMeter>,
    offsets: OffsetFinder,
    deleter: Arc<RecordDeleter>,
    scrub_turns: leader_epochs::ScrubTurns,
    /// Built from `session_seed` when the metadata first names the cluster.
    service: OnceLock<Arc<ReplicaService>>,
    session_seed: u64,
}

impl ReplicaManager {
    /// Manages the logs of an open store. `session_seed` must be random.
    pub fn new(
        config: ReplicaManagerConfig,
        directory: LogDirectory,
        clock: Arc<dyn Clock>,
        pool: PeerPool,
        session_seed: u64,
    ) -> Arc<Self> {
        Self::with_directories(config, directory, Vec::new(), clock, pool, session_seed)
    }

    /// Like [`Self::new`], for all of `log.dirs`. Any `others` need `metadata.version` 7.
    pub fn with_directories(
        config: ReplicaManagerConfig,
        first: LogDirectory,
        others: Vec<Result<LogDirectory, UnavailableDirectory>>,
        clock: Arc<dyn Clock>,
        pool: PeerPool,
        session_seed: u64,
    ) -> Arc<Self> {
        let node = config.node;
        let table = Arc::new(PartitionTable::new());
        let logs = Arc::new(Logs::new(first, others, table.clone(), config.topic_configs.clone()));
        let traffic = Arc::new(TopicTraffic::default());
        let stalls = pool.stalls().clone();
        let events = Arc::new(EventRouter::new(node, &table, logs.stores.clone(), stalls.clone()));
        let identity = (node, BrokerEpoch::UNKNOWN);
        let mut context = ReplicaContext::new(identity, config.replica.clone(), clock.clone(), events.clone());
        context.activity = table.activity.clone();
        context.stalls = stalls;
        context.topic_configs = config.topic_configs.clone();
        context.broker_configs = config.broker_configs.clone();
        context.image = table.image.clone();
        let context = Arc::new(context);
        let replicas = Arc::new(LocalReplicas::new(
            node,
            table.clone(),
            config.broker_configs.clone(),
            config.fetcher.memory_bytes,
        ));

        let task_context =
            FetchTaskContext { pool: pool.clone(), replicas: replicas.clone(), clock, config: config.fetcher.clone() };
        let streams = FollowerStreams {
            context: context.clone(),
            table: table.clone(),
            tasks: events.fetch_tasks.clone(),
            task_context,
        };
        let reconciler = Arc::new(Reconciler::new(
            context.clone(),
            table.clone(),
            logs.clone(),
            replicas.clone(),
            events.signals.clone(),
            events.store_failure.clone(),
            streams,
        ));

        let configs = CleanerConfigs { topics: config.topic_configs.clone(), broker: config.broker_configs.clone() };
        let cleaner = Arc::new(Cleaner::new(
            context.clone(),
            table.clone(),
            events.fetch_tasks.clone(),
            events.signals.clone(),
            configs,
        ));
        let repair = Arc::new(Repair::new(
            context.clone(),
            table.clone(),
            reconciler.clone(),
            cleaner.clone(),
            events.signals.clone(),
            pool.clone(),
        ));
        let holds = retention_holds::RetentionHolds {
            context: context.clone(),
            progress: OnceLock::new(),
            disks: tight_disks::TightDisks { context: context.clone(), table: table.clone(), logs: logs.clone(), pool },
            findings: Arc::default(),
        };
        let retention = Retention {
            context: context.clone(),
            table: table.clone(),
            logs: logs.clone(),
            traffic: traffic.clone(),
            producers_expired_ms: Default::default(),
            failed: Default::default(),
            holds,
            reports: Default::default(),
            offload: offload::Offload::new(context.clone(), table.clone()),
            rotation: rotation::Rotation::new().into(),
            topic_configs: config.topic_configs.clone(),
            broker_configs: config.broker_configs.clone(),
        };
        let maintenance = Maintenance {
            context: context.clone(),
            table: table.clone(),
            open_transactions: OpenTransactions { table: table.clone(), broker_configs: config.broker_configs.clone() },
            isr: events.isr.clone(),
            replicas: replicas.clone(),
            reconciler: reconciler.clone(),
            repair: repair.clone(),
            diverged: DivergedLogs::new(
                context.clone(),
                table.clone(),
                logs.clone(),
                reconciler.clone(),
                repair,
                config.broker_configs.clone(),
            ),
            tiered: TieredLogs::new(context.clone(), table.clone(), reconciler.clone()),
            backfill: backfill::Backfill::new(context.clone(), table.clone(), logs.clone()),
            scrub: Scrub::new(config.scrub.clone(), context.clone(), logs.clone()),
            mover: LogMover {
                context: context.clone(),
                table: table.clone(),
                reconciler: reconciler.clone(),
                configs: config.broker_configs.clone(),
                moves: Default::default(),
                requested: Default::default(),
            },
            cleaner,
            retention: Arc::new(retention),
            retention_interval: config.retention_interval,
        };

        Arc::new(Self {
            fetches: Arc::new(ConsumerFetches {
                context: context.clone(),
                table: table.clone(),
                traffic,
                followers: events.sessions.clone(),
            }),
            offsets: OffsetFinder::new(table.clone(), config.replica.decompressors.clone()),
            deleter: Arc::new(RecordDeleter { node, table: table.clone(), sessions: events.sessions.clone() }),
            produce_latency: Arc::default(),
            scrub_turns: leader_epochs::ScrubTurns::new(),
            service: OnceLock::new(),
            session_seed,
            config,
            context,
            table,
            logs,
            replicas,
            events,
            reconciler,
            maintenance,
        })
    }

    fn build_service(&self, cluster: ClusterId) -> ReplicaService {
        let bounds = (self.config.fetcher.max_wait, self.config.fetcher.max_bytes as usize);
        ReplicaService::new(cluster, self.context.clone(), self.replicas.clone(), self.session_seed, bounds)
            .with_sessions(self.events.sessions.clone())
    }

    /// The replica of a partition, if this broker has one.
    pub fn partition(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.table.get(id)
    }

    /// All local replicas, ordered by topic id and partition.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.table.load().values().cloned().collect()
    }

    /// The partitions of a topic that this broker leads, with their leader epochs.
    pub fn led_partitions(&self, topic_id: TopicId) -> BTreeMap<i32, LeaderEpoch> {
        self.table.led_partitions(topic_id)
    }

    /// Marked after every change of what this broker leads; then read [`Self::led_partitions`].
    pub fn leaderships(&self) -> watch::Receiver<()> {
        self.events.signals.leaderships()
    }

    /// Counts the replicas by state.
    pub fn counts(&self) -> ReplicaCounts {
        self.table.counts()
    }

    /// Where this node reports work that keeps failing.
    pub fn stalls(&self) -> &Stalls {
        &self.context.stalls
    }

    /// The open logs of the first log directory.
    pub fn directory(&self) -> Arc<LogDirectory> {
        self.logs.first().logs()
    }

    /// The open logs of all directories in use.
    pub fn directories(&self) -> Vec<Arc<LogDirectory>> {
        self.logs.directories()
    }

    /// One for each of `log.dirs`, in their order.
    pub fn stores(&self) -> &[Result<Arc<LocalStore>, UnavailableDirectory>] {
        &self.logs.configured
    }

    /// Sets the disk space level and the free bytes of one directory.
    pub fn set_space_of(&self, store: &LocalStore, level: DiskSpace, available_bytes: u64) {
        store.available_bytes.store(available_bytes, Ordering::Relaxed);
        self.reconciler.set_disk_space(store.id, level);
    }

    /// Has [`run`](Self::run) move a replica to another directory, or cancel its move.
    pub fn move_log(&self, id: TopicIdPartition, directory: DirectoryId) {
        self.maintenance.mover.request(id, directory);
    }

    /// The last move that was requested for a replica, until some time after it has ended.
    pub fn future_log(&self, id: TopicIdPartition) -> Option<FutureLog> {
        self.maintenance.mover.moves.lock().get(&id).copied()
    }

    /// The target of each [`future_log`](Self::future_log).
    pub fn log_moves(&self) -> Vec<(TopicIdPartition, DirectoryId)> {
        self.maintenance.mover.moves.lock().iter().map(|(id, future)| (*id, future.directory)).collect()
    }

    /// Whether one of several directories is online and has logs, but no space for their records.
    pub fn has_full_directory(&self) -> bool {
        self.logs.has_several()
            && self
                .logs
                .in_use()
                .any(|store| self.context.disk_space_in(store.id) != DiskSpace::Ample && store.logs().log_count() > 0)
    }

    /// The directory assignments to send to the controller. Resend them until the list is empty.
    /// **Blocks.**
    pub fn directory_assignments(&self) -> (BrokerEpoch, Vec<DirectoryAssignment>) {
        let epoch = self.context.broker_epoch();
        (epoch, self.reconciler.assignments(epoch))
    }

    /// Waits for additions to [`Self::directory_assignments`].
    pub async fn directory_assignment_added(&self) {
        self.events.signals.assignments.notified().await;
    }

    /// What clients have produced and consumed here, by topic.
    pub fn traffic(&self) -> &TopicTraffic {
        &self.fetches.traffic
    }

    /// Where produce requests record how long they waited.
    pub fn produce_latency(&self) -> &Arc<LatencyMeter> {
        &self.produce_latency
    }

    /// The load since the last call. **Blocks**: it takes the lock of every log.
    pub fn take_load(&self, with_leaders: bool) -> BrokerLoad {
        let load = BrokerLoad::measure(&self.table, self.config.node, with_leaders, self.context.clock.now());
        BrokerLoad { latency: self.produce_latency.take(), ..load }
    }

    /// Sets the rate of the balancer's copies. `None` is `balancer.bytes.per.second`.
    pub fn set_balancer_rate(&self, bytes_per_second: Option<u64>) {
        self.replicas.set_balancer_rate(bytes_per_second);
    }

    /// This node's threads and memory for decompression.
    pub fn decompressors(&self) -> &Decompressors {
        &self.context.config.decompressors
    }

    /// The memory for records on their way to consumers.
    pub fn response_budget(&self) -> &ResponseBudget {
        &self.context.config.response_budget
    }

    /// The metadata that the replicas have applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.table.image.load_full()
    }

    /// Resolves topic configs with this broker's defaults.
    pub fn topic_configs(&self) -> &TopicConfigs {
        &self.config.topic_configs
    }

    /// The service for follower brokers, once the cluster id is known.
    pub fn service(&self) -> Option<Arc<ReplicaService>> {
        self.service.get().cloned()
    }

    /// Serves a fetch, waiting for records within `bounds`. Followers serve only a consumer with a
    /// `location`.
    pub async fn fetch(
        &self,
        fetch: &FetchContext,
        bounds: FetchBounds,
        isolation: IsolationLevel,
        location: Option<ClientLocation>,
    ) -> FetchResult {
        self.fetches.serve(fetch, bounds, isolation, location).await
    }

    /// ListOffsets by time for many partitions, in their order. A partition without a result needs
    /// [`Self::find_offset`].
    pub async fn search_local_logs(&self, searches: &[TimeSearch], isolation: IsolationLevel) -> Vec<LocalResult> {
        self.offsets.search_locally(searches, isolation).await
    }

    /// ListOffsets for one partition.
    pub async fn find_offset(
        &self,
        id: TopicIdPartition,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<FoundOffset, ReplicaError> {
        self.offsets.find(id, current_leader_epoch, spec, isolation).await
    }

    /// Deletes the records below an offset (−1: the high watermark) of each partition, which must
    /// be named once. Returns the results in request order. If a live replica does not follow
    /// within `timeout`, the result is `RequestTimedOut`, but the records are still deleted.
    pub async fn delete_records(
        self: &Arc<Self>,
        offsets: Vec<(TopicIdPartition, i64)>,
        timeout: Duration,
    ) -> Vec<RecordsDeleted> {
        self.deleter.delete(offsets, timeout).await
    }

    /// Records that a batch was refused because its partition has no replica here. If one is
    /// created, it refuses that producer's later batches until this one is sent again.
    pub fn refused_without_replica(&self, topic: NamedTopic, partition: i32, batch: &[u8], error: ReplicaError) {
        self.reconciler.refused_without_replica(topic, partition, batch, error);
    }

    /// The controller confirmed the heartbeat that was sent at `sent`.
    pub fn heartbeat_acknowledged(&self, sent: Duration) {
        self.context.heartbeat_acknowledged(sent);
    }

    /// Adopts a new broker epoch, and restarts every fetch stream under it.
    pub fn registered(&self, epoch: BrokerEpoch) {
        self.reconciler.registered(epoch);
    }

    /// Whether the last applied image holds this process's current broker epoch.
    pub fn has_own_registration(&self) -> bool {
        self.reconciler.has_own_registration(&self.table.image.load())
    }

    /// Sets the disk space level; the module docs describe its effect.
    pub fn set_disk_space(&self, space: DiskSpace) {
        self.reconciler.set_disk_space(DirectoryId::NONE, space);
    }

    /// Stops all fetch streams. Call it before closing the store.
    pub fn stop_fetching(&self) {
        self.reconciler.stop_fetching();
    }

    /// Set when the first store fails. The owner reopens it and calls [`Self::store_reopened`].
    pub fn store_failure(&self) -> watch::Receiver<Option<StorageError>> {
        self.logs.first().failure()
    }

    /// Switches to the logs of a reopened store. A former leader waits for a new leader epoch.
    /// After an error the store still counts as failed.
    pub fn store_reopened(&self, directory: LogDirectory) -> Result<(), StorageError> {
        self.reconciler.store_reopened(directory)
    }

    /// Retries what the store refused, without waiting for the maintenance task.
    #[cfg(any(test, feature = "testing"))]
    pub fn retry_unfinished(&self) {
        self.reconciler.retry_unfinished();
    }

    /// Runs the background work until `stop` is cancelled or a fetch task panics.
    pub fn run(self: Arc<Self>, channel: Arc<dyn IsrChannel>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.maintenance.run(channel, stop).await;
        })
    }

    /// Checkpoints high watermarks and producer state, so that the next start replays less.
    pub fn checkpoint(&self) {
        self.maintenance.checkpoint();
    }

    /// Expires producers, early too if their memory is near `limit` bytes. **Blocks.**
    pub(super) fn shrink_producer_state(&self, limit: usize) {
        self.maintenance.retention.expire_producers();
        let is_finalized = self.context.may_expire_producers_early();
        producer_expiry::shrink(&self.directories(), limit, self.context.clock.wall_ms(), is_finalized);
    }

    /// Whether [`Self::damage`] can find anything. Takes no lock, so a hung disk cannot block it.
    pub fn may_have_damage(&self) -> bool {
        self.maintenance.repair.may_have_damage()
    }

    /// Counts the known damage. Locks every replica in turn.
    pub fn damage(&self) -> DamageCounts {
        self.maintenance.repair.damage()
    }

    /// Marked when there may be [`unreported_logs`](Self::unreported_logs).
    pub fn log_failures(&self) -> watch::Receiver<()> {
        self.maintenance.repair.log_failures()
    }

    /// The failed and the replaced logs that must be reported to the controller.
    pub fn unreported_logs(&self) -> UnreportedLogs {
        self.maintenance.repair.unreported_logs()
    }

    /// Reads one committed batch for a replica whose own copy is damaged.
    pub(crate) async fn batch_for(
        &self,
        request: BatchRequest,
        states: CompactionStates,
    ) -> (BatchResponse, CompactionStates) {
        self.maintenance.repair.batch_for(request, states).await
    }

    /// Reads committed batches for a replica whose own copies are damaged.
    pub(crate) async fn run_for(
        &self,
        request: RunRequest,
        states: CompactionStates,
    ) -> (RunResponse, CompactionStates) {
        self.maintenance.repair.run_for(request, states).await
    }

    /// Lets [`run`](Self::run) compact logs, with `memory_bytes` for key maps and buffers.
    pub fn enable_cleaner(&self, memory_bytes: usize) {
        self.maintenance.cleaner.enable(memory_bytes);
    }

    /// The compacted logs that keep records that they should have removed.
    pub fn compaction_problems(&self) -> Vec<(TopicIdPartition, CompactionProblem)> {
        self.maintenance.cleaner.problems()
    }

    /// The scrub's progress and findings.
    pub fn scrub_status(&self) -> ScrubStatus {
        self.maintenance.scrub.status()
    }

    /// Starts a scrub pass. Returns false if one is already running.
    pub fn scrub_now(&self) -> bool {
        self.maintenance.scrub.request_pass()
    }
}

impl Replicas for ReplicaManager {
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.replicas.replica(id)
    }

    fn pause_after_copying(&self, id: TopicIdPartition, bytes: usize, now: Duration) -> Duration {
        self.replicas.pause_after_copying(id, bytes, now)
    }

    fn response_bytes_max(&self) -> usize {
        self.replicas.response_bytes_max()
    }
}

impl MetadataPublisher for ReplicaManager {
    fn name(&self) -> &str {
        "replicas"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if let Some(cluster) = image.cluster.cluster_id() {
            self.service.get_or_init(|| Arc::new(self.build_service(cluster)));
        }
        self.reconciler.publish(delta, image);
    }
}
