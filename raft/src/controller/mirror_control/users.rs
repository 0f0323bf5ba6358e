//! Copies one user. The check of its ownership, its credentials and its mark are one decision.

use super::{existing, invalid};
use crate::controller::security_control::{ScramUser, replace_user};
use crate::controller::{Batch, ControllerError};
use crate::mirror::limits::COPIED_ENTRIES_MAX;
use crate::mirror::{CopiedEntry, MirrorPhase, MirrorRecord};
use crate::record::Cause;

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
    let records = replace_user(&image, user).map_err(|error| invalid(error.to_string()))?;
    let mark = MirrorRecord::Copied { name: name.into(), entry: CopiedEntry::User(user.name.clone()), exists: true };
    batch.push_mixed(Cause::ConfigsRequested, records, Vec::from_iter(user.exists().then(|| mark.into())))
}
