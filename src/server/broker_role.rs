//! Starts the broker.

use super::connection_bounds::FollowedBounds;
use super::error::StartError;
use super::hooks::{DirectoryReports, Hooks};
use super::node::Node;
use super::pulse::while_it_beats;
use super::room::Room;
use super::sockets::Sockets;
use super::store_keeper::StoreKeeper;
use crate::broker::{Broker, ControllerChannel, Lifecycle, LifecycleConfig, Metadata, ProducerIds, Registration};
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::{GroupElections, ReplicaLog};
use crate::gossip::Gossip;
use crate::handlers::Handlers;
use crate::net::{Admission, Backlog, ConnectionBounds, NetConfig, RequestBudget};
use crate::replica::{Clock, ProducerAdmission, ReplicaManager};
use crate::state_budget::StateKind;
use crate::storage::tail_cache::TailCache;
use crate::storage::{DataDirectory, LogConfig, LogStore, RocksDbConfig, RocksDbStore};
use rookery_raft::image::config_def;
use rookery_raft::record::ConfigResourceType;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The broker's half of a node, from the moment the cluster is known.
pub(super) struct BrokerHalf {
    pub(super) store: Arc<RocksDbStore>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub(super) leave: CancellationToken,
    pub(super) life: JoinHandle<()>,
}

