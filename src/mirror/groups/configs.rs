//! Copies the configs that are set on the source's groups, such as those of a queue (share group).
//!
//! The mirror changes or removes only a config that it has set, which the metadata records as
//! `NAME:GROUP`. A different local value stays, and is reported.
//!
//! A queue can *hold* a topic: retention then waits for its unfinished records (see `holds`).

use super::holds;
use super::reading::{ENTRY_BYTES, GROUPS_PER_REQUEST, Groups, ReadBudget};
use super::snapshot::Snapshot;
use crate::coordinator::{MirrorRun, notice, problem};
use crate::error::{MirrorError, printable};
use crate::remote::Remote;
use rookery_api::MirrorFinding;
use rookery_base::memory::Pool;
use rookery_client::check;
use rookery_client::configs::{alter, describe, of_group};
use rookery_coordinator::group::mirrored::Selection;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest};
use rookery_raft::image::config_def::{definition, validate};
use rookery_raft::image::queue_topics::{CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS, QueueConfigs};
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry};
use rookery_raft::record::{ConfigResourceType, FeatureLevel};
use std::collections::{BTreeMap, BTreeSet};

/// The value of Kafka's `ConfigSource` for a config that is set on the group.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
const HOLD_NEEDS_UPGRADE: &str =
    "retention here does not wait for its unfinished records until you run `rookery cluster finalize-upgrade`";

type Configs = BTreeMap<String, String>;
/// `None` removes a config.
type Changes = BTreeMap<String, Option<String>>;

#[derive(Default)]
pub struct SourceConfigs {
    /// Normalized, for each group that could be described.
    pub by_group: BTreeMap<String, Configs>,
    /// For the same groups. The ids are those of the source's topics.
    pub queues: BTreeMap<String, QueueConfigs>,
    pub findings: Vec<MirrorFinding>,
}

pub fn failure(group: &str, error: &MirrorError) -> MirrorFinding {
    problem("group", group, format!("cannot copy its configs: {error}"))
}

/// Describes the groups in `ids`, and all others that may have configs.
pub async fn read(
    memory: &Pool,
    source: &Remote,
    selection: &Selection,
    groups: &Groups,
    mut ids: BTreeSet<String>,
) -> Result<SourceConfigs, MirrorError> {
    let mut found = SourceConfigs::default();
    if !selection.has_groups() {
        return Ok(found);
    }
    match list(source).await? {
        Some(listed) => ids.extend(listed),
        None => ids.extend(groups.groups.iter().filter(|(_, group)| group.is_modern).map(|(id, _)| id.clone())),
    }
    let ids: Vec<String> = ids.into_iter().filter(|id| selection.group(id)).collect();
    let budget = ReadBudget::new(memory);
    for ids in ids.chunks(GROUPS_PER_REQUEST) {
        let resources = ids.iter().flat_map(|id| describe(&of_group(id), None).resources).collect();
        for result in source.any(&DescribeConfigsRequest { resources, ..Default::default() }).await?.results {
            let Some(id) = ids.iter().find(|id| id.as_str() == result.resource_name.as_str()) else { continue };
            budget.charge(ENTRY_BYTES + id.len())?;
            if let Err(error) = check(result.error_code, result.error_message.as_ref()) {
                found.findings.push(finding_or_retry(id, error.into())?);
                continue;
            }
            let configs = found.by_group.entry(id.clone()).or_default();
            for config in result.configs.iter().filter(|config| config.config_source == DYNAMIC_GROUP_CONFIG) {
                let Some(value) = &config.value else { continue };
                budget.charge(ENTRY_BYTES + id.len() + config.name.len() + value.len())?;
                if let Some(known) = definition(ConfigResourceType::Group, &config.name) {
                    configs.insert(config.name.to_string(), known.normalize(value));
                } else {
                    let message = format!("the config {} is not supported", printable(&config.name));
                    found.findings.push(notice("group", id, message));
                }
            }
            found.queues.insert(id.clone(), QueueConfigs::new(|name| configs.get(name).map(String::as_str)));
            // These record what happened on the source. The copies of the topics have other ids.
            configs.retain(|name, _| ![CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS].contains(&name.as_str()));
        }
    }
    Ok(found)
}

/// The groups that have configs (KIP-1142); `None` before Kafka 4.1, or without the permission.
async fn list(source: &Remote) -> Result<Option<Vec<String>>, MirrorError> {
    if source.version::<ListConfigResourcesRequest>(None).await? < Some(1) {
        return Ok(None);
    }
    let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group as i8] };
    let response = source.any(&request).await?;
    let names = response.config_resources.iter().map(|resource| resource.resource_name.to_string());
    Ok((response.error_code == 0).then(|| names.collect()))
}

fn finding_or_retry(group: &str, error: MirrorError) -> Result<MirrorFinding, MirrorError> {
    if error.is_retriable() { Err(error) } else { Ok(failure(group, &error)) }
}

