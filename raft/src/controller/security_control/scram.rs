//! Sets and deletes SCRAM credentials (KIP-554).
//!
//! Rookery stores one password under both mechanisms, with one salt: a pair. Kafka's tools set one
//! mechanism at a time, each with its own salt, and such credentials are independent as in Kafka.
//!
//! | change | also removes |
//! |---|---|
//! | one credential of a pair gets a new salt | the other, which has the old password |
//! | a user's last credential is deleted | the user's delegation tokens |
//!
//! So two requests that set both mechanisms leave both, in either order and from any state. One
//! command can also set a pair, so that no login finds a mechanism missing.
//!
//! Release 2dd6ccb2 gave a pair two salts, in a form that Kafka's tools also produce. Two such
//! credentials count as a pair unless a marker shows that they were set separately. The marker is
//! in [`StateTable::Bootstrap`], which that release can read, and holds both salts, so it does not
//! apply to a password that is set after a rollback.

use super::{NAME_BYTES_MAX, SecurityControl, SecurityError, check_capacity};
use crate::image::MetadataImage;
use crate::record::{FeatureLevel, MetadataRecord, ScramMechanism, StateTable, UserScramCredential};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The PBKDF2 iteration counts that Kafka accepts.
pub const SCRAM_ITERATIONS: RangeInclusive<i32> = 4096..=16_384;
const SALT_BYTES_MAX: usize = 1024;
pub(super) const CREDENTIALS_MAX: usize = 200_000;
const LEGACY_SALT_BYTES: usize = 25;

/// A change to one credential.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ScramChange {
    /// Creates or replaces it.
    Upsert(UserScramCredential),
    /// Deletes it.
    Delete {
        /// The user name, without `User:`.
        user: String,
        /// Selects one of the user's credentials.
        mechanism: ScramMechanism,
        /// Whether the user leaves the groups that no Deny names, if this is its last credential.
        #[serde(default)]
        leaves_groups: bool,
    },
}

impl ScramChange {
    fn user(&self) -> &str {
        match self {
            Self::Upsert(credential) => &credential.user,
            Self::Delete { user, .. } => user,
        }
    }

    /// The credentials, if these changes of one user set one password for both mechanisms.
    pub fn pair<'a>(changes: impl IntoIterator<Item = &'a Self>) -> Option<[&'a UserScramCredential; 2]> {
        let mut changes = changes.into_iter();
        match [changes.next(), changes.next(), changes.next()] {
            [Some(Self::Upsert(first)), Some(Self::Upsert(second)), None] => {
                (first.salt == second.salt && first.mechanism != second.mechanism).then_some([first, second])
            }
            _ => None,
        }
    }
}

