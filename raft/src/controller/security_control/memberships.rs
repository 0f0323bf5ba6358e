//! Stores the groups of a user, which ACLs can name as `Group:NAME`. The user needs no credential,
//! because it may log in with a certificate or a token.
//!
//! # Invariants
//!
//! 1. One record replaces all groups of a user, so a change is never partly applied.
//! 2. A client cannot remove a membership that a mirror would copy again from its source cluster.
//! 3. A mirror removes only a membership that it has marked as its own. The mark outlives a
//!    client's removal.
//! 4. No change of credentials removes a user from a group that a Deny names.

use super::scram::check_user;
use super::{SecurityControl, SecurityError, check_capacity};
use crate::image::MetadataImage;
use crate::record::mirror::{CopiedEntry, MirrorPhase};
use crate::record::{AclPermission, MetadataRecord, ResourceType, UserGroups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const MEMBERSHIPS_MAX: usize = 1_000_000;

/// A change to the stored groups of one user. Names have no `User:` or `Group:` prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    pub user: String,
    pub add: Vec<String>,
    pub remove: Vec<String>,
}

impl MembershipChange {
    pub fn new(user: &str, add: Vec<String>, remove: Vec<String>) -> Self {
        Self { user: user.to_owned(), add, remove }
    }

    /// The user's groups after the change.
    pub(crate) fn result(&self, image: &MetadataImage) -> Result<UserGroups, SecurityError> {
        check_user(&self.user).map_err(|error| SecurityError::invalid(error.to_string()))?;
        if self.user == "*" {
            return Err(SecurityError::invalid("`*` cannot be a member: name User:* in the ACL instead"));
        }
        let stored = image.acls.groups_of(&self.user);
        let removed: BTreeSet<&str> = self.remove.iter().map(String::as_str).collect();
        let kept = stored.names().filter(|name| !removed.contains(name));
        let groups =
            UserGroups::new(kept.chain(self.add.iter().map(String::as_str))).map_err(SecurityError::invalid)?;
        if groups.len() > stored.len() {
            let others = image.acls.membership_count() - stored.len();
            check_capacity("memberships", others + groups.len() - 1, MEMBERSHIPS_MAX)?;
        }
        Ok(groups)
    }
}

impl SecurityControl<'_> {
    /// Stores a user's groups again, because the record that removes its last credential clears
    /// them. With `only_denied`, keeps only the groups that a Deny ACL names (`Group:*` names all).
    pub(super) fn keep_memberships(&mut self, user: &str, only_denied: bool) {
        let acls = &self.image.acls;
        let has_deny = |name: &str| {
            let principal = [UserGroups::PREFIX, name].concat();
            let types = (0..=u8::MAX).filter_map(ResourceType::from_id);
            let mut entries = types.flat_map(|resource_type| acls.of_principal(&principal, resource_type));
            entries.any(|acl| acl.permission == AclPermission::Deny)
        };
        let keeps_all = !only_denied || has_deny("*");
        let groups = UserGroups::stored(acls.groups_of(user).names().filter(|name| keeps_all || has_deny(name)));
        if !groups.is_empty() {
            self.attached.push(MetadataRecord::Memberships { user: user.to_owned(), groups });
        }
    }
}

/// The records of a client's change.
pub(super) fn alter(image: &MetadataImage, change: &MembershipChange) -> Result<Vec<MetadataRecord>, SecurityError> {
    let user = &change.user;
    let stored = image.acls.groups_of(user);
    let groups = change.result(image)?;
    for group in stored.names().filter(|group| !groups.contains(group)) {
        let entry = CopiedEntry::member(user, group);
        let mut copying =
            image.mirrors().iter().filter(|(_, mirror)| mirror.spec.acls && mirror.phase != MirrorPhase::Closed);
        if let Some((name, _)) = copying.find(|(name, _)| image.mirrors().has_copied(name, &entry)) {
            return Err(SecurityError::LimitReached(format!(
                "mirror {name} would restore the membership in {group}: remove it on the source, or lock the user \
                 out here with `rookery acl deny`"
            )));
        }
    }
    Ok(Vec::from_iter((groups != *stored).then(|| MetadataRecord::Memberships { user: user.clone(), groups })))
}

/// The records that suspend the dead-letter copying that this user has set up, if its permission
/// may come from the groups in a bearer token. Those groups may be stale.
pub(super) fn revoke_claims(image: &MetadataImage, user: &str) -> Vec<MetadataRecord> {
    let owners = image.cluster.dead_letter_owners.iter();
    let owned =
        owners.filter(|(_, owner)| !owner.groups.is_empty() && owner.principal.strip_prefix("User:") == Some(user));
    let suspended = owned.map(|(group, owner)| (group.clone(), Some(owner.suspended())));
    suspended.map(|(group, owner)| MetadataRecord::DeadLetterOwner { group, owner }).collect()
}
