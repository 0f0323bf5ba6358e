//! Raises an internal topic to its configured replication factor as brokers join.
//!
//! The factor is a broker setting, which a dedicated controller does not know. So a broker that
//! sees a [`Growth`] repeats its `EnsureInternalTopic` request, and the controller starts ordinary
//! reassignments. All state is in the metadata image, so a controller change loses nothing.
//!
//! # States of a partition
//!
//! | state | becomes | when |
//! |---|---|---|
//! | below the factor | reassigning | it has a leader, and enough brokers take replicas |
//! | reassigning | at the factor | the new replicas are in sync |
//! | any | suspended (whole topic) | an operator lowers a factor or cancels an increase |
//! | suspended | any | an operator raises a factor |
//!
//! # Invariants
//!
//! - Growth only appends replicas, on active brokers that are not cordoned.
//! - It never exceeds the configured factor.
//! - It never changes a running reassignment or a suspended topic.
//! - It stops below the configured factor only where writes survive the loss of a replica. With
//!   two replicas and `min.insync.replicas=2`, either broker's failure would block offset commits.

use super::partition_control::PartitionControl;
use super::reassignment::REASSIGNMENTS_MAX;
use super::reassignment_plan::plan_replication_factor;
use super::{Batch, ControllerError, PartitionReassignment};
use crate::image::{MetadataImage, PartitionRegistration, TopicImage};
use crate::record::{Cause, ConfigResource, MetadataRecord};
use std::num::NonZeroUsize;

/// The config key that a topic has while its growth is suspended. It has no config definition, so
/// clients can neither describe nor set it.
pub(super) const SUSPENDED: &str = "replication.growth.suspended";

/// The replication factor to which a topic may grow now. The topic is internal, or its default
/// factor was capped at the number of brokers (`capped_topics`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Growth {
    pub(super) factor: NonZeroUsize,
}

impl Growth {
    /// The topic's growth, or `None` while growth is suspended or the cluster has too few brokers.
    pub fn of(image: &MetadataImage, topic: &str, configured_factor: i16) -> Option<Self> {
        let configured = usize::try_from(configured_factor).ok()?;
        let brokers = image.cluster.brokers().filter(|b| b.is_active() && !image.is_cordoned(b.id())).count();
        let factor = NonZeroUsize::new(configured.min(brokers))?;
        let has_enough_brokers = brokers >= configured || brokers > image.min_isr(topic, brokers);
        (has_enough_brokers && !is_suspended(image, topic)).then_some(Self { factor })
    }

    /// Whether the controller would add replicas to this partition of the topic.
    pub fn applies_to(self, partition: &PartitionRegistration) -> bool {
        partition.replicas.len() < self.factor.get() && partition.has_leader() && !partition.is_reassigning()
    }
}

impl PartitionControl<'_> {
    /// Starts the reassignments that are due, if any.
    pub(super) fn grow_internal_topic(
        &self,
        batch: &mut Batch,
        topic: &TopicImage,
        configured_factor: i16,
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let is_due = |growth: &Growth| topic.iter().any(|(_, partition)| growth.applies_to(partition));
        let Some(growth) = Growth::of(&image, &topic.name, configured_factor).filter(is_due) else { return Ok(()) };
        let plan = plan_replication_factor(&image, growth.factor, |t, p| t.id == topic.id && growth.applies_to(p))
            .map_err(|error| ControllerError::NotReady(error.to_string()))?;
        let mut changes = Vec::new();
        for reassignment in plan.iter().take(REASSIGNMENTS_MAX) {
            let allow_replication_factor_change = true;
            let change = self.reassign_one(&image, reassignment, allow_replication_factor_change)?;
            changes.extend(change.map(MetadataRecord::PartitionChange));
        }
        let partitions = changes.len();
        batch.push(Cause::InternalTopicNeeded, changes)?;
        tracing::info!(topic = %topic.name, partitions, factor = growth.factor, "raising the replication factor");
        Ok(())
    }
}

/// The record that suspends or resumes growth of the topic `name` because of an operator's
/// `accepted` reassignments. `image` does not contain them yet.
pub(super) fn suspension_change<'r>(
    image: &MetadataImage,
    name: &str,
    accepted: impl Iterator<Item = &'r PartitionReassignment>,
) -> Option<MetadataRecord> {
    let topic = image.topics.by_name(name)?;
    let mut lowers = false;
    let mut raises = false;
    for reassignment in accepted.filter(|reassignment| reassignment.partition.topic == topic.name) {
        let old = topic.partition(reassignment.partition.partition)?;
        match &reassignment.replicas {
            // Not compared with the running target: a plan made just before the growth began has
            // the old factor, and is no decision against the growth.
            Some(target) => {
                lowers |= target.len() < old.replication_factor();
                raises |= target.len() > old.replication_factor();
            }
            None => lowers |= old.adding.len() > old.removing.len(),
        }
    }
    let was_suspended = is_suspended(image, name);
    let suspended = lowers || (was_suspended && !raises);
    (suspended != was_suspended).then(|| MetadataRecord::Config {
        resource: ConfigResource::topic(name),
        name: SUSPENDED.to_owned(),
        value: suspended.then(|| "true".to_owned()),
    })
}

fn is_suspended(image: &MetadataImage, topic: &str) -> bool {
    image.configs.of(&ConfigResource::topic(topic)).is_some_and(|configs| configs.contains_key(SUSPENDED))
}
