//! The broker role: replicas, coordinators, request handlers, registration and heartbeats.
//!
//! The server and the cluster simulation both start a broker here. So this file opens no socket or
//! file, and takes all its randomness from [`BrokerParts::rng`].
//!
//! The peer listener runs before this role. Its services in [`NodeContext`] get their components
//! here, each through its `open`. A *store* holds the partition logs of one log directory.

use super::connection_bounds::ConnectionLimitPublisher;
use super::context::NodeContext;
use super::envelopes::EnvelopeDispatcher;
use super::error::StartError;
use super::free_space::FreeSpace;
use super::hooks::{BrokerDirectories, Hooks};
use super::log_dirs::{DirectoryMonitor, resume_moves, send_assignments};
use super::mirrors::MirrorStarter;
use super::old_stores::IndexRepair;
use super::pulse::run_while_responsive;
use super::settings;
use super::state_limits::StateLimits;
use super::store_keeper::StoreSupervisor;
use super::tasks::{CLOSE_MAX, TaskGroup};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_broker::links::LinkMonitor;
use rookery_broker::log_reports::LogReporter;
use rookery_broker::topics::InternalTopic;
use rookery_broker::{
    Broker, BrokerState, ControllerChannel, Lifecycle, Metadata, ProducerIds, Registration, RegistrationRefused,
};
use rookery_client::envelope::EnvelopeSender;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::transaction::{MarkerWriter, TransactionConfig, TransactionCoordinator};
use rookery_coordinator::{Coordinator, Elections, ReplicaLog};
use rookery_kafka::handlers::Handlers;
use rookery_kafka::net::{Admission, ConnectionBounds, RequestBudget};
use rookery_raft::controller::ControllerError;
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::ClusterId;
use rookery_replica::{ProducerAdmission, ReplicaManager};
use rookery_share::manager::{ShareManager, ShareManagerParts, resume_dead_letters};
use rookery_share::rpc::ShareRouter;
use rookery_storage::disk_space::SpaceReading;
use rookery_storage::restore_marker::RestoreMarker;
use rookery_storage::{LogConfig, LogDirectory, LogStore, UnavailableDirectory};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The storage and randomness that a broker starts from.
pub struct BrokerParts {
    pub cluster_id: ClusterId,
    /// The partition logs, on an open store.
    pub logs: LogDirectory,
    /// Used again when the store is reopened after a failure.
    pub log_config: LogConfig,
    /// The free space of the first log directory.
    pub space: Arc<dyn FreeSpace>,
    /// The rest of `log.dirs`.
    pub others: Vec<Result<OtherDirectory, UnavailableDirectory>>,
    /// The file in which the scrub (the background check of checksums) records its progress. `None`
    /// in the simulation.
    pub scrub_progress: Option<PathBuf>,
    /// Where unfinished moves between log directories are saved.
    pub moves_file: Option<PathBuf>,
    /// The file that `rookery restore` has left, if it exists.
    pub restore_marker: Option<RestoreMarker>,
    pub rng: StdRng,
}

pub struct OtherDirectory {
    pub logs: LogDirectory,
    pub space: Arc<dyn FreeSpace>,
}

pub struct BrokerRole {
    /// The free space of all log directories together.
    pub(super) space: watch::Receiver<SpaceReading>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub(super) shares: Arc<ShareManager>,
    /// To be served only after [`Self::wait_until_registered`].
    pub handlers: Arc<Handlers>,
    /// The connection limits, which follow the dynamic broker configs.
    pub admission: Arc<Admission>,
    pub state: watch::Receiver<BrokerState>,
    /// The budgets of group, producer, transaction and share-partition state.
    pub state_budgets: [StateBudget; 4],
    /// The memory for requests, shared by the listeners and the *envelopes*: Kafka requests that
    /// another component, such as the HTTP API, sends on behalf of a principal.
    pub(super) request_budget: RequestBudget,
    mirrors: MirrorStarter,
    /// Keeps the channel open after a refused registration. Otherwise a store supervisor could end
    /// first, and the node would report that instead of the refusal.
    registration: watch::Sender<Option<Registration>>,
    lifecycle: TaskGroup,
    coordinators: TaskGroup,
}

