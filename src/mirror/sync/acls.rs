//! Copies the source's ACLs.
//!
//! The order is: add Deny entries, add Allow entries, remove Allow entries, remove Deny entries. So
//! no step grants what neither the old nor the new ACLs grant. If a Deny entry cannot be copied, or
//! the copy would lock out this cluster's operators, only the removal of Allow entries continues.

use crate::coordinator::fence::deny_writes;
use crate::coordinator::{MirrorRun, Origin, notice, problem};
use crate::error::{MirrorError, printable};
use crate::remote::Remote;
use rookery_api::{AclBinding, MirrorFinding};
use rookery_client::acls::{self, Filter};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::security_control::{CLUSTER_RESOURCE_NAME, NAME_BYTES_MAX};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry, MirrorPhase, SourceFence};
use rookery_raft::record::AuthorizerSettings;
use rookery_security::acl::parse_host;
use std::collections::BTreeSet;

const ACLS_PER_REQUEST: usize = 200;
const EVERY_ACL: Filter<'static> = Filter {
    resource_type: None,
    resource_name: None,
    pattern_type: None,
    principal: None,
    host: None,
    operation: None,
    permission: None,
};

pub type Acls = BTreeSet<AclBinding>;

#[derive(Debug, Default)]
pub struct AclChanges {
    /// Deny entries first.
    add: Vec<AclBinding>,
    remove_allows: Vec<AclBinding>,
    remove_denies: Vec<AclBinding>,
    /// Why nothing may be added.
    pub obstacle: Option<String>,
    pub findings: Vec<MirrorFinding>,
}

/// `None` if the source has no authorizer.
pub async fn read(source: &Remote) -> Result<Option<Acls>, MirrorError> {
    let request = acls::describe(EVERY_ACL)?;
    match acls::described(&source.any(&request).await?) {
        Ok(found) => Ok(Some(found.into_iter().collect())),
        Err(error) if error.kafka() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        Err(error) if error.kafka() == Some(ErrorCode::ClusterAuthorizationFailed) => Err(MirrorError::Invalid(
            "CLUSTER_AUTHORIZATION_FAILED: allow the mirror's user Describe on the source cluster".to_owned(),
        )),
        Err(error) => Err(error.into()),
    }
}

/// Copies the ACLs if the mirror follows them, and stores the findings.
pub async fn sync(run: &MirrorRun) -> Result<(), MirrorError> {
    let mut findings = Vec::new();
    let result = copy(run, &mut findings).await;
    if let Err(error) = &result {
        let finding = notice("acl", "*", format!("cannot copy the ACLs: {error}"));
        findings.push(MirrorFinding { is_error: !error.is_retriable() && run.needs_source(), ..finding });
    }
    let mut observations = run.observations.lock();
    observations.set_findings(Origin::Acls, findings);
    observations.acl_obstacle = result.clone().err().filter(|error| !error.is_retriable());
    result
}

pub async fn differences(run: &MirrorRun) -> Result<Vec<MirrorFinding>, MirrorError> {
    let mut changes = compare(run).await?;
    changes.findings.retain(|finding| finding.is_error);
    let missing = changes.add.iter().map(|acl| problem("acl", describe(acl), "only the source has this ACL"));
    let stale = changes.remove_allows.iter().chain(&changes.remove_denies);
    let stale = stale.map(|acl| problem("acl", describe(acl), "the source no longer has this ACL"));
    Ok(missing.chain(stale).chain(changes.findings).collect())
}

async fn copy(run: &MirrorRun, findings: &mut Vec<MirrorFinding>) -> Result<(), MirrorError> {
    if !is_followed(run) {
        return Ok(());
    }
    let changes = compare(run).await?;
    // A failover may have happened during the read.
    if !is_followed(run) {
        return Ok(());
    }
    *findings = changes.findings;
    let added = match changes.obstacle {
        Some(obstacle) => Err(MirrorError::Invalid(obstacle)),
        None => add(run, &changes.add).await,
    };
    added.and(remove(run, &changes.remove_allows).await)?;
    remove(run, &changes.remove_denies).await
}

/// A single topic of a paused mirror can be promoted, and then needs current ACLs too.
fn is_followed(run: &MirrorRun) -> bool {
    run.mirror().filter(|mirror| mirror.spec.acls).is_some_and(|mirror| match mirror.phase {
        MirrorPhase::Active | MirrorPhase::Promoting { .. } => true,
        MirrorPhase::Paused => !run.promoting().is_empty(),
        MirrorPhase::Closed => false,
    })
}