impl Node {
    /// Wait for the cluster; then gossip and, on a broker, everything that serves clients.
    pub(super) async fn start_broker(
        &self,
        mut directory: DataDirectory,
        sockets: Sockets,
        gossip: &mut Option<Gossip>,
        broker: &mut Option<BrokerHalf>,
    ) -> Result<(), StartError> {
        let cluster_id = self.wait_for_cluster().await;
        self.identity.set_cluster_id(cluster_id);
        directory.bind_cluster(cluster_id).map_err(|e| StartError::Directory(e.to_string()))?;
        if !self.config.is_broker {
            self.held.get_or_init(|| directory);
            *gossip = self.start_gossip(sockets.gossip, cluster_id).await?;
            return Ok(());
        }
        let clock: Arc<dyn Clock> = Arc::new(self.clock);
        let logs = LogConfig {
            tail_cache: Arc::new(TailCache::new(self.config.limits.memory.log_cache)),
            ..LogConfig::default()
        };
        let memory = self.config.limits.memory;
        let rocksdb = RocksDbConfig {
            queued_bytes_max: memory.commit_queue,
            write_buffer_bytes: self.space.reserve().write_buffer_bytes(memory.write_buffers),
            ..RocksDbConfig::default()
        };
        let store = RocksDbStore::closed(directory, rocksdb).map_err(|e| StartError::Directory(e.to_string()))?;
        let log_directory = self.open_logs(&store, &logs, clock.wall_ms()).await?;
        self.space.count(store.clone());
        let in_doubt = log_directory.in_doubt().len();
        if store.log_lost() {
            tracing::error!("the data directory lost synced data: its replicas count only after they have caught up");
        } else if in_doubt > 0 {
            tracing::warn!(
                replicas = in_doubt,
                "the machine went down, and these replicas are of topics with durability=os: they count only after they have caught up"
            );
        }

        let group_budget = self.state_budget(StateKind::Groups)?;
        let producer_budget = self.state_budget(StateKind::Producers)?;
        let producers = Arc::new(ProducerAdmission::new(&producer_budget, &log_directory));
        self.view.state_budgets.get_or_init(|| [group_budget.clone(), producer_budget]);
        let replicas =
            ReplicaManager::new(self.replica_config(), log_directory, clock.clone(), self.pool.clone(), rand::random());
        let groups = Arc::new(GroupCoordinator::with_budget(self.group_config(), rand::random::<u64>, group_budget));
        let channel = ControllerChannel::new(self.config.node_id, Arc::new(self.metadata.clone()), self.pool.clone());
        let registration = watch::Sender::new(None::<Registration>);
        let reports = Arc::new(DirectoryReports::new(store.clone(), replicas.clone()));
        let hooks = Arc::new(Hooks {
            clock: self.clock,
            store: store.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            space: self.space.reading(),
            metadata: self.metadata.clone(),
            runtime: Handle::current(),
        });
        let life = Lifecycle::new(
            LifecycleConfig {
                heartbeat: self.config.timing.broker_heartbeat,
                session: self.config.timing.broker_session,
                leave_max: self.config.timing.controlled_shutdown,
            },
            Arc::new(self.metadata.clone()),
            channel.clone(),
            self.identity.clone(),
            self.registration(cluster_id),
            registration.clone(),
            hooks,
        );
        self.view.broker.get_or_init(|| life.state());
        self.view.replicas.get_or_init(|| replicas.clone());
        self.view.groups.get_or_init(|| groups.clone());
        self.replica_lane.open(replicas.clone());
        let elections = Arc::new(GroupElections::new(replicas.clone(), groups.clone()));
        let admission = Admission::new(ConnectionBounds::default());
        let bounds = FollowedBounds::new(self.config.broker_configs.clone(), admission.clone());
        self.publishers.begin(vec![replicas.clone(), elections.clone(), Arc::new(bounds)]);

        let (stop, tracker, vital) = (&self.stop, &self.tracker, &self.vital);
        tokio::spawn(vital.task("the commit thread", store.broken().cancelled_owned()));
        tracker.spawn(vital.task("the group elections", elections.run(stop.clone())));
        tracker.spawn(vital.task("the replicas", replicas.clone().run(Arc::new(channel.clone()), stop.clone())));
        tracker.spawn(vital.task("the producer count", producers.clone().run(replicas.clone(), stop.clone())));
        let keeper = StoreKeeper {
            store: store.clone(),
            logs,
            clock,
            replicas: replicas.clone(),
            reports,
            channel: channel.clone(),
            registration: registration.subscribe(),
            images: self.metadata.images(),
            space: self.space.clone(),
        };
        tracker.spawn(vital.task("the store keeper", keeper.run(stop.clone())));
        let producer_ids = ProducerIds::new(channel.clone(), registration.subscribe());
        tracker.spawn(producer_ids.clone().keep_reserve(stop.clone()));
        let metadata = Arc::new(self.metadata.clone());
        let departures = self.departures.clone();
        let quorum = self.view.admin.clone();
        let shared = Broker::new(self.config.clone(), quorum, metadata, channel, producer_ids, departures);
        let topic = crate::broker::topics::InternalTopic::group_metadata(&self.config.groups);
        tracker.spawn(stop.clone().run_until_cancelled_owned(shared.clone().grow_internal_topic(topic)));
        let handlers =
            Arc::new(Handlers::new(shared, replicas.clone(), groups.clone()).with_producer_admission(producers));
        let limits = &self.config.limits;
        let net = NetConfig {
            admission,
            budget: RequestBudget::new(limits.memory.requests),
            backlog: Backlog::new(limits.memory.backlog()),
            frame_bytes_max: limits.request_bytes,
            idle_max: limits.connection_idle,
        };
        let leave = CancellationToken::new();
        let (life, refusing) = (while_it_beats(Handle::current(), life.run(leave.clone())), vital.clone());
        let life = self.control.spawn(vital.task("the broker's lifecycle", async move {
            if let Err(error) = life.await {
                refusing.end(StartError::Refused(error.to_string()));
            }
        }));
        *broker = Some(BrokerHalf { store, replicas, groups, leave, life });
        self.wait_until_registered(registration.subscribe()).await;
        self.warn_of_settings_that_the_cluster_decides();
        // Not before: what clients are told is at least as new as this registration.
        for listener in sockets.listeners {
            tracing::info!(address = %listener.address(), "Kafka listener");
            let serving = listener.serve(net.clone(), handlers.clone(), tracker.clone(), stop.clone())?;
            tracker.spawn(vital.task("a Kafka listener", serving));
        }
        self.view.is_listening.store(true, Ordering::Release);
        // Not before the registration either: a second process with this node id must not be heard of by anybody.
        *gossip = self.start_gossip(sockets.gossip, cluster_id).await?;
        Ok(())
    }

    /// Until the metadata here includes this broker's registration.
    pub(super) async fn wait_until_registered(&self, mut registration: watch::Receiver<Option<Registration>>) {
        loop {
            let epoch = registration.borrow_and_update().map(|r| r.epoch);
            let applied = self.metadata.image().cluster.broker(self.config.node_id).map(|b| b.epoch());
            if epoch.is_some() && applied >= epoch {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(super) fn warn_of_settings_that_the_cluster_decides(&self) {
        let image = self.metadata.image();
        for (name, setting) in &self.config.first_cluster_configs {
            let default = config_def::definition(ConfigResourceType::Broker, name).map(|config| config.default);
            if image.configs.cluster(name).or(default) != Some(setting) {
                tracing::warn!(
                    "{name} = {setting} in the settings of node {} has no effect: the cluster was formed with another \
                     value, or it was changed since. Change it for all nodes: kafka-configs --bootstrap-server … \
                     --entity-type brokers --entity-default --alter --add-config {name}={setting}",
                    self.config.node_id
                );
            }
        }
    }
}
