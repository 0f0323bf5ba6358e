//! Stores whole users: those of an import or a mirror, and the *first users*, which the settings
//! give a new cluster.
//!
//! An import only creates users. [`crate::mirror`] says which users a mirror may change. A first
//! user's credentials and a marker in [`StateTable::Bootstrap`] are one log entry. The marker is
//! never removed, so no voter can restore a deleted user.

use super::scram::{CREDENTIALS_MAX, ambiguous_salts, check_parameters, check_user, has_scram_pair, marker_key};
use super::{SecurityControl, SecurityError, check_capacity};
use crate::image::MetadataImage;
use crate::record::{MetadataRecord, ScramMechanism, StateTable, UserScramCredential};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

/// All credentials of one user. A user without any does not exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScramUser {
    pub name: String,
    /// SCRAM-SHA-256 first.
    pub credentials: Vec<UserScramCredential>,
    /// See [`has_scram_pair`]. It matters only for two credentials with different salts.
    pub is_pair: bool,
}

impl ScramUser {
    pub fn stored(image: &MetadataImage, name: &str) -> Self {
        let credentials = MECHANISMS.iter().filter_map(|mechanism| image.scram.credential(name, *mechanism));
        let credentials = credentials.map(|credential| (**credential).clone()).collect();
        Self { name: name.to_owned(), credentials, is_pair: has_scram_pair(image, name) }
    }

    pub fn absent(name: &str) -> Self {
        Self { name: name.to_owned(), credentials: Vec::new(), is_pair: false }
    }

    pub fn exists(&self) -> bool {
        !self.credentials.is_empty()
    }

    /// Whether the user can be stored. An error quotes no credential.
    pub fn check(&self) -> Result<(), SecurityError> {
        check_user(&self.name)?;
        let is_consistent = self.credentials.iter().all(|credential| credential.user == self.name)
            && self.credentials.is_sorted_by(|a, b| a.mechanism < b.mechanism);
        if !self.exists() || !is_consistent {
            return Err(SecurityError::invalid("a user needs one credential, or one for each mechanism"));
        }
        self.credentials.iter().try_for_each(check_parameters).map_err(SecurityError::UnacceptableCredential)
    }
}

/// The records that replace a user's credentials. Without credentials, they delete the user.
pub(crate) fn replace_user(image: &MetadataImage, user: &ScramUser) -> Result<Vec<MetadataRecord>, SecurityError> {
    let mut control = SecurityControl::new(image, 0);
    control.replace_user(user)?;
    Ok(control.records.into_iter().chain(control.attached).collect())
}

impl SecurityControl<'_> {
    /// Creates the users that do not exist. A user that already has these credentials succeeds, so
    /// the command can be repeated.
    pub(super) fn import_users(&mut self, users: &[ScramUser]) -> Vec<Result<(), SecurityError>> {
        let mut seen = BTreeSet::new();
        users.iter().map(|user| self.import_user(user, &mut seen)).collect()
    }

    pub(super) fn create_first_users(&mut self, users: &[ScramUser]) -> Vec<Result<(), SecurityError>> {
        let mut seen = BTreeSet::new();
        let mut results = Vec::new();
        for user in users {
            let marker = format!("first-user:{}", user.name);
            let is_marked = self.image.configs.table(StateTable::Bootstrap).get(&marker).is_some();
            let is_deleted = is_marked && !ScramUser::stored(self.image, &user.name).exists();
            let result = if is_deleted { Err(SecurityError::UserExists) } else { self.import_user(user, &mut seen) };
            if !is_marked && matches!(result, Ok(()) | Err(SecurityError::UserExists)) {
                self.records.push(StateTable::Bootstrap.put(marker, "created"));
            }
            results.push(result);
        }
        results
    }

    /// `seen` holds the earlier names of the same command.
    fn import_user(&mut self, user: &ScramUser, seen: &mut BTreeSet<String>) -> Result<(), SecurityError> {
        user.check()?;
        let stored = ScramUser::stored(self.image, &user.name);
        match seen.insert(user.name.clone()) {
            false => Err(SecurityError::DuplicateResource),
            true if stored.exists() && stored.credentials != user.credentials => Err(SecurityError::UserExists),
            true if stored.exists() => Ok(()),
            true => self.replace_user(user),
        }
    }

    fn replace_user(&mut self, user: &ScramUser) -> Result<(), SecurityError> {
        let stored = ScramUser::stored(self.image, &user.name);
        if stored.credentials == user.credentials {
            return Ok(());
        }
        if user.exists() {
            user.check()?;
        } else {
            self.remove_tokens_of(&[user.name.as_str()].into());
            let only_denied = true;
            self.keep_memberships(&user.name, only_denied);
        }
        if user.credentials.len() > stored.credentials.len() {
            check_capacity("credentials", self.image.scram.len() + self.records.len(), CREDENTIALS_MAX)?;
        }
        // The marker says that two credentials were set separately, where their salts alone would
        // pass for a pair (`scram`).
        let marker = marker_key(&user.name);
        let salts = match user.credentials.as_slice() {
            [first, second] if !user.is_pair => ambiguous_salts(first, second),
            _ => None,
        };
        if let Some(salts) = salts {
            self.records.push(StateTable::Bootstrap.put(marker, salts));
        } else if self.image.configs.table(StateTable::Bootstrap).get(&marker).is_some() {
            self.records.push(StateTable::Bootstrap.remove(marker));
        }
        self.records.extend(user.credentials.iter().cloned().map(MetadataRecord::UserScramCredential));
        for UserScramCredential { user: name, mechanism, .. } in stored.credentials {
            if user.credentials.iter().all(|kept| kept.mechanism != mechanism) {
                self.records.push(MetadataRecord::RemoveUserScramCredential { user: name, mechanism });
            }
        }
        Ok(())
    }
}
