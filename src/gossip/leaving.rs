//! The broadcast that announces a node's shutdown. The node still responds, so the controller can
//! move its partition leaderships first.
//!
//! A *mark* records that a node is leaving, with its generation and incarnation (`GossipIdentity`).
//! One is kept per node id, and a later generation replaces it. The SWIM library `foca` uses the
//! marks to decide whether a broadcast is new, and the state machine to see which nodes are
//! leaving. Both run in one task, so the lock is never contended.

use super::{GossipIdentity, MEMBERS_MAX};
use bytes::{Buf, BufMut};
use foca::{BroadcastHandler, Invalidates};
use parking_lot::Mutex;
use rookery_raft::ids::{IncarnationId, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const MARK_LEN: usize = 28;

/// Which nodes are leaving.
#[derive(Clone, Default)]
pub(super) struct LeavingNodes(Arc<Mutex<BTreeMap<NodeId, Mark>>>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Mark {
    generation: u64,
    incarnation: IncarnationId,
}

impl LeavingNodes {
    pub fn contains(&self, identity: &GossipIdentity) -> bool {
        self.0.lock().get(&identity.node_id).is_some_and(|mark| mark.incarnation == identity.incarnation)
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn forget(&self, node_id: NodeId) {
        self.0.lock().remove(&node_id);
    }
}

/// Encodes a mark: node i32 · generation u64 · incarnation 16 bytes.
pub(super) fn encode(identity: &GossipIdentity) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MARK_LEN);
    bytes.put_i32(identity.node_id.0);
    bytes.put_u64(identity.generation);
    bytes.put_u128(identity.incarnation.0.as_u128());
    bytes
}

/// The error for a broadcast that is not a valid mark.
#[derive(Debug, thiserror::Error)]
#[error("invalid leave announcement")]
pub(super) struct InvalidMark;

/// Identifies one node's mark in `foca`'s broadcast queue.
pub(super) struct MarkKey {
    node_id: NodeId,
    generation: u64,
}

impl Invalidates for MarkKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.node_id == other.node_id && self.generation >= other.generation
    }
}

impl BroadcastHandler<GossipIdentity> for LeavingNodes {
    type Key = MarkKey;
    type Error = InvalidMark;

    fn receive_item(&mut self, mut data: &[u8], _: Option<&GossipIdentity>) -> Result<Option<MarkKey>, InvalidMark> {
        if data.len() != MARK_LEN {
            return Err(InvalidMark);
        }
        let node_id = NodeId(data.get_i32());
        let mark = Mark { generation: data.get_u64(), incarnation: IncarnationId(Uuid::from_u128(data.get_u128())) };
        let mut marks = self.0.lock();
        let is_newer = match marks.get(&node_id) {
            Some(known) => mark.generation > known.generation,
            None => marks.len() < MEMBERS_MAX,
        };
        if !is_newer {
            return Ok(None);
        }
        marks.insert(node_id, mark);
        Ok(Some(MarkKey { node_id, generation: mark.generation }))
    }
}