impl SecurityControl<'_> {
    /// Applies the changes, with one result for each. As in Kafka, a command may change only one
    /// credential of each user, unless it sets a pair.
    pub(super) fn alter_scram(&mut self, changes: &[ScramChange]) -> Vec<Result<(), SecurityError>> {
        let mut by_user: BTreeMap<&str, Vec<&ScramChange>> = BTreeMap::new();
        changes.iter().for_each(|change| by_user.entry(change.user()).or_default().push(change));
        let mut pairs = BTreeMap::new();
        let alter = |change: &ScramChange| {
            check_user(change.user())?;
            let of_user = &by_user[change.user()];
            match (change, ScramChange::pair(of_user.iter().copied())) {
                (_, Some(pair)) => pairs.entry(&pair[0].user).or_insert_with(|| self.upsert_pair(pair)).clone(),
                _ if of_user.len() > 1 => Err(SecurityError::DuplicateResource),
                (ScramChange::Upsert(credential), _) => self.upsert_credential(credential),
                (ScramChange::Delete { user, mechanism, .. }, _) => match self.image.mirrors().restorer_of(user) {
                    Some(mirror) => Err(SecurityError::MirroredUser(mirror.to_owned())),
                    None => self.delete_credential(user, *mechanism),
                },
            }
        };
        let results: Vec<_> = changes.iter().map(alter).collect();
        let deletions = changes.iter().zip(&results).filter(|(change, done)| done.is_ok() && self.deletes_user(change));
        let deletions: Vec<&ScramChange> = deletions.map(|(change, _)| change).collect();
        let deleted = deletions.iter().map(|change| change.user()).collect();
        self.mark_revocations(&deleted);
        self.remove_tokens_of(&deleted);
        for change in deletions {
            self.keep_memberships(change.user(), matches!(change, ScramChange::Delete { leaves_groups: true, .. }));
        }
        results
    }

    /// Records that this command has replaced or deleted credentials, so that no mirror copies the
    /// old ones back from its source cluster.
    fn mark_revocations(&mut self, deleted: &BTreeSet<&str>) {
        if !self.image.features.is_finalized(FeatureLevel::METADATA_9) {
            return;
        }
        let changed = self.records.iter().filter_map(|record| match record {
            MetadataRecord::UserScramCredential(UserScramCredential { user, .. })
            | MetadataRecord::RemoveUserScramCredential { user, .. } => Some(user.as_str()),
            _ => None,
        });
        for user in changed.collect::<BTreeSet<&str>>() {
            let marks = self.image.mirrors().user_revocations(user, deleted.contains(user));
            self.attached.extend(marks.into_iter().map(MetadataRecord::from));
        }
    }

    /// Whether the change deletes the user's only credential.
    fn deletes_user(&self, change: &ScramChange) -> bool {
        let ScramChange::Delete { user, mechanism, .. } = change else { return false };
        [*mechanism, other(*mechanism)].map(|mechanism| self.image.scram.credential(user, mechanism).is_some())
            == [true, false]
    }

    pub(super) fn upsert_credential(&mut self, credential: &UserScramCredential) -> Result<(), SecurityError> {
        check_parameters(credential).map_err(SecurityError::UnacceptableCredential)?;
        let is_pair = has_scram_pair(self.image, &credential.user);
        match self.image.scram.credential(&credential.user, credential.mechanism) {
            Some(stored) if **stored == *credential => return Ok(()),
            Some(stored) if stored.salt != credential.salt && is_pair => {
                self.delete_credential(&credential.user, other(credential.mechanism))?;
            }
            Some(_) => {}
            None => check_capacity("credentials", self.image.scram.len() + self.records.len(), CREDENTIALS_MAX)?,
        }
        let separate = self.image.scram.credential(&credential.user, other(credential.mechanism)).filter(|_| !is_pair);
        if let Some(salts) = separate.and_then(|separate| ambiguous_salts(credential, separate)) {
            self.records.push(StateTable::Bootstrap.put(marker_key(&credential.user), salts));
        }
        self.records.push(MetadataRecord::UserScramCredential(credential.clone()));
        Ok(())
    }

    fn upsert_pair(&mut self, pair: [&UserScramCredential; 2]) -> Result<(), SecurityError> {
        pair.into_iter().try_for_each(check_parameters).map_err(SecurityError::UnacceptableCredential)?;
        let user = &pair[0].user;
        if pair.iter().any(|new| self.image.scram.credential(user, new.mechanism).is_none()) {
            check_capacity("credentials", self.image.scram.len() + self.records.len() + 1, CREDENTIALS_MAX)?;
        }
        self.remove_marker(user);
        let is_stored = |new: &&UserScramCredential| {
            self.image.scram.credential(user, new.mechanism).is_some_and(|stored| **stored == **new)
        };
        let changed = Vec::from_iter(pair.into_iter().filter(|new| !is_stored(new)).cloned());
        self.records.extend(changed.into_iter().map(MetadataRecord::UserScramCredential));
        Ok(())
    }

    fn remove_marker(&mut self, user: &str) {
        if self.image.configs.table(StateTable::Bootstrap).get(&marker_key(user)).is_some() {
            self.records.push(StateTable::Bootstrap.remove(marker_key(user)));
        }
    }

    fn delete_credential(&mut self, user: &str, mechanism: ScramMechanism) -> Result<(), SecurityError> {
        self.image.scram.credential(user, mechanism).ok_or(SecurityError::CredentialNotFound)?;
        self.remove_marker(user);
        self.records.push(MetadataRecord::RemoveUserScramCredential { user: user.to_owned(), mechanism });
        Ok(())
    }
}

/// Whether the user's two credentials count as one password.
pub fn has_scram_pair(image: &MetadataImage, user: &str) -> bool {
    let both =
        [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|mechanism| image.scram.credential(user, mechanism));
    let [Some(first), Some(second)] = both else { return false };
    let marker = image.configs.table(StateTable::Bootstrap).get(&marker_key(user));
    first.salt == second.salt || ambiguous_salts(first, second).is_some_and(|salts| marker != Some(salts.as_str()))
}

/// The value of a marker, if release 2dd6ccb2 could have set these credentials as a pair.
pub(super) fn ambiguous_salts(first: &UserScramCredential, second: &UserScramCredential) -> Option<String> {
    let mut salts = [first.salt.as_slice(), second.salt.as_slice()];
    salts.sort_unstable();
    let has_legacy_form = salts.iter().all(|salt| {
        salt.len() == LEGACY_SALT_BYTES && salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
    });
    (has_legacy_form && first.salt != second.salt).then(|| String::from_utf8_lossy(&salts.concat()).into_owned())
}

pub(super) fn marker_key(user: &str) -> String {
    format!("separate-credentials:{user}")
}

fn other(mechanism: ScramMechanism) -> ScramMechanism {
    match mechanism {
        ScramMechanism::Sha256 => ScramMechanism::Sha512,
        ScramMechanism::Sha512 => ScramMechanism::Sha256,
    }
}

pub(super) fn check_user(user: &str) -> Result<(), SecurityError> {
    if user.is_empty() || user.len() > NAME_BYTES_MAX {
        let message = format!("the user name must have 1 to {NAME_BYTES_MAX} bytes");
        return Err(SecurityError::UnacceptableCredential(message));
    }
    Ok(())
}

pub(super) fn check_parameters(credential: &UserScramCredential) -> Result<(), String> {
    if !SCRAM_ITERATIONS.contains(&credential.iterations) {
        return Err(format!("iterations must be from {} to {}", SCRAM_ITERATIONS.start(), SCRAM_ITERATIONS.end()));
    }
    if credential.salt.is_empty() || credential.salt.len() > SALT_BYTES_MAX {
        return Err(format!("the salt must have 1 to {SALT_BYTES_MAX} bytes"));
    }
    let key_bytes = match credential.mechanism {
        ScramMechanism::Sha256 => 32,
        ScramMechanism::Sha512 => 64,
    };
    if credential.stored_key.len() != key_bytes || credential.server_key.len() != key_bytes {
        return Err(format!("the keys must have {key_bytes} bytes"));
    }
    Ok(())
}
