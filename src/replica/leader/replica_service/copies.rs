//! Serves the *copy stream*, a second connection that carries the records of replicas that are
//! catching up, cached or not.
//!
//! The fetch stream returns `COPY_REQUIRED` instead of such records. The follower requests them on
//! another connection, and then reports its new position in the fetch stream as usual.
//!
//! # Invariants
//!
//! 1. A copy request passes the same checks as a fetch, but records nothing. Positions, leases and
//!    ISR changes depend on the fetch stream alone.
//! 2. The high watermark never waits for the copy stream. A member of the maximal ISR (committed or
//!    proposed) is not sent there, nor is a follower that has caught up. If it catches up while its
//!    copy is queued, the fetch stream serves that position too.
//! 3. A session has at most one copy request in progress, even if the follower has timed out.
//! 4. A copy that restores min ISR or a second in-sync replica neither waits for the I/O budget nor
//!    yields the CPU, and its cached records stay in the fetch stream.
//! 5. The budget paces only the records that are on disk, and no follower that is falling behind.
//!    Unsorted small batches cost a read each, so its lowest rate could starve that follower.

use super::{ReplicaService, SessionSlot, refused};
use crate::error::ReplicaError;
use crate::leader::state::LeaderState;
use crate::message::{
    COPY_PARTITIONS_MAX, CompactionStates, FetchPartition, PACED_COPY_BYTES_MAX, ReplicaFetchRequest,
    ReplicaFetchResponse,
};
use crate::partition::Partition;
use rookery_storage::{self as storage, CompactionState, ReadLimit};
use std::sync::Arc;

impl ReplicaService {
    /// Whether the follower's records from `offset` on belong to the copy stream.
    pub(super) fn requires_copy(&self, slot: &SessionSlot, replica: &Partition, offset: i64, log_end: i64) -> bool {
        let is_urgent = |leading: &LeaderState| {
            let is_catching_up = leading.is_catching_up(slot.broker, log_end, || self.context.clock.now());
            is_catching_up.then(|| leading.needs_follower_urgently())
        };
        // `None` if the follower is not catching up (invariant 2). An urgent one is sent there only
        // for records on disk (invariant 4).
        let urgency = replica.with_leader(is_urgent).flatten();
        urgency.is_some_and(|is_urgent| !is_urgent || replica.log().is_on_disk(offset, i64::MAX))
    }

    /// Upholds invariant 2. Both events that it depends on call it afterwards: a response with
    /// `COPY_REQUIRED`, and progress. So the later one sees the other.
    pub(super) fn withdraw_needless_copy(&self, slot: &SessionSlot, replica: &Partition) {
        let awaited = slot.session.lock().awaited_copy(replica.id());
        if awaited.is_some_and(|offset| !self.requires_copy(slot, replica, offset, replica.log().offsets().log_end)) {
            slot.session.lock().withdraw_copy(replica.id());
            slot.wake.notify_one();
        }
    }

    /// Serves one copy request.
    pub(crate) async fn copy(
        self: &Arc<Self>,
        mut request: ReplicaFetchRequest,
        states: CompactionStates,
    ) -> (ReplicaFetchResponse, CompactionStates) {
        let response = async {
            let slot = self.session_of(&request)?;
            let _copying = slot.copying.try_lock().map_err(|_| ReplicaError::Overloaded)?;
            let max_bytes = self.max_bytes.min(self.replicas.response_bytes_max()).min(request.max_bytes as usize);
            request.changed.truncate(COPY_PARTITIONS_MAX);
            let is_paced =
                |replica: &Arc<Partition>| replica.with_leader(LeaderState::needs_follower_urgently) != Some(true);
            request
                .changed
                .sort_by_cached_key(|requested| self.replicas.replica(requested.id).as_ref().is_none_or(is_paced));
            let paced =
                request.changed.iter().find_map(|requested| self.replicas.replica(requested.id)).filter(is_paced);
            let is_urgent = paced.is_none();
            let paced = paced.filter(|_| request.max_bytes <= PACED_COPY_BYTES_MAX);
            let mut budget = paced.map(|replica| replica.log().io_budget()).unwrap_or_default();
            // The budget sizes a step by earlier disk reads, so it would starve a cached copy. The
            // partitions that are left out keep their place in the follower's queue.
            let cached = request.changed.iter().take_while(|requested| !self.is_on_disk(requested)).count();
            if cached > 0 {
                request.changed.truncate(cached);
                budget = storage::IoBudget::default();
            }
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

    fn is_on_disk(&self, requested: &FetchPartition) -> bool {
        self.replicas
            .replica(requested.id)
            .is_some_and(|replica| replica.log().is_on_disk(requested.fetch_offset, i64::MAX))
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
        for requested in request.changed.iter().take(COPY_PARTITIONS_MAX) {
            let capacity = max_bytes - size;
            let limit = ReadLimit { max_bytes: (requested.max_bytes as usize).min(capacity), at_least_one: size == 0 };
            let read = self
                .read_checked(&slot, *requested, states.get(requested.id), |_, read| read.read(limit).map(|()| true));
            let read = read.unwrap_or_else(|error| Some((refused(*requested, &error), CompactionState::default())));
            // A partition whose batch does not fit is the first of the next request.
            let Some((response, state)) = read.filter(|(response, _)| size == 0 || response.size() > 0) else { break };
            size += response.size();
            read_in.push((requested.id, state));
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
