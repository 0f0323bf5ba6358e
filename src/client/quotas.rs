//! The requests that list and change client quotas (KIP-546).

use super::{ClientError, check};
use rookery_protocol::messages::alter_client_quotas::{EntityData, OpData, RequestEntryData};
use rookery_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use std::collections::BTreeMap;

/// Names by entity type (`user`, `client-id` or `ip`). `None` is the default of that type.
pub type Entity = BTreeMap<String, Option<String>>;
/// Limits by quota name, such as `producer_byte_rate`.
pub type Limits = BTreeMap<String, f64>;

pub fn describe_all() -> DescribeClientQuotasRequest {
    DescribeClientQuotasRequest { components: Vec::new(), strict: false }
}

pub fn described(response: DescribeClientQuotasResponse) -> Result<BTreeMap<Entity, Limits>, ClientError> {
    check(response.error_code, response.error_message.as_ref())?;
    let entries = response.entries.into_iter().flatten().map(|entry| {
        let entity = entry.entity.into_iter().map(|part| (part.entity_type.into(), part.entity_name.map(Into::into)));
        (entity.collect(), entry.values.into_iter().map(|quota| (quota.key.into(), quota.value)).collect())
    });
    Ok(entries.collect())
}

/// Builds a request that changes an entity's quotas. A limit of `None` removes the quota.
pub fn alter(
    entity: &Entity,
    changes: &BTreeMap<String, Option<f64>>,
    validate_only: bool,
) -> AlterClientQuotasRequest {
    let entity = entity
        .iter()
        .map(|(kind, name)| EntityData { entity_type: kind.into(), entity_name: name.as_ref().map(Into::into) });
    let ops = changes.iter().map(|(key, limit)| OpData {
        key: key.into(),
        value: limit.unwrap_or_default(),
        remove: limit.is_none(),
    });
    AlterClientQuotasRequest {
        entries: vec![RequestEntryData { entity: entity.collect(), ops: ops.collect() }],
        validate_only,
    }
}

pub fn altered(response: &AlterClientQuotasResponse) -> Result<(), ClientError> {
    let entry = response.entries.first().ok_or_else(|| ClientError::omitted("the quota"))?;
    check(entry.error_code, entry.error_message.as_ref())
}
