//! What a quorum recovery, which replaces a lost majority of voters, reads from running nodes:
//! their state, metadata and unknown logs. A drain reads the same listing of logs.
//!
//! No request changes anything or needs a controller.

use crate::Caller;
use bytes::Bytes;
use rookery_broker::{LocalMetadata, Metadata, MetadataCell};
use rookery_client::recovery::{CHUNK_BYTES, ChunkRequest, IMAGE, MetadataState, STATE};
use rookery_peer::message::refusal;
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerError, PeerServices, kind};
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::write_snapshot;
use rookery_replica::ReplicaLane;
use rookery_storage::blocking;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

const UNKNOWN_LOGS: Rpc<Raw, LogListing> = Rpc::repeatable(Lane::Replication, kind::UNKNOWN_LOGS);

const LOGS_TIMEOUT: Duration = Duration::from_secs(5);

/// A log that the metadata does not assign to the broker that has it.
#[derive(Serialize, Deserialize)]
pub(crate) struct UnknownLog {
    pub id: TopicIdPartition,
    pub bytes: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LogListing {
    pub unknown: Vec<UnknownLog>,
    /// The topics that are not tiered, although only the bucket has the start of a log.
    pub offloaded: BTreeSet<TopicId>,
    /// Whether a log directory is offline, so that its logs are missing here.
    pub is_partial: bool,
    /// The number of logs that the broker's own metadata assigns to it.
    pub assigned: usize,
    /// The partitions that have saved tails (files of truncated records). `None` stands for
    /// unreadable files.
    pub saved_tails: BTreeSet<Option<TopicIdPartition>>,
}

/// Requests a broker's listing of logs. `None` if it does not respond.
pub(crate) async fn list_logs(caller: &Caller, broker: NodeId) -> Option<LogListing> {
    let mut listing = match broker == caller.node_id() {
        true => timeout(LOGS_TIMEOUT, caller.recovery().ok()?.unknown_logs()).await.ok()?.ok()?,
        false => UNKNOWN_LOGS.call(caller.peers().ok()?, broker, &NO_BODY, LOGS_TIMEOUT).await.ok()?,
    };
    // The listing is also partial if the metadata has one of the broker's directories as unusable.
    let image = caller.image();
    listing.is_partial |=
        image.cluster.broker(broker)?.record.directories.iter().any(|directory| !directory.state.is_usable());
    Some(listing)
}

/// Serves this node's state, metadata and log listing to its peers.
#[derive(Clone)]
pub struct RecoveryService {
    pub metadata: MetadataCell,
    pub replicas: ReplicaLane,
    pub node: NodeId,
}

impl RecoveryService {
    /// The routes of the three requests.
    pub fn into_services(self) -> PeerServices {
        let state = STATE.serve(self.clone(), |node, _, _| async move { Ok(node.state()) });
        let logs = UNKNOWN_LOGS.serve(self.clone(), |node, _, _| async move { node.unknown_logs().await });
        let image = IMAGE.serve(self, |node, from, request| async move { node.chunk(from.node_id, request?).await });
        state.and(logs).and(image)
    }

    fn state(&self) -> MetadataState {
        let image = self.metadata.image();
        let is_active = matches!(self.metadata.get(), Some(LocalMetadata::Voter { quorum, .. }) if quorum.is_active());
        MetadataState { is_active_controller: is_active, ..MetadataState::of(&image) }
    }

    async fn unknown_logs(&self) -> Result<LogListing, PeerError> {
        let replicas = self.replicas.manager().filter(|replicas| replicas.has_own_registration());
        let replicas = replicas.ok_or_else(|| refusal("the broker is not registered"))?;
        let online = replicas.stores().iter().flatten().filter(|store| store.is_online());
        let directories: Vec<_> = online.map(|store| store.logs()).collect();
        let is_partial = directories.len() < replicas.stores().len();
        let image = self.metadata.image();
        let node = self.node;
        let listed = blocking(move || {
            let mut listing = LogListing { is_partial, ..LogListing::default() };
            for log in directories.iter().flat_map(|directory| directory.logs()) {
                let id = log.topic_id_partition();
                if image.partition(id).is_none_or(|partition| !partition.replicas.contains(&node)) {
                    listing.unknown.push(UnknownLog { id, bytes: log.size_bytes() });
                } else {
                    listing.assigned += 1;
                }
                if !image.is_tiered(id.topic_id) && log.local_start() > log.offsets().log_start {
                    listing.offloaded.insert(id.topic_id);
                }
            }
            // After the logs, because a log is saved before it is deleted.
            for files in directories.iter().filter_map(|directory| directory.store().saved_tails()) {
                match files.list() {
                    Ok(tails) => {
                        listing.saved_tails.extend(tails.map(|(_, header)| header.ok().map(|header| header.id)))
                    }
                    Err(_) => listing.saved_tails.extend([None]),
                }
            }
            listing
        });
        listed.await.ok_or_else(|| refusal("the node is stopping"))
    }

    /// Encodes the image for each chunk, so that an abandoned transfer holds no memory.
    async fn chunk(&self, peer: NodeId, request: ChunkRequest) -> Result<Raw, PeerError> {
        let image = self.metadata.image();
        if image.offset != request.offset {
            return Err(refusal("its metadata is changing, so a controller is active"));
        }
        if request.position == 0 {
            tracing::warn!(%peer, offset = %image.offset, "sending the metadata, with its credentials, for a recovery");
        }
        let encoded = blocking(move || {
            let mut bytes = Vec::new();
            write_snapshot(&image, &mut bytes).map_err(refusal)?;
            let rest = bytes.get(request.position..).ok_or_else(|| refusal("the position is beyond the end"))?;
            Ok(Raw(Bytes::copy_from_slice(&rest[..rest.len().min(CHUNK_BYTES)])))
        });
        encoded.await.ok_or_else(|| refusal("the node is stopping"))?
    }
}