async fn add(run: &MirrorRun, added: &[AclBinding]) -> Result<(), MirrorError> {
    let (denies, allows) = added.split_at(added.partition_point(is_deny));
    for chunk in denies.chunks(ACLS_PER_REQUEST).chain(allows.chunks(ACLS_PER_REQUEST)) {
        let request = acls::create(chunk)?;
        run.change_all(ownership(chunk, true)).await?;
        acls::created(&run.local.any(&request).await?)?;
    }
    Ok(())
}

async fn remove(run: &MirrorRun, removed: &[AclBinding]) -> Result<(), MirrorError> {
    for chunk in removed.chunks(ACLS_PER_REQUEST) {
        let request = acls::delete(chunk.iter().map(Filter::exact))?;
        acls::deleted(run.local.any(&request).await?)?;
        run.change_all(ownership(chunk, false)).await?;
    }
    Ok(())
}

/// The key of an ACL is its JSON in the HTTP API.
fn ownership(acls: &[AclBinding], exists: bool) -> Vec<CoordinatorChange> {
    let keys = acls.iter().map(|acl| serde_json::to_string(acl).expect("an ACL has only strings"));
    keys.map(|key| CoordinatorChange::Copied { entry: CopiedEntry::Acl(key), exists }).collect()
}

async fn compare(run: &MirrorRun) -> Result<AclChanges, MirrorError> {
    let before = run.ctx.image();
    let Some(mut source) = read(&run.source).await? else {
        return Ok(AclChanges { findings: vec![no_source_authorizer()], ..Default::default() });
    };
    let image = run.ctx.image();
    let owned = image.mirrors().copied(&run.name).filter_map(|entry| match entry {
        CopiedEntry::Acl(key) => serde_json::from_str::<AclBinding>(key).ok(),
        _ => None,
    });
    let owned: Acls = owned.collect();
    // A fence may have been lifted during the read.
    source.retain(|acl| !is_fence(&before, acl, &owned));
    Ok(changes(&image, source, &owned))
}

pub fn no_source_authorizer() -> MirrorFinding {
    notice("acl", "*", "the source has no authorizer, so there are no ACLs to copy")
}

pub fn changes(image: &MetadataImage, mut source: Acls, owned: &Acls) -> AclChanges {
    source.retain(|acl| !is_fence(image, acl, owned));
    let local: Acls = image.acls.iter().map(|entry| acls::binding(entry)).collect();
    decide(&source, &local, owned, image.cluster.authorizers().next().map(|(_, settings)| settings))
}

/// Whether the ACL closes the source's side of a topic that moves here, or has moved. The mirror
/// that set it may have been deleted.
fn is_fence(image: &MetadataImage, acl: &AclBinding, owned: &Acls) -> bool {
    let Some(topic_id) = image.topics.id_of(&acl.resource_name) else { return false };
    let is_recorded = image.mirrors().topic(topic_id).is_some_and(|topic| topic.fence == Some(SourceFence::DenyAcl));
    let history = image.mirrors().history(TopicIdPartition { topic_id, partition: 0 });
    let has_moved = history.is_some_and(|history| history.switch_offset.is_some());
    (is_recorded || (has_moved && !owned.contains(acl))) && *acl == deny_writes(&acl.resource_name)
}

fn decide(source: &Acls, local: &Acls, owned: &Acls, authorizer: Option<&AuthorizerSettings>) -> AclChanges {
    let (remove_denies, remove_allows) = owned.difference(source).cloned().partition(is_deny);
    let mut changes = AclChanges { remove_allows, remove_denies, ..Default::default() };
    for acl in source.difference(local) {
        let Some(why) = unsupported(acl) else {
            changes.add.push(acl.clone());
            continue;
        };
        changes.findings.push(problem("acl", describe(acl), format!("is not copied: {why}")));
        if is_deny(acl) {
            changes.obstacle = Some(format!("`{}` is unsupported ({why}); replace it on the source", describe(acl)));
        }
    }
    for acl in source.iter().filter(|acl| is_deny(acl) && **acl == deny_writes(&acl.resource_name)) {
        let message = "also denies writes here after a promotion, until an operator deletes it";
        changes.findings.push(notice("acl", describe(acl), message));
    }
    changes.add.sort_by_key(|acl| !is_deny(acl));
    let obstacle = match authorizer {
        _ if changes.add.is_empty() => None,
        None => Some("this cluster has no authorizer; set authorizer.class.name"),
        Some(settings) => locks_out(&changes.add, local, owned, settings).then_some(
            "they would lock out this cluster's operators; set super.users, or allow All on the cluster to an \
             operator whom the source does not deny",
        ),
    };
    changes.obstacle = obstacle.map(str::to_owned).or(changes.obstacle);
    changes
}

