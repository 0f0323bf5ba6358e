//! What a leader checks before it appends a transactional batch or a marker (KIP-890).
//!
//! A batch that arrives after its transaction's marker would open a transaction that no coordinator
//! ends. So the first batch of a transaction takes three steps:
//!
//! 1. The leader takes a [`VerificationGuard`], which names its leader epoch and its log end.
//! 2. The coordinator confirms that the partition is in the producer's ongoing transaction.
//! 3. The append checks, under the log's lock, that no marker has ended the transaction since 1.
//!
//! A marker from before step 1 makes step 2 fail, unless a deposed coordinator responds. Therefore
//! step 3 also refuses a coordinator that is older than the one of the producer's last marker.
//! Later batches need no verification while the transaction is open in their producer epoch.
//!
//! A guard is a plain value: the log keeps nothing for a verification that fails.

use super::error::{AppendError, StorageError};
use super::producer_state::ProducerUpdate;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::map_entry_bytes;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::LeaderEpoch;
use std::collections::BTreeMap;

/// Where a leader's log ended before it sent a verification to the coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerificationGuard {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) log_end: i64,
}

impl VerificationGuard {
    /// The coordinator has confirmed. `bumps_epoch` is true under transaction version 2.
    pub fn verified(self, coordinator_epoch: i32, bumps_epoch: bool) -> Verification {
        Verification { guard: self, coordinator_epoch, bumps_epoch }
    }
}

/// A guard with the coordinator's confirmation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verification {
    guard: VerificationGuard,
    coordinator_epoch: i32,
    bumps_epoch: bool,
}

/// What a leader must know of a marker besides its content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MarkerRules {
    /// Transaction version 2: the marker's producer epoch is above that of its transaction.
    pub bumps_epoch: bool,
}

/// How an append relates to its producer's transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionCheck {
    /// Batches may open a transaction without a verification. Markers have the default rules.
    Trusted,
    /// A transactional batch continues an open transaction, or needs the verification.
    Data(Option<Verification>),
    Marker(MarkerRules),
}

impl TransactionCheck {
    /// Whether a batch begins a transaction of version 1, whose sequence follows the previous one.
    pub(super) fn continues_sequence(self) -> bool {
        matches!(self, Self::Data(Some(Verification { bumps_epoch: false, .. })))
    }

    fn marker_bumps_epoch(self) -> bool {
        matches!(self, Self::Marker(MarkerRules { bumps_epoch: true }))
    }
}

/// An append error `E`, or a refusal by the transaction checks.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CheckedAppendError<E> {
    #[error("{0}")]
    Other(E),
    /// Kafka: INVALID_TXN_STATE (48).
    #[error("{0}")]
    InvalidTxnState(&'static str),
    /// Retriable with a new verification.
    #[error("the partition leader or the transaction coordinator changed while the transaction was verified")]
    StaleVerification,
}

impl<E> CheckedAppendError<E> {
    pub fn map<F>(self, convert: impl FnOnce(E) -> F) -> CheckedAppendError<F> {
        match self {
            Self::Other(error) => CheckedAppendError::Other(convert(error)),
            Self::InvalidTxnState(why) => CheckedAppendError::InvalidTxnState(why),
            Self::StaleVerification => CheckedAppendError::StaleVerification,
        }
    }

    /// For callers that return `E`: the other refusals become [`AppendError::InvalidBatch`].
    pub fn flatten(self) -> E
    where
        E: From<AppendError> + std::fmt::Display,
    {
        match self {
            Self::Other(error) => error,
            refusal => AppendError::InvalidBatch(refusal.to_string().into()).into(),
        }
    }
}

impl<E> From<E> for CheckedAppendError<E> {
    fn from(error: E) -> Self {
        Self::Other(error)
    }
}

impl From<StorageError> for CheckedAppendError<AppendError> {
    fn from(error: StorageError) -> Self {
        Self::Other(error.into())
    }
}

/// The markers that a leader has appended in its leader epoch, as far as they invalidate guards.
#[derive(Debug, Default)]
pub(super) struct GuardFences {
    by_producer: BTreeMap<i64, Fence>,
    /// Markers below this offset may have been forgotten with their producers.
    complete_from: i64,
}

#[derive(Clone, Copy, Debug)]
struct Fence {
    marker_offset: i64,
    /// The highest producer epoch in which a marker has ended a transaction.
    ended_epoch: i16,
}

