//! Serves the copy stream: the disk reads of replicas that are outside the ISR.
//!
//! The fetch stream returns `COPY_REQUIRED` instead of such records. The follower requests them on
//! another connection, and then reports its new position in the fetch stream as usual.
//!
//! # Invariants
//!
//! 1. A copy request passes the same checks as a fetch, but records nothing. Positions, leases and
//!    ISR changes depend on the fetch stream alone.
//! 2. A member of the maximal ISR is never sent to the copy stream.
//! 3. A session has at most one copy request in progress, even if the follower has timed out.
//! 4. A copy that restores min ISR or a second in-sync replica neither waits for the I/O budget nor
//!    yields the CPU.

use super::{COPY_BYTES, COPY_PARTITION_BYTES, ReplicaService, SessionSlot, refused};
use crate::error::ReplicaError;
use crate::leader::state::LeaderState;
use crate::message::{COPY_PARTITIONS_MAX, CompactionStates, ReplicaFetchRequest, ReplicaFetchResponse};
use crate::partition::Partition;
use rookery_storage::{self as storage, CompactionState, ReadLimit};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl SessionSlot {
    pub(crate) fn set_copy_stream(&self, has_copy_stream: bool) {
        self.has_copy_stream.store(has_copy_stream, Ordering::Relaxed);
    }
}

impl ReplicaService {
    /// Whether a disk read at `offset` belongs to the copy stream. A follower that could join the
    /// ISR without these records stays, or producers would soon wait behind other copies.
    pub(super) fn requires_copy(&self, slot: &SessionSlot, replica: &Partition, offset: i64) -> bool {
        let lacks_committed = offset < replica.high_watermark();
        let now = self.context.clock.now();
        let is_far_behind = |leading: &LeaderState| {
            let caught_up = leading.follower(slot.broker).and_then(|follower| follower.last_caught_up);
            let lags = caught_up.is_none_or(|at| now.saturating_sub(at) > self.context.config.lag_max);
            !leading.isr().in_maximal(slot.broker) && (lacks_committed || lags)
        };
        slot.has_copy_stream.load(Ordering::Relaxed) && replica.with_leader(is_far_behind) == Some(true)
    }

    /// Serves one copy request.
    pub(crate) async fn copy(
        self: &Arc<Self>,
        request: ReplicaFetchRequest,
        states: CompactionStates,
    ) -> (ReplicaFetchResponse, CompactionStates) {
        let response = async {
            let slot = self.session_of(&request)?;
            let _copying = slot.copying.try_lock().map_err(|_| ReplicaError::Overloaded)?;
            let max_bytes = COPY_BYTES.min(self.max_bytes).min(self.replicas.answer_bytes_max());
            let mut asked = request.changed.iter().take(COPY_PARTITIONS_MAX);
            let first = asked.find_map(|asked| self.replicas.replica(asked.id));
            let paced = first.filter(|replica| replica.with_leader(LeaderState::needs_follower_urgently) != Some(true));
            let is_urgent = paced.is_none();
            let budget = paced.map(|replica| replica.log().io_budget()).unwrap_or_default();
            budget.turn(storage::IoClass::Copy).await;
            let max_bytes = budget.step_bytes(storage::IoClass::Copy, max_bytes);
            let service = Arc::clone(self);
            let read = move || service.read_copies(&request, &states, max_bytes);
            let read =
                storage::blocking(move || storage::in_background(is_urgent, || storage::IoClass::Copy.run(read))).await;
            read.ok_or(ReplicaError::NotLeaderOrFollower)?
        };
        response.await.unwrap_or_else(|error| (ReplicaFetchResponse::refused(&error), CompactionStates::default()))
    }

    /// Reads the request's partitions in order, until the response is full. **Blocks.**
    pub(crate) fn read_copies(
        &self,
        request: &ReplicaFetchRequest,
        states: &CompactionStates,
        max_bytes: usize,
    ) -> Result<(ReplicaFetchResponse, CompactionStates), ReplicaError> {
        let slot = self.session_of(request)?;
        let max_bytes = max_bytes.min(request.max_bytes as usize);
        let mut partitions = Vec::new();
        let mut read_in = Vec::new();
        let mut size = 0;
        for asked in request.changed.iter().take(COPY_PARTITIONS_MAX) {
            let room = COPY_PARTITION_BYTES.min(max_bytes - size);
            let limit = ReadLimit { max_bytes: (asked.max_bytes as usize).min(room), at_least_one: size == 0 };
            let read =
                self.read_checked(&slot, *asked, states.get(asked.id), |_, read| read.read(limit).map(|()| true));
            let read = read.unwrap_or_else(|error| Some((refused(*asked, &error), CompactionState::default())));
            // A partition whose batch does not fit is the first of the next request.
            let Some((response, state)) = read.filter(|(response, _)| size == 0 || response.size() > 0) else { break };
            size += response.size();
            read_in.push((asked.id, state));
            partitions.push(response);
            // The next partition would lose its turn for a few bytes.
            if size > max_bytes / 2 {
                break;
            }
        }
        Ok((ReplicaFetchResponse { error: 0, session_id: 0, partitions }, read_in.into_iter().collect()))
    }

    fn session_of(&self, request: &ReplicaFetchRequest) -> Result<Arc<SessionSlot>, ReplicaError> {
        if request.cluster != self.cluster {
            return Err(ReplicaError::InconsistentClusterId);
        }
        let slot = self.sessions.get(request.broker).filter(|slot| slot.broker_epoch == request.broker_epoch);
        slot.ok_or(ReplicaError::FetchSessionNotFound)
    }
}
