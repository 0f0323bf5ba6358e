//! Copies the members of the user groups that the source's ACLs name, as a step of [`super::acls`].
//!
//! A topic is *held* while it or its newer records are kept from consumers here. A *mark* in the
//! metadata records that both clusters have had a membership.
//!
//! # Invariants
//!
//! 1. The members are read after the ACLs. Those of a denied group are stored before any Allow is
//!    added. Its Deny counts as missing until then, so [`super::protection`] holds its topics.
//! 2. If the members cannot be read, no group's ACL is copied and no membership is removed. A Deny
//!    that an operator has created here holds no topic: that operator provides the members.
//! 3. The source cannot add a member to a group that only a local ACL lets administer this cluster.

use super::acls::{Acls, is_deny};
use crate::context::MirrorContext;
use crate::coordinator::MirrorRun;
use crate::error::{MirrorError, printable};
use crate::member_export::Members;
use crate::remote::Remote;
use rookery_api::AclBinding;
use rookery_client::acls::binding;
use rookery_raft::controller::security_control::MembershipChange;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry};
use rookery_raft::record::{AclPermission, FeatureLevel, ResourceType, UserGroups};
use rookery_security::oauth::ignores_groups;
use std::collections::{BTreeMap, BTreeSet};

/// Keeps a command within its frame.
const USERS_PER_COMMAND: usize = 100;
const ADMINISTRATIVE: [&str; 4] = ["ALL", "ALTER", "ALTER_CONFIGS", "CLUSTER_ACTION"];

pub fn group_of(acl: &AclBinding) -> Option<&str> {
    acl.principal.strip_prefix(UserGroups::PREFIX)
}

/// What a mirror knows of the source's groups.
pub struct SourceGroups {
    members: Result<Members, MirrorError>,
    /// Whether a login here ignores groups that the source takes from tokens.
    ignores_claims: bool,
    /// The groups to which an ACL that the source lacks gives administrative rights here.
    privileged: BTreeSet<String>,
}

impl Default for SourceGroups {
    fn default() -> Self {
        Self { members: Ok(Members::default()), ignores_claims: false, privileged: BTreeSet::new() }
    }
}

impl SourceGroups {
    /// Reads the members. Sends no request unless one of the source's `acls` names a group.
    pub async fn read(ctx: &MirrorContext, source: &Remote, acls: &Acls) -> Self {
        let level = FeatureLevel::METADATA_8;
        let members = match acls.iter().any(|acl| group_of(acl).is_some()) {
            false => Ok(Members::default()),
            true if ctx.image().features.is_finalized(level) => source.members().await,
            true => Err(MirrorError::Invalid(format!("this cluster needs {level}"))),
        };
        let has_claims = members.as_ref().is_ok_and(|members| members.has_claims);
        let image = ctx.image();
        let local = image.acls.iter().filter(|acl| acl.resource_type == ResourceType::Cluster);
        let local = local.map(|acl| binding(acl)).filter(|acl| !is_deny(acl) && !acls.contains(acl));
        let administrative = local.filter(|acl| ADMINISTRATIVE.contains(&acl.operation.as_str()));
        Self {
            members,
            ignores_claims: has_claims && ignores_groups(&ctx.config),
            privileged: administrative.filter_map(|acl| group_of(&acl).map(str::to_owned)).collect(),
        }
    }

    fn is_privileged(&self, group: &str) -> bool {
        self.privileged.contains(group)
            || self.privileged.contains("*")
            || (group == "*" && !self.privileged.is_empty())
    }

    /// Why the copied memberships of `mirror` may be stale, if it has any.
    pub fn staleness(&self, image: &MetadataImage, mirror: &str) -> Option<String> {
        let error = self.members.as_ref().err()?;
        let has_members = image.mirrors().copied(mirror).any(|entry| matches!(entry, CopiedEntry::Member { .. }));
        has_members.then(|| format!("cannot read the members of groups: {error}"))
    }

