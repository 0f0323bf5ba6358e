//! What a quorum recovery reads from running nodes: their state, metadata and unknown logs.
//!
//! No request changes anything or needs a controller. An older node responds with an error.

use bytes::Bytes;
use rookery_broker::{LocalMetadata, Metadata, MetadataCell};
use rookery_peer::message::{decode, encode};
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ServiceFuture};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, NodeId, QuorumNodeId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, read_snapshot, write_snapshot};
use rookery_raft::record::Voter;
use rookery_replica::ReplicaLane;
use rookery_storage::blocking;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;

/// On [`Lane::Control`].
pub const KIND_METADATA_STATE: u16 = 0x7c0;
const KIND_IMAGE: u16 = 0x7c1;
const KIND_UNKNOWN_LOGS: u16 = 0x7c2;
/// On [`Lane::Replication`].
pub const RECOVERY_KINDS: RangeInclusive<u16> = KIND_IMAGE..=KIND_UNKNOWN_LOGS;

const LOGS_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 4 << 20;
const IMAGE_BYTES_MAX: usize = 1 << 30;

/// The position of a node's metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MetadataState {
    pub offset: MetadataOffset,
    pub stamp: Option<Stamp>,
    /// Where the last quorum recovery began.
    pub recovered_at: Option<MetadataOffset>,
    /// The voters that formed the cluster, or began its last recovery.
    pub first_voters: Vec<QuorumNodeId>,
    pub voters: Vec<Voter>,
    pub is_active_controller: bool,
}

impl MetadataState {
    pub fn of(image: &MetadataImage) -> Self {
        Self {
            offset: image.offset,
            stamp: image.cluster.history().stamp(),
            recovered_at: image.cluster.history().recovery().map(|recovery| recovery.offset),
            first_voters: image.cluster.formation().map(|formation| formation.voters.clone()).unwrap_or_default(),
            voters: image.cluster.voters().to_vec(),
            is_active_controller: false,
        }
    }
}

/// A log that the metadata does not assign to the broker that has it.
#[derive(Serialize, Deserialize)]
pub(super) struct UnknownLog {
    pub id: TopicIdPartition,
    pub bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct ChunkRequest {
    /// Fails the request if the image has changed.
    offset: MetadataOffset,
    position: usize,
}

pub async fn state(peers: &PeerPool, node: NodeId, timeout: Duration) -> Result<MetadataState, PeerError> {
    decode(&peers.call(node, Lane::Control, KIND_METADATA_STATE, Vec::new(), timeout).await?)
}

pub(super) async fn unknown_logs(peers: &PeerPool, node: NodeId) -> Result<Vec<UnknownLog>, PeerError> {
    decode(&peers.call(node, Lane::Replication, KIND_UNKNOWN_LOGS, Vec::new(), LOGS_TIMEOUT).await?)
}

/// Copies the image of a node, which must stay at `offset`.
pub async fn image(peers: &PeerPool, node: NodeId, offset: MetadataOffset) -> Result<MetadataImage, PeerError> {
    let mut bytes = Vec::new();
    while bytes.len() < IMAGE_BYTES_MAX {
        let request = encode(&ChunkRequest { offset, position: bytes.len() });
        let chunk = peers.call(node, Lane::Replication, KIND_IMAGE, request, CHUNK_TIMEOUT).await?;
        bytes.extend_from_slice(&chunk);
        if chunk.len() < CHUNK_BYTES {
            return read_snapshot(&bytes[..]).map_err(failed);
        }
    }
    Err(failed("the metadata is too large"))
}

/// Serves these requests.
#[derive(Clone)]
pub struct RecoveryService {
    pub metadata: MetadataCell,
    pub replicas: ReplicaLane,
    pub node: NodeId,
}

impl RecoveryService {
    fn state(&self) -> MetadataState {
        let image = self.metadata.image();
        let is_active = matches!(self.metadata.get(), Some(LocalMetadata::Voter { quorum, .. }) if quorum.is_active());
        MetadataState { is_active_controller: is_active, ..MetadataState::of(&image) }
    }

    pub(super) async fn unknown_logs(&self) -> Result<Vec<UnknownLog>, PeerError> {
        let replicas = self.replicas.manager().filter(|replicas| replicas.knows_its_life());
        let directory = replicas.ok_or_else(|| failed("the broker is not registered"))?.directory();
        let image = self.metadata.image();
        let node = self.node;
        let listed = blocking(move || {
            let logs = directory.logs().into_iter().filter(|log| {
                image.partition(log.topic_id_partition()).is_none_or(|partition| !partition.replicas.contains(&node))
            });
            logs.map(|log| UnknownLog { id: log.topic_id_partition(), bytes: log.size_bytes() }).collect()
        });
        listed.await.ok_or_else(|| failed("the node is stopping"))
    }

    /// Encodes the image for each chunk, so that an abandoned transfer holds no memory.
    async fn chunk(&self, peer: NodeId, request: ChunkRequest) -> Result<Bytes, PeerError> {
        let image = self.metadata.image();
        if image.offset != request.offset {
            return Err(failed("its metadata is changing, so a controller is active"));
        }
        if request.position == 0 {
            tracing::warn!(%peer, offset = %image.offset, "sending the metadata, with its credentials, for a recovery");
        }
        let encoded = blocking(move || {
            let mut bytes = Vec::new();
            write_snapshot(&image, &mut bytes).map_err(failed)?;
            let rest = bytes.get(request.position..).ok_or_else(|| failed("the position is beyond the end"))?;
            Ok(Bytes::copy_from_slice(&rest[..rest.len().min(CHUNK_BYTES)]))
        });
        encoded.await.ok_or_else(|| failed("the node is stopping"))?
    }
}

impl PeerService for RecoveryService {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            Ok(match kind {
                KIND_METADATA_STATE => encode(&self.state()),
                KIND_IMAGE => vec![self.chunk(from.node_id, decode(&body)?).await?],
                KIND_UNKNOWN_LOGS => encode(&self.unknown_logs().await?),
                _ => return Err(PeerError::UnknownKind(kind)),
            })
        })
    }

    fn may_repeat(&self) -> bool {
        true
    }
}

fn failed(why: impl ToString) -> PeerError {
    PeerError::Service { code: 1, message: why.to_string().into() }
}
