//! The metadata role: every node follows the metadata log, as a voter or as an observer.
//!
//! A voter also runs the controller, the failure watch (which detects dead brokers) and the
//! partition balancer. This file is shared with the cluster simulation; `startup` opens the role
//! from a data directory.

mod startup;

use super::addresses::Addresses;
use super::context::NodeContext;
use super::quorum_membership::Rejoin;
use super::settings;
use super::tasks::CLOSE_MAX;
use rookery_base::config::ServerConfig;
use rookery_broker::{
    ControllerCandidates, FailureWatch, LocalMetadata, Metadata, MetadataCell, MetadataQuorum, QuorumLane,
};
use rookery_gossip::GossipEvent;
use rookery_peer::PeerEvent;
use rookery_raft::controller::Controller;
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::{ClusterId, NodeId};
use rookery_raft::quorum::{QuorumConfig, QuorumError, QuorumParts, QuorumStorage, SnapshotStore};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::timeout;
use tokio_util::context::TokioContext;

/// Capacity of the queue from gossip to the failure watch. Further events are dropped; the
/// membership view stays correct.
const GOSSIP_EVENTS: usize = 1024;

/// The storage and randomness that a voter starts from.
pub struct VoterParts {
    pub config: QuorumConfig,
    pub storage: Box<dyn QuorumStorage>,
    pub snapshots: Arc<dyn SnapshotStore>,
    pub controller_seed: [u8; 32],
    /// Subscribed before the first peer connection, so that the failure watch misses none.
    pub connections: broadcast::Receiver<PeerEvent>,
}

pub struct MetadataRole {
    metadata: MetadataCell,
    /// The gossip addresses of the other nodes.
    pub gossip_seeds: watch::Receiver<BTreeMap<NodeId, String>>,
    /// Carries gossip events to the failure watch. Closed on an observer.
    pub gossip_events: mpsc::Sender<GossipEvent>,
}

impl MetadataRole {
    /// Starts Raft, the controller and the failure watch, on the control runtime.
    pub async fn start_voter(node: &NodeContext, parts: VoterParts) -> Result<Self, QuorumError> {
        let NodeContext { config, tasks, pool, .. } = node;
        let addresses = addresses(node);
        let gossip_seeds = addresses.seeds();
        let starting = rookery_broker::start_quorum(QuorumParts {
            config: parts.config,
            storage: parts.storage,
            snapshots: parts.snapshots,
            transport: Arc::new(QuorumLane::new(pool.clone())),
            publishers: publishers(node, addresses),
            controller: Controller::new(settings::controller(config), parts.controller_seed)
                .comparing_logs()
                .with_bucket(node.bucket_settings()),
        });
        let quorum = TokioContext::new(starting, tasks.control.clone()).await?;
        let (gossip_events, gossip_receiver) = mpsc::channel(GOSSIP_EVENTS);
        let watch =
            FailureWatch::new(config.node_id, config.timing.broker_heartbeat, pool.clone(), node.departures.clone());
        let watching = watch.clone().run(quorum.clone(), parts.connections, gossip_receiver, tasks.stop_token());
        tasks.spawn_vital_on_control("the failure detector", watching);
        tasks.spawn(node.balancer.clone().run(quorum.clone(), config.broker_configs.clone()));
        node.metadata.open(LocalMetadata::Voter { quorum, watch, candidates: candidates(config) });
        tasks.spawn(Rejoin::new(node).run());
        Ok(Self { metadata: node.metadata.clone(), gossip_seeds, gossip_events })
    }

    /// `None` on an observer.
    pub fn quorum(&self) -> Option<&MetadataQuorum> {
        match self.metadata.get()? {
            LocalMetadata::Voter { quorum, .. } => Some(quorum),
            LocalMetadata::Observer { .. } => None,
        }
    }

    /// Waits until the node has formed or joined a cluster, and adds its id to the peer identity.
    pub async fn wait_for_cluster(&self, node: &NodeContext) -> ClusterId {
        let mut logged = String::new();
        loop {
            if let Some(id) = self.metadata.cluster_id() {
                tracing::info!(cluster = %id, node = node.config.node_id.0, "joined the cluster");
                node.identity.set_cluster_id(id);
                return id;
            }
            if let Some(quorum) = self.quorum() {
                let why = quorum.formation().borrow().why.clone();
                if why != logged {
                    tracing::info!("{why}");
                    logged = why;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Transfers the leadership of the quorum to another voter, if this node has it.
    pub async fn transfer_leadership(&self) {
        if let Some(quorum) = self.quorum() {
            let _ = timeout(CLOSE_MAX, quorum.transfer_leadership()).await;
        }
    }

    /// Closes the metadata log.
    pub async fn stop(&self) {
        match self.metadata.get() {
            Some(LocalMetadata::Voter { quorum, .. }) => {
                let _ = timeout(CLOSE_MAX, quorum.stop()).await;
            }
            Some(LocalMetadata::Observer { observer, .. }) => {
                let _ = timeout(CLOSE_MAX, observer.stop()).await;
            }
            None => {}
        }
    }
}

fn addresses(node: &NodeContext) -> Arc<Addresses> {
    let listed = node.config.voters.iter().map(|voter| (voter.node_id, voter.address.to_string()));
    node.addresses.set_listed(listed.collect());
    node.addresses.clone()
}

/// The publishers, in the order in which they see each delta. The schema registry relies on the
/// broker's replicas.
fn publishers(node: &NodeContext, addresses: Arc<Addresses>) -> Vec<Arc<dyn MetadataPublisher>> {
    vec![
        addresses,
        node.departures.clone(),
        node.security.sasl.clone(),
        node.security.quotas.clone(),
        node.publishers.clone(),
        node.schemas.clone(),
    ]
}

fn candidates(config: &ServerConfig) -> ControllerCandidates {
    ControllerCandidates::new(config.node_id, config.voters.iter().map(|voter| voter.node_id).collect())
}
