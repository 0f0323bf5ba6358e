//! Compares one page of the source's users with this cluster, and decides which ones a mirror
//! stores or deletes. A *finding* is an error or a notice in the mirror's status.

use crate::coordinator::notice;
use crate::sync::acl_marks::seen_here;
use crate::sync::acls::REVOKED_HERE;
use crate::user_export::UserPage;
use rookery_api::MirrorFinding;
use rookery_client::acls::binding;
use rookery_raft::controller::security_control::ScramUser;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::CopiedEntry;
use rookery_raft::record::{AclOperation, AclPermission, ResourceType};
use std::collections::{BTreeMap, BTreeSet};

const NAMES_MAX: usize = 5;
// `rookery mirror reverse` selects these two for its prompt by their first four words.
const ONLY_HERE: &str = "is a local user that the source lacks, and can still log in; if it was deleted there, delete \
                         it here too";
const KEEPS_LOCAL_PASSWORD: &str = "is a local user, and keeps its own password instead of the source's";
const PRIVILEGED: &str = "is not copied, because this name is a super user here or has a local ACL to administer the \
                          cluster; create it with `rookery user create`";
const LAST_OPERATOR: &str = "is deleted on the source, but stays: no other user with a password may alter this \
                             cluster; create one, or keep this one with `rookery user set-password`";

/// The user names that may alter this cluster, whether they have a password or not.
#[derive(Default, PartialEq)]
pub struct Operators {
    all: BTreeSet<String>,
    /// Those with this or another administrative right that is not known to come from the source.
    local: BTreeSet<String>,
}

impl Operators {
    /// Collects them. `super_users` is this node's setting, which counts without an authorizer too.
    pub fn of(image: &MetadataImage, mirror: &str, super_users: &str) -> Self {
        let mut operators = Self::default();
        let published = image.cluster.authorizers().flat_map(|(_, settings)| &settings.super_users);
        let super_users = published.map(String::as_str).chain(super_users.split(';'));
        operators
            .all
            .extend(super_users.filter_map(|principal| principal.trim().strip_prefix("User:")).map(str::to_owned));
        operators.local.clone_from(&operators.all);
        let from_source = seen_here(image, mirror);
        for acl in image.acls.iter().filter(|acl| acl.resource_type == ResourceType::Cluster) {
            let is_local = !from_source.contains(&binding(acl));
            match acl.operation {
                _ if acl.permission != AclPermission::Allow => {}
                AclOperation::All | AclOperation::Alter => {
                    let users = users_of(image, &acl.principal);
                    operators.local.extend(users.iter().filter(|_| is_local).cloned());
                    operators.all.extend(users);
                }
                AclOperation::AlterConfigs | AclOperation::ClusterAction if is_local => {
                    operators.local.extend(users_of(image, &acl.principal));
                }
                _ => {}
            }
        }
        operators
    }

    /// Whether the source must not choose this user's password.
    pub fn is_local(&self, name: &str) -> bool {
        self.local.contains(name)
    }
}

/// The user that an ACL's principal names, or the stored members of its group.
fn users_of(image: &MetadataImage, principal: &str) -> Vec<String> {
    if let Some(name) = principal.strip_prefix("User:") {
        return vec![name.to_owned()];
    }
    image.acls.members().filter(|(_, groups)| groups.matches(principal)).map(|(name, _)| name.to_owned()).collect()
}

/// Findings by their severity and message, each with its first names and its number of users.
#[derive(Default)]
pub struct Tally {
    findings: BTreeMap<(bool, String), (Vec<String>, usize)>,
    /// The users that `reverse` is about to delete (`sync/handover.rs`), of which nothing else
    /// needs to be said.
    skipped: BTreeSet<String>,
}

impl Tally {
    pub fn without(skipped: BTreeSet<String>) -> Self {
        Self { skipped, ..Self::default() }
    }

    pub fn add(&mut self, is_error: bool, message: &str, name: &str) {
        if self.skipped.contains(name) {
            return;
        }
        let (names, count) = self.findings.entry((is_error, message.to_owned())).or_default();
        names.extend((*count < NAMES_MAX).then(|| name.to_owned()));
        *count += 1;
    }

    pub fn into_findings(self) -> Vec<MirrorFinding> {
        let findings = self.findings.into_iter().map(|((is_error, message), (names, count))| {
            let others = if count > names.len() { format!(" and {} more", count - names.len()) } else { String::new() };
            MirrorFinding { is_error, ..notice("user", names.join(", ") + &others, message) }
        });
        findings.collect()
    }
}

pub struct Comparison<'a> {
    pub image: &'a MetadataImage,
    pub mirror: &'a str,
    pub operators: &'a Operators,
}

impl Comparison<'_> {
    /// The users to store or delete. `after` is the name above which the page begins.
    pub fn changes(&self, page: &UserPage, after: Option<&str>, tally: &mut Tally) -> Vec<ScramUser> {
        let mut changes = Vec::new();
        for user in &page.users {
            let stored = ScramUser::stored(self.image, &user.name);
            match user.decode() {
                Err(why) => tally.add(true, &format!("is not copied: {why}"), &user.name),
                Ok(user) if user.credentials == stored.credentials => {}
                Ok(user) if self.image.mirrors().owns_user(self.mirror, &user.name) => changes.push(user),
                Ok(user) if stored.exists() => tally.add(false, KEEPS_LOCAL_PASSWORD, &user.name),
                Ok(user)
                    if self.image.mirrors().has_copied(self.mirror, &CopiedEntry::RevokedUser(user.name.clone())) =>
                {
                    tally.add(false, REVOKED_HERE, &user.name);
                }
                Ok(user) if self.operators.is_local(&user.name) => tally.add(true, PRIVILEGED, &user.name),
                Ok(user) => changes.push(user),
            }
        }
        let has_password = |name: &&str| ScramUser::stored(self.image, name).exists();
        let mut operators: BTreeSet<&str> =
            self.operators.all.iter().map(String::as_str).filter(has_password).collect();
        for name in self.deleted(page, after) {
            if operators.len() == 1 && operators.contains(name) {
                tally.add(true, LAST_OPERATOR, name);
            } else {
                operators.remove(name);
                changes.push(ScramUser::absent(name));
            }
        }
        let mirrors = self.image.mirrors();
        let names = self.image.scram.iter().map(|credential| credential.user.as_str());
        let lacking: BTreeSet<&str> = names.filter(|name| lacks(page, after, name)).collect();
        for name in lacking {
            if !mirrors.iter().any(|(mirror, _)| mirrors.owns_user(mirror, name)) {
                tally.add(false, ONLY_HERE, name);
            }
        }
        changes
    }

    fn deleted(&self, page: &UserPage, after: Option<&str>) -> Vec<&str> {
        let owned = self.image.mirrors().copied(self.mirror).filter_map(|entry| match entry {
            CopiedEntry::User(name) => Some(name.as_str()),
            _ => None,
        });
        owned.filter(|name| lacks(page, after, name)).collect()
    }
}

/// Whether the page proves that the source lacks `name`: it lists every user in its range of names,
/// from current metadata.
fn lacks(page: &UserPage, after: Option<&str>, name: &str) -> bool {
    let last = page.users.last().map(|user| user.name.as_str());
    let is_covered = Some(name) > after && (page.is_last || Some(name) <= last);
    is_covered && page.users.binary_search_by(|user| user.name.as_str().cmp(name)).is_err()
}