/// Whether no principal that can alter the cluster without a copied ACL could still do so.
fn locks_out(added: &[AclBinding], local: &Acls, owned: &Acls, settings: &AuthorizerSettings) -> bool {
    let on_cluster = |acl: &AclBinding| acl.resource_type == "CLUSTER";
    let alters = |acl: &AclBinding| on_cluster(acl) && matches!(acl.operation.as_str(), "ALL" | "ALTER");
    if !settings.super_users.is_empty() || !added.iter().any(on_cluster) {
        return false;
    }
    if !local.iter().any(on_cluster) {
        return settings.allows_without_acl;
    }
    let denies = added.iter().chain(local).filter(|acl| alters(acl) && is_deny(acl));
    let denied: BTreeSet<&str> = denies.map(|acl| acl.principal.as_str()).collect();
    let mut operators = local.difference(owned).filter(|acl| alters(acl) && !is_deny(acl));
    added.iter().any(|acl| alters(acl) && is_deny(acl))
        && (denied.contains("User:*") || operators.all(|acl| denied.contains(acl.principal.as_str())))
}

fn unsupported(acl: &AclBinding) -> Option<&'static str> {
    let has_bad_length =
        [&acl.resource_name, &acl.principal].iter().any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len()));
    if acls::create(std::slice::from_ref(acl)).is_err() {
        Some("unknown resource type, pattern type, operation or permission")
    } else if !acl.principal.starts_with("User:") {
        Some("the principal must have the form User:NAME")
    } else if acl.host != "*" && parse_host(&acl.host).is_none() {
        Some("the host must be *, an IP address or a CIDR range")
    } else if has_bad_length || (acl.resource_type == "CLUSTER" && acl.resource_name != CLUSTER_RESOURCE_NAME) {
        Some("invalid resource name or principal")
    } else {
        None
    }
}

/// An unknown permission counts as Deny.
pub fn is_deny(acl: &AclBinding) -> bool {
    acl.permission != "ALLOW"
}

fn describe(acl: &AclBinding) -> String {
    let AclBinding { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    printable(format!(
        "{permission} {principal} {operation} on {pattern_type} {resource_type} {resource_name} from {host}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(permission: &str, user: &str) -> AclBinding {
        AclBinding { permission: permission.into(), principal: format!("User:{user}"), ..deny_writes("orders") }
    }

    fn on_cluster(permission: &str, user: &str) -> AclBinding {
        let resource_name = CLUSTER_RESOURCE_NAME.into();
        AclBinding { resource_type: "CLUSTER".into(), resource_name, operation: "ALL".into(), ..acl(permission, user) }
    }

    fn open() -> AuthorizerSettings {
        AuthorizerSettings::new(BTreeSet::new(), true)
    }

    #[test]
    fn denies_are_added_first_and_only_copied_acls_are_removed() {
        let source = [acl("ALLOW", "a"), acl("ALLOW", "both"), acl("DENY", "z")].into();
        let local = [acl("ALLOW", "both"), acl("ALLOW", "local"), acl("ALLOW", "old")].into();
        let changes = decide(&source, &local, &[acl("ALLOW", "old")].into(), Some(&open()));
        assert_eq!(changes.add, [acl("DENY", "z"), acl("ALLOW", "a")]);
        assert_eq!(changes.remove_allows, [acl("ALLOW", "old")]);
        assert_eq!(changes.obstacle, None);
    }

    #[test]
    fn an_unsupported_acl_stops_the_copy_only_if_it_denies() {
        for (permission, stops) in [("ALLOW", false), ("DENY", true), ("UNKNOWN", true)] {
            let source = [AclBinding { host: "a.example".into(), ..acl(permission, "a") }, acl("ALLOW", "*")].into();
            let changes = decide(&source, &Acls::new(), &Acls::new(), Some(&open()));
            assert_eq!((changes.obstacle.is_some(), changes.findings.len()), (stops, 1));
        }
    }

    #[test]
    fn the_last_local_operator_is_never_locked_out() {
        let none = Acls::new();
        let admin = [on_cluster("ALLOW", "admin")].into();
        assert!(locks_out(&[on_cluster("ALLOW", "broker")], &none, &none, &open()));
        assert!(locks_out(&[on_cluster("DENY", "admin")], &admin, &none, &open()));
        assert!(locks_out(&[on_cluster("DENY", "*")], &admin, &none, &open()));
        assert!(!locks_out(&[on_cluster("DENY", "guest")], &admin, &none, &open()));
        let with_super_user = AuthorizerSettings::new(["User:root".to_owned()].into(), true);
        assert!(!locks_out(&[on_cluster("DENY", "*")], &admin, &none, &with_super_user));
    }
}
