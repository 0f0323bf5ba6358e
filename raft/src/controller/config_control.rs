//! Validates and writes changes of dynamic configs, so readers of the image can trust their values.

use super::cluster_control::ClusterControl;
use super::internal_growth::SUSPENDED;
use super::partition_control::PartitionControl;
use super::schemas_control::check_pinned_configs;
use super::tiering_control::TieringRules;
use super::{
    AlterConfigsRequest, Batch, ConfigChange, ConfigOp, ControllerError, ControllerResponse,
    IncrementalAlterConfigsRequest,
};
use crate::controller::topic_rules;
use crate::ids::NodeId;
use crate::image::mirrors::READ_ONLY;
use crate::image::queue_topics::{CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS};
use crate::image::schema_configs::{FORMAT_VALIDATION, VALIDATION_CONFIGS};
use crate::image::tiering_configs::REMOTE_STORAGE_ENABLE;
use crate::image::{MetadataImage, config_def, retention_hold};
use crate::record::{Cause, ConfigResource, ConfigResourceType, DeadLetterOwner, FeatureLevel, MetadataRecord};
use std::collections::{BTreeMap, BTreeSet};

const NAME_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 64 << 10;
const MAX_WAITING: &str = "rookery.share.max.waiting.records";
/// The largest value of [`MAX_WAITING`] before `metadata.version` 7.
const UNPACKED_WAITING_MAX: i64 = 1_000_000;

pub(super) struct ConfigControl<'c> {
    pub(super) cluster: &'c ClusterControl,
    /// The sender of the request, if ACLs apply to it.
    pub(super) client: Option<&'c DeadLetterOwner>,
}

