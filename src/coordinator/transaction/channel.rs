//! Verifications and markers between brokers, as MessagePack.
//!
//! Both use [`Lane::Replication`], which runs on the data runtime, but on dedicated connections, so
//! they never wait behind records. One call carries a transaction's partitions on one broker.
//! Transactions do not share calls, because one slow partition would delay them all; concurrent
//! calls still share socket writes and fsyncs.

use super::marker_fence::{Generation, MarkerFence};
use super::transaction_coordinator::TransactionCoordinator;
use super::types::Marker;
use crate::memory::Pool;
use crate::peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ServiceFuture};
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// `Verification` in, `Result<Verified, i16>` out.
pub(crate) const KIND_VERIFY: u16 = 0x100;
/// [`MarkerRequest`] in, an error code for each partition out.
pub(crate) const KIND_MARKER: u16 = 0x101;

/// Longer than a leader waits for a marker's replication.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Fits all partitions of the largest transaction.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The memory of a request that is being served, per byte of its body.
const MEMORY_PER_BYTE: usize = 8;
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MarkerRequest {
    pub generation: Generation,
    pub marker: Marker,
    pub partitions: Vec<(TopicIdPartition, LeaderEpoch)>,
}

/// Serves other brokers, once this node's broker role has started.
pub(crate) struct TransactionService {
    coordinator: OnceLock<Arc<TransactionCoordinator>>,
    fence: MarkerFence,
    /// Separate pools, because verifications wait for markers.
    verification_memory: Pool,
    marker_memory: Pool,
}

impl TransactionService {
    #[cfg_attr(not(any(feature = "rocksdb", test)), allow(dead_code, reason = "`server` is not built"))]
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            coordinator: OnceLock::new(),
            fence: MarkerFence::default(),
            verification_memory: Pool::new("coordinators", memory_bytes / 2),
            marker_memory: Pool::new("coordinators", memory_bytes / 2),
        }
    }

    #[cfg_attr(not(any(feature = "rocksdb", test)), allow(dead_code, reason = "`server` is not built"))]
    pub fn open(&self, coordinator: Arc<TransactionCoordinator>) {
        assert!(self.coordinator.set(coordinator).is_ok(), "a node starts its broker role once");
    }

    async fn write_markers(
        &self,
        coordinator: &TransactionCoordinator,
        from: NodeId,
        request: MarkerRequest,
    ) -> Vec<i16> {
        let MarkerRequest { generation, marker, partitions } = request;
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
            let pool = if kind == KIND_VERIFY { &self.verification_memory } else { &self.marker_memory };
            // One large request must leave space for the others.
            let bytes = (body.len() * MEMORY_PER_BYTE).min(pool.total() / 2);
            let _held = pool.try_take(bytes).ok_or(PeerError::Overloaded)?;
            match kind {
                KIND_VERIFY => Ok(encode(&coordinator.verify_here(&decode(&body)?).await.map_err(ErrorCode::code))),
                KIND_MARKER => Ok(encode(&self.write_markers(coordinator, from.node_id, decode(&body)?).await)),
                _ => Err(PeerError::UnknownKind(kind)),
            }
        })
    }

    /// These requests wait for replication, so they must not hold the memory that fetches need.
    fn keeps_requests(&self) -> bool {
        false
    }
}

pub(super) async fn call<R: DeserializeOwned>(
    pool: &PeerPool,
    node: NodeId,
    kind: u16,
    request: &impl Serialize,
) -> Result<R, PeerError> {
    decode(&pool.call(node, Lane::Replication, kind, encode(request), CALL_TIMEOUT).await?)
}

pub(super) fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

fn encode(message: &impl Serialize) -> Vec<Bytes> {
    vec![rmp_serde::to_vec_named(message).expect("a message is plain data").into()]
}

fn decode<M: DeserializeOwned>(body: &[u8]) -> Result<M, PeerError> {
    rmp_serde::from_slice(body).map_err(|_| invalid("malformed transaction message"))
}

fn invalid(message: &str) -> PeerError {
    PeerError::Service { code: ErrorCode::InvalidRequest.code().unsigned_abs(), message: message.into() }
}

/// Paces attempts to reach a leader. New metadata ends a pause at once.
pub(super) struct Retry {
    images: watch::Receiver<Arc<MetadataImage>>,
    pause: Duration,
}

impl Retry {
    pub fn new(images: watch::Receiver<Arc<MetadataImage>>) -> Self {
        Self { images, pause: PAUSE_MIN }
    }

    /// The image for the next attempt.
    pub fn image(&mut self) -> Arc<MetadataImage> {
        self.images.borrow_and_update().clone()
    }

    /// Runs `attempt`, but drops it if the metadata shows that its target `has_moved`.
    pub async fn unless<T>(
        &self,
        has_moved: impl Fn(&MetadataImage) -> bool,
        attempt: impl Future<Output = T>,
    ) -> Option<T> {
        let mut images = self.images.clone();
        let moved = async move { images.wait_for(|image| has_moved(image)).await.is_ok() };
        tokio::select! {
            biased;
            result = attempt => Some(result),
            true = moved => None,
        }
    }

    pub async fn pause(&mut self) {
        self.pause = tokio::select! {
            biased;
            // A new leader may apply this image a moment later, so the backoff restarts.
            Ok(()) = self.images.changed() => PAUSE_MIN,
            () = tokio::time::sleep(self.pause) => (self.pause * 2).min(PAUSE_MAX),
        };
    }
}
