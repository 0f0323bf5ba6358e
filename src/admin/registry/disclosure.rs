//! The registry's status, as a caller with Describe on the cluster may see it.

use crate::Caller;
use rookery_api::RegistryStatus;
use rookery_raft::record::AclOperation::Read;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_registry::Registry;
use rookery_security::acl::Action;

/// The cause of a skipped record quotes its key, and can quote its value.
pub fn visible_status(caller: &Caller, registry: &Registry) -> RegistryStatus {
    let mut status = registry.status();
    if status.last_skipped.is_some() && !caller.may(Action::topic(Read, SCHEMAS_TOPIC)) {
        status.last_skipped = Some(format!("the details need Read on {SCHEMAS_TOPIC}"));
    }
    status
}
