//! Checks that producers could write to a mirrored topic once it is promoted, and so stops being a
//! read-only copy.
//!
//! The mirror does not know the producers' principals. So it objects to ACLs only if they stop
//! every writer, as the copy of an operator's write freeze does.

use super::{listed, notice};
use crate::sync::acls::describe;
use rookery_api::MirrorFinding;
use rookery_client::acls::binding;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::READ_ONLY;
use rookery_raft::record::{AccessControlEntry, AclOperation, AclPermission, ResourceType};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_security::acl::parse_host;

const EVERY_USER: &str = "User:*";

enum Writers<'a> {
    Allowed,
    /// No ACL allows Write, so only super users may write.
    SuperUsers,
    /// No ACL allows Write, and there are no super users.
    Missing,
    /// With one of the Deny entries that override every Allow.
    Denied(&'a AccessControlEntry),
}

/// The reasons why producers could not write to `topic`. Each completes the phrase "waiting for".
pub(super) fn obstacles(image: &MetadataImage, topic: &str) -> Vec<String> {
    let mut found = Vec::new();
    if image.configs.topic(topic, READ_ONLY) == Some("true") {
        found.push(format!("the removal of the topic's config {READ_ONLY} here, which would refuse all writes"));
    }
    let mut partitions = image.topics.by_name(topic).into_iter().flat_map(|topic| topic.iter());
    if let Some((number, _)) =
        partitions.find(|(_, state)| state.isr.len() < image.min_isr(topic, state.replicas.len()))
    {
        found.push(format!("partition {number} to reach min.insync.replicas here; check this cluster's brokers"));
    }
    match writers(image, topic) {
        Writers::Allowed | Writers::SuperUsers => {}
        Writers::Missing => found.push("an ACL that allows Write here; add one with `rookery acl allow`".to_owned()),
        Writers::Denied(acl) => found.push(format!(
            "the removal of `{}`, which would stop the producers here; delete it on the source if it is copied, or \
             here after `rookery mirror alter NAME --acls=false`",
            describe(&binding(acl))
        )),
    }
    found
}

/// Names the topics to which no ordinary user may write.
pub fn notices(image: &MetadataImage, topics: &[String]) -> Option<MirrorFinding> {
    let closed: Vec<_> =
        topics.iter().filter(|topic| !matches!(writers(image, topic), Writers::Allowed)).cloned().collect();
    let message = "only super users may write to these topics here; see `rookery acl list`";
    (!closed.is_empty()).then(|| notice("acl", listed(&closed), message))
}

fn writers<'a>(image: &'a MetadataImage, topic: &str) -> Writers<'a> {
    // This cluster's registry needs no ACL for its topic.
    let authorizer = image.cluster.authorizers().next().filter(|_| topic != SCHEMAS_TOPIC);
    let Some((_, settings)) = authorizer else { return Writers::Allowed };
    let acls = image.acls.applying_to(None, ResourceType::Topic, topic);
    if acls.is_empty() && settings.allows_without_acl {
        return Writers::Allowed;
    }
    let on_writes = acls.into_iter().filter(|acl| matches!(acl.operation, AclOperation::Write | AclOperation::All));
    let (denies, allows): (Vec<_>, Vec<_>) = on_writes.partition(|acl| acl.permission == AclPermission::Deny);
    let mut freeze = denies.iter().copied().find(|deny| deny.principal == EVERY_USER && deny.host == "*");
    for allow in allows {
        let Some(deny) = denies.iter().copied().find(|deny| overrides(deny, allow)) else { return Writers::Allowed };
        freeze.get_or_insert(deny);
    }
    match freeze {
        Some(deny) => Writers::Denied(deny),
        None if settings.super_users.is_empty() => Writers::Missing,
        None => Writers::SuperUsers,
    }
}

fn overrides(deny: &AccessControlEntry, allow: &AccessControlEntry) -> bool {
    let ranges = || parse_host(&deny.host).zip(parse_host(&allow.host));
    (deny.principal == EVERY_USER || deny.principal == allow.principal)
        && (deny.host == "*" || ranges().is_some_and(|(denied, allowed)| denied.contains(&allowed)))
}