impl BrokerRole {
    /// Starts the broker, which then registers with the controller in the background.
    pub fn start(node: &NodeContext, parts: BrokerParts) -> Result<Self, StartError> {
        let BrokerParts {
            cluster_id,
            logs,
            log_config,
            space,
            others,
            scrub_progress,
            moves_file,
            restore_marker,
            mut rng,
        } = parts;
        let NodeContext { config, tasks, .. } = node;
        let group_budget = settings::state_budget(config, StateKind::Groups)?;
        let producer_budget = settings::state_budget(config, StateKind::Producers)?;
        let transaction_budget = settings::state_budget(config, StateKind::Transactions)?;
        let share_budget = settings::state_budget(config, StateKind::SharePartitions)?;
        let transaction_config =
            TransactionConfig::new(config).map_err(|error| StartError::Refused(error.to_string()))?;
        let producers = Arc::new(ProducerAdmission::new(&producer_budget, &logs));
        // Only the simulation has no progress file, and it has no directories to repair.
        let has_real_disks = scrub_progress.is_some();
        let replica_config = settings::replicas(config, node.decompressors.clone(), scrub_progress);
        let spaces = std::iter::once(space).chain(others.iter().flatten().map(|other| other.space.clone())).collect();
        let others = others.into_iter().map(|other| other.map(|other| other.logs)).collect();
        let replicas = ReplicaManager::with_directories(
            replica_config,
            logs,
            others,
            node.guarded_clock(),
            node.pool.clone(),
            rng.random(),
        );
        if let Some(tiering) = &node.tiering {
            replicas.set_remote(tiering.remote.clone());
        }
        if config.settings.text("log.cleaner.enable") != "false" {
            replicas.enable_cleaner(config.limits.memory.cleaner());
        }
        if let Some(file) = moves_file.filter(|_| replicas.stores().len() > 1) {
            tasks.spawn(resume_moves(file, replicas.clone()));
        }
        let wiring = Wiring::new(node, replicas.clone(), spaces);
        let space = wiring.start_directory_tasks();
        node.balancer.report_on(replicas.clone(), space.clone());
        let broker = wiring.start_broker();

        let rng = Mutex::new(rng);
        let random = move || rng.lock().random::<u64>();
        let groups = Arc::new(GroupCoordinator::new(
            settings::groups(config),
            settings::group_protocols(config),
            random,
            group_budget.clone(),
        ));
        node.group_summaries.open(&groups);
        let group_elections = wiring.start_coordinator("the group coordinator election task", groups.clone());
        tasks.spawn(broker.clone().grow_internal_topic(InternalTopic::group_metadata(&config.groups)));
        tasks.spawn(broker.clone().grow_internal_topic(InternalTopic::schemas(&config.groups)));

        tasks.spawn(broker.clone().grow_internal_topic(transaction_config.topic.clone()));
        let markers = MarkerWriter {
            broker: broker.clone(),
            replicas: replicas.clone(),
            groups: groups.clone(),
            producers: producers.clone(),
        };
        let transactions =
            Arc::new(TransactionCoordinator::new(transaction_config, markers, &node.pool, transaction_budget.clone()));
        let transaction_elections =
            wiring.start_coordinator("the transaction coordinator election task", transactions.clone());
        node.transaction_service.open(transactions.clone());
        let shares = wiring.start_share_manager(&broker, &groups, share_budget.clone());

        let admission = Admission::new(node.pool.stalls().clone(), ConnectionBounds::default());
        let connection_limits = Arc::new(ConnectionLimitPublisher::new(config, admission.clone()));
        // The store's *stamp* identifies the newest metadata that this broker has acted on. The
        // metadata role uses it to detect a rollback of this node's disk or metadata.
        if let Some((metadata, stamp)) = node.metadata.get().zip(replicas.directory().stamp().synced()) {
            metadata.note_store(
                node.identity.current().incarnation,
                replicas.directory().store().identity().directory_id,
                stamp,
            );
        }
        // From here on, the peer listener serves the fetches of other brokers' replicas.
        node.replica_lane.open(replicas.clone());
        let state_budgets = [group_budget, producer_budget, transaction_budget, share_budget];
        let state_limits =
            Arc::new(StateLimits { configs: config.broker_configs.clone(), budgets: state_budgets.clone() });
        let mirrors = MirrorStarter::new(broker.clone());
        node.publishers.begin(vec![
            state_limits,
            replicas.clone(),
            group_elections,
            transaction_elections,
            connection_limits,
            mirrors.publisher(),
        ]);

        tasks.spawn_vital(
            "the replica manager",
            replicas.clone().run(Arc::new(wiring.channel.clone()), tasks.stop_token()),
        );
        tasks.spawn_vital("the producer id counter", producers.clone().run(replicas.clone(), tasks.stop_token()));
        let links = LinkMonitor::new(broker.clone(), replicas.links(), node.pool.clone());
        tasks.spawn_vital("the link monitor", links.run(tasks.stop_token()));
        wiring.start_log_reporter(restore_marker);
        wiring.start_store_supervisors(&log_config);
        if has_real_disks {
            wiring.start_index_repairs();
        }
        let state = wiring.start_lifecycle(cluster_id, space.clone());
        let handlers = Handlers::new(broker, replicas.clone(), groups.clone())
            .with_producer_admission(producers)
            .with_security(node.security.clone())
            .with_transactions(transactions)
            .with_schemas(node.schemas.clone())
            .with_tiering(node.tiering.clone())
            .with_share_groups(shares.clone(), node.share_router.clone());
        Ok(Self {
            space,
            replicas,
            groups,
            shares,
            handlers: Arc::new(handlers),
            admission,
            state,
            state_budgets,
            request_budget: RequestBudget::new(config.limits.memory.requests)
                .with_frame_max(config.limits.request_bytes),
            mirrors,
            registration: wiring.registration,
            lifecycle: wiring.lifecycle,
            coordinators: wiring.coordinators,
        })
    }

