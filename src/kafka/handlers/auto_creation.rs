//! Creates the missing topics of a Metadata request, within the mutation quota, and audits that.

use super::context::RequestContext;
use super::throttling::mutations::MutationQuota;
use super::{Handlers, auditing};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_security::audit::AuditOutcome;

/// Returns the error to report for each name. A topic that is not admitted stays unknown.
pub async fn create(handlers: &Handlers, context: &RequestContext, mut names: Vec<SmolStr>) -> Vec<ErrorCode> {
    let mut errors = vec![ErrorCode::UnknownTopicOrPartition; names.len()];
    let partitions = usize::try_from(handlers.broker.config.topics.num_partitions).unwrap_or(1);
    let mut quota = MutationQuota::new(context);
    names.truncate(names.iter().take_while(|_| quota.admit(partitions)).count());
    if names.is_empty() {
        return errors;
    }
    let Ok(mut change) = auditing::begin_auto_creation(handlers, context, &names) else { return errors };
    let results = handlers.broker.auto_create_topics(names).await;
    quota.refund_failed(results.iter().map(|result| result.code()));
    for (index, (error, result)) in errors.iter_mut().zip(results).enumerate() {
        *error = result;
        // This retriable code is what a client gets for a topic that has just been created.
        if result == ErrorCode::LeaderNotAvailable {
            change.set_outcome(index, AuditOutcome::Success, "");
        } else {
            change.set_outcome(index, AuditOutcome::Failure, result.name());
        }
    }
    errors
}
