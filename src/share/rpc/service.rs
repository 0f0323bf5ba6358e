//! Serves the share group calls of other nodes, within the memory of each class of traffic.

use super::acknowledge::Acknowledge;
use super::admin::{EndOffsets, Inspect, ListStalled, Purge, Revive};
use super::backlog::{ListRetentionRisks, MeasureBacklogs};
use super::history::DescribeHistory;
use super::reading::DescribeReading;
use super::receive::Acquire;
use super::state::{CheckState, CheckStates};
use super::watch::AwaitRecords;
use super::{Call, ShareRouter, kind};
use crate::dead_letter::AppendDeadLetters;
use bytes::Bytes;
use rookery_coordinator::group::share::{LoadState, WriteState};
use rookery_peer::message::{decode, encode};
use rookery_peer::{PeerError, PeerIdentity, PeerService, ServiceFuture};

/// The memory of a call that is being served: its task, and more for each byte of its body.
const CALL_BYTES: usize = 1 << 10;
const MEMORY_PER_BYTE: usize = 8;

impl PeerService for ShareRouter {
    fn call(&self, _: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        match kind {
            kind::LOAD_STATE => Box::pin(self.serve_peer::<LoadState>(body)),
            kind::WRITE_STATE => Box::pin(self.serve_peer::<WriteState>(body)),
            kind::CHECK_STATE => Box::pin(self.serve_peer::<CheckState>(body)),
            kind::CHECK_STATES => Box::pin(self.serve_peer::<CheckStates>(body)),
            kind::AWAIT_RECORDS => Box::pin(self.serve_peer::<AwaitRecords>(body)),
            kind::ACQUIRE => Box::pin(self.serve_peer::<Acquire>(body)),
            kind::ACKNOWLEDGE => Box::pin(self.serve_peer::<Acknowledge>(body)),
            kind::END_OFFSETS => Box::pin(self.serve_peer::<EndOffsets>(body)),
            kind::INSPECT => Box::pin(self.serve_peer::<Inspect>(body)),
            kind::REVIVE => Box::pin(self.serve_peer::<Revive>(body)),
            kind::PURGE => Box::pin(self.serve_peer::<Purge>(body)),
            kind::LIST_STALLED => Box::pin(self.serve_peer::<ListStalled>(body)),
            kind::MEASURE_BACKLOGS => Box::pin(self.serve_peer::<MeasureBacklogs>(body)),
            kind::DESCRIBE_HISTORY => Box::pin(self.serve_peer::<DescribeHistory>(body)),
            kind::DESCRIBE_READING => Box::pin(self.serve_peer::<DescribeReading>(body)),
            kind::LIST_RETENTION_RISKS => Box::pin(self.serve_peer::<ListRetentionRisks>(body)),
            kind::APPEND_DEAD_LETTERS => Box::pin(self.serve_peer::<AppendDeadLetters>(body)),
            _ => Box::pin(async move { Err(PeerError::UnknownKind(kind)) }),
        }
    }

    /// These requests wait for replication, so they must not hold the memory that fetches need.
    fn keeps_requests(&self) -> bool {
        false
    }
}

impl ShareRouter {
    async fn serve_peer<C: Call>(&self, body: Bytes) -> Result<Vec<Bytes>, PeerError> {
        // The sender may learn of the finalization first. It retries this error.
        Self::check_enabled(&self.metadata.image()).map_err(|_| PeerError::UnknownKind(C::KIND))?;
        if body.len() > C::BYTES_MAX {
            return Err(PeerError::TooLarge { size: body.len(), limit: C::BYTES_MAX });
        }
        let pool = &self.channels[C::TRAFFIC as usize].memory;
        // One large message must leave space for the others.
        let counted = |bytes: usize| (CALL_BYTES + bytes).min(pool.total() / 2);
        let mut held = pool.try_take(counted(body.len() * MEMORY_PER_BYTE)).ok_or(PeerError::Overloaded)?;
        let call: C = decode(&body)?;
        drop(body);
        let mut response = encode(&self.serve_locally(call).await);
        if let Some(segment) = response.last_mut() {
            // The call has taken effect, so its response is sent even if the pool is full.
            held.try_grow_to(counted(segment.len()));
            *segment = held.attach(segment.clone());
        }
        Ok(response)
    }
}
