//! The quota on created and deleted partitions (KIP-599).
//!
//! A topic is admitted while the bucket is not in debt, whatever its size. In debt, recent request
//! versions get THROTTLING_QUOTA_EXCEEDED. Older ones cannot, so they proceed and are paused.

use super::{bucket, charge};
use crate::handlers::context::RequestContext;
use rookery_base::quota::QuotaKind::Mutation;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;

pub const EXCEEDED: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;
/// Caps the charge for one topic: its partition count is not validated yet, and a request that
/// loses its connection gets no refund.
const CHARGE_MAX: usize = 100_000;

/// The mutations of one request. Dropping it pauses the connection, if that is due.
pub struct MutationQuota<'a> {
    context: &'a RequestContext,
    charges: Vec<f64>,
    must_pause: bool,
}

impl<'a> MutationQuota<'a> {
    pub fn new(context: &'a RequestContext) -> Self {
        Self { context, charges: Vec::new(), must_pause: false }
    }

    /// Charges one topic's change. If it returns false, the topic must fail with [`EXCEEDED`].
    pub fn admit(&mut self, partitions: usize) -> bool {
        let Some(bucket) = bucket(self.context, Mutation) else { return true };
        // These versions do not know THROTTLING_QUOTA_EXCEEDED.
        let may_refuse = !matches!(
            (self.context.api, self.context.version),
            (Some(ApiKey::CreateTopics), ..6)
                | (Some(ApiKey::CreatePartitions), ..3)
                | (Some(ApiKey::DeleteTopics), ..5)
        );
        if may_refuse && partitions > 0 && !bucket.debt().is_zero() {
            self.must_pause = true;
            return false;
        }
        self.must_pause |= !may_refuse;
        let amount = partitions.min(CHARGE_MAX) as f64;
        bucket.charge(amount);
        self.charges.push(amount);
        true
    }

    /// Refunds the changes that failed, given the error code of each admitted change in order. One
    /// that timed out may have been applied, so it stays charged.
    pub fn refund_failed(&self, error_codes: impl Iterator<Item = i16>) {
        let Some(bucket) = bucket(self.context, Mutation) else { return };
        // Automatic creation reports success as LEADER_NOT_AVAILABLE.
        let charged = [ErrorCode::None, ErrorCode::RequestTimedOut, ErrorCode::LeaderNotAvailable].map(ErrorCode::code);
        let failed = self.charges.iter().zip(error_codes).filter(|(_, code)| !charged.contains(code));
        bucket.refund(failed.map(|(charge, _)| charge).sum());
    }
}

impl Drop for MutationQuota<'_> {
    fn drop(&mut self) {
        // A producer's Metadata request shares its connection with writes to other topics, and
        // a paused heartbeat could end its member's session.
        if self.must_pause && !matches!(self.context.api, Some(ApiKey::Metadata | ApiKey::StreamsGroupHeartbeat)) {
            // Charging nothing starts the pause for the existing debt.
            charge(self.context, Mutation, 0.0);
        }
    }
}
