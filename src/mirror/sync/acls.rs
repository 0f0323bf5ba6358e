//! Copies the ACLs of a mirror's source. A *mark* in the metadata records that the mirror has
//! created an ACL (*owned*), or that both clusters had it (*shared*). A *finding* is an error or a
//! notice in the mirror's status.
//!
//! The order is: add Deny entries, add Allow entries, remove Allow entries, remove Deny entries. So
//! no step grants what neither the old nor the new ACLs grant. Each entry succeeds or fails on its
//! own. While a Deny entry is missing, or the copy would lock out this cluster's operators, the two
//! steps that widen access wait, and the two that narrow it continue. Changes of memberships
//! ([`super::members`]) follow the first step if they narrow access, and otherwise the third.
//!
//! An Allow entry or a membership that a client has removed here is not copied again until the
//! source has dropped it.

use super::acl_marks::{self, AclMark};
use super::members::{self, SourceGroups, group_of};
use super::protection::{last_acls, limit_reads};
use crate::coordinator::fence::deny_writes;
use crate::coordinator::{MirrorRun, Origin, notice, problem};
use crate::error::{MirrorError, printable};
use crate::remote::Remote;
use futures_util::future::join;
use rookery_api::{AclBinding, MirrorFinding};
use rookery_client::acls::{self, Filter};
use rookery_client::check;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::security_control::{CLUSTER_RESOURCE_NAME, MembershipChange, NAME_BYTES_MAX};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, MirrorPhase, SourceFence, TopicState};
use rookery_raft::record::AuthorizerSettings;
use rookery_security::acl::parse_host;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// After this time, a retriable failure of the copy needs an operator too.
const REPORT_ERROR_AFTER: Duration = Duration::from_secs(30);
/// If a copy takes longer, consumers get no newer records meanwhile, as after a failed one.
const SLOW_COPY: Duration = Duration::from_secs(3);
pub const ACLS_PER_REQUEST: usize = 200;
pub const MAY_NOT_DESCRIBE: &str =
    "CLUSTER_AUTHORIZATION_FAILED: allow the mirror's user Describe on the source cluster";
pub const REVOKED_HERE: &str =
    "was revoked here, so it is not copied again; remove it on the source, or create it here";

pub type Acls = BTreeSet<AclBinding>;

#[derive(Debug, Default)]
pub struct AclChanges {
    /// Deny entries first.
    add: Vec<AclBinding>,
    remove_allows: Vec<AclBinding>,
    remove_denies: Vec<AclBinding>,
    /// The source's entries that this cluster lacks, whether they can be added or not.
    pub missing: Acls,
    /// The entries that the source has removed, but that must stay for now.
    pub kept: Acls,
    memberships: Vec<MembershipChange>,
    /// The source's Deny entries for groups, which need all memberships.
    group_denies: Vec<AclBinding>,
    /// Why the source's members are unknown for now.
    members_error: Option<MirrorError>,
    /// Whether copied memberships may have ended on the source.
    pub has_stale_members: bool,
    /// The updates of the marks of shared ACLs and memberships.
    marks: Vec<CoordinatorChange>,
    /// Why access may not be widened, and no topic may be promoted.
    pub obstacle: Option<String>,
    pub findings: Vec<MirrorFinding>,
}

impl AclChanges {
    /// Leaves out the `shared` Allow entries that are gone, and accounts for the groups that users
    /// have `left`. Both still count as missing where that would open a topic.
    fn keep_revoked(&mut self, shared: &Acls, left: &[MembershipChange]) {
        let revoked = self.add.extract_if(.., |acl| !is_deny(acl) && shared.contains(acl));
        self.findings.extend(revoked.map(|acl| notice("acl", describe(&acl), REVOKED_HERE)));
        for (user, group) in left.iter().flat_map(|change| change.add.iter().map(|group| (&change.user, group))) {
            let membership = members::describe(user, group);
            for deny in self
                .group_denies
                .iter()
                .filter(|acl| group_of(acl).is_some_and(|denied| denied == group || denied == "*"))
            {
                self.missing.insert(deny.clone());
                self.obstacle
                    .get_or_insert_with(|| format!("`{}` needs {membership}, which {REVOKED_HERE}", describe(deny)));
            }
            self.findings.push(notice("user", membership, REVOKED_HERE));
        }
    }

