//! Stores one user, or its group memberships, that a mirror has read from its source cluster.
//!
//! A mirror *marks* what it has copied, and changes or removes only that. The check of the mark,
//! the change and the new marks are one decision.

use super::{existing, invalid};
use crate::controller::security_control::{MembershipChange, ScramUser, replace_user};
use crate::controller::{Batch, ControllerError};
use crate::record::mirror::limits::COPIED_ENTRIES_MAX;
use crate::record::mirror::{CopiedEntry, MirrorPhase, MirrorRecord};
use crate::record::{Cause, MetadataRecord};

pub(super) fn copy(batch: &mut Batch, name: &str, user: &ScramUser) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mirror = existing(&image, name)?;
    if !mirror.spec.users || !matches!(mirror.phase, MirrorPhase::Active | MirrorPhase::Promoting { .. }) {
        return Err(invalid("the mirror no longer copies users"));
    }
    let stored = ScramUser::stored(&image, &user.name);
    if stored.credentials == user.credentials {
        return Ok(());
    }
    if stored.exists() && !image.mirrors().owns_user(name, &user.name) {
        return Err(invalid("a local user has this name"));
    }
    let is_full = image.mirrors().copied_set(name).is_some_and(|entries| entries.size() >= COPIED_ENTRIES_MAX);
    if is_full && !stored.exists() {
        return Err(invalid(format!("a mirror copies at most {COPIED_ENTRIES_MAX} users, ACLs, quotas and configs")));
    }
    let mut records = replace_user(&image, user).map_err(|error| invalid(error.to_string()))?;
    let mark = MirrorRecord::Copied { name: name.into(), entry: CopiedEntry::User(user.name.clone()), exists: true };
    records.extend(user.exists().then(|| mark.into()));
    batch.push(Cause::ConfigsRequested, records)?;
    // Deleting a user also ends its memberships. Remove their marks: a mark without its membership
    // means that a client has revoked it.
    let kept = batch.image().acls.groups_of(&user.name).clone();
    let left = image.acls.groups_of(&user.name).names().filter(|group| !kept.contains(group));
    let marks =
        left.flat_map(|group| [CopiedEntry::member(&user.name, group), CopiedEntry::shared_member(&user.name, group)]);
    let marks = marks.filter(|entry| image.mirrors().has_copied(name, entry));
    batch.attach(marks.map(|entry| MirrorRecord::Copied { name: name.into(), entry, exists: false }.into()).collect())
}

pub(super) fn copy_memberships(
    batch: &mut Batch,
    name: &str,
    mut change: MembershipChange,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mirror = existing(&image, name)?;
    if !mirror.spec.acls || mirror.phase == MirrorPhase::Closed {
        return Err(invalid("the mirror no longer copies ACLs"));
    }
    let user = change.user.clone();
    let entry = |group: &str| CopiedEntry::member(&user, group);
    // Evidence: only the mirror's own creation or an inheritance has stored this mark.
    change.remove.retain(|group| image.mirrors().has_copied(name, &entry(group)));
    let stored = image.acls.groups_of(&user);
    let groups = change.result(&image).map_err(|error| invalid(error.to_string()))?;
    let mark = |group: &str, exists| MirrorRecord::Copied { name: name.into(), entry: entry(group), exists }.into();
    let mut records: Vec<MetadataRecord> =
        groups.names().filter(|group| !stored.contains(group)).map(|group| mark(group, true)).collect();
    let marked = image.mirrors().copied_set(name).map_or(0, |entries| entries.size());
    if !records.is_empty() && marked + records.len() > COPIED_ENTRIES_MAX {
        return Err(invalid(format!(
            "a mirror copies at most {COPIED_ENTRIES_MAX} memberships, ACLs and other entries"
        )));
    }
    let removed = change.remove.iter().filter(|group| !groups.contains(group));
    records.extend(removed.map(|group| mark(group, false)));
    records.extend((groups != *stored).then(|| MetadataRecord::Memberships { user: change.user.clone(), groups }));
    batch.push(Cause::ConfigsRequested, records)
}