pub async fn copy(run: &MirrorRun, snapshot: &Snapshot) -> Result<Vec<MirrorFinding>, MirrorError> {
    let mut owned = owned_configs(run);
    let ids = owned.keys().cloned().collect();
    let configs = read(&run.ctx.group_memory, &run.source, &run.selection, &snapshot.groups, ids).await?;
    let mut holds = holds::changes(run, snapshot, &configs).await?;
    let SourceConfigs { by_group, mut findings, .. } = configs;
    let image = run.ctx.image();
    let mut claims = Vec::new();
    let mut changed = Vec::new();
    for (id, source) in &by_group {
        let owned = owned.remove(id).unwrap_or_default();
        let (mut changes, kept) = compare(source, image.configs.of(&of_group(id)).unwrap_or(&Configs::new()), &owned);
        findings.extend(remove_invalid(id, &mut changes));
        for name in kept {
            let message = format!("{name} has another value on this cluster; delete it here to copy the source's");
            findings.push(problem("group", id, message));
        }
        claims.extend(changes.keys().filter(|name| !owned.contains(*name)).map(|name| copied(id, name, true)));
        match holds.remove(id) {
            Some(value) if image.features.is_finalized(FeatureLevel::METADATA_9) => {
                changes.insert(MIRRORED_TOPICS.to_owned(), value);
            }
            Some(_) => findings.push(notice("group", id, HOLD_NEEDS_UPGRADE)),
            None => {}
        }
        if !changes.is_empty() {
            changed.push((id, changes));
        }
    }
    run.change_all(claims).await?;
    for changed in changed.chunks(GROUPS_PER_REQUEST) {
        let mut request = IncrementalAlterConfigsRequest::default();
        for (id, changes) in changed {
            let changes = changes.iter().map(|(name, value)| (SmolStr::new(name), value.as_ref().map(SmolStr::new)));
            request.resources.extend(alter(&of_group(id), changes, false).resources);
        }
        let mut releases = Vec::new();
        for result in run.local.any(&request).await?.responses {
            let id = result.resource_name.as_str();
            if let Err(error) = check(result.error_code, result.error_message.as_ref()) {
                findings.push(finding_or_retry(id, error.into())?);
            } else if let Some((_, changes)) = changed.iter().find(|(changed, _)| changed.as_str() == id) {
                let removed = changes.iter().filter(|(name, value)| value.is_none() && *name != MIRRORED_TOPICS);
                releases.extend(removed.map(|(name, _)| copied(id, name, false)));
            }
        }
        run.change_all(releases).await?;
    }
    Ok(findings)
}

/// The names of the configs that the mirror has set, by group.
fn owned_configs(run: &MirrorRun) -> BTreeMap<String, BTreeSet<String>> {
    let mut owned = BTreeMap::<String, BTreeSet<String>>::new();
    for entry in run.ctx.image().mirrors().copied(&run.name) {
        if let CopiedEntry::GroupConfig(key) = entry
            && let Some((name, id)) = key.split_once(':')
        {
            owned.entry(id.to_owned()).or_default().insert(name.to_owned());
        }
    }
    owned
}

/// The change that records, or forgets, that the mirror has set a config.
fn copied(group: &str, name: &str, exists: bool) -> CoordinatorChange {
    CoordinatorChange::Copied { entry: CopiedEntry::GroupConfig(format!("{name}:{group}")), exists }
}

/// The changes for one group, and the names of the local values that differ but stay.
fn compare(source: &Configs, local: &Configs, owned: &BTreeSet<String>) -> (Changes, Vec<String>) {
    let removed = owned.iter().filter(|name| !source.contains_key(*name));
    let mut changes: Changes = removed.map(|name| (name.clone(), None)).collect();
    let mut kept = Vec::new();
    for (name, value) in source.iter().filter(|(name, value)| local.get(*name) != Some(*value)) {
        if local.contains_key(name) && !owned.contains(name) {
            kept.push(name.clone());
        } else {
            changes.insert(name.clone(), Some(value.clone()));
        }
    }
    (changes, kept)
}

/// Removes and reports invalid values. A source of an earlier release can hold one, and it must not
/// block the others.
fn remove_invalid(group: &str, changes: &mut Changes) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    changes.retain(|name, value| {
        let Some(Err(why)) = value.as_ref().map(|value| validate(&of_group(group), name, value)) else { return true };
        findings.push(problem("group", group, format!("cannot copy a config: {}", printable(why))));
        false
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_value_is_reported_and_the_others_are_copied() {
        let source = [("share.auto.offset.reset", "oldest"), ("share.delivery.count.limit", "3")];
        let mut changes = Changes::from(source.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
        assert_eq!(remove_invalid("g", &mut changes).len(), 1);
        assert_eq!(changes.into_keys().collect::<Vec<_>>(), ["share.delivery.count.limit"]);
    }

    #[test]
    fn only_copied_configs_are_changed_or_removed() {
        let configs = |entries: &[(&str, &str)]| -> Configs {
            entries.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let source = configs(&[("changed", "2"), ("equal", "1"), ("foreign", "2"), ("new", "2")]);
        let local = configs(&[("changed", "1"), ("equal", "1"), ("foreign", "1"), ("local", "1"), ("removed", "1")]);
        let owned = BTreeSet::from(["changed", "equal", "removed"].map(String::from));
        let (changes, kept) = compare(&source, &local, &owned);
        let changes: Vec<_> = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        assert_eq!(changes, [("changed", Some("2")), ("new", Some("2")), ("removed", None)]);
        assert_eq!(kept, ["foreign"]);
    }
}
