//! The calls between brokers for transactions, as MessagePack: verifications (KIP-890), markers,
//! and checks for lost markers.
//!
//! All use [`Lane::Replication`], which runs on the data runtime, but on dedicated connections, so
//! they never wait behind records. One call carries a transaction's partitions on one broker.
//! Transactions do not share calls, because one slow partition would delay them all; concurrent
//! calls still share socket writes and fsyncs.

use super::lost_markers::OpenTransactionsRequest;
use super::marker_fence::{Generation, MarkerFence, coordinator_epoch};
use super::transaction_coordinator::TransactionCoordinator;
use super::types::Marker;
use super::verification::{Verification, Verified};
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_base::memory::Pool;
use rookery_peer::message::{decode, encode, invalid};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerService, ServiceFuture, kind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) const VERIFY: Rpc<Verification, Result<Verified, i16>> = Rpc::new(Lane::Replication, kind::VERIFY);
/// The response has an error code for each partition.
pub(super) const MARKER: Rpc<MarkerRequest, Vec<i16>> = Rpc::new(Lane::Replication, kind::MARKER);
/// From `metadata.version` 9. The response has producer ids.
pub(super) const OPEN_TRANSACTIONS: Rpc<OpenTransactionsRequest, Result<Vec<i64>, i16>> =
    Rpc::new(Lane::Replication, kind::OPEN_TRANSACTIONS);

/// The timeout of a call: longer than a leader waits for a marker's replication.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// The largest request. It fits all partitions of the largest transaction.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The memory of a request that is being served, per byte of its body.
const MEMORY_PER_BYTE: usize = 8;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MarkerRequest {
    pub generation: Generation,
    pub marker: Marker,
    pub partitions: Vec<(TopicIdPartition, LeaderEpoch)>,
    /// The sender's partition of `__transaction_state`.
    pub shard: i32,
}

/// Serves other brokers, once this node's broker role has started.
pub struct TransactionService {
    coordinator: OnceLock<Arc<TransactionCoordinator>>,
    fence: MarkerFence,
    /// Separate pools, because verifications wait for markers.
    verification_memory: Pool,
    marker_memory: Pool,
}

impl TransactionService {
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            coordinator: OnceLock::new(),
            fence: MarkerFence::default(),
            verification_memory: Pool::new("coordinators", memory_bytes / 2),
            marker_memory: Pool::new("coordinators", memory_bytes / 2),
        }
    }

    /// Starts to serve calls. Until then, they fail as an unknown kind.
    pub fn open(&self, coordinator: Arc<TransactionCoordinator>) {
        assert!(self.coordinator.set(coordinator).is_ok(), "a node starts its broker role once");
    }

    async fn write_markers(
        &self,
        coordinator: &TransactionCoordinator,
        from: NodeId,
        request: MarkerRequest,
    ) -> Vec<i16> {
        let MarkerRequest { generation, marker, partitions, shard } = request;
        let current_epoch = coordinator_epoch(&coordinator.broker.image(), shard);
        // The sender is no longer the coordinator of that partition.
        if current_epoch > Some(marker.coordinator_epoch) {
            return vec![ErrorCode::TransactionCoordinatorFenced.code(); partitions.len()];
        }
        let writes = join_all(partitions.iter().map(|(id, epoch)| coordinator.markers.write(*id, *epoch, marker)));
        match self.fence.run(from, generation, writes).await {
            Some(errors) => errors.into_iter().map(ErrorCode::code).collect(),
            None => vec![ErrorCode::RequestTimedOut.code(); partitions.len()],
        }
    }
}

impl PeerService for TransactionService {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let coordinator = self.coordinator.get().ok_or(PeerError::UnknownKind(kind))?;
            if body.len() > REQUEST_BYTES_MAX {
                return Err(PeerError::TooLarge { size: body.len(), limit: REQUEST_BYTES_MAX });
            }
            if coordinator.broker.image().cluster.broker(from.node_id).is_none() {
                return Err(invalid("the sender is not a registered broker"));
            }
            let pool = if kind == kind::VERIFY { &self.verification_memory } else { &self.marker_memory };
            // One large request must leave space for the others.
            let bytes = (body.len() * MEMORY_PER_BYTE).min(pool.total() / 2);
            let _held = pool.try_take(bytes).ok_or(PeerError::Overloaded)?;
            match kind {
                kind::VERIFY => Ok(encode(&coordinator.verify_locally(&decode(&body)?).await.map_err(ErrorCode::code))),
                kind::MARKER => Ok(encode(&self.write_markers(coordinator, from.node_id, decode(&body)?).await)),
                kind::OPEN_TRANSACTIONS => {
                    Ok(encode(&coordinator.open_transactions_locally(&decode(&body)?).map_err(ErrorCode::code)))
                }
                _ => Err(PeerError::UnknownKind(kind)),
            }
        })
    }

    /// False, because these requests wait for replication, so they must not hold the memory that
    /// fetches need.
    fn keeps_requests(&self) -> bool {
        false
    }
}