    fn refuse(&mut self, acl: &AclBinding, why: &str) {
        self.findings.push(not_copied(acl, why));
        self.obstacle.get_or_insert_with(|| format!("this cluster refuses an entry ({why})"));
    }
}

/// This cluster's ACLs.
pub fn stored(image: &MetadataImage) -> Acls {
    image.acls.iter().map(|entry| acls::binding(entry)).collect()
}

/// The source's ACLs. `None` if it has no authorizer.
pub async fn read(source: &Remote) -> Result<Option<Acls>, MirrorError> {
    let request = acls::describe(Filter::default())?;
    match acls::described(&source.any(&request).await?) {
        Ok(found) => Ok(Some(found.into_iter().collect())),
        Err(error) if error.kafka() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        Err(error) if error.kafka() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Err(MirrorError::Invalid(MAY_NOT_DESCRIBE.to_owned()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Like [`copy_and_report`], and an obstacle is an error.
pub async fn sync(run: &MirrorRun) -> Result<(), MirrorError> {
    failure(&copy_and_report(run).await).map_or(Ok(()), Err)
}

/// Copies the ACLs, stores the findings and returns what remains. `None` if the mirror does not
/// follow the ACLs.
pub async fn copy_and_report(run: &MirrorRun) -> Result<Option<AclChanges>, MirrorError> {
    let _guard = run.acl_lock.lock().await;
    let began = Instant::now();
    let mut copying = pin!(copy(run));
    let result = match timeout(SLOW_COPY, &mut copying).await {
        Ok(result) => result,
        Err(_) => join(copying, limit_reads(run, &Ok(None))).await.0,
    };
    let limited = limit_reads(run, &result).await;
    let error = failure(&result);
    let mut findings: Vec<_> = result.iter().flatten().flat_map(|changes| changes.findings.clone()).collect();
    let needs_source = run.needs_source();
    let mut observations = run.observations.lock();
    let failing_since = observations.acls_failing_since.take().unwrap_or(began);
    if let Some(error) = &error {
        observations.acls_failing_since = Some(failing_since);
        let is_lasting = !error.is_retriable() || failing_since.elapsed() >= REPORT_ERROR_AFTER;
        let effect = match limited {
            Ok(()) => "the topics that lack theirs serve no newer records".to_owned(),
            Err(why) => format!("users whom the source denies may still read the topics that are here ({why})"),
        };
        let message = format!("cannot copy the ACLs, so {effect}: {error}");
        findings.push(MirrorFinding { is_error: is_lasting && needs_source, ..notice("acl", "*", message) });
    }
    observations.set_findings(Origin::Acls, findings);
    result
}

fn failure(copy: &Result<Option<AclChanges>, MirrorError>) -> Option<MirrorError> {
    match copy {
        Ok(changes) => changes.as_ref()?.obstacle.clone().map(MirrorError::Invalid),
        Err(error) => Some(error.clone()),
    }
}

pub async fn differences(run: &MirrorRun) -> Result<Vec<MirrorFinding>, MirrorError> {
    let mut changes = compare(run).await?;
    changes.members_error.map_or(Ok(()), Err)?;
    changes.findings.retain(|finding| finding.is_error);
    let members = changes
        .memberships
        .iter()
        .map(|change| problem("user", printable(&change.user), "its groups are not copied yet"));
    let missing = changes.add.iter().map(|acl| problem("acl", describe(acl), "only the source has this ACL"));
    let stale = changes.remove_allows.iter().chain(&changes.remove_denies);
    let stale = stale.map(|acl| problem("acl", describe(acl), "the source no longer has this ACL"));
    Ok(missing.chain(stale).chain(members).chain(changes.findings).collect())
}

async fn copy(run: &MirrorRun) -> Result<Option<AclChanges>, MirrorError> {
    acl_marks::confirm_created(run).await?;
    if !is_followed(run) {
        return Ok(None);
    }
    let mut changes = compare(run).await?;
    // A failover may have happened during the read.
    if !is_followed(run) {
        return Ok(None);
    }
    if run.ctx.image().cluster.authorizers().next().is_none() && changes.obstacle.is_some() {
        return Ok(Some(changes));
    }
    let new = std::mem::take(&mut changes.add);
    let (denies, allows) = new.split_at(new.partition_point(is_deny));
    let mut added = add(run, denies, &mut changes).await;
    if added.is_ok() {
        added = copy_members(run, &mut changes).await;
    }
    if added.is_ok() && changes.obstacle.is_none() {
        added = add(run, allows, &mut changes).await;
    }
    let mut stale = std::mem::take(&mut changes.remove_allows);
    if added.is_ok() && changes.obstacle.is_none() {
        stale.append(&mut changes.remove_denies);
    }
    let kept = last_acls(&run.ctx.image(), &changes.missing, &stale);
    let message = "stays until the source's other ACLs are copied: without it, a resource would be open to everyone";
    changes.findings.extend(kept.iter().map(|acl| problem("acl", describe(acl), message)));
    stale.retain(|acl| !kept.contains(acl));
    changes.kept = kept;
    let (stale_allows, stale_denies) = stale.split_at(stale.partition_point(|acl| !is_deny(acl)));
    let revoked = remove(run, stale_allows).await;
    // The limits that refuse a mark also keep the mirror from restoring that ACL.
    let marked = run.change(std::mem::take(&mut changes.marks)).await;
    added.and(revoked).and(marked)?;
    if changes.obstacle.is_none() {
        changes.obstacle = members::store(run, &changes.memberships).await?;
    }
    changes.has_stale_members |=
        changes.obstacle.is_some() && changes.memberships.iter().any(|change| !change.remove.is_empty());
    remove(run, stale_denies).await?;
    Ok(Some(changes))
}

/// Stores the memberships that narrow access. Fails if a retry is needed.
async fn copy_members(run: &MirrorRun, changes: &mut AclChanges) -> Result<(), MirrorError> {
    changes.members_error.take().map_or(Ok(()), Err)?;
    let denies = changes.group_denies.iter().chain(&changes.remove_denies);
    let narrowing = members::take_narrowing(&mut changes.memberships, denies);
    if let Some(why) = members::store(run, &narrowing).await? {
        changes.missing.extend(changes.group_denies.iter().cloned());
        changes.obstacle.get_or_insert(why);
    }
    Ok(())
}

/// Whether the mirror copies ACLs now. A single topic of a paused mirror can be resumed, resynced
/// or promoted, and needs current ACLs.
fn is_followed(run: &MirrorRun) -> bool {
    run.mirror().filter(|mirror| mirror.spec.acls).is_some_and(|mirror| match mirror.phase {
        MirrorPhase::Active | MirrorPhase::Promoting { .. } => true,
        MirrorPhase::Paused => !run.topics(|state| state.is_fetching() || *state == TopicState::Resyncing).is_empty(),
        MirrorPhase::Closed => false,
    })
}

/// Records the outcome of each entry in `changes`. Fails if a retry is needed.
async fn add(run: &MirrorRun, added: &[AclBinding], changes: &mut AclChanges) -> Result<(), MirrorError> {
    for chunk in added.chunks(ACLS_PER_REQUEST) {
        let refusals = AclMark::Pending.replace(AclMark::Owned, run, chunk).await?;
        let mut pending = Vec::new();
        for (index, acl) in chunk.iter().enumerate() {
            match refusals.get(&index) {
                Some(why) => changes.refuse(acl, why),
                None => pending.push(acl.clone()),
            }
        }
        if pending.is_empty() {
            continue;
        }
        let request = acls::create(&pending)?;
        let response = run.local.any(&request).await?;
        let mut created = Vec::new();
        for (acl, result) in pending.into_iter().zip(response.results) {
            match check(result.error_code, result.error_message.as_ref()).map_err(MirrorError::from) {
                Ok(()) => {
                    changes.missing.remove(&acl);
                    created.push(acl);
                }
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => changes.refuse(&acl, &error.to_string()),
            }
        }
        AclMark::Owned.replace(AclMark::Pending, run, &created).await?;
    }
    Ok(())
}

async fn remove(run: &MirrorRun, removed: &[AclBinding]) -> Result<(), MirrorError> {
    for chunk in removed.chunks(ACLS_PER_REQUEST) {
        AclMark::Pending.replace(AclMark::Owned, run, chunk).await?;
        let request = acls::delete(chunk.iter().map(Filter::exact))?;
        acls::deleted(run.local.any(&request).await?)?;
        run.change_all([AclMark::Owned, AclMark::Pending].map(|mark| mark.set(chunk, false)).concat()).await?;
    }
    Ok(())
}

/// Reads the source's ACLs and memberships, and works out the changes. Applies none.
async fn compare(run: &MirrorRun) -> Result<AclChanges, MirrorError> {
    let before = run.ctx.image();
    let Some(mut source) = read(&run.source).await? else {
        return Ok(AclChanges { findings: vec![no_source_authorizer()], ..Default::default() });
    };
    let groups = SourceGroups::read(&run.ctx, &run.source, &source).await;
    let image = run.ctx.image();
    let owned = acl_marks::created(&image, &run.name);
    // A fence may have been lifted during the read.
    source.retain(|acl| !is_fence(&before, acl, &owned) && !is_fence(&image, acl, &owned));
    let marked = AclMark::Shared.read(&image, &run.name);
    let mut shared = &source - &owned;
    let mut memberships = groups.changes(&image, &run.name);
    let left = members::take_revoked(&mut memberships, &image, &run.name, &source);
    let mut changes = changes(&image, source, &owned, &groups);
    changes.memberships = memberships;
    changes.members_error = groups.retriable_error();
    let staleness = groups.staleness(&image, &run.name);
    changes.has_stale_members = staleness.is_some();
    changes.obstacle = changes.obstacle.or(staleness);
    changes.keep_revoked(&marked, &left);
    // A missing ACL is not shared. A deleted Allow keeps its mark, so that it stays revoked.
    shared.retain(|acl| !changes.missing.contains(acl) || (marked.contains(acl) && !is_deny(acl)));
    changes.marks = AclMark::Shared.set(marked.difference(&shared), false);
    changes.marks.extend(AclMark::Shared.set(shared.difference(&marked), true));
    changes.marks.extend(groups.marks(&image, &run.name));
    Ok(changes)
}

pub fn no_source_authorizer() -> MirrorFinding {
    notice("acl", "*", "the source has no authorizer, so there are no ACLs to copy")
}

pub fn changes(image: &MetadataImage, mut source: Acls, owned: &Acls, groups: &SourceGroups) -> AclChanges {
    source.retain(|acl| !is_fence(image, acl, owned));
    decide(&source, &stored(image), owned, groups, image.cluster.authorizers().next().map(|(_, settings)| settings))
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

/// Compares the ACLs of both clusters. `owned` are the local ones that the mirror has created.
fn decide(
    source: &Acls,
    local: &Acls,
    owned: &Acls,
    groups: &SourceGroups,
    authorizer: Option<&AuthorizerSettings>,
) -> AclChanges {
    let (remove_denies, remove_allows) = owned.difference(source).cloned().partition(is_deny);
    let mut changes = AclChanges { remove_allows, remove_denies, missing: source - local, ..Default::default() };
    for acl in source.iter().filter(|acl| group_of(acl).is_some()) {
        changes.group_denies.extend(is_deny(acl).then(|| acl.clone()));
        // A copied ACL may lack its newest members.
        let is_needed = !local.contains(acl) || owned.contains(acl);
        let Some(why) = groups.objection(acl).filter(|_| is_needed) else { continue };
        changes.missing.extend(is_deny(acl).then(|| acl.clone()));
        changes.findings.push(not_copied(acl, &why));
        if is_deny(acl) {
            let remedy = "fix that, or give the group its members here and create that ACL yourself";
            changes.obstacle = Some(format!("`{}` needs its group ({why}); {remedy}", describe(acl)));
        }
    }
    for acl in source.difference(local).filter(|acl| groups.objection(acl).is_none()) {
        let Some(why) = unsupported(acl) else {
            changes.add.push(acl.clone());
            continue;
        };
        changes.findings.push(not_copied(acl, why));
        if is_deny(acl) {
            changes.obstacle = Some(format!("`{}` is unsupported ({why}); replace it on the source", describe(acl)));
        }
    }
    for acl in source.iter().filter(|acl| is_deny(acl) && **acl == deny_writes(&acl.resource_name)) {
        let message = "also denies writes here, so a promotion of the topic waits until it is deleted";
        changes.findings.push(notice("acl", describe(acl), message));
    }
    changes.add.sort_by_key(|acl| !is_deny(acl));
    match authorizer {
        _ if changes.missing.is_empty() => {}
        None => changes.obstacle = Some("this cluster has no authorizer; set authorizer.class.name".to_owned()),
        Some(settings) if locks_out(&changes.add, local, owned, groups, settings) => {
            let obstacle = "they would lock out this cluster's operators; set super.users, or allow All on the \
                            cluster to an operator whom the source does not deny";
            changes.obstacle = Some(obstacle.to_owned());
            spare_operators(&mut changes, local, owned, groups, settings);
        }
        Some(_) => {}
    }
    changes
}

/// Leaves out the Deny entries that would lock out the last operator.
fn spare_operators(
    changes: &mut AclChanges,
    local: &Acls,
    owned: &Acls,
    groups: &SourceGroups,
    settings: &AuthorizerSettings,
) {
    let mut local: Acls = local.iter().filter(|acl| is_on_cluster(acl)).cloned().collect();
    for acl in std::mem::take(&mut changes.add) {
        if is_deny(&acl) && is_on_cluster(&acl) {
            if locks_out(std::slice::from_ref(&acl), &local, owned, groups, settings) {
                changes.findings.push(not_copied(&acl, "it would lock out this cluster's operators"));
                continue;
            }
            local.insert(acl.clone());
        }
        changes.add.push(acl);
    }
}

fn is_on_cluster(acl: &AclBinding) -> bool {
    acl.resource_type == "CLUSTER"
}

pub fn alters_cluster(acl: &AclBinding) -> bool {
    is_on_cluster(acl) && matches!(acl.operation.as_str(), "ALL" | "ALTER")
}

/// Whether adding these ACLs would lock out every principal that can alter the cluster without a
/// copied ACL.
fn locks_out(
    added: &[AclBinding],
    local: &Acls,
    owned: &Acls,
    groups: &SourceGroups,
    settings: &AuthorizerSettings,
) -> bool {
    if !settings.super_users.is_empty() || !added.iter().any(is_on_cluster) {
        return false;
    }
    if !local.iter().any(is_on_cluster) {
        return settings.allows_without_acl;
    }
    let denies = added.iter().chain(local).filter(|acl| alters_cluster(acl) && is_deny(acl));
    let denied: BTreeSet<&str> = denies.map(|acl| acl.principal.as_str()).collect();
    let is_denied = |operator: &str| {
        denied.contains(operator) || denied.iter().any(|principal| groups.includes(principal, operator))
    };
    let mut operators = local.difference(owned).filter(|acl| alters_cluster(acl) && !is_deny(acl));
    added.iter().any(|acl| alters_cluster(acl) && is_deny(acl))
        && (denied.contains("User:*") || operators.all(|acl| is_denied(&acl.principal)))
}

fn unsupported(acl: &AclBinding) -> Option<&'static str> {
    let has_bad_length =
        [&acl.resource_name, &acl.principal].iter().any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len()));
    if acls::create(std::slice::from_ref(acl)).is_err() {
        Some("unknown resource type, pattern type, operation or permission")
    } else if !acl.principal.starts_with("User:") && group_of(acl).is_none() {
        Some("the principal must have the form User:NAME or Group:NAME")
    } else if acl.host != "*" && parse_host(&acl.host).is_none() {
        Some("the host must be *, an IP address or a CIDR range")
    } else if has_bad_length || (acl.resource_type == "CLUSTER" && acl.resource_name != CLUSTER_RESOURCE_NAME) {
        Some("invalid resource name or principal")
    } else {
        None
    }
}

/// Whether the ACL denies. An unknown permission counts as Deny.
pub fn is_deny(acl: &AclBinding) -> bool {
    acl.permission != "ALLOW"
}

fn not_copied(acl: &AclBinding, why: &str) -> MirrorFinding {
    problem("acl", describe(acl), format!("is not copied: {why}"))
}

pub fn describe(acl: &AclBinding) -> String {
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
        let changes = decide(&source, &local, &[acl("ALLOW", "old")].into(), &SourceGroups::default(), Some(&open()));
        assert_eq!(changes.add, [acl("DENY", "z"), acl("ALLOW", "a")]);
        assert_eq!(changes.remove_allows, [acl("ALLOW", "old")]);
        assert_eq!(changes.obstacle, None);
    }

    #[test]
    fn an_unsupported_acl_stops_the_copy_only_if_it_denies() {
        for (permission, stops) in [("ALLOW", false), ("DENY", true), ("UNKNOWN", true)] {
            let with_host_name = AclBinding { host: "a.example".into(), ..acl(permission, "a") };
            let with_role = AclBinding { principal: "Role:interns".into(), ..acl(permission, "a") };
            for entry in [with_host_name, with_role] {
                let source = [entry.clone(), acl("ALLOW", "*")].into();
                let changes = decide(&source, &Acls::new(), &Acls::new(), &SourceGroups::default(), Some(&open()));
                assert_eq!((changes.obstacle.is_some(), changes.findings.len()), (stops, 1));
                assert_eq!(changes.findings[0].subject, describe(&entry));
                assert_eq!(changes.add, [acl("ALLOW", "*")]);
                assert!(changes.missing.contains(&entry));
            }
        }
    }

    #[test]
    fn a_deny_that_would_lock_out_the_last_operator_holds_back_no_other() {
        let local = [on_cluster("ALLOW", "a"), on_cluster("ALLOW", "b")].into();
        let source = [on_cluster("DENY", "a"), on_cluster("DENY", "b"), on_cluster("DENY", "c"), acl("DENY", "z")];
        let changes = decide(&source.into(), &local, &Acls::new(), &SourceGroups::default(), Some(&open()));
        assert_eq!(changes.add, [on_cluster("DENY", "a"), on_cluster("DENY", "c"), acl("DENY", "z")]);
        assert!(changes.obstacle.is_some());
    }

    #[test]
    fn the_last_local_operator_is_never_locked_out() {
        let none = Acls::new();
        let admin = [on_cluster("ALLOW", "admin")].into();
        assert!(locks_out(&[on_cluster("ALLOW", "broker")], &none, &none, &SourceGroups::default(), &open()));
        assert!(locks_out(&[on_cluster("DENY", "admin")], &admin, &none, &SourceGroups::default(), &open()));
        assert!(locks_out(&[on_cluster("DENY", "*")], &admin, &none, &SourceGroups::default(), &open()));
        assert!(!locks_out(&[on_cluster("DENY", "guest")], &admin, &none, &SourceGroups::default(), &open()));
        let with_super_user = AuthorizerSettings::new(["User:root".to_owned()].into(), true);
        assert!(!locks_out(&[on_cluster("DENY", "*")], &admin, &none, &SourceGroups::default(), &with_super_user));
    }

    #[test]
    fn the_deny_of_a_group_is_missing_without_its_members_unless_an_operator_created_it() {
        let deny: Acls = [AclBinding { principal: "Group:interns".into(), ..acl("DENY", "") }].into();
        let none = Acls::new();
        let outcome = |local: &Acls, owned: &Acls, groups: &SourceGroups| {
            let changes = decide(&deny, local, owned, groups, Some(&open()));
            (changes.add.len(), changes.missing.len(), changes.obstacle.is_some())
        };
        let readable = SourceGroups::of(Ok(&[("a", "interns")]), false);
        assert_eq!(outcome(&none, &none, &readable), (1, 1, false));
        assert_eq!(outcome(&deny, &deny, &readable), (0, 0, false));
        for unknown in [SourceGroups::of(Err("Kafka"), false), SourceGroups::of(Ok(&[]), true)] {
            assert_eq!(outcome(&none, &none, &unknown), (0, 1, true));
            assert_eq!(outcome(&deny, &deny, &unknown), (0, 1, true));
            assert_eq!(outcome(&deny, &none, &unknown), (0, 0, false));
        }
    }

    #[test]
    fn the_deny_of_a_group_locks_out_its_members() {
        let deny = [AclBinding { principal: "Group:interns".into(), ..on_cluster("DENY", "") }];
        let admin = [on_cluster("ALLOW", "admin")].into();
        for (member, expected) in [("admin", true), ("guest", false)] {
            let groups = SourceGroups::of(Ok(&[(member, "interns")]), false);
            assert_eq!(locks_out(&deny, &admin, &Acls::new(), &groups, &open()), expected);
        }
    }
}
