//! The peer requests with which a quorum recovery reads a running node's metadata.
//!
//! A quorum recovery rebuilds a lost metadata quorum from such a copy. No request here changes
//! anything or needs a controller.

use rookery_peer::message::refusal;
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerError, PeerPool, kind};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, NodeId, QuorumNodeId};
use rookery_raft::image::{MetadataImage, read_snapshot};
use rookery_raft::record::Voter;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const STATE: Rpc<Raw, MetadataState> = Rpc::repeatable(Lane::Control, kind::METADATA_STATE);
pub const IMAGE: Rpc<ChunkRequest, Raw> = Rpc::repeatable(Lane::Replication, kind::IMAGE);

pub const CHUNK_BYTES: usize = 4 << 20;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const IMAGE_BYTES_MAX: usize = 1 << 30;

/// The position of a node's metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MetadataState {
    pub offset: MetadataOffset,
    /// Identifies one controller decision, and with it the whole log before it.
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

#[derive(Serialize, Deserialize)]
pub struct ChunkRequest {
    /// Fails the request if the image has changed.
    pub offset: MetadataOffset,
    pub position: usize,
}

pub async fn state(peers: &PeerPool, node: NodeId, timeout: Duration) -> Result<MetadataState, PeerError> {
    STATE.call(peers, node, &NO_BODY, timeout).await
}

/// Copies the image of a node, which must stay at `offset`.
pub async fn image(peers: &PeerPool, node: NodeId, offset: MetadataOffset) -> Result<MetadataImage, PeerError> {
    let mut bytes = Vec::new();
    while bytes.len() < IMAGE_BYTES_MAX {
        let Raw(chunk) =
            IMAGE.call(peers, node, &ChunkRequest { offset, position: bytes.len() }, CHUNK_TIMEOUT).await?;
        bytes.extend_from_slice(&chunk);
        if chunk.len() < CHUNK_BYTES {
            return read_snapshot(&bytes[..]).map_err(refusal);
        }
    }
    Err(refusal("the metadata is too large"))
}