    /// A failure of the read that a retry may fix.
    pub fn retriable_error(&self) -> Option<MirrorError> {
        self.members.as_ref().err().filter(|error| error.is_retriable()).cloned()
    }

    /// Why the ACL would not match the same clients here.
    pub fn objection(&self, acl: &AclBinding) -> Option<String> {
        let group = group_of(acl)?;
        match &self.members {
            Err(error) => Some(format!("cannot read the group's members: {error}")),
            Ok(_) if self.ignores_claims && is_deny(acl) => Some(
                "the source reads groups from tokens, and this cluster lacks sasl.oauthbearer.groups.claim.name".into(),
            ),
            Ok(_) if self.is_privileged(group) => {
                Some("an ACL that the source lacks lets the group's members administer this cluster".into())
            }
            Ok(_) => None,
        }
    }

    /// Whether the source's ACLs for `principal` apply to `user` (`User:NAME`) through a group.
    pub fn includes(&self, principal: &str, user: &str) -> bool {
        let groups = || self.members.as_ref().ok()?.users.get(user.strip_prefix("User:")?);
        groups().is_some_and(|groups| groups.matches(principal))
    }

    /// One change for each user whose groups differ.
    pub fn changes(&self, image: &MetadataImage, mirror: &str) -> Vec<MembershipChange> {
        // Evidence for a removal: the list is complete, and from current metadata.
        let Ok(Members { users, .. }) = &self.members else { return Vec::new() };
        let mut changes = BTreeMap::new();
        let empty = |user: &str| MembershipChange::new(user, Vec::new(), Vec::new());
        for (user, groups) in users {
            let stored = image.acls.groups_of(user);
            for group in groups.names().filter(|group| !stored.contains(group) && !self.is_privileged(group)) {
                changes.entry(user).or_insert_with(|| empty(user)).add.push(group.to_owned());
            }
        }
        for entry in image.mirrors().copied(mirror) {
            if let CopiedEntry::Member { user, group } = entry
                && !users.get(user).is_some_and(|groups| groups.contains(group))
            {
                changes.entry(user).or_insert_with(|| empty(user)).remove.push(group.clone());
            }
        }
        changes.into_values().collect()
    }

    /// Records which local memberships the source has too.
    pub fn marks(&self, image: &MetadataImage, mirror: &str) -> Vec<CoordinatorChange> {
        let Ok(Members { users, .. }) = &self.members else { return Vec::new() };
        let mut marks = Vec::new();
        for (user, groups) in users.iter().filter(|_| image.features.is_finalized(FeatureLevel::METADATA_9)) {
            let stored = image.acls.groups_of(user);
            let new = groups.names().filter(|group| stored.contains(group) && !is_marked(image, mirror, user, group));
            let new = new.map(|group| CopiedEntry::shared_member(user, group));
            marks.extend(new.map(|entry| CoordinatorChange::Copied { entry, exists: true }));
        }
        for entry in image.mirrors().copied(mirror) {
            if let CopiedEntry::SharedMember { user, group } = entry
                && !users.get(user).is_some_and(|groups| groups.contains(group))
            {
                marks.push(CoordinatorChange::Copied { entry: entry.clone(), exists: false });
            }
        }
        marks
    }
}

fn is_marked(image: &MetadataImage, mirror: &str, user: &str, group: &str) -> bool {
    let marks = [CopiedEntry::member(user, group), CopiedEntry::shared_member(user, group)];
    marks.iter().any(|entry| image.mirrors().has_copied(mirror, entry))
}

pub fn describe(user: &str, group: &str) -> String {
    printable(format!("{user} in group {group}"))
}

