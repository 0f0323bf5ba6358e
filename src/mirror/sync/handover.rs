//! Carries revocations to the old source when the clients go back to it.
//!
//! A mirror's *marks* in the metadata show which ACLs, memberships and users both clusters have
//! had. A *reversal* (`reverse`) sends them to the old source, whose new mirror inherits them. So
//! that mirror removes the revoked ones before a record arrives, and follows the others. Kafka has
//! no mirror, so a *return* (producing the records back to it) is refused while it still grants
//! revoked access.
//!
//! # Invariants
//!
//! 1. An entry that only one cluster has had stays as it is. So does a Deny that the new source
//!    lacks, because its copy may have failed.
//! 2. A user is inherited only if its salts prove that the new source has copied its credentials,
//!    and if it has no administrative right that the new source lacks.
//! 3. The operator of the reversal keeps its user, and one ACL to alter the cluster.
//! 4. A reversal is refused while any other revoked user has a fixed password on this node.

use super::acl_marks::{AclMark, seen_here};
use super::acls::{self, ACLS_PER_REQUEST, Acls, is_deny};
use super::members::{self, group_of};
use super::protection::on_topics;
use super::users;
use crate::context::MirrorContext;
use crate::coordinator::{MirrorRun, listed, notice};
use crate::error::{MirrorError, printable};
use rookery_api::{AclBinding, MirrorFinding, MirroredAccess};
use rookery_base::principal::Principal;
use rookery_raft::controller::ControllerError;
use rookery_raft::controller::security_control::ScramUser;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CopiedEntry, MirrorCommand, MirrorSpec};
use rookery_raft::record::FeatureLevel;
use siphasher::sip128::{Hasher128, SipHasher13};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

const OPT_OUT: &str = "to go back without the revocations, run `rookery mirror alter NAME --acls=false --users=false`";

/// Reads a mirror's marks, as far as it copies their kind.
pub fn mirrored_access(image: &MetadataImage, mirror: &str, spec: &MirrorSpec) -> MirroredAccess {
    let mut access = MirroredAccess::default();
    if spec.acls {
        let stored = acls::stored(image);
        let marked = seen_here(image, mirror);
        let denies_reads = |acl: &&AclBinding| {
            is_deny(acl) && acl.resource_type == "TOPIC" && matches!(acl.operation.as_str(), "ALL" | "READ")
        };
        access.own_denies = stored.difference(&marked).filter(denies_reads).cloned().collect();
        (access.acls, access.revoked_acls) = marked.into_iter().partition(|acl| stored.contains(acl));
        access.revoked_acls.retain(|acl| !is_deny(acl));
    }
    for entry in image.mirrors().copied(mirror) {
        match entry {
            CopiedEntry::Member { user, group } | CopiedEntry::SharedMember { user, group } if spec.acls => {
                let is_member = image.acls.groups_of(user).contains(group);
                let all = if is_member { &mut access.memberships } else { &mut access.revoked_memberships };
                all.entry(user.clone()).or_default().insert(group.clone());
            }
            CopiedEntry::User(user) if spec.users => {
                access.users.insert(user.clone(), salts_digest(image, user));
            }
            // Only a mirror with `users` would bring the replacement of a password.
            CopiedEntry::RevokedUser(user) if spec.users || (spec.acls && !ScramUser::stored(image, user).exists()) => {
                access.revoked_users.insert(user.clone());
            }
            _ => {}
        }
    }
    access
}

/// A digest of the user's salts. It identifies a password, because each new one has new salts.
fn salts_digest(image: &MetadataImage, user: &str) -> String {
    let mut hasher = SipHasher13::new();
    ScramUser::stored(image, user).credentials.iter().for_each(|credential| credential.salt.hash(&mut hasher));
    format!("{:032x}", hasher.finish128().as_u128())
}

fn pairs(memberships: &BTreeMap<String, BTreeSet<String>>) -> impl Iterator<Item = (&str, &str)> {
    memberships.iter().flat_map(|(user, groups)| groups.iter().map(move |group| (user.as_str(), group.as_str())))
}

/// What a new mirror inherits from the mirror of the first direction.
#[derive(Default)]
pub struct Handover {
    /// ACLs and memberships.
    rights: Vec<CopiedEntry>,
    users: Vec<String>,
    pub deleted_users: BTreeSet<String>,
    /// One for each revoked entry that this cluster has.
    pub findings: Vec<MirrorFinding>,
}

