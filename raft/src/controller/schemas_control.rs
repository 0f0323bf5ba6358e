//! Decides the schema registry's commands, and protects its topic. See [`crate::schemas`].
//!
//! While the built-in registry *claims* `_schemas`, only it writes there. The claim's *id epoch*
//! changes whenever records may have been lost, so that the registry skips the schema ids that it
//! may already have assigned.

use super::partition_change_builder::TopicRules;
use super::tiering_control::enable_tiering;
use super::{Batch, Controller, ControllerError, EnsureInternalTopicRequest};
use crate::ids::TopicIdPartition;
use crate::image::MetadataImage;
use crate::image::schema_configs::PINNED_CONFIGS;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::record::mirror::WriteMode;
use crate::record::{Cause, ConfigResource, ConfigResourceType, MetadataRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of the registry's claim on `_schemas`. Each command can be repeated. Its response is
/// `CommandResponse::Done`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemasCommand {
    /// Creates and claims the topic, with `offsets.topic.replication.factor`. Fails with `NotReady`
    /// while too few brokers are active. Does nothing if the topic exists, even unclaimed.
    Create { replication_factor: i16 },
    /// Claims the existing topic, with a new id epoch.
    Adopt,
    /// Makes it an ordinary topic.
    Release,
    /// Replaces the id epoch, after a loss that the cluster cannot detect.
    SkipIds,
}

impl Controller {
    pub(super) fn schemas_command(
        &mut self,
        batch: &mut Batch,
        command: SchemasCommand,
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let claimed = image.schema_registry().map(|claim| claim.partition());
        let mut records = Vec::new();
        // `next` is the claimed partition after the command.
        let (next, skips_ids) = match (command, claimed) {
            (SchemasCommand::Create { replication_factor }, _) => {
                return self.create_schemas(batch, replication_factor);
            }
            (SchemasCommand::Adopt, Some(_)) | (SchemasCommand::Release, None) => return Ok(()),
            (SchemasCommand::Adopt, None) => {
                records.extend(PINNED_CONFIGS.map(|(name, value)| MetadataRecord::Config {
                    resource: ConfigResource::topic(SCHEMAS_TOPIC),
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                }));
                (Some(adoptable(&image)?), true)
            }
            (SchemasCommand::Release, Some(id)) => {
                // A restore needs the schemas, whichever registry writes them.
                records.extend(image.is_tiered(id.topic_id).then(|| enable_tiering(SCHEMAS_TOPIC)));
                (None, false)
            }
            (SchemasCommand::SkipIds, _) => (claimed, true),
        };
        // Without a leader, the election starts the next leader epoch.
        if let Some(id) = next.or(claimed)
            && let Some(old) = image.partition(id).filter(|partition| partition.has_leader())
        {
            let builder = TopicRules::of(&image, SCHEMAS_TOPIC).builder(id, old).bump_leader_epoch();
            records.extend(self.cluster.build(&image, id, old, builder));
        }
        records.push(MetadataRecord::SchemaRegistry { topic: next.map(|id| id.topic_id), skips_ids });
        batch.push(Cause::RegistryChanged, records)
    }

    fn create_schemas(&mut self, batch: &mut Batch, replication_factor: i16) -> Result<(), ControllerError> {
        if batch.image().topics.id_of(SCHEMAS_TOPIC).is_some() {
            return Ok(());
        }
        // A new topic would take the name that the logs of a lost one need.
        if batch.image().cluster.history().is_recovering() {
            return Err(ControllerError::PolicyViolation(format!(
                "{SCHEMAS_TOPIC} cannot be created during a quorum recovery: adopt its logs if the brokers have any, \
                 and run `rookery quorum recover --finish`"
            )));
        }
        let request = EnsureInternalTopicRequest {
            name: SCHEMAS_TOPIC.to_owned(),
            partitions: 1,
            replication_factor,
            configs: PINNED_CONFIGS.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        };
        self.topics().ensure_internal_topic(batch, &request)?;
        let topic = batch.image().topics.id_of(SCHEMAS_TOPIC);
        batch.attach(vec![MetadataRecord::SchemaRegistry { topic, skips_ids: false }])
    }
}

fn adoptable(image: &MetadataImage) -> Result<TopicIdPartition, ControllerError> {
    let refusal = |why: &str| ControllerError::InvalidRequest(format!("cannot adopt {SCHEMAS_TOPIC}: {why}"));
    let topic = image.topics.by_name(SCHEMAS_TOPIC);
    let topic = topic.ok_or_else(|| refusal("it does not exist, and the first registration will create it"))?;
    let id = TopicIdPartition { topic_id: topic.id, partition: 0 };
    match (topic.partitions.len(), image.write_mode(id)) {
        (_, WriteMode::Mirrored { .. } | WriteMode::Switching) => {
            Err(refusal("it is mirrored until `rookery mirror promote` or `rookery mirror failover` completes"))
        }
        _ if image.is_tiered(topic.id) && !image.is_compacted(SCHEMAS_TOPIC) => {
            Err(refusal("it must become compacted, so first switch its tiering off"))
        }
        (1, _) => Ok(id),
        (count, _) => Err(refusal(&format!("it has {count} partitions instead of one"))),
    }
}

/// Refuses an operation on the topic that the registry has claimed. `action` names it in the error,
/// after "to", as in "delete it".
pub(super) fn check_unclaimed(image: &MetadataImage, topic: &str, action: &str) -> Result<(), ControllerError> {
    if topic != SCHEMAS_TOPIC || image.schema_registry().is_none() {
        return Ok(());
    }
    Err(ControllerError::PolicyViolation(format!(
        "{topic} belongs to the built-in schema registry: to {action}, first run `rookery schema release`"
    )))
}

/// Refuses a change of a config that is pinned on the claimed topic. `desired` has all of the
/// resource's configs after a change.
pub(super) fn check_pinned_configs(
    image: &MetadataImage,
    resource: &ConfigResource,
    desired: &BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    match PINNED_CONFIGS.into_iter().find(|&(name, value)| desired.get(name).map(String::as_str) != Some(value)) {
        Some((name, value)) if resource.kind == ConfigResourceType::Topic => {
            check_unclaimed(image, &resource.name, &format!("change {name}={value}"))
        }
        _ => Ok(()),
    }
}
