//! Client quotas and SCRAM credentials.

use super::Logouts;
use crate::record::{QuotaEntity, ScramMechanism, UserScramCredential};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Client quotas by entity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotasImage {
    pub(crate) entities: RedBlackTreeMapSync<Vec<QuotaEntity>, Arc<BTreeMap<String, f64>>>,
}

impl ClientQuotasImage {
    /// The quotas set on exactly this entity.
    pub fn of(&self, entity: &[QuotaEntity]) -> Option<&BTreeMap<String, f64>> {
        self.entities.get(entity).map(Arc::as_ref)
    }
    /// The number of entities with quotas.
    pub fn len(&self) -> usize {
        self.entities.size()
    }
    /// Whether there are no entities with quotas.
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }
    /// Compares in constant time. `true` proves that the images are equal; `false` proves nothing.
    pub fn is_same(&self, other: &Self) -> bool {
        self.entities.ptr_eq(&other.entities)
    }
    /// All entities with quotas.
    pub fn iter(&self) -> impl Iterator<Item = (&[QuotaEntity], &BTreeMap<String, f64>)> {
        self.iter_from(Vec::new())
    }
    /// The entities in their order, from `first` on.
    pub fn iter_from(&self, first: Vec<QuotaEntity>) -> impl Iterator<Item = (&[QuotaEntity], &BTreeMap<String, f64>)> {
        let entities = self.entities.range::<Vec<QuotaEntity>, _>(first..);
        entities.map(|(entity, quotas)| (entity.as_slice(), quotas.as_ref()))
    }
}

/// SCRAM credentials by user and mechanism.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramImage {
    pub(crate) credentials: RedBlackTreeMapSync<(String, ScramMechanism), Arc<UserScramCredential>>,
    pub(crate) logouts: Logouts,
}

impl ScramImage {
    /// The ended HTTP sessions of all users, with or without a credential.
    pub fn logouts(&self) -> &Logouts {
        &self.logouts
    }
    /// A user's credential.
    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&Arc<UserScramCredential>> {
        self.credentials.get(&(user.to_owned(), mechanism))
    }
    /// The number of credentials.
    pub fn len(&self) -> usize {
        self.credentials.size()
    }
    /// Whether there are no credentials.
    pub fn is_empty(&self) -> bool {
        self.credentials.is_empty()
    }
    /// Compares in constant time. `true` proves that the credentials are equal.
    pub fn is_same(&self, other: &Self) -> bool {
        self.credentials.ptr_eq(&other.credentials)
    }
    /// All credentials, by user.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<UserScramCredential>> {
        self.credentials.values()
    }
    /// The credentials by user, from those of `user` on.
    pub fn iter_from(&self, user: &str) -> impl Iterator<Item = &Arc<UserScramCredential>> {
        let first = (user.to_owned(), ScramMechanism::Sha256);
        self.credentials.range::<(String, ScramMechanism), _>(first..).map(|(_, credential)| credential)
    }
}