impl Handover {
    pub fn new(
        ctx: &MirrorContext,
        mirror: &str,
        spec: &MirrorSpec,
        adopted: &[String],
        access: MirroredAccess,
        operator: &Principal,
    ) -> Result<Self, MirrorError> {
        let image = &ctx.image();
        let is_fixed = |name: &&String| *name != operator.name() && ctx.sasl.is_fixed_user(name);
        let fixed = Vec::from_iter(access.revoked_users.iter().filter(is_fixed).map(printable));
        if !fixed.is_empty() {
            return Err(MirrorError::Invalid(format!(
                "user {} {}, but has a fixed PLAIN password here, which would stay valid: first remove it from the \
                 JAAS config or KAFKA_CLIENT_USERS, and restart; {OPT_OUT} on the source",
                listed(&fixed),
                MirroredAccess::REVOKED
            )));
        }
        let mut handover = Self::default();
        if spec.acls {
            handover.add_rights(image, &access, operator);
        } else if let Some(deny) = on_topics(access.own_denies.difference(&acls::stored(image)), adopted).first() {
            return Err(MirrorError::Invalid(format!(
                "this mirror would copy no ACLs, and only the source has `{}`: create it here, or reverse the whole \
                 mirror",
                acls::describe(deny)
            )));
        }
        let is_copied = |(name, digest): &(String, String)| spec.users && *digest == salts_digest(image, name);
        handover.users = access.users.into_iter().filter(is_copied).map(|(name, _)| name).collect();
        handover.users.retain(|name| name != operator.name());
        // After an earlier reversal of other topics, a user may follow the source already.
        let is_stale =
            |name: &String| ScramUser::stored(image, name).exists() && !image.mirrors().owns_user(mirror, name);
        for name in access.revoked_users.into_iter().filter(is_stale) {
            let is_spared = name == operator.name();
            handover.findings.push(revocation("user", &name, is_spared));
            handover.deleted_users.extend((!is_spared).then_some(name));
        }
        let level = FeatureLevel::METADATA_9;
        if !(image.features.is_finalized(level) || (handover.rights.is_empty() && handover.users.is_empty())) {
            return Err(MirrorError::Controller(ControllerError::UnsupportedVersion(format!(
                "following the source's revocations needs {level}: run `rookery cluster finalize-upgrade` here; \
                 {OPT_OUT} on the source"
            ))));
        }
        Ok(handover)
    }

    fn add_rights(&mut self, image: &MetadataImage, access: &MirroredAccess, operator: &Principal) {
        let stored = acls::stored(image);
        let spared = operator_acl(image, &stored, &access.revoked_acls, operator);
        for acl in access.acls.union(&access.revoked_acls).filter(|acl| stored.contains(acl)) {
            let is_spared = Some(acl) == spared;
            if access.revoked_acls.contains(acl) {
                self.findings.push(revocation("acl", &acls::describe(acl), is_spared));
            }
            self.rights.extend((!is_spared).then(|| AclMark::Owned.entry(acl)));
        }
        for (memberships, are_revoked) in [(&access.memberships, false), (&access.revoked_memberships, true)] {
            for (user, group) in pairs(memberships).filter(|(user, group)| image.acls.groups_of(user).contains(group)) {
                let is_spared = user == operator.name()
                    && spared.and_then(group_of).is_some_and(|named| [group, "*"].contains(&named));
                if are_revoked {
                    self.findings.push(revocation("user", &members::describe(user, group), is_spared));
                }
                self.rights.extend((!is_spared).then(|| CopiedEntry::member(user, group)));
            }
        }
    }

    /// Deletes the revoked users, and records the inherited entries. It is safe to repeat.
    pub async fn apply(
        self,
        ctx: &MirrorContext,
        mirror: &str,
        spec: &MirrorSpec,
        source_cluster_id: &str,
    ) -> Result<(), MirrorError> {
        let inherit = |entries: &[CopiedEntry]| {
            let (mirror, source_cluster_id) = (mirror.to_owned(), source_cluster_id.to_owned());
            ctx.command(MirrorCommand::Inherit {
                mirror,
                spec: spec.clone(),
                source_cluster_id,
                entries: entries.to_vec(),
            })
        };
        if !self.deleted_users.is_empty() {
            let local = ctx.local();
            let all = rookery_client::users::described(local.any(&rookery_client::users::describe_all()).await?)?;
            for (name, credentials) in all.iter().filter(|(name, _)| self.deleted_users.contains(*name)) {
                for request in rookery_client::users::delete(name, credentials) {
                    rookery_client::users::altered(&local.any(&request).await?)?;
                }
            }
        }
        for entries in self.rights.chunks(ACLS_PER_REQUEST) {
            inherit(entries).await?;
        }
        // Only now do the marks show which administrative rights the source has too.
        let operators = users::operators(ctx, &ctx.image(), mirror);
        let users = self.users.into_iter().filter(|name| !operators.is_local(name)).map(CopiedEntry::User);
        for entries in Vec::from_iter(users).chunks(ACLS_PER_REQUEST) {
            inherit(entries).await?;
        }
        Ok(())
    }
}

