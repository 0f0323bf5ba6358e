//! Asks a replica that a reassignment has added whether its log is a *new copy*: one that was empty
//! when the replica was added, so that every batch has just passed its checksum.
//!
//! A broker can also join with a log that it has kept from an earlier assignment, which may be
//! damaged. The metadata does not show the difference. After a restart, no log counts as new.

use super::ReplicaManager;
use bytes::Bytes;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerPool, kind, message};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use std::time::Duration;

const NEW_COPY: Rpc<TopicIdPartition, bool> = Rpc::new(Lane::Replication, kind::NEW_COPY);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether one of the `added` brokers reports a new copy. Silence is no such report, and a broker
/// of 0.4.0 never makes one.
pub(super) async fn has_new_copy(pool: &PeerPool, id: TopicIdPartition, added: &[NodeId]) -> bool {
    for broker in added {
        if matches!(NEW_COPY.call(pool, *broker, &id, TIMEOUT).await, Ok(true)) {
            return true;
        }
    }
    false
}

pub(crate) fn serve(manager: Option<&ReplicaManager>, body: &[u8]) -> Result<Vec<Bytes>, PeerError> {
    let id: TopicIdPartition = message::decode(body)?;
    let replica = manager.and_then(|manager| manager.partition(id));
    Ok(message::encode(&replica.is_some_and(|replica| replica.has_new_copy())))
}
