//! Prepares configs, events and health for a support bundle: withholds every text that is not known
//! to be free of secrets and records.
//!
//! An error can quote whatever caused it: a line of a file, a bucket's response with a token, the
//! message of a mirror's source, or a record of `_schemas`. No pattern finds all of those, so a
//! text stays only if its kind is listed here. A new kind is withheld until it is listed.

use crate::{Caller, events};
use rookery_api::{ClusterHealth, EventView, HealthStatus, NodeFinding};
use rookery_base::config::shareable::is_shareable;
use rookery_base::findings::Code;
use rookery_base::stalls::Kind;
use rookery_raft::image::events::{ConfigValue, Event, EventDetail};
use rookery_raft::image::{MetadataImage, config_def};
use rookery_raft::record::AclOperation::DescribeConfigs;
use rookery_raft::record::ConfigResource;
use rookery_security::acl::Action;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Replaces a text, as in the event log.
pub const WITHHELD: &str = "(hidden)";

/// The health checks that write only Rookery's own words, numbers and names. Those that quote
/// any kind of finding are not listed; the file has the findings themselves.
const SHAREABLE_CHECKS: &[&str] = &[
    "brokers",
    "divergence",
    "internal topics",
    "memory",
    "min ISR",
    "partitions",
    "queue retention",
    "quorum size",
    "recovery",
    "replication",
    "retention",
    "slow disks",
    "transactions",
    "voters",
];
/// The health checks that quote an error only when they fail.
const SHAREABLE_WHEN_HEALTHY: &[&str] = &["balancer", "node", "queues", "stalls"];
/// Precedes the stall that the `partitions` check quotes for a reassignment.
const QUOTED_STALL: &str = " is stalled: ";

/// The findings (problems on one node that need an operator) whose causes quote no foreign text.
const SHAREABLE_FINDINGS: &[Code] = &[
    Code::AclsNotEnforced,
    Code::AllowEveryoneIneffective,
    Code::BatchesDamaged,
    Code::BatchesLost,
    Code::CatchUpStalled,
    Code::CertificateExpires,
    Code::ClientProducerChurn,
    Code::ClientUnbatched,
    Code::CompactionHeldBack,
    Code::FixedPasswordsRemain,
    Code::IndexDamaged,
    Code::LogsDamaged,
    Code::MetadataStalled,
    Code::PeerPortOpen,
    Code::PeerSecurityIncomplete,
    Code::PeerStalled,
    Code::ReplicaDiverged,
    Code::RetentionHeld,
    Code::RetentionHoldOverridden,
    Code::SortingBehind,
    Code::SortingStopped,
    Code::StateNearLimit,
    Code::VotersOutdated,
];
/// The findings whose only foreign text is a response of the tiered storage bucket.
const SHAREABLE_WITHOUT_BUCKET: &[Code] = &[Code::ReplicationStalled, Code::StorageStalled];

/// Filters the response of `/admin/v1/health`. Statuses, codes and remedies all stay.
pub fn health(caller: &Caller, response: Value) -> Result<Value, String> {
    let mut health: ClusterHealth = serde_json::from_value(response).map_err(|_| "unexpected response")?;
    for check in &mut health.checks {
        let name = check.name.as_str();
        let is_healthy = check.status == HealthStatus::Healthy;
        if SHAREABLE_CHECKS.contains(&name) || (is_healthy && SHAREABLE_WHEN_HEALTHY.contains(&name)) {
            withhold_after(&mut check.found, QUOTED_STALL);
        } else {
            check.found = WITHHELD.to_owned();
        }
    }
    let has_bucket = caller.tiering().is_ok() || caller.image().bucket_claim().is_some();
    health.findings.iter_mut().for_each(|finding| filter_finding(finding, has_bucket));
    Ok(json!(health))
}

fn filter_finding(finding: &mut NodeFinding, has_bucket: bool) {
    let is_among = |codes: &[Code]| codes.iter().any(|code| code.entry().name == finding.code);
    if is_among(SHAREABLE_FINDINGS) || (!has_bucket && is_among(SHAREABLE_WITHOUT_BUCKET)) {
        return;
    }
    // A stall (work that keeps failing) reads "node 1 has failed to ACTION for TIME: ERROR".
    let is_stall = is_among(&Kind::ALL.map(Kind::code));
    if !(is_stall && withhold_after(&mut finding.cause, ": ")) {
        finding.cause = WITHHELD.to_owned();
        // It can be the user name of a failed login, where people type passwords by mistake.
        finding.subject = None;
        (finding.client_id, finding.group, finding.topic) = (None, None, None);
    }
}

/// Returns whether `text` has the separator.
fn withhold_after(text: &mut String, separator: &str) -> bool {
    let Some(at) = text.find(separator) else { return false };
    text.replace_range(at + separator.len().., WITHHELD);
    true
}

/// The whole event log, oldest first.
pub fn events(caller: &Caller, image: &MetadataImage) -> Vec<EventView> {
    let view = |number, mut event: Event| {
        if let EventDetail::ConfigsChanged(changes) = &mut event.what {
            for change in &mut changes.listed {
                // The values of a mirror's change are the names of its states.
                let is_mirror_state = change.mirror().is_some();
                let is_visible = may_describe(caller, &change.resource);
                for value in [&mut change.before, &mut change.after] {
                    if let ConfigValue::Set(text) = value
                        && !(is_visible
                            && (is_mirror_state || is_shareable_config(&change.resource, &change.name, text)))
                    {
                        *value = ConfigValue::Hidden;
                    }
                }
            }
        }
        events::view(number, &event)
    };
    image.events.iter().map(|(number, event)| view(number, Event::clone(event))).collect()
}

/// The configs in the metadata, by resource, such as `topic orders`. Leaves out the resources whose
/// configs the caller may not describe.
pub fn configs<'a>(caller: &Caller, image: &'a MetadataImage) -> BTreeMap<String, BTreeMap<&'a str, &'a str>> {
    let mut resources = BTreeMap::new();
    for (resource, configs) in image.configs.iter().filter(|(resource, _)| may_describe(caller, resource)) {
        let shown = configs.iter().map(|(name, value)| {
            (name.as_str(), if is_shareable_config(&resource, name, value) { value.as_str() } else { WITHHELD })
        });
        resources.insert(events::resource(&resource), shown.collect());
    }
    resources
}

fn may_describe(caller: &Caller, resource: &ConfigResource) -> bool {
    caller.may(Action::configs(DescribeConfigs, Some(resource.kind), &resource.name))
}

fn is_shareable_config(resource: &ConfigResource, name: &str, value: &str) -> bool {
    config_def::definition(resource.kind, name).is_some_and(|definition| is_shareable(definition, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_stays_only_as_far_as_its_code_is_listed() {
        for (code, has_bucket, shown) in [
            ("peer_stalled", true, "failed to work: error"),
            ("storage_stalled", false, "failed to work: error"),
            ("storage_stalled", true, "failed to work: (hidden)"),
            ("apply_failed", false, "(hidden)"),
            ("of_a_newer_release", false, "(hidden)"),
        ] {
            let finding = json!({
                "node_id": 1, "code": code, "severity": "", "cause": "failed to work: error", "remedy": ""
            });
            let mut finding: NodeFinding = serde_json::from_value(finding).unwrap();
            filter_finding(&mut finding, has_bucket);
            assert_eq!(finding.cause, shown, "{code}");
        }
    }
}