impl ConfigControl<'_> {
    /// Applies each resource's changes atomically, and independently of the other resources.
    pub(super) fn incremental_alter(
        &self,
        batch: &mut Batch,
        request: &IncrementalAlterConfigsRequest,
    ) -> ControllerResponse {
        let alter = |(resource, changes): &(ConfigResource, Vec<ConfigChange>)| {
            check_resource(batch.image(), resource)?;
            let mut desired = batch.image().configs.of(resource).cloned().unwrap_or_default();
            let mut seen = BTreeSet::new();
            for change in changes {
                if !seen.insert(change.name.as_str()) {
                    let why = format!("Error due to duplicate config keys: {}", change.name);
                    return Err(ControllerError::InvalidRequest(why));
                }
                apply_change(batch.image(), resource, &mut desired, change)?;
            }
            self.change(batch, Cause::ConfigsRequested, resource, desired, &seen, request.validate_only)
        };
        ControllerResponse::AlterConfigs(request.resources.iter().map(alter).collect())
    }

    pub(super) fn replace(&self, batch: &mut Batch, request: &AlterConfigsRequest) -> ControllerResponse {
        let alter = |(resource, desired): &(ConfigResource, BTreeMap<String, String>)| {
            check_resource(batch.image(), resource)?;
            let normalized =
                |(name, value): (&String, &String)| (name.clone(), config_def::normalize(resource.kind, name, value));
            // Clients of this API send back the values that they do not change, if they know them.
            let mut configs = batch.image().configs.of(resource).cloned().unwrap_or_default();
            configs.retain(|name, _| is_protection(name));
            configs.extend(desired.iter().map(normalized));
            self.change(batch, Cause::ConfigsRequested, resource, configs, &BTreeSet::new(), request.validate_only)
        };
        ControllerResponse::AlterConfigs(request.resources.iter().map(alter).collect())
    }

    /// Sets configs of an existing topic, and removes those without a value.
    pub(super) fn alter_topic(
        &self,
        batch: &mut Batch,
        cause: Cause,
        topic: &str,
        configs: BTreeMap<String, Option<String>>,
    ) -> Result<(), ControllerError> {
        let resource = ConfigResource::topic(topic);
        let mut desired = batch.image().configs.of(&resource).cloned().unwrap_or_default();
        for (name, value) in configs {
            let change = ConfigChange { name, op: value.map_or(ConfigOp::Delete, ConfigOp::Set) };
            apply_change(batch.image(), &resource, &mut desired, &change)?;
        }
        let validate_only = false;
        self.change(batch, cause, &resource, desired, &BTreeSet::new(), validate_only)
    }

    /// Validates the resource's complete new configs, and writes the difference. `named` are the
    /// configs that the request names, even with an unchanged value.
    fn change(
        &self,
        batch: &mut Batch,
        cause: Cause,
        resource: &ConfigResource,
        mut desired: BTreeMap<String, String>,
        named: &BTreeSet<&str>,
        validate_only: bool,
    ) -> Result<(), ControllerError> {
        let present = &batch.image().configs.of(resource).cloned().unwrap_or_default();
        let mut records = match *resource == ConfigResource::cluster() {
            true => self.cluster.complete_defaults(batch.image(), &mut desired, named)?,
            false => Vec::new(),
        };
        let desired = &desired;
        let mut set = |name: &String, value: Option<&String>| {
            records.push(MetadataRecord::Config {
                resource: resource.clone(),
                name: name.clone(),
                value: value.cloned(),
            });
        };
        for (name, value) in desired.iter().filter(|(name, value)| present.get(*name) != Some(value)) {
            if name.len() > NAME_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
                return Err(ControllerError::InvalidConfig("a config name or value is too long".into()));
            }
            config_def::validate(resource, name, value)?;
            check_finalized(batch.image(), name, value)?;
            set(name, Some(value));
        }
        // `SUSPENDED` is the controller's own note on a topic (`internal_growth`). Clients cannot
        // see it, so their requests never remove it.
        for name in present.keys().filter(|name| !desired.contains_key(*name) && *name != SUSPENDED) {
            set(name, None);
        }
        check_pinned_configs(batch.image(), resource, desired)?;
        TieringRules::new(batch.image(), self.cluster, resource).check_change(present, desired)?;
        config_def::validate_together(|name| desired.get(name).cloned())?;
        let image = batch.image();
        match resource.kind {
            ConfigResourceType::Topic => topic_rules::check_topic_configs(image, &resource.name, present, desired)?,
            ConfigResourceType::Broker => topic_rules::check_broker_configs(image, &*batch.preview(&records)?)?,
            ConfigResourceType::Group | ConfigResourceType::ClientMetrics => {}
        }
        if validate_only {
            return Ok(());
        }
        let names_dead_letter_topic = named.contains(DeadLetterOwner::TOPIC_CONFIG);
        let owner = self.new_owner(batch.image(), resource, present, desired, names_dead_letter_topic);
        if records.is_empty() {
            return owner.map_or(Ok(()), |owner| batch.push_without_event(owner));
        }
        let before = batch.image().clone();
        let after = batch.preview(&records)?;
        // The ELRs change in the same entry, because leaders use the new config from its offset on.
        records.extend(PartitionControl { cluster: self.cluster }.follow_configs(&before, &after, resource));
        batch.push(cause, records)?;
        if let Some(owner) = owner {
            batch.attach(vec![owner])?;
        }
        tracing::info!(kind = ?resource.kind, name = %resource.name, "configs changed");
        Ok(())
    }

    /// The record that changes the owner of a share group's dead letters, if it changes. The
    /// *owner* is the client that set the dead-letter topic. If another principal turns copying on,
    /// neither has approved both configs, so the owner is suspended.
    fn new_owner(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        present: &BTreeMap<String, String>,
        desired: &BTreeMap<String, String>,
        names_topic: bool,
    ) -> Option<MetadataRecord> {
        let copies = |configs: &BTreeMap<String, String>| {
            configs.get(DeadLetterOwner::COPY_CONFIG).is_none_or(|value| value.trim() == "true")
        };
        let topic = desired.get(DeadLetterOwner::TOPIC_CONFIG);
        let sets_topic = names_topic || topic != present.get(DeadLetterOwner::TOPIC_CONFIG);
        let current = image.cluster.dead_letter_owner(&resource.name);
        let is_owner = self.client.zip(current).is_some_and(|(client, owner)| client.principal == owner.principal);
        let suspends = copies(desired) && !copies(present) && !is_owner;
        let owner = match sets_topic {
            true => self.client.filter(|_| topic.is_some_and(|topic| !topic.trim().is_empty())).cloned(),
            false => current.map(DeadLetterOwner::suspended),
        };
        (resource.kind == ConfigResourceType::Group && (sets_topic || suspends) && current != owner.as_ref())
            .then(|| MetadataRecord::DeadLetterOwner { group: resource.name.clone(), owner })
    }
}

/// Whether this is one of Rookery's own configs that guard against data loss. AlterConfigs keeps
/// these if the request omits them.
fn is_protection(name: &str) -> bool {
    [topic_rules::DELETION_PROTECTION, READ_ONLY, CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS].contains(&name)
        || name.starts_with(topic_rules::PREFIX)
        || name.starts_with(retention_hold::PREFIX)
}