/// Takes the additions that would restore a membership with rights. The evidence of its revocation
/// is a mark without the membership.
pub fn take_revoked(
    changes: &mut Vec<MembershipChange>,
    image: &MetadataImage,
    mirror: &str,
    source: &Acls,
) -> Vec<MembershipChange> {
    let local = image.acls.of_all_groups().filter(|acl| acl.permission == AclPermission::Allow);
    let local = local.filter_map(|acl| acl.principal.strip_prefix(UserGroups::PREFIX));
    let allowed: BTreeSet<&str> = source.iter().filter(|acl| !is_deny(acl)).filter_map(group_of).chain(local).collect();
    take(changes, |change| {
        let has_rights = |group: &str| allowed.contains(group) || allowed.contains("*");
        let revoked =
            change.add.extract_if(.., |group| has_rights(group) && is_marked(image, mirror, &change.user, group));
        MembershipChange::new(&change.user, revoked.collect(), Vec::new())
    })
}

/// Moves a part of each change into the result, and drops the changes that end up empty.
fn take(
    changes: &mut Vec<MembershipChange>,
    part: impl FnMut(&mut MembershipChange) -> MembershipChange,
) -> Vec<MembershipChange> {
    let has_effect = |change: &MembershipChange| !change.add.is_empty() || !change.remove.is_empty();
    let taken = changes.iter_mut().map(part).filter(has_effect).collect();
    changes.retain(has_effect);
    taken
}

/// Takes the changes that narrow access: joining a group that has a Deny, and leaving one that has
/// none.
pub fn take_narrowing<'a>(
    changes: &mut Vec<MembershipChange>,
    denies: impl IntoIterator<Item = &'a AclBinding>,
) -> Vec<MembershipChange> {
    let denied: BTreeSet<&str> = denies.into_iter().filter_map(group_of).collect();
    let has_deny = |group: &str| denied.contains(group) || denied.contains("*");
    take(changes, |change| {
        let add = change.add.extract_if(.., |group| has_deny(group)).collect();
        let remove = change.remove.extract_if(.., |group| !has_deny(group)).collect();
        MembershipChange::new(&change.user, add, remove)
    })
}

/// Commits the changes. Returns the cause of the first refusal, which does not hold back the
/// others.
pub async fn store(run: &MirrorRun, changes: &[MembershipChange]) -> Result<Option<String>, MirrorError> {
    let mut refusal = None;
    for chunk in changes.chunks(USERS_PER_COMMAND) {
        let refusals = run.change(chunk.iter().cloned().map(CoordinatorChange::Memberships).collect()).await?;
        let describe = |(index, cause): (usize, String)| {
            let user = chunk.get(index).map_or("", |change| &change.user);
            printable(format!("this cluster refuses a user's groups ({cause}): {user}"))
        };
        refusal = refusal.or(refusals.into_iter().next().map(describe));
    }
    Ok(refusal)
}

#[cfg(test)]
impl SourceGroups {
    pub fn of(members: Result<&[(&str, &str)], &str>, ignores_claims: bool) -> Self {
        let users = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(user, group)| ((*user).to_owned(), UserGroups::stored([group]))).collect()
        };
        let members = members.map(|pairs| Members { users: users(pairs), has_claims: ignores_claims });
        Self { members: members.map_err(|why| MirrorError::Invalid(why.to_owned())), ignores_claims, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fence::deny_writes;

    #[test]
    fn joining_a_denied_group_and_leaving_another_narrow_access() {
        let list = |names: &[&str]| Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
        let change = |user, add: &[&str], remove: &[&str]| MembershipChange::new(user, list(add), list(remove));
        let mut changes = vec![change("a", &["denied", "dev"], &["ops"]), change("b", &["dev"], &["denied"])];
        let narrowing =
            take_narrowing(&mut changes, [&AclBinding { principal: "Group:denied".into(), ..deny_writes("t") }]);
        assert_eq!(narrowing, [change("a", &["denied"], &["ops"])]);
        assert_eq!(changes, [change("a", &["dev"], &[]), change("b", &["dev"], &["denied"])]);
    }
}
