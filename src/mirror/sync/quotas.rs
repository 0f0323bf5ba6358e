//! Copies the client quotas of a mirror's source. One that an operator set here keeps its value.

use super::followed_spec;
use crate::coordinator::{MirrorRun, Origin, notice, problem};
use crate::error::MirrorError;
use crate::remote::Remote;
use rookery_api::MirrorFinding;
use rookery_client::check;
use rookery_client::quotas::{self, Entity};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use rookery_raft::controller::security_control::NAME_BYTES_MAX;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const QUOTAS_PER_REQUEST: usize = 200;

/// An entity and a quota name. Its JSON is the key of the [`CopiedEntry`].
type QuotaKey = (Entity, String);
pub type Quotas = BTreeMap<QuotaKey, f64>;
/// `None` removes the quota.
type QuotaChange = (QuotaKey, Option<f64>);

/// The source's quotas. `None` if it is older than Kafka 2.6, which added the API.
pub async fn read(source: &Remote) -> Result<Option<Quotas>, MirrorError> {
    if source.version::<DescribeClientQuotasRequest>(None).await?.is_none() {
        return Ok(None);
    }
    let response = source.any(&quotas::describe_all()).await?;
    if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        let message = "CLUSTER_AUTHORIZATION_FAILED: allow the mirror's user DescribeConfigs on the source cluster";
        return Err(MirrorError::Invalid(message.to_owned()));
    }
    let mut found = Quotas::new();
    for (mut entity, limits) in quotas::described(response)? {
        if let Some(Some(name)) = entity.get_mut("ip")
            && let Ok(address) = name.parse::<IpAddr>()
        {
            *name = address.to_canonical().to_string();
        }
        found.extend(limits.into_iter().map(|(name, limit)| ((entity.clone(), name), limit)));
    }
    Ok(Some(found))
}

pub fn no_source_api() -> MirrorFinding {
    notice("quota", "*", "a source before Kafka 2.6 cannot list its quotas; set them here")
}

/// Copies the quotas if the mirror follows them, and stores errors and notices for its status.
pub async fn sync(run: &MirrorRun) {
    let findings = copy(run).await.unwrap_or_else(|error| {
        let finding = notice("quota", "*", format!("cannot copy the quotas: {error}"));
        vec![MirrorFinding { is_error: !error.is_retriable() && run.needs_source(), ..finding }]
    });
    run.observations.lock().set_findings(Origin::Quotas, findings);
}

/// The quotas that a new mirror would not copy.
pub async fn plan(local: &Remote, image: &MetadataImage, source: &Quotas) -> Result<Vec<MirrorFinding>, MirrorError> {
    let (changes, mut findings) = decide(source, &stored(image), &BTreeSet::new());
    for batch in batches(changes) {
        let validate_only = true;
        alter(local, batch, validate_only, &mut findings).await?;
    }
    Ok(findings)
}

pub async fn differences(run: &MirrorRun) -> Result<Vec<MirrorFinding>, MirrorError> {
    let Some(source) = read(&run.source).await? else { return Ok(Vec::new()) };
    let local = stored(&run.ctx.image());
    let owned = owned(run);
    let text = |limit: Option<&f64>| limit.map_or_else(|| "not set".to_owned(), f64::to_string);
    let keys: BTreeSet<&QuotaKey> = source.keys().chain(&owned).collect();
    let found = keys.into_iter().filter(|key| source.get(*key) != local.get(*key)).map(|key| {
        let message = format!("is {} on the source, {} here", text(source.get(key)), text(local.get(key)));
        problem("quota", describe(key), message)
    });
    Ok(found.collect())
}

async fn copy(run: &MirrorRun) -> Result<Vec<MirrorFinding>, MirrorError> {
    if !followed_spec(run).is_some_and(|spec| spec.quotas) {
        return Ok(Vec::new());
    }
    let Some(source) = read(&run.source).await? else { return Ok(vec![no_source_api()]) };
    let (changes, mut findings) = decide(&source, &stored(&run.ctx.image()), &owned(run));
    for batch in batches(changes) {
        // Validates first. A quota is recorded as the mirror's before it is set, and until it is
        // removed, so that an interruption leaves none without an owner.
        let valid = alter(&run.local, batch, true, &mut findings).await?;
        if followed_spec(run).is_none() {
            break;
        }
        run.change_all(ownership(&valid, true)).await?;
        let applied = alter(&run.local, valid, false, &mut findings).await?;
        run.change_all(ownership(&applied, false)).await?;
    }
    Ok(findings)
}

