//! Plans that change how many replicas partitions have.
//!
//! Raising appends replicas, so the preferred leader stays. Lowering only removes replicas, so it
//! copies nothing.

use super::{Brokers, Partition, neighbours};
use crate::controller::PartitionReassignment;
use crate::ids::TopicPartition;
use crate::image::config_def::words::counted;
use crate::image::{MetadataImage, PartitionRegistration, TopicImage};
use std::collections::BTreeSet;
use std::num::NonZeroUsize;

/// Too few brokers can take a new replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{partition} cannot have {requested} replicas: it can use only {} (those that hold it already, or are running \
     and not drained); start or add a broker",
    counted(possible, "broker")
)]
pub struct UnreachableFactor {
    partition: TopicPartition,
    requested: usize,
    possible: usize,
}

/// Plans `factor` replicas for each partition that `selects` accepts.
///
/// A partition that is being reassigned counts with its target replicas. Partitions that need no
/// change are left out of the plan.
pub fn plan_replication_factor(
    image: &MetadataImage,
    factor: NonZeroUsize,
    selects: impl Fn(&TopicImage, &PartitionRegistration) -> bool,
) -> Result<Vec<PartitionReassignment>, UnreachableFactor> {
    let mut brokers = Brokers::staying(image, &BTreeSet::new());
    let mut topics = Partition::by_topic(image);
    topics.iter().flatten().for_each(|partition| brokers.count(partition, 1));
    for (topic, partitions) in image.topics.iter_by_name().zip(&mut topics) {
        brokers.select_topic(partitions);
        for ((_, state), partition) in topic.iter().zip(partitions) {
            if selects(topic, state) {
                brokers.count(partition, -1);
                partition.raise(factor.get(), &brokers)?;
                partition.lower(factor.get(), state, &brokers);
                brokers.count(partition, 1);
            }
        }
    }
    Ok(Partition::reassignments(topics))
}

impl Partition {
    fn raise(&mut self, requested: usize, brokers: &Brokers<'_>) -> Result<(), UnreachableFactor> {
        for at in self.after.len()..requested {
            let Some((_, _, broker)) = brokers.best_for(&self.after, at) else {
                return Err(UnreachableFactor { partition: self.id.clone(), requested, possible: at });
            };
            self.after.push(broker);
        }
        Ok(())
    }

    /// Removes, in this order of precedence: replicas that may lack records, replicas on stopped or
    /// drained brokers, replicas that share a rack, followers, replicas on the fullest broker.
    fn lower(&mut self, requested: usize, state: &PartitionRegistration, brokers: &Brokers<'_>) {
        while self.after.len() > requested {
            let removal_rank = |&at: &usize| {
                let id = self.after[at];
                let may_lack_records = !state.isr.contains(&id) && !state.elr.contains(&id);
                let share = brokers.destination(id).map(|destination| destination.replicas);
                let in_same_rack = neighbours(brokers.racks.get(&id).copied(), &brokers.other_racks(&self.after, at));
                (may_lack_records, share.is_none(), in_same_rack, at > 0, share)
            };
            let Some(at) = (0..self.after.len()).max_by_key(removal_rank) else { return };
            self.after.remove(at);
        }
    }
}
