//! A mirror's *marks*: metadata entries that record which local ACLs its source has too, and
//! whether the mirror created them. They also show which deletions a mirror would undo.

use super::acls::{ACLS_PER_REQUEST, Acls, describe, is_deny, stored};
use crate::coordinator::MirrorRun;
use crate::error::MirrorError;
use rookery_api::AclBinding;
use rookery_client::acls::binding;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry, MirrorPhase};
use rookery_raft::record::{AccessControlEntry, FeatureLevel};
use std::collections::BTreeMap;

/// How a local ACL relates to a mirror whose source has it too.
#[derive(Clone, Copy)]
pub enum AclMark {
    /// The mirror has begun to create or delete it. If it is missing, it may never have existed.
    Pending,
    /// The mirror created it, and removes it when the source does.
    Owned,
    /// It was here first, so the mirror never removes it. If it is gone, a client has deleted it.
    Shared,
}

impl AclMark {
    /// A stored key is this prefix and the ACL's JSON. Release 0.3.0 skips keys that are not JSON.
    fn prefix(self) -> &'static str {
        match self {
            Self::Pending => "?",
            Self::Owned => "",
            Self::Shared => "=",
        }
    }

    pub fn entry(self, acl: &AclBinding) -> CopiedEntry {
        CopiedEntry::Acl(self.key(acl))
    }

    fn key(self, acl: &AclBinding) -> String {
        format!("{}{}", self.prefix(), serde_json::to_string(acl).expect("an ACL has only strings"))
    }

    fn parse(self, key: &str) -> Option<AclBinding> {
        serde_json::from_str(key.strip_prefix(self.prefix())?).ok()
    }

    pub fn read(self, image: &MetadataImage, mirror: &str) -> Acls {
        keys(image, mirror).filter_map(|key| self.parse(key)).collect()
    }

    pub fn set<'a>(self, acls: impl IntoIterator<Item = &'a AclBinding>, exists: bool) -> Vec<CoordinatorChange> {
        acls.into_iter().map(|acl| CoordinatorChange::Copied { entry: self.entry(acl), exists }).collect()
    }

    /// Gives the ACLs this mark, and then removes the `old` one, so that an interruption leaves
    /// none unmarked. Returns the cause for the index of each ACL that keeps the old mark. Below
    /// `metadata.version` 9 there are no pending marks, and the ACLs are owned throughout.
    pub async fn replace(
        self,
        old: Self,
        run: &MirrorRun,
        acls: &[AclBinding],
    ) -> Result<BTreeMap<usize, String>, MirrorError> {
        if !run.ctx.image().features.is_finalized(FeatureLevel::METADATA_9) {
            return Ok(BTreeMap::from_iter(run.change(Self::Owned.set(acls, true)).await?));
        }
        let refusals = BTreeMap::from_iter(run.change(self.set(acls, true)).await?);
        let marked = acls.iter().enumerate().filter(|(index, _)| !refusals.contains_key(index));
        let removals = old.set(marked.map(|(_, acl)| acl), false);
        run.change_all(removals).await?;
        Ok(refusals)
    }
}

/// The ACLs that the mirror has created, or may have.
pub fn created(image: &MetadataImage, mirror: &str) -> Acls {
    &AclMark::Owned.read(image, mirror) | &AclMark::Pending.read(image, mirror)
}

/// The source's ACLs that this cluster has, or has had.
///
/// Evidence: an ACL is marked as owned or shared only after it has existed here.
pub fn seen_here(image: &MetadataImage, mirror: &str) -> Acls {
    let mut seen = &AclMark::Owned.read(image, mirror) | &AclMark::Shared.read(image, mirror);
    seen.extend(unconfirmed(image, mirror));
    seen
}

/// The ACLs that exist although their mark is still pending.
fn unconfirmed(image: &MetadataImage, mirror: &str) -> Acls {
    let pending = AclMark::Pending.read(image, mirror);
    if pending.is_empty() { pending } else { &pending & &stored(image) }
}