fn revocation(kind: &str, subject: &str, is_spared: bool) -> MirrorFinding {
    let effect = if is_spared { "but stays, because you administer this cluster with it" } else { "and is deleted" };
    notice(kind, subject, format!("{}, {effect}", MirroredAccess::REVOKED))
}

/// An ACL that lets the operator alter the cluster: if possible unrevoked, and its own.
fn operator_acl<'a>(
    image: &MetadataImage,
    stored: &'a Acls,
    revoked: &Acls,
    operator: &Principal,
) -> Option<&'a AclBinding> {
    let mut authorizers = image.cluster.authorizers().peekable();
    if authorizers.peek().is_some() && authorizers.all(|(_, settings)| settings.super_users.contains(operator.as_str()))
    {
        return None;
    }
    let applies = |principal: &str| {
        [operator.as_str(), "User:*"].contains(&principal)
            || operator.claimed_groups().matches(principal)
            || image.acls.groups_of(operator.name()).matches(principal)
    };
    let granting = stored.iter().filter(|acl| acls::alters_cluster(acl) && !is_deny(acl) && applies(&acl.principal));
    granting.min_by_key(|acl| (revoked.contains(acl), acl.principal != operator.as_str()))
}

/// Fails unless the source is known to grant nothing that was revoked here, and to have the Deny
/// entries of the returning `topics`.
pub async fn check_revoked_on_source(run: &MirrorRun, topics: &[String]) -> Result<(), MirrorError> {
    let access = mirrored_access(&run.ctx.image(), &run.name, &run.ctx.mirror(&run.name)?.spec);
    let why = match granted_on_source(run, &access, topics).await {
        Ok(granted) if granted.is_empty() => return Ok(()),
        Ok(granted) => format!("the source still grants what was revoked here; there, {}", listed(&granted)),
        Err(error) => format!("cannot check whether the source still grants what was revoked here: {error}"),
    };
    Err(MirrorError::Controller(ControllerError::InvalidRequest(format!("{why}; {OPT_OUT}"))))
}

async fn granted_on_source(
    run: &MirrorRun,
    access: &MirroredAccess,
    topics: &[String],
) -> Result<Vec<String>, MirrorError> {
    let mut granted = Vec::new();
    let denies = on_topics(access.own_denies.iter(), topics);
    if !(access.revoked_acls.is_empty() && denies.is_empty()) {
        let source = acls::read(&run.source).await?.unwrap_or_default();
        granted
            .extend(access.revoked_acls.intersection(&source).map(|acl| format!("delete `{}`", acls::describe(acl))));
        let missing = denies.into_iter().filter(|acl| !source.contains(acl));
        granted.extend(missing.map(|acl| format!("create `{}`", acls::describe(acl))));
    }
    if !access.revoked_memberships.is_empty() {
        let source = run.source.members().await?.users;
        let is_member = |(user, group): &(&str, &str)| source.get(*user).is_some_and(|groups| groups.contains(group));
        let kept = pairs(&access.revoked_memberships).filter(is_member);
        granted.extend(kept.map(|(user, group)| format!("remove {}", members::describe(user, group))));
    }
    if !access.revoked_users.is_empty() {
        let source = users::source_names(run).await?;
        granted.extend(access.revoked_users.intersection(&source).map(|name| printable(format!("delete user {name}"))));
    }
    Ok(granted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fence::deny_writes;
    use rookery_raft::controller::ControllerCommand;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn an_acl_whose_creation_did_not_finish_is_not_revoked() {
        let [unfinished, deleted] =
            ["unfinished", "deleted"].map(|topic| AclBinding { permission: "ALLOW".into(), ..deny_writes(topic) });
        let spec = MirrorSpec {
            source: vec!["source:9092".into()],
            topics: vec![".*".into()],
            acls: true,
            ..Default::default()
        };
        let mut cluster = Scenario::with_brokers(1);
        let marks = MirrorCommand::Inherit {
            mirror: "old".into(),
            spec: spec.clone(),
            source_cluster_id: "other".into(),
            entries: vec![AclMark::Pending.entry(&unfinished), AclMark::Owned.entry(&deleted)],
        };
        cluster.command(ControllerCommand::Mirror(marks)).unwrap();
        let access = mirrored_access(&cluster.image, "old", &spec);
        assert_eq!((access.acls, access.revoked_acls), (Acls::new(), [deleted].into()));
    }
}
