//! The schema registry's status, as a caller with Describe on the cluster may see it.

use super::access::may_list;
use crate::Caller;
use rookery_api::{RegistryStatus, UnusableVersions};
use rookery_raft::record::AclOperation::Read;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_registry::{Catalog, Registry, Subject};
use rookery_security::acl::Action;

/// The status, with the cause of a skipped record only if the caller may read `_schemas`. That
/// cause quotes the record's key, and can quote its value.
pub fn visible_status(caller: &Caller, registry: &Registry) -> RegistryStatus {
    let mut status = registry.status();
    if status.last_skipped.is_some() && !caller.may(Action::topic(Read, SCHEMAS_TOPIC)) {
        status.last_skipped = Some(format!("the details need Read on {SCHEMAS_TOPIC}"));
    }
    status
}

/// A page of the unusable versions. A reason can quote the schema and its references, so it needs
/// Describe on the subject. Blocks while it parses.
pub(super) fn visible_unusable(caller: &Caller, catalog: &Catalog, after: Option<(Subject, i32)>) -> UnusableVersions {
    let mut page = catalog.unusable_versions(after);
    for version in page.versions.iter_mut().filter(|version| !may_list(caller, &Subject::parse(&version.subject))) {
        version.reason = "the details need Describe on the subject's topic".to_owned();
    }
    page
}