/// Refuses a config or a value that a node of an earlier release would not know.
pub(super) fn check_finalized(image: &MetadataImage, name: &str, value: &str) -> Result<(), ControllerError> {
    // Each prefix of a config name, with the level that introduced it.
    let gates = [
        ("rookery.share.", FeatureLevel::METADATA_4),
        (config_def::BALANCER_PREFIX, FeatureLevel::METADATA_5),
        (config_def::SAVED_TAIL_RETENTION, FeatureLevel::METADATA_7),
        (config_def::SLOW_DISK_THRESHOLD, FeatureLevel::METADATA_7),
        (READ_ONLY, FeatureLevel::METADATA_7),
        (config_def::APPLY_CREATED, FeatureLevel::METADATA_8),
        (FORMAT_VALIDATION, FeatureLevel::METADATA_8),
        (topic_rules::PREFIX, FeatureLevel::METADATA_8),
        (topic_rules::DELETION_PROTECTION, FeatureLevel::METADATA_8),
        (CREATED_TOPIC_IDS, FeatureLevel::METADATA_9),
        (DELETED, FeatureLevel::METADATA_9),
        (MIRRORED_TOPICS, FeatureLevel::METADATA_9),
        (retention_hold::PREFIX, FeatureLevel::METADATA_9),
        (config_def::APPLY_PASSWORDS, FeatureLevel::METADATA_9),
    ];
    let limits = config_def::state_limits::CONFIGS.iter().map(|def| (def.name, FeatureLevel::METADATA_7));
    let tiering = (value == "true").then_some((REMOTE_STORAGE_ENABLE, FeatureLevel::METADATA_7));
    let mut gates = gates
        .into_iter()
        .chain(limits)
        .chain(tiering)
        .chain(VALIDATION_CONFIGS.map(|name| (name, FeatureLevel::METADATA_7)));
    if gates.any(|(prefix, level)| name.starts_with(prefix) && !image.features.is_finalized(level)) {
        return Err(ControllerError::InvalidConfig(format!(
            "{name} is not available yet: upgrade all nodes, then run `rookery cluster finalize-upgrade`"
        )));
    }
    let old_maxima = [(MAX_WAITING, UNPACKED_WAITING_MAX), ("share.record.lock.duration.ms", 3_600_000)];
    if let Some((_, max)) = old_maxima.into_iter().find(|(limited, _)| name == *limited)
        && value.trim().parse::<i64>().is_ok_and(|value| value > max)
        && !image.features.is_finalized(FeatureLevel::METADATA_7)
    {
        return Err(ControllerError::InvalidConfig(format!(
            "{name} cannot exceed {max} yet: upgrade all nodes, then run \
             `rookery cluster finalize-upgrade`"
        )));
    }
    Ok(())
}

fn apply_change(
    image: &MetadataImage,
    resource: &ConfigResource,
    configs: &mut BTreeMap<String, String>,
    change: &ConfigChange,
) -> Result<(), ControllerError> {
    let name = &change.name;
    let (item, append) = match &change.op {
        ConfigOp::Set(value) => {
            configs.insert(name.clone(), config_def::normalize(resource.kind, name, value));
            return Ok(());
        }
        ConfigOp::Delete => {
            configs.remove(name);
            return Ok(());
        }
        ConfigOp::Append(value) => (value, true),
        ConfigOp::Subtract(value) => (value, false),
    };
    let Some(def) = config_def::definition(resource.kind, name) else {
        return Err(ControllerError::InvalidConfig(format!("Unknown config name: {name}")));
    };
    if !def.kind.is_list() {
        return Err(ControllerError::InvalidConfig(format!(
            "Can't append or subtract: the type of config {name} is not list."
        )));
    }
    let inherited = match resource.kind {
        ConfigResourceType::Topic => image.topic_config(&resource.name, name).unwrap_or(def.default),
        _ => def.default,
    };
    let present = configs.get(name).map_or(inherited, String::as_str);
    let mut list: Vec<&str> = present.split(',').map(str::trim).filter(|s| !s.is_empty()).collect();
    for value in item.split(',').map(str::trim).filter(|s| !s.is_empty()) {
        list.retain(|present| *present != value);
        if append {
            list.push(value);
        }
    }
    let joined = list.join(",");
    configs.insert(name.clone(), joined);
    Ok(())
}

fn check_resource(image: &MetadataImage, resource: &ConfigResource) -> Result<(), ControllerError> {
    let name = resource.name.as_str();
    match resource.kind {
        ConfigResourceType::Topic if image.topics.by_name(name).is_none() => {
            Err(ControllerError::UnknownTopicOrPartition)
        }
        ConfigResourceType::Broker if !name.is_empty() => match name.parse().map(NodeId) {
            Ok(id) if id.to_string() == name && image.cluster.broker(id).is_some() => Ok(()),
            _ => Err(ControllerError::InvalidRequest(format!("No broker with id {name} is registered."))),
        },
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics if name.is_empty() => {
            Err(ControllerError::InvalidRequest("The resource name must not be empty.".into()))
        }
        // The resource need not exist, so nothing else limits the size of the stored name.
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics if name.len() > NAME_BYTES_MAX => {
            Err(ControllerError::InvalidRequest("The resource name is too long.".into()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn over_a_million_waiting_records_need_a_finalized_upgrade() {
        let mut image = (*MetadataImage::empty()).clone();
        for (level, value, is_allowed) in [(6, "1000000", true), (6, "1000001", false), (7, "12000000", true)] {
            image.features.levels.insert_mut(FeatureLevel::METADATA_7.name.to_owned(), level);
            assert_eq!(check_finalized(&image, MAX_WAITING, value).is_ok(), is_allowed, "{value} at level {level}");
        }
    }
}