    /// Waits until the local metadata includes this broker's registration. From then on, clients
    /// get no metadata that is older than this start.
    pub async fn wait_until_registered(&self, node: &NodeContext) {
        loop {
            let epoch = self.registration.borrow().map(|registration| registration.epoch);
            let image = node.metadata.image();
            let applied = image.cluster.broker(node.config.node_id).map(|broker| broker.epoch());
            if epoch.is_some() && applied >= epoch {
                for warning in settings::durability_warnings(&node.config, &image) {
                    tracing::warn!("{warning}");
                }
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Serves envelopes, and runs the clock monitor, mirrors and uploads. All need current
    /// metadata, so call it after [`Self::wait_until_registered`].
    pub fn serve_internally(&self, node: &NodeContext) {
        node.envelopes.open(EnvelopeDispatcher {
            clients: node.clients.table.clone(),
            handlers: Arc::downgrade(&self.handlers),
            budget: self.request_budget.clone(),
            frame_bytes_max: node.config.limits.request_bytes,
            tracker: node.tasks.group.tracker.clone(),
            stop: node.tasks.stop_token(),
        });
        node.spawn_clock_monitor(std::future::ready(()));
        self.mirrors.spawn(node, self);
        if let Some(tiering) = node.tiering.clone() {
            node.tasks.spawn_endless("the uploader", tiering.run_broker(self.replicas.clone(), self.groups.clone()));
        }
    }

    /// Asks the controller to move this broker's leaderships away, then stops the heartbeats.
    pub async fn controlled_shutdown(&self, node: &NodeContext) {
        self.lifecycle.shut_down(node.config.timing.controlled_shutdown + CLOSE_MAX).await;
    }

    /// Unloads every coordinator. Waiting requests get `NOT_COORDINATOR`.
    pub async fn stop_coordinators(&self) {
        self.coordinators.shut_down(CLOSE_MAX).await;
    }

    /// Stops replication and writes the checkpoints. Returns the stores, for the caller to close.
    pub fn stop_replicas(&self) -> Vec<Arc<dyn LogStore>> {
        self.replicas.stop_fetching();
        self.replicas.checkpoint();
        self.replicas.stores().iter().flatten().map(|store| store.logs().store().clone()).collect()
    }
}

/// The handles that the broker's components share while they are started.
struct Wiring<'a> {
    node: &'a NodeContext,
    replicas: Arc<ReplicaManager>,
    /// One for each directory that has opened.
    spaces: Vec<Arc<dyn FreeSpace>>,
    directories: Arc<BrokerDirectories>,
    channel: ControllerChannel,
    registration: watch::Sender<Option<Registration>>,
    lifecycle: TaskGroup,
    coordinators: TaskGroup,
}

impl<'a> Wiring<'a> {
    fn new(node: &'a NodeContext, replicas: Arc<ReplicaManager>, spaces: Vec<Arc<dyn FreeSpace>>) -> Self {
        Self {
            directories: Arc::new(BrokerDirectories::new(&replicas)),
            channel: node.controller_channel(),
            registration: watch::Sender::new(None),
            lifecycle: TaskGroup::default(),
            coordinators: TaskGroup::default(),
            node,
            replicas,
            spaces,
        }
    }

    /// Starts the supply of producer ids, and returns the handlers' access to the cluster.
    fn start_broker(&self) -> Arc<Broker> {
        let node = self.node;
        let producer_ids = ProducerIds::new(self.channel.clone(), self.registration.subscribe());
        node.tasks.spawn(producer_ids.clone().keep_reserve(node.tasks.stop_token()));
        Broker::new(
            node.config.clone(),
            node.quorum_admin.clone(),
            Arc::new(node.metadata.clone()),
            self.channel.clone(),
            producer_ids,
            node.departures.clone(),
        )
    }

    /// Runs a coordinator until [`BrokerRole::stop_coordinators`]. The caller must register the
    /// returned publisher.
    #[must_use]
    fn start_coordinator(&self, name: &'static str, coordinator: Arc<impl Coordinator>) -> Arc<dyn MetadataPublisher> {
        let elections = Arc::new(Elections::new(self.replicas.clone(), coordinator.clone()));
        let electing = elections.clone().run(self.coordinators.stop.clone());
        self.coordinators.tracker.spawn(self.node.tasks.vital.task(name, electing));
        // A separate task, so that the shards are also unloaded after a panic in the elections.
        let stop = self.coordinators.stop.clone();
        self.coordinators.tracker.spawn(async move {
            stop.cancelled().await;
            coordinator.runtime().shutdown().await;
        });
        elections
    }

    /// Starts to serve share-partitions, also to other nodes.
    fn start_share_manager(
        &self,
        broker: &Arc<Broker>,
        groups: &Arc<GroupCoordinator<ReplicaLog>>,
        budget: StateBudget,
    ) -> Arc<ShareManager> {
        let node = self.node;
        let shares = ShareManager::new(ShareManagerParts {
            replicas: self.replicas.clone(),
            backend: node.share_router.clone(),
            configs: settings::group_protocols(&node.config),
            clock: Arc::new(node.clock),
            budget,
            stop: self.coordinators.stop.clone(),
        });
        let authorizer = Some(node.security.cluster_authorizer.clone());
        let envelopes = EnvelopeSender::new(node.config.node_id, node.envelopes.clone(), &node.pool);
        node.share_router.open(&shares, broker.clone(), groups.clone(), self.replicas.clone(), envelopes, authorizer);
        self.replicas.set_reader_progress(Arc::<ShareRouter>::downgrade(&node.share_router));
        node.tasks.spawn(shares.clone().monitor(groups.clone(), node.share_router.clone()));
        node.tasks.spawn(resume_dead_letters(groups.clone(), node.share_router.clone(), node.metadata.images()));
        shares
    }

    fn start_log_reporter(&self, restore_marker: Option<RestoreMarker>) {
        let reporter = LogReporter {
            replicas: self.replicas.clone(),
            metadata: Arc::new(self.node.metadata.clone()),
            channel: self.channel.clone(),
            registration: self.registration.subscribe(),
            restore_marker,
        };
        self.node.tasks.spawn_endless("the log reporter", reporter.run());
    }

    /// Returns the free space of all log directories together.
    fn start_directory_tasks(&self) -> watch::Receiver<SpaceReading> {
        let NodeContext { config, tasks, pool, .. } = self.node;
        let first = self.spaces[0].reading();
        if self.replicas.stores().len() == 1 {
            return first;
        }
        let sending = send_assignments(config.node_id, self.replicas.clone(), self.channel.clone());
        tasks.spawn_endless("the directory assignment task", sending);
        let (total, reading) = watch::channel(*first.borrow());
        let monitor = DirectoryMonitor {
            replicas: self.replicas.clone(),
            paths: config.log_dirs(),
            spaces: self.spaces.clone(),
            total,
        };
        tasks.spawn(monitor.run(pool.stalls().clone()));
        reading
    }

    /// Starts a task for each open log directory that reopens its store after a failure.
    fn start_store_supervisors(&self, logs: &LogConfig) {
        for (reports, space) in self.directories.opened().zip(&self.spaces) {
            let supervisor = StoreSupervisor {
                store: reports.store.clone(),
                logs: logs.clone(),
                clock: Arc::new(self.node.clock),
                replicas: self.replicas.clone(),
                reports: reports.clone(),
                directories: self.directories.clone(),
                channel: self.channel.clone(),
                registration: self.registration.subscribe(),
                images: self.node.metadata.images(),
                space: space.clone(),
            };
            self.node
                .tasks
                .spawn_vital("the data directory recovery task", supervisor.run(self.node.tasks.stop_token()));
        }
    }

    /// Starts a task for each open log directory that rebuilds a damaged index, and later deletes
    /// the store that the rebuild has replaced.
    fn start_index_repairs(&self) {
        let NodeContext { config, tasks, pool, metadata, .. } = self.node;
        for (path, store) in config.log_dirs().into_iter().zip(self.replicas.stores()) {
            let Ok(store) = store.as_ref().cloned() else { continue };
            let replicas = self.replicas.clone();
            let repair = IndexRepair { me: config.node_id, path, store, replicas, images: metadata.images() };
            tasks.spawn(repair.run(pool.stalls().clone()));
        }
    }

    /// Starts registration and heartbeats on the control runtime.
    fn start_lifecycle(
        &self,
        cluster_id: ClusterId,
        space: watch::Receiver<SpaceReading>,
    ) -> watch::Receiver<BrokerState> {
        let node = self.node;
        let hooks = Hooks {
            clock: node.clock,
            replicas: self.replicas.clone(),
            directories: self.directories.clone(),
            space,
            metadata: node.metadata.clone(),
            runtime: Handle::current(),
        };
        let lifecycle = Lifecycle::new(
            settings::lifecycle(&node.config),
            Arc::new(node.metadata.clone()),
            self.channel.clone(),
            node.identity.clone(),
            settings::registration(&node.config, cluster_id, node.identity.current().incarnation),
            self.registration.clone(),
            Arc::new(hooks),
        );
        let state = lifecycle.state();
        let running = run_while_responsive(Handle::current(), lifecycle.run(self.lifecycle.stop.clone()));
        let vital = node.tasks.vital.clone();
        let has_several_dirs = self.replicas.stores().len() > 1;
        let task = node.tasks.vital.task("the broker lifecycle task", async move {
            if let Err(error) = running.await {
                let is_unsupported_version =
                    matches!(error, RegistrationRefused::Refused(ControllerError::UnsupportedVersion(_)));
                let hint = if has_several_dirs && is_unsupported_version {
                    "; several log.dirs need a finalized upgrade"
                } else {
                    ""
                };
                vital.end(StartError::Refused(format!("{error}{hint}")));
            }
        });
        self.lifecycle.tracker.spawn_on(task, &node.tasks.control);
        state
    }
}
