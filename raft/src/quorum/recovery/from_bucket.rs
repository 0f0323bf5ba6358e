//! Adapts the metadata of a *restore point*, a backup in the tiered storage bucket, to new nodes.
//! These changes come on top of those of any [`Rewrite`](super::Rewrite).
//!
//! # Invariants
//!
//! 1. **No replica has a directory**, so elections know that absent brokers have no logs.
//! 2. **No state of the lost nodes remains**: it would apply to new nodes with the same ids.
//! 3. **Nothing depends on the old cluster secret**, which signs tokens and audit logs.

use super::RecoveryError;
use crate::ids::{DirectoryId, NodeId};
use crate::image::config_def::{CORDONED_LOG_DIRS, FOLLOWER_THROTTLED_REPLICAS};
use crate::image::{MetadataImage, TopicImage};
use crate::record::{ConfigResource, PartitionRegistration, ReplicaList, StateTable};
use std::collections::BTreeSet;
use std::sync::Arc;

const DROPPED_TABLES: [StateTable; 4] =
    [StateTable::DelegationTokens, StateTable::AuditAnchors, StateTable::Maintenance, StateTable::AutomaticMoves];

/// A restore in which all nodes start with empty directories.
#[derive(Clone, Debug, Default)]
pub struct BucketRestore {
    /// The name of the restore point.
    pub point: String,
    /// Whether the cluster only reads the bucket.
    pub rehearsal: bool,
    /// The brokers that get the replicas. If it is empty, each replica keeps its broker.
    pub brokers: BTreeSet<NodeId>,
    /// The image of the bucket's newest point. An earlier restore may have raised its numbers.
    pub newest: Option<Arc<MetadataImage>>,
}

impl BucketRestore {
    /// The brokers that must run after a restore of `source`.
    pub fn needed_brokers(&self, source: &MetadataImage) -> BTreeSet<NodeId> {
        if self.brokers.is_empty() { hosts(source) } else { self.brokers.clone() }
    }

    /// Changes `image` by the invariants above. Its `claim` is the cluster's record of owning the
    /// bucket, and `pending_groups` names the point whose groups the coordinators must load.
    pub(super) fn apply(&self, image: &mut MetadataImage) -> Result<(), RecoveryError> {
        let claim = image.topics.tiering.claim.as_mut().ok_or(RecoveryError::Invalid("it names no bucket"))?;
        claim.rehearsal = self.rehearsal;
        claim.pending_groups = Some(self.point.clone());
        claim.reserved_topic = None;

        image.cluster.dedicated = Default::default();
        image.cluster.slow_disks = Default::default();
        image.cluster.policies = Default::default();
        for table in DROPPED_TABLES {
            image.configs.tables.remove_mut(table.resource_name());
        }
        for broker in &self.brokers {
            unset(image, &ConfigResource::broker(*broker), CORDONED_LOG_DIRS);
        }
        self.place_replicas(image);
        Ok(())
    }

    /// Assigns the replicas to brokers, without directories. The racks of other brokers are
    /// unknown, so they take the partitions in turn.
    fn place_replicas(&self, image: &mut MetadataImage) {
        let keeps_brokers = self.brokers.is_empty() || self.brokers == hosts(image);
        let mut brokers: Vec<NodeId> = self.brokers.iter().copied().collect();
        let topics: Vec<_> = image.topics.iter().cloned().collect();
        for topic in topics {
            let partitions = topic.partitions.iter().map(|partition| {
                let mut replicas = partition.target();
                if !keeps_brokers {
                    replicas = brokers.iter().copied().take(replicas.len()).collect();
                    brokers.rotate_left(1);
                }
                Arc::new(PartitionRegistration {
                    directories: replicas.iter().map(|_| DirectoryId::NONE).collect(),
                    replicas,
                    adding: ReplicaList::new(),
                    removing: ReplicaList::new(),
                    ..PartitionRegistration::clone(partition)
                })
            });
            let partitions = partitions.collect();
            image.topics.insert(Arc::new(TopicImage { name: topic.name.clone(), id: topic.id, partitions }));
            // A reassignment's throttle would delay the replicas' first catch-up.
            unset(image, &ConfigResource::topic(&*topic.name), FOLLOWER_THROTTLED_REPLICAS);
        }
    }
}

fn hosts(image: &MetadataImage) -> BTreeSet<NodeId> {
    image.topics.partitions().flat_map(|(_, partition)| partition.target()).collect()
}

fn unset(image: &mut MetadataImage, resource: &ConfigResource, name: &str) {
    if let Some(mut configs) = image.configs.of(resource).filter(|configs| configs.contains_key(name)).cloned() {
        configs.remove(name);
        image.configs.replace(resource, configs);
    }
}