/// Splits the changes into requests, each for one quota name: a request may name an entity only
/// once.
fn batches(mut changes: Vec<QuotaChange>) -> Vec<Vec<QuotaChange>> {
    changes.sort_by(|((_, a), _), ((_, b), _)| a.cmp(b));
    let by_name = changes.chunk_by(|((_, a), _), ((_, b), _)| a == b);
    by_name.flat_map(|same| same.chunks(QUOTAS_PER_REQUEST)).map(<[_]>::to_vec).collect()
}

/// Applies or only validates the changes. Returns the accepted ones, and reports the others.
async fn alter(
    local: &Remote,
    batch: Vec<QuotaChange>,
    validate_only: bool,
    findings: &mut Vec<MirrorFinding>,
) -> Result<Vec<QuotaChange>, MirrorError> {
    let mut entries = Vec::new();
    for ((entity, name), limit) in &batch {
        entries.extend(quotas::alter(entity, &[(name.clone(), *limit)].into(), validate_only).entries);
    }
    let response = local.any(&AlterClientQuotasRequest { entries, validate_only }).await?;
    let mut accepted = Vec::new();
    for ((key, limit), result) in batch.into_iter().zip(response.entries) {
        match check(result.error_code, result.error_message.as_ref()) {
            Ok(()) => accepted.push((key, limit)),
            Err(error) => findings.push(problem("quota", describe(&key), format!("is not copied: {error}"))),
        }
    }
    Ok(accepted)
}

/// The records for the quotas that are set (`exists`), or for those that are removed.
fn ownership(changes: &[QuotaChange], exists: bool) -> Vec<CoordinatorChange> {
    let matching = changes.iter().filter(|(_, limit)| limit.is_some() == exists);
    let keys = matching.map(|(key, _)| serde_json::to_string(key).expect("a quota key has only strings"));
    keys.map(|key| CoordinatorChange::Copied { entry: CopiedEntry::Quota(key), exists }).collect()
}

fn owned(run: &MirrorRun) -> BTreeSet<QuotaKey> {
    let image = run.ctx.image();
    let keys = image.mirrors().copied(&run.name).filter_map(|entry| match entry {
        CopiedEntry::Quota(key) => serde_json::from_str::<QuotaKey>(key).ok(),
        _ => None,
    });
    keys.collect()
}

fn stored(image: &MetadataImage) -> Quotas {
    let mut found = Quotas::new();
    for (parts, limits) in image.quotas.iter() {
        let entity: Entity = parts.iter().map(|part| (part.kind.clone(), part.name.clone())).collect();
        found.extend(limits.iter().map(|(name, limit)| ((entity.clone(), name.clone()), *limit)));
    }
    found
}

fn decide(source: &Quotas, local: &Quotas, owned: &BTreeSet<QuotaKey>) -> (Vec<QuotaChange>, Vec<MirrorFinding>) {
    let removed = owned.iter().filter(|key| !source.contains_key(*key));
    let mut changes: Vec<QuotaChange> = removed.map(|key| (key.clone(), None)).collect();
    let mut findings = Vec::new();
    for (key, limit) in source {
        match local.get(key) {
            Some(here) if here == limit => {}
            Some(here) if !owned.contains(key) => {
                findings.push(notice("quota", describe(key), format!("keeps its local value {here}, not {limit}")));
            }
            _ if describe(key).len() > NAME_BYTES_MAX => {
                findings.push(problem("quota", describe(key), "is not copied: its names are too long"));
            }
            _ => changes.push((key.clone(), Some(*limit))),
        }
    }
    (changes, findings)
}

fn describe(key: &QuotaKey) -> String {
    let (entity, quota) = key;
    let parts = entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
    format!("{quota} of {}", parts.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(user: &str) -> QuotaKey {
        ([("user".to_owned(), Some(user.to_owned()))].into(), "producer_byte_rate".to_owned())
    }

    #[test]
    fn only_copied_quotas_are_changed_or_removed() {
        let source = ["changed", "clash", "new"].map(|user| (key(user), 2.0)).into();
        let local = ["changed", "clash", "local", "removed"].map(|user| (key(user), 1.0)).into();
        let (changes, findings) = decide(&source, &local, &["changed", "removed"].map(key).into());
        assert_eq!(changes, [(key("removed"), None), (key("changed"), Some(2.0)), (key("new"), Some(2.0))]);
        assert_eq!(findings[0].subject, "producer_byte_rate of user=clash");
    }
}
