//! The default replication factor, and the growth of topics that a small cluster has capped.
//!
//! Only the built-in default is capped at the number of brokers. From `metadata.version` 9, the
//! decision that creates such a topic stores the uncapped factor as the entry `capped:TOPIC_ID` of
//! [`StateTable::Bootstrap`]. The topic then grows by the rules of [`Growth`].
//!
//! # Invariants
//!
//! - Only a topic with that entry grows, and never beyond its factor.
//! - The entry ends with the topic, when all partitions have the factor, or when an operator
//!   chooses another factor or cancels an increase. So it lasts while the new replicas are copied,
//!   and their brokers throttle the copies by it.

use super::internal_growth::Growth;
use super::partition_control::PartitionControl;
use super::reassignment_plan::plan_replication_factor;
use super::{Batch, ControllerError, PartitionReassignment};
use crate::ids::TopicId;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::image::{COORDINATOR_TOPICS, MetadataImage, TopicImage, retention_defaults};
use crate::record::{Cause, FeatureLevel, MetadataRecord, StateTable};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the setting. A broker that sets it [declares](retention_defaults) it when it
/// registers.
pub const DEFAULT_REPLICATION_FACTOR: &str = "default.replication.factor";
const BUILT_IN_FACTOR: usize = 3;
const PREFIX: &str = "capped:";
/// The most partitions that grow at once, and the most entries that one decision removes.
const STEP_MAX: usize = 200;

/// The replication factor of a new topic that names none. `setting` is the controller's own.
///
/// A higher setting of a broker also counts, so that a controller without one cannot cap it.
pub fn default_factor(image: &MetadataImage, setting: Option<i16>) -> usize {
    let capped = BUILT_IN_FACTOR.min(image.cluster.expected_brokers());
    let own = setting.map_or(capped, |factor| factor.max(1) as usize);
    broker_settings(image).fold(own, usize::max)
}

fn broker_settings(image: &MetadataImage) -> impl Iterator<Item = usize> {
    let features = image.cluster.brokers().map(|broker| &broker.record.features);
    features.filter_map(|features| retention_defaults::declared(features, DEFAULT_REPLICATION_FACTOR)?.parse().ok())
}

/// The entry for a new topic with the [`default_factor`], if that is capped. There is none if any
/// node sets the factor explicitly, or for an internal topic, which has its own setting.
pub(super) fn mark(image: &MetadataImage, setting: Option<i16>, topic: &str, id: TopicId) -> Option<MetadataRecord> {
    let is_built_in = setting.is_none() && broker_settings(image).next().is_none();
    let is_capped = is_built_in && image.cluster.expected_brokers() < BUILT_IN_FACTOR;
    let is_internal = COORDINATOR_TOPICS.contains(&topic) || topic == SCHEMAS_TOPIC;
    (is_capped && !is_internal && image.features.is_finalized(FeatureLevel::METADATA_9))
        .then(|| StateTable::Bootstrap.put(key(id), BUILT_IN_FACTOR.to_string()))
}

/// Whether the topic was capped, and has not finished growing.
pub fn is_capped(image: &MetadataImage, id: TopicId) -> bool {
    uncapped_factor(image, id).is_some()
}

/// The record that removes the topic's entry, if it has one.
pub(super) fn unmark(image: &MetadataImage, id: TopicId) -> Option<MetadataRecord> {
    uncapped_factor(image, id).map(|_| StateTable::Bootstrap.remove(key(id)))
}

/// The records that end the growth of topics because of an operator's `accepted` reassignments.
/// `image` does not contain them yet.
pub(super) fn end_growth<'r>(
    image: &MetadataImage,
    accepted: impl Iterator<Item = &'r PartitionReassignment>,
) -> Vec<MetadataRecord> {
    let overridden = |reassignment: &PartitionReassignment| {
        let topic = image.topics.by_name(&reassignment.partition.topic)?;
        let factor = usize::try_from(uncapped_factor(image, topic.id)?).ok()?;
        let old = topic.partition(reassignment.partition.partition)?;
        let changes_factor = match &reassignment.replicas {
            // A plan that was made just before or during the growth only moves replicas.
            Some(target) => ![old.replication_factor(), old.target().len(), factor].contains(&target.len()),
            // The operator cancels a reassignment that adds replicas.
            None => old.adding.len() > old.removing.len(),
        };
        changes_factor.then_some(topic.id)
    };
    let topics: BTreeSet<TopicId> = accepted.filter_map(overridden).collect();
    topics.into_iter().filter_map(|id| unmark(image, id)).collect()
}

impl PartitionControl<'_> {
    /// Starts the reassignments that are due, and forgets the topics that have their factor.
    pub(super) fn grow_capped_topics(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        if image.cluster.len() < 2 {
            return Ok(());
        }
        let mut records = Vec::new();
        let mut due: BTreeMap<Growth, BTreeSet<TopicId>> = BTreeMap::new();
        let mut running = 0;
        // Evidence: the entry shows that the cluster's size chose the topic's factor.
        for (topic, factor) in capped(&image) {
            running += topic.iter().filter(|(_, partition)| partition.is_reassigning()).count();
            if topic.iter().all(|(_, partition)| partition.replication_factor() >= factor as usize) {
                records.extend(unmark(&image, topic.id));
            } else if let Some(growth) = Growth::of(&image, &topic.name, factor)
                && topic.iter().any(|(_, partition)| growth.applies_to(partition))
            {
                due.entry(growth).or_default().insert(topic.id);
            }
        }
        records.truncate(STEP_MAX);
        if let Some((growth, topics)) = due.pop_last().filter(|_| running < STEP_MAX) {
            let plan =
                plan_replication_factor(&image, growth.factor, |t, p| topics.contains(&t.id) && growth.applies_to(p));
            let plan = plan.inspect_err(|error| tracing::warn!(%error, "cannot add replicas")).unwrap_or_default();
            let allow_replication_factor_change = true;
            // One partition that cannot grow now must not hold up the others.
            let changes = plan
                .iter()
                .filter_map(|step| self.reassign_one(&image, step, allow_replication_factor_change).ok().flatten());
            records.extend(changes.take(STEP_MAX - running).map(MetadataRecord::PartitionChange));
        }
        batch.push(Cause::CaughtUp, records)
    }
}

fn capped(image: &MetadataImage) -> impl Iterator<Item = (&TopicImage, i16)> {
    image.configs.table(StateTable::Bootstrap).iter().filter_map(|(key, factor)| {
        let topic: &TopicImage = image.topics.by_id(key.strip_prefix(PREFIX)?.parse().ok()?)?;
        Some((topic, factor.parse().ok()?))
    })
}

fn uncapped_factor(image: &MetadataImage, id: TopicId) -> Option<i16> {
    image.configs.table(StateTable::Bootstrap).get(&key(id))?.parse().ok()
}

fn key(id: TopicId) -> String {
    format!("{PREFIX}{id}")
}
