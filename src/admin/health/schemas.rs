//! Reports a schema registry that is nearly full, or cannot use all of `_schemas`.
//!
//! Every node has the same state, so this one's suffices. The `stalls` check covers the readers of
//! other nodes.

use super::{HealthCheck, HealthStatus};
use rookery_api::{RegistryOwnership, RegistryStatus};
use rookery_base::text::escape;

const NAME: &str = "schemas";

/// Checks the registry's status. `None` if the registry is not in use.
pub fn check(status: &RegistryStatus) -> Option<HealthCheck> {
    let quote = |text: &Option<String>| escape(text.as_deref().unwrap_or_default()).to_string();
    if status.error.is_some() {
        let found = format!("this node cannot read _schemas: {}", quote(&status.error));
        return Some(HealthCheck::new(NAME, HealthStatus::Degraded, found).with_topics(&["_schemas"]));
    }
    if status.ownership == RegistryOwnership::Unused || !status.loaded {
        return None;
    }
    let RegistryStatus { subjects, schemas, bytes, bytes_max, skipped_records, id_conflicts, .. } = *status;
    let mut found = vec![format!("subjects: {subjects}, schemas: {schemas}")];
    let mut repairs = Vec::new();
    if bytes > bytes_max / 5 * 4 {
        let largest = quote(&status.largest_subject);
        found.push(format!("they take {bytes} of {bytes_max} bytes, and the largest subject is {largest}"));
        repairs.push("delete unused versions permanently, or raise schema.registry.max.bytes");
    }
    if id_conflicts > 0 {
        found.push(format!("ids with a second schema: {id_conflicts} (last: {})", quote(&status.last_id_conflict)));
        repairs.push("check the records that use these ids, and let only one registry write _schemas");
    }
    // Other registries write records of their own, and there is nothing to repair.
    if skipped_records > 0 {
        found.push(format!("skipped records: {skipped_records} (last: {})", quote(&status.last_skipped)));
    }
    Some(match repairs.is_empty() {
        true => HealthCheck::new(NAME, HealthStatus::Healthy, found.join("; ")),
        false => HealthCheck::new(NAME, HealthStatus::AtRisk, found.join("; ")).with_repair(repairs.join("; ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use HealthStatus::{AtRisk, Degraded, Healthy};

    #[test]
    fn each_finding_has_its_status() {
        assert!(check(&RegistryStatus::default()).is_none());
        let ownership = RegistryOwnership::Owned;
        let used = || RegistryStatus { ownership, loaded: true, bytes: 80, bytes_max: 100, ..Default::default() };
        for (status, expected, part) in [
            (RegistryStatus { skipped_records: 2, ..used() }, Healthy, "skipped records: 2"),
            (RegistryStatus { bytes: 81, ..used() }, AtRisk, "81 of 100"),
            (RegistryStatus { id_conflicts: 1, ..used() }, AtRisk, "second schema: 1"),
            (RegistryStatus { error: Some("no leader".to_owned()), loaded: false, ..used() }, Degraded, "no leader"),
        ] {
            let check = check(&status).unwrap();
            assert!(check.status == expected && check.found.contains(part), "{check:?}");
        }
    }
}
