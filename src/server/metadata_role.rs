//! Opens the metadata log.

use super::LatePublishers;
use super::disk::cannot_open;
use super::error::StartError;
use super::node::{CLOSE_MAX, Node};
use super::settings::listed_voters;
use crate::broker::{LocalMetadata, Metadata, MetadataObserver, MetadataQuorum, QuorumLane};
use crate::config::ServerConfig;
use crate::peer::PeerPool;
use crate::storage::{DataDirectory, QuorumLog};
use rookery_raft::controller::{Controller, ControllerConfig};
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::{ClusterId, QuorumNodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::{ObserverConfig, QuorumConfig, QuorumParts, SnapshotFiles};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

impl Node {
    pub(super) async fn wait_for_cluster(&self) -> ClusterId {
        let mut told = String::new();
        loop {
            if let Some(id) = self.metadata.cluster_id() {
                tracing::info!(cluster = %id, node = self.config.node_id.0, "member of the cluster");
                return id;
            }
            if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() {
                let why = quorum.formation().borrow().why.clone();
                if why != told {
                    tracing::info!("{why}");
                    told = why;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Let another voter lead the metadata quorum, if this one does.
    pub(super) async fn hand_over(&self) {
        if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() {
            let _ = tokio::time::timeout(CLOSE_MAX, quorum.transfer_leadership()).await;
        }
    }
}

/// What the metadata log is opened with.
pub(super) struct OpenMetadata<'a> {
    pub(super) config: &'a ServerConfig,
    pub(super) me: QuorumNodeId,
    pub(super) directory: &'a DataDirectory,
    pub(super) pool: &'a PeerPool,
    /// They act before those that come later.
    pub(super) early: Vec<Arc<dyn MetadataPublisher>>,
    pub(super) publishers: &'a Arc<LatePublishers>,
}

impl OpenMetadata<'_> {
    pub(super) fn all_publishers(&self) -> Vec<Arc<dyn MetadataPublisher>> {
        self.early.iter().cloned().chain([self.publishers.clone() as Arc<dyn MetadataPublisher>]).collect()
    }

    pub(super) fn snapshots(&self) -> Result<Arc<SnapshotFiles>, StartError> {
        let path = self.directory.path().join("quorum").join("snapshots");
        SnapshotFiles::open(&path).map(Arc::new).map_err(|e| StartError::Directory(format!("{}: {e}", path.display())))
    }

    pub(super) fn controller(&self) -> ControllerConfig {
        let (topics, timing) = (&self.config.topics, &self.config.timing);
        ControllerConfig {
            default_partitions: topics.num_partitions,
            default_replication_factor: topics.replication_factor,
            session_timeout: timing.broker_session,
            leader_rebalance: timing.leader_rebalance,
            leader_rebalance_interval: timing.leader_rebalance_interval,
            leader_imbalance_percent: timing.leader_imbalance_percent,
            first_configs: self.config.first_cluster_configs.clone(),
            ..ControllerConfig::default()
        }
    }

    pub(super) async fn voter(&self, log: QuorumLog) -> Result<MetadataQuorum, StartError> {
        let timing = &self.config.timing;
        let config = QuorumConfig {
            heartbeat: timing.quorum_heartbeat,
            election_min: timing.quorum_election_min,
            election_max: timing.quorum_election_max,
            ..QuorumConfig::new(self.me, listed_voters(self.config), ClusterId::random())
        };
        let parts = QuorumParts {
            config,
            storage: Box::new(log),
            snapshots: self.snapshots()?,
            transport: Arc::new(QuorumLane::new(self.pool.clone())),
            publishers: self.all_publishers(),
            controller: Controller::new(self.controller(), rand::random()),
        };
        MetadataQuorum::start(parts).await.map_err(|error| cannot_open(self.directory, &error))
    }

    pub(super) fn observer(&self, runtime: &Handle) -> Result<MetadataObserver, StartError> {
        let _there = runtime.enter();
        let config = ObserverConfig::new(self.me, listed_voters(self.config), self.directory.cluster_id());
        let transport = Arc::new(QuorumLane::new(self.pool.clone()));
        let (snapshots, publishers) = (self.snapshots()?, self.all_publishers());
        Ok(MetadataObserver::start(config, transport, snapshots, MetadataImage::empty(), publishers))
    }
}
