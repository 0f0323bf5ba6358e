//! The `no_gap` invariant, which the simulations check whenever a produce is refused.

use crate::ReplicaError;
use rookery_storage::AppendError;
use rookery_testing::invariants::Violation;

/// An idempotent producer that sends and retries in order never gets a sequence gap error. It would
/// take that error as proof that none of its later batches is in the log.
pub fn no_gap(producer: i64, sequence: i32, refusal: &ReplicaError) -> Result<(), Violation> {
    match refusal {
        ReplicaError::Append(AppendError::OutOfOrderSequence { .. }) => {
            Err(Violation::new("no_gap", format!("producer {producer} sent {sequence} in order: {refusal}")))
        }
        _ => Ok(()),
    }
}
