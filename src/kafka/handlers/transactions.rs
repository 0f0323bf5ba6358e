//! Helpers of the transactional APIs: the feature gate, write verification and error codes.

use super::Handlers;
use rookery_coordinator::transaction::{TransactionCoordinator, TransactionVersion, Verification, Verified};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use rookery_raft::record::FeatureLevel;

impl Handlers {
    /// The coordinator, once `transaction.version` is finalized. Until then the error is the only
    /// one that every client treats as fatal.
    pub(super) fn transactions(&self) -> Result<&TransactionCoordinator, ErrorCode> {
        let is_enabled = self.broker.image().features.is_finalized(FeatureLevel::TRANSACTION_1);
        self.transactions.as_deref().filter(|_| is_enabled).ok_or(ErrorCode::TransactionalIdAuthorizationFailed)
    }

    /// The protocol of a request, or `None` while transactions are disabled. As in Kafka, only the
    /// request's version decides: the client may learn of a finalization before this broker does.
    pub(super) fn transaction_version(&self, request_is_v2: bool) -> Option<TransactionVersion> {
        self.transactions().is_ok().then_some(TransactionVersion::new(request_is_v2))
    }

    /// Asks the coordinator whether the partitions are in the producer's transaction. With
    /// transaction version 2, it adds them ([`TransactionCoordinator::verify`]).
    pub(super) async fn verify_transaction(&self, verification: Verification) -> Result<Verified, ErrorCode> {
        let coordinator = self.transactions()?;
        // A producer from a mirror's source sends no FindCoordinator, and would retry forever.
        if self.broker.image().topics.by_name(TRANSACTION_STATE_TOPIC).is_none() {
            coordinator.create_topic();
        }
        // Boxed, so that this future does not enlarge that of every Produce request.
        Box::pin(coordinator.verify(verification)).await
    }
}

/// The error code of a result. Versions from before KIP-588 do not know PRODUCER_FENCED.
pub fn response_code<T>(result: &Result<T, ErrorCode>, knows_fenced: bool) -> i16 {
    match result {
        Ok(_) => ErrorCode::None.code(),
        Err(ErrorCode::ProducerFenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch.code(),
        Err(error) => error.code(),
    }
}