impl GuardFences {
    /// Records a marker that was appended.
    pub fn record(&mut self, marker: &RecordBatchHeader, check: TransactionCheck) {
        // With an epoch bump, the marker carries the epoch of the next transaction, whose
        // verification usually waits for this very marker and must stay valid.
        let ended_epoch = marker.producer_epoch - i16::from(check.marker_bumps_epoch());
        let earlier = self.by_producer.get(&marker.producer_id).map_or(ended_epoch, |fence| fence.ended_epoch);
        let fence = Fence { marker_offset: marker.base_offset, ended_epoch: ended_epoch.max(earlier) };
        self.by_producer.insert(marker.producer_id, fence);
    }

    /// Forgets a producer that has expired.
    pub fn forget(&mut self, producer_id: i64) {
        if let Some(fence) = self.by_producer.remove(&producer_id) {
            self.complete_from = self.complete_from.max(fence.marker_offset + 1);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.by_producer.len() * map_entry_bytes::<i64, Fence>()
    }

    /// Checks a data batch whose producer epoch and sequence have been accepted.
    pub fn check_data(
        &self,
        header: &RecordBatchHeader,
        producers: &ProducerUpdate<'_>,
        check: TransactionCheck,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), CheckedAppendError<AppendError>> {
        use CheckedAppendError::{InvalidTxnState, StaleVerification};
        const ENDED: &str = "the batch is not part of an ongoing transaction";
        let producer_id = header.producer_id;
        let entry = producers.entry(producer_id);
        let open_epoch = entry.filter(|entry| entry.transaction_first_offset.is_some()).map(|entry| entry.epoch);
        if !header.is_transactional() {
            let mixed = InvalidTxnState("a producer with an open transaction sent a non-transactional batch");
            return if open_epoch.is_some() { Err(mixed) } else { Ok(()) };
        }
        if check == TransactionCheck::Trusted || open_epoch == Some(header.producer_epoch) {
            return Ok(());
        }
        let TransactionCheck::Data(Some(Verification { guard, coordinator_epoch, bumps_epoch })) = check else {
            return Err(InvalidTxnState(ENDED));
        };
        let is_other_leader = guard.leader_epoch != leader_epoch && !mutation!(GuardOutlivesLeaderEpoch);
        let is_deposed =
            coordinator_epoch < producers.coordinator_epoch(producer_id) && !mutation!(TrustDeposedCoordinator);
        if is_other_leader || is_deposed || guard.log_end < self.complete_from {
            return Err(StaleVerification);
        }
        let has_ended =
            |fence: &Fence| fence.marker_offset >= guard.log_end && fence.ended_epoch >= header.producer_epoch;
        if self.by_producer.get(&producer_id).is_some_and(has_ended) && !mutation!(GuardOutlivesMarker) {
            return Err(InvalidTxnState(ENDED));
        }
        // Each transaction has its own epoch, so even an unknown producer starts at sequence 0.
        if bumps_epoch && entry.is_none() && header.base_sequence > 0 {
            let first_sequence = header.base_sequence;
            return Err(AppendError::OutOfOrderSequence { producer_id, first_sequence, expected: 0 }.into());
        }
        Ok(())
    }
}

/// Checks a marker whose producer epoch is not below the producer's.
pub(super) fn check_marker(
    marker: TransactionMarker,
    producers: &ProducerUpdate<'_>,
    check: TransactionCheck,
) -> Result<(), AppendError> {
    let TransactionMarker { producer_id, producer_epoch: epoch, .. } = marker;
    // A transaction that is open in the marker's own epoch is the next one (KIP-1228). Without one
    // the marker is a retry (KAFKA-19999). The last epoch cannot be bumped.
    let is_late = check.marker_bumps_epoch()
        && epoch < i16::MAX
        && producers.entry(producer_id).is_some_and(|entry| entry.is_in_transaction(epoch));
    if is_late && !mutation!(LateMarkerEndsNextTransaction) {
        return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: epoch });
    }
    let current = producers.coordinator_epoch(producer_id);
    if marker.coordinator_epoch < current && !mutation!(AcceptMarkerOfOldCoordinator) {
        return Err(AppendError::TransactionCoordinatorFenced { epoch: marker.coordinator_epoch, current });
    }
    Ok(())
}
