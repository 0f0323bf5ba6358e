//! Sets and removes client quotas (KIP-546).

use super::{SecurityControl, SecurityError, check_capacity, check_length};
use crate::record::{MetadataRecord, QuotaEntity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The [`QuotaEntity::kind`] of a user name.
pub const ENTITY_USER: &str = "user";
/// The [`QuotaEntity::kind`] of a client id.
pub const ENTITY_CLIENT_ID: &str = "client-id";
/// The [`QuotaEntity::kind`] of a client address. Its name is stored in canonical form.
pub const ENTITY_IP: &str = "ip";

const ENTITIES_MAX: usize = 100_000;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch and ShareFetch responses per second.
    Fetch,
    /// Request handling time, in percent of one thread.
    Request,
    /// Partitions created or deleted per second (KIP-599).
    Mutation,
    /// New connections of one address per second (KIP-612).
    Connection,
}

impl QuotaKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 5] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    /// Kafka's name of the quota.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// Whether an entity of this [`QuotaEntity::kind`] can have the quota.
    pub fn applies_to(self, entity_kind: &str) -> bool {
        (self == Self::Connection) == (entity_kind == ENTITY_IP)
    }

    /// The largest value, if the quota is a whole number.
    fn integer_max(self) -> Option<i64> {
        match self {
            Self::Produce | Self::Fetch => Some(i64::MAX),
            Self::Connection => Some(i32::MAX.into()),
            Self::Request | Self::Mutation => None,
        }
    }
}

/// The changes to one entity's quotas. All of them apply, or none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuotaChange {
    /// A user, a client id, both, or an address.
    pub entity: Vec<QuotaEntity>,
    /// Quota names with their new values. `None` removes the quota.
    pub values: Vec<(String, Option<f64>)>,
}

impl SecurityControl<'_> {
    pub(super) fn alter_quotas(&mut self, changes: &[QuotaChange]) -> Vec<Result<(), SecurityError>> {
        let entities: Vec<_> = changes.iter().map(|change| normalize(&change.entity)).collect();
        let mut seen = BTreeSet::new();
        let repeated: BTreeSet<_> = entities.iter().flatten().filter(|entity| !seen.insert(*entity)).collect();
        let mut count = self.image.quotas.len();
        let results = changes.iter().zip(&entities).map(|(change, entity)| {
            let entity = entity.as_ref().map_err(SecurityError::clone)?;
            if repeated.contains(entity) {
                return Err(SecurityError::invalid("the request names this entity more than once"));
            }
            check_values(entity, &change.values)?;
            let stored = self.image.quotas.of(entity);
            if stored.is_none() && change.values.iter().any(|(_, value)| value.is_some()) {
                check_capacity("entities with quotas", count, ENTITIES_MAX)?;
                count += 1;
            }
            for (key, value) in change.values.iter().cloned() {
                if stored.and_then(|stored| stored.get(&key)).copied() != value {
                    self.records.push(MetadataRecord::ClientQuota { entity: entity.clone(), key, value });
                }
            }
            Ok(())
        });
        results.collect()
    }
}

/// Validates an entity and returns the form in which it is stored.
fn normalize(entity: &[QuotaEntity]) -> Result<Vec<QuotaEntity>, SecurityError> {
    let mut entity = entity.to_vec();
    entity.sort();
    let kinds: Vec<&str> = entity.iter().map(|part| part.kind.as_str()).collect();
    if !matches!(kinds[..], [ENTITY_USER | ENTITY_CLIENT_ID | ENTITY_IP] | [ENTITY_CLIENT_ID, ENTITY_USER]) {
        return Err(SecurityError::invalid("a quota entity must be a user, a client-id, one of each, or an ip"));
    }
    for QuotaEntity { kind, name } in &mut entity {
        let Some(name) = name else { continue };
        if name.is_empty() {
            return Err(SecurityError::invalid(format!("the {kind} must not be empty")));
        }
        check_length(kind, name)?;
        if kind == ENTITY_IP {
            let address: IpAddr =
                name.parse().map_err(|_| SecurityError::invalid("the ip must be an IPv4 or IPv6 address"))?;
            *name = address.to_canonical().to_string();
        }
    }
    Ok(entity)
}

fn check_values(entity: &[QuotaEntity], values: &[(String, Option<f64>)]) -> Result<(), SecurityError> {
    let kinds = QuotaKind::ALL.into_iter().filter(|kind| entity.iter().all(|part| kind.applies_to(&part.kind)));
    let mut seen = BTreeSet::new();
    for (key, value) in values {
        if !seen.insert(key) {
            return Err(SecurityError::invalid("the request names a quota of this entity more than once"));
        }
        let Some(value) = *value else { continue };
        let Some(kind) = kinds.clone().find(|kind| kind.key() == key) else {
            let known: Vec<&str> = kinds.map(QuotaKind::key).collect();
            return Err(SecurityError::invalid(format!("unknown quota; this entity accepts {}", known.join(", "))));
        };
        if !value.is_finite() || value <= 0.0 {
            return Err(SecurityError::invalid(format!("{key} must be a finite number greater than 0")));
        }
        if let Some(max) = kind.integer_max()
            && (value < 1.0 || value > max as f64 || value.fract() > 1e-6)
        {
            return Err(SecurityError::invalid(format!("{key} must be a whole number from 1 to {max}")));
        }
    }
    Ok(())
}
