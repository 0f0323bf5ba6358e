//! [`MirrorContext`]: the node's metadata, memory pools and clients, shared by all mirror tasks.

use crate::error::MirrorError;
use crate::fetcher::PartitionProgress;
use crate::remote::Remote;
use crate::rpc::{Call, MirrorBroker, ReadProgress, no_coordinator, rpc};
use crate::sources::Sources;
use futures_util::future::join_all;
use rookery_base::config::ServerConfig;
use rookery_base::memory::Pool;
use rookery_broker::{ControllerChannel, Metadata};
use rookery_client::envelope::{EnvelopeSender, EnvelopeService};
use rookery_peer::PeerPool;
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{Mirror, MirrorCommand, MirrorSpec, Refusals};
use rookery_replica::{Clock, Decompressors};
use rookery_security::audit::Audit;
use rookery_security::sasl::Sasl;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The handles of a node that exist before its roles start.
pub struct MirrorParts {
    pub config: Arc<ServerConfig>,
    pub metadata: Arc<dyn Metadata>,
    pub pool: PeerPool,
    pub envelopes: Arc<EnvelopeService>,
    pub clock: Arc<dyn Clock>,
    pub decompressors: Decompressors,
    pub audit: Audit,
    pub sasl: Arc<Sasl>,
}

pub struct MirrorContext {
    pub node: NodeId,
    pub config: Arc<ServerConfig>,
    pub clock: Arc<dyn Clock>,
    /// Memory for what a task keeps between requests. Responses have pools of their own, so the
    /// holder of a reservation may send requests.
    pub memory: Pool,
    /// Memory for group offsets and configs. Separate, so that a `verify` cannot delay a promotion.
    pub group_memory: Pool,
    pub decompressors: Decompressors,
    pub audit: Audit,
    pub sasl: Arc<Sasl>,
    pub sources: Sources,
    pub pool: PeerPool,
    /// Weak, because the peer listener outlives the broker role and must not keep its store open.
    pub broker: OnceLock<Weak<MirrorBroker>>,
    metadata: Arc<dyn Metadata>,
    channel: ControllerChannel,
    local: Remote,
}

impl MirrorContext {
    pub fn new(parts: MirrorParts) -> Arc<Self> {
        let MirrorParts { config, metadata, pool, envelopes, clock, decompressors, audit, sasl } = parts;
        let node = config.node_id;
        // Fetches get half, other responses an eighth, and state the rest. Groups are extra.
        let bytes = config.limits.memory.mirrors();
        let fetches = Pool::new("mirror_fetches", bytes / 2);
        let responses = Pool::above(64 << 10, "mirror_responses", bytes / 8);
        Arc::new(Self {
            memory: Pool::new("mirror_state", bytes / 8 * 3),
            group_memory: Pool::new("mirror_groups", bytes),
            sources: Sources::new(&config.settings, fetches, responses),
            channel: ControllerChannel::new(node, metadata.clone(), pool.clone()),
            local: Remote::local(node, metadata.clone(), EnvelopeSender::new(node, envelopes, &pool)),
            pool: pool.dedicated("mirrors"),
            broker: OnceLock::new(),
            node,
            config,
            clock,
            decompressors,
            audit,
            sasl,
            metadata,
        })
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.metadata.images()
    }

    pub fn mirror(&self, name: &str) -> Result<Mirror, MirrorError> {
        self.image().mirrors().get(name).cloned().ok_or_else(|| MirrorError::unknown_mirror(name))
    }

    /// Sends a command to the controller. Returns once the local image shows the result, unless
    /// this node lags for the whole timeout.
    pub async fn command(&self, command: MirrorCommand) -> Result<Refusals, MirrorError> {
        match self.channel.command(ControllerCommand::Mirror(command), COMMAND_TIMEOUT).await? {
            CommandResponse::Mirror(refusals) => Ok(refusals),
            _ => Err(MirrorError::Unavailable("unexpected response from the controller".to_owned())),
        }
    }

    /// A client of the source, which connects on demand. Keep it, since it owns its connections.
    /// Without `expected_cluster_id`, it expects the first id that it sees.
    ///
    /// Fails if `mirror.sources` does not allow an address.
    pub fn source(&self, spec: &MirrorSpec, expected_cluster_id: Option<&str>) -> Result<Remote, MirrorError> {
        let own_cluster_id = self.metadata.cluster_id().map(|id| id.to_string());
        Ok(Remote::source(self.sources.connector(&spec.source, expected_cluster_id, own_cluster_id)?))
    }

    /// A client of this cluster, which no ACL or quota limits.
    pub fn local(&self) -> Remote {
        self.local.clone()
    }

    /// The progress of each partition whose leader responds in time.
    pub async fn progress(&self, mirror: &str) -> BTreeMap<TopicIdPartition, PartitionProgress> {
        let calls = leaders(&self.image(), mirror)
            .into_iter()
            .map(|leader| async move { (leader, self.call(leader, ReadProgress { mirror: mirror.to_owned() }).await) });
        let responses = join_all(calls).await;
        let image = self.image();
        let mut all = BTreeMap::new();
        for (leader, response) in responses {
            for progress in response.unwrap_or_default() {
                if image.partition(progress.partition).is_some_and(|partition| partition.leader == leader) {
                    all.insert(progress.partition, progress);
                }
            }
        }
        all
    }

    /// Makes one attempt to run `call` on a broker, which may be this one.
    pub async fn call<C: Call>(&self, node: NodeId, call: C) -> Result<C::Response, MirrorError> {
        let response = if node == self.node {
            timeout(C::TIMEOUT, self.serve(call)).await.map_err(|error| error.to_string())
        } else {
            rpc::<C>().call(&self.pool, node, &call, C::TIMEOUT).await.map_err(|error| error.to_string())
        };
        response.map_err(|why| MirrorError::Unavailable(format!("the request to broker {node} failed: {why}")))?
    }

    pub async fn call_coordinator<C: Call>(&self, mirror: &str, call: C) -> Result<C::Response, MirrorError> {
        let coordinator = self.mirror(mirror)?.coordinator.ok_or_else(no_coordinator)?;
        self.call(coordinator, call).await
    }

    pub async fn serve<C: Call>(&self, call: C) -> Result<C::Response, MirrorError> {
        match self.broker.get().and_then(Weak::upgrade) {
            Some(broker) => call.serve(broker).await,
            None => Err(MirrorError::Unavailable(format!("broker {} is starting or stopping", self.node))),
        }
    }
}

fn leaders(image: &MetadataImage, mirror: &str) -> BTreeSet<NodeId> {
    let topics = image.mirrors().topics_of(mirror).filter_map(|(id, _)| image.topics.by_id(id));
    let partitions = topics.flat_map(|topic| topic.partitions.iter());
    partitions.filter(|partition| partition.has_leader()).map(|partition| partition.leader).collect()
}