/// Completes the marks that an interrupted copy has left, also after a promotion or failover.
pub async fn confirm_created(run: &MirrorRun) -> Result<(), MirrorError> {
    let acls = Vec::from_iter(unconfirmed(&run.ctx.image(), &run.name));
    AclMark::Owned.replace(AclMark::Pending, run, &acls).await.map(drop)
}

/// Marks the copied Allow entries that were deleted here as shared, so that the mirror does not
/// restore them. Call it before a mirror copies ACLs again.
///
/// Evidence: an owned ACL has existed here, and the mirror's own deletion first makes it pending.
pub async fn keep_revocations(run: &MirrorRun) -> Result<(), MirrorError> {
    let image = run.ctx.image();
    let deleted = &AclMark::Owned.read(&image, &run.name) - &stored(&image);
    for acls in Vec::from_iter(deleted.into_iter().filter(|acl| !is_deny(acl))).chunks(ACLS_PER_REQUEST) {
        run.change_all(AclMark::Shared.set(acls, true)).await?;
        run.change_all(AclMark::Owned.set(acls, false)).await?;
    }
    Ok(())
}

fn keys<'a>(image: &'a MetadataImage, mirror: &'a str) -> impl Iterator<Item = &'a str> {
    image.mirrors().copied(mirror).filter_map(|entry| match entry {
        CopiedEntry::Acl(key) => Some(key.as_str()),
        _ => None,
    })
}

/// The ACLs that a mirror would create again after a deletion, at once or when it resumes.
pub struct MirroredAcls<'a> {
    mirror_by_key: BTreeMap<&'a str, &'a str>,
}

impl<'a> MirroredAcls<'a> {
    /// Collects those ACLs; `None` if there are none. The time grows with their number.
    pub fn of(image: &'a MetadataImage) -> Option<Self> {
        let copying =
            image.mirrors().iter().filter(|(_, mirror)| mirror.spec.acls && mirror.phase != MirrorPhase::Closed);
        let marked = copying.flat_map(|(name, _)| keys(image, name).map(move |key| (key, name)));
        let mirror_by_key: BTreeMap<_, _> = marked.collect();
        (!mirror_by_key.is_empty()).then_some(Self { mirror_by_key })
    }

    /// The reason and the remedy, if a deletion of the ACL would not last.
    pub fn objection(&self, entry: &AccessControlEntry) -> Option<String> {
        let acl = binding(entry);
        let marks = [AclMark::Pending, AclMark::Owned, AclMark::Shared];
        let mirror = marks.into_iter().find_map(|mark| self.mirror_by_key.get(mark.key(&acl).as_str()))?;
        Some(format!(
            "mirror {mirror} restores `{}` from its source; delete it there and let the mirror copy that, or stop \
             copying ACLs with `rookery mirror alter NAME --acls=false`. To lock a user out at once, add a Deny here \
             with `rookery acl deny`",
            describe(&acl)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::AclMark::{Owned, Pending, Shared};
    use crate::coordinator::fence::deny_writes;

    #[test]
    fn the_stored_keys_are_pinned_and_a_shared_acl_never_reads_as_owned() {
        let acl = deny_writes("t");
        let owned = concat!(
            r#"{"resource_type":"TOPIC","resource_name":"t","pattern_type":"LITERAL","#,
            r#""principal":"User:*","host":"*","operation":"WRITE","permission":"DENY"}"#
        );
        let shared = format!("={owned}");
        assert_eq!([Owned.key(&acl), Shared.key(&acl)], [owned, shared.as_str()]);
        assert_eq!([Owned.parse(owned), Owned.parse(&shared)], [Some(acl.clone()), None]);
        assert_eq!([Shared.parse(owned), Shared.parse(&shared)], [None, Some(acl.clone())]);
        let pending = format!("?{owned}");
        assert_eq!(Pending.key(&acl), pending);
        assert_eq!([Pending, Owned, Shared].map(|mark| mark.parse(&pending)), [Some(acl), None, None]);
    }
}
