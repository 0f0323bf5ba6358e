//! Plans reassignments that drain brokers and even out replica counts.
//!
//! The planner takes an image and returns [`PartitionReassignment`]s for the caller to review and
//! submit. It changes nothing itself.
//!
//! Racks come first, as for new partitions: no replica joins another in a rack while an unused rack
//! has a broker for it. Replicas on fenced or cordoned brokers count for this, because they will
//! serve again. Next, each topic is spread evenly, and then the total: partitions of one topic have
//! similar size and load, while those of different topics may not. The planner counts replicas and
//! preferred leaders, not bytes.
//!
//! A partition changes only to leave a drained broker or, if balancing is requested, to separate
//! replicas in one rack or to improve the balance (`Share::improves_balance`). A cordoned broker
//! receives no replicas.

mod replication_factor;

pub use replication_factor::{UnreachableFactor, plan_replication_factor};

use super::PartitionReassignment;
use crate::ids::{NodeId, TopicPartition};
use crate::image::config_def::words::counted;
use crate::image::{BrokerRegistration, MetadataImage, PartitionRegistration};
use crate::record::ReplicaList;
use crate::shell;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most passes over all partitions. A typical cluster converges in three.
const PASSES_MAX: usize = 16;

/// There are not enough brokers for the replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "partition {partition} has {}, but the cluster has only {} active and neither drained nor \
     cordoned: add a broker, or lower the replication factor first (`{}`)",
    counted(replicas, "replica"),
    counted(brokers, "broker"),
    shell::command("rookery reassign replication-factor N --topic {}", &[&partition.topic])
)]
pub struct TooFewBrokers {
    /// The first partition that cannot be placed.
    pub partition: TopicPartition,
    /// Its replication factor.
    pub replicas: usize,
    /// The number of brokers that accept replicas.
    pub brokers: usize,
}

/// Drains the `leaving` brokers and all unregistered ones. With `balance`, also evens out the rest.
pub fn plan(
    image: &MetadataImage,
    leaving: &BTreeSet<NodeId>,
    balance: bool,
) -> Result<Vec<PartitionReassignment>, TooFewBrokers> {
    let mut brokers = Brokers::staying(image, leaving);
    let mut topics = Partition::by_topic(image);
    topics.iter().flatten().for_each(|partition| brokers.count(partition, 1));
    for topic in &mut topics {
        brokers.select_topic(topic);
        topic.iter_mut().try_for_each(|partition| partition.drain(image, leaving, &mut brokers))?;
    }
    // Balance each topic first. Otherwise small topics would move to compensate for a large one
    // that is about to be spread anyway.
    for aim in [Aim::Topics, Aim::All] {
        for _ in 0..PASSES_MAX {
            let mut moved = false;
            for topic in &mut topics {
                brokers.select_topic(topic);
                topic.iter_mut().for_each(|partition| moved |= partition.even_out(balance, aim, &mut brokers));
            }
            if !moved {
                break;
            }
        }
    }
    Ok(Partition::reassignments(topics))
}

/// One partition's replicas before and after the plan.
struct Partition {
    id: TopicPartition,
    before: ReplicaList,
    after: ReplicaList,
}

/// What a pass balances.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aim {
    /// Each topic.
    Topics,
    /// Also the total, as long as no topic becomes less balanced.
    All,
}

/// The brokers that are not being drained.
struct Brokers<'i> {
    /// The brokers that accept replicas, sorted by id.
    destinations: Vec<Destination<'i>>,
    /// The racks, including those of brokers that accept no new replicas.
    racks: BTreeMap<NodeId, &'i str>,
}

/// A broker that accepts replicas, with its counts of replicas and preferred leaders.
struct Destination<'i> {
    id: NodeId,
    rack: Option<&'i str>,
    replicas: Share,
    preferred: Share,
}

/// A broker's count for the current topic, and for all topics.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    of_topic: isize,
    of_all: isize,
}

impl Share {
    /// Whether moving one unit from `self` to `there` improves the balance.
    fn improves_balance(self, there: Self, aim: Aim) -> bool {
        match self.of_topic - there.of_topic {
            2.. => true,
            1 => aim == Aim::All && there.of_all + 1 < self.of_all,
            _ => false,
        }
    }

    fn count(&mut self, delta: isize) {
        self.of_topic += delta;
        self.of_all += delta;
    }
}

impl<'i> Brokers<'i> {
    fn staying(image: &'i MetadataImage, leaving: &BTreeSet<NodeId>) -> Self {
        let stays = |b: &&Arc<BrokerRegistration>| !leaving.contains(&b.id());
        let takes = |b: &&Arc<BrokerRegistration>| stays(b) && b.is_active() && !image.is_cordoned(b.id());
        let destination = |b: &'i Arc<BrokerRegistration>| Destination {
            id: b.id(),
            rack: b.record.rack.as_deref(),
            replicas: Share::default(),
            preferred: Share::default(),
        };
        let mut destinations: Vec<Destination<'i>> = image.cluster.brokers().filter(takes).map(destination).collect();
        destinations.sort_by_key(|destination| destination.id);
        let racks = image.cluster.brokers().filter(stays).filter_map(|b| Some((b.id(), b.record.rack.as_deref()?)));
        Self { destinations, racks: racks.collect() }
    }

    fn destination(&self, id: NodeId) -> Option<&Destination<'i>> {
        self.destinations.binary_search_by_key(&id, |destination| destination.id).ok().map(|at| &self.destinations[at])
    }

    /// Makes `topic` the current topic, and recounts its shares.
    fn select_topic(&mut self, topic: &[Partition]) {
        for destination in &mut self.destinations {
            (destination.replicas.of_topic, destination.preferred.of_topic) = (0, 0);
        }
        for partition in topic {
            self.for_each_destination(partition, |at, destination| {
                destination.replicas.of_topic += 1;
                destination.preferred.of_topic += isize::from(at == 0);
            });
        }
    }

    fn count(&mut self, partition: &Partition, delta: isize) {
        self.for_each_destination(partition, |at, destination| {
            destination.replicas.count(delta);
            destination.preferred.count(if at == 0 { delta } else { 0 });
        });
    }

    fn for_each_destination(&mut self, partition: &Partition, mut act: impl FnMut(usize, &mut Destination<'i>)) {
        for (at, replica) in partition.after.iter().enumerate() {
            if let Ok(found) = self.destinations.binary_search_by_key(replica, |destination| destination.id) {
                act(at, &mut self.destinations[found]);
            }
        }
    }

    /// The racks of `replicas`, except for the one at index `at`.
    fn other_racks(&self, replicas: &[NodeId], at: usize) -> SmallVec<&'i str, 4> {
        let others = replicas.iter().enumerate().filter(|(other, _)| *other != at);
        others.filter_map(|(_, id)| self.racks.get(id).copied()).collect()
    }

    /// The best broker for index `at`: the fewest other replicas in its rack, then the least load.
    /// Returns that number of replicas, the broker's share and its id.
    fn best_for(&self, replicas: &[NodeId], at: usize) -> Option<(usize, Share, NodeId)> {
        let racks = self.other_racks(replicas, at);
        let free = self.destinations.iter().filter(|destination| !replicas.contains(&destination.id));
        let rank = |destination: &Destination<'i>| {
            let preferred = if at == 0 { destination.preferred } else { Share::default() };
            (neighbours(destination.rack, &racks), destination.replicas, preferred, destination.id)
        };
        free.map(rank).min().map(|(neighbours, share, _, id)| (neighbours, share, id))
    }
}

/// How often `rack` occurs in `racks`.
fn neighbours(rack: Option<&str>, racks: &[&str]) -> usize {
    racks.iter().filter(|other| Some(**other) == rack).count()
}

impl Partition {
    /// Every partition with its target replicas, in the order of topic names.
    fn by_topic(image: &MetadataImage) -> Vec<Vec<Self>> {
        image
            .topics
            .iter_by_name()
            .map(|topic| {
                let partition = |(partition, p): (i32, &Arc<PartitionRegistration>)| {
                    let before = p.target();
                    Partition {
                        id: TopicPartition { topic: topic.name.clone(), partition },
                        after: before.clone(),
                        before,
                    }
                };
                topic.iter().map(partition).collect()
            })
            .collect()
    }

    fn reassignments(topics: Vec<Vec<Self>>) -> Vec<PartitionReassignment> {
        let changed = topics.into_iter().flatten().filter(|partition| partition.after != partition.before);
        changed.map(|p| PartitionReassignment { partition: p.id, replicas: Some(p.after.to_vec()) }).collect()
    }

    fn set(&mut self, at: usize, broker: NodeId, brokers: &mut Brokers<'_>) {
        brokers.count(self, -1);
        self.after[at] = broker;
        brokers.count(self, 1);
    }

    fn drain(
        &mut self,
        image: &MetadataImage,
        leaving: &BTreeSet<NodeId>,
        brokers: &mut Brokers<'_>,
    ) -> Result<(), TooFewBrokers> {
        for at in 0..self.after.len() {
            let replica = self.after[at];
            if !leaving.contains(&replica) && image.cluster.broker(replica).is_some() {
                continue;
            }
            let Some((_, _, broker)) = brokers.best_for(&self.after, at) else {
                let (partition, replicas) = (self.id.clone(), self.after.len());
                return Err(TooFewBrokers { partition, replicas, brokers: brokers.destinations.len() });
            };
            self.set(at, broker, brokers);
        }
        Ok(())
    }

    /// Improves the balance by one step. Returns whether the assignment changed.
    fn even_out(&mut self, balance: bool, aim: Aim, brokers: &mut Brokers<'_>) -> bool {
        let mut moved = false;
        for at in (0..self.after.len()).filter(|_| balance) {
            let from = self.after[at];
            // A broker that accepts no replicas has no counts, and keeps the replicas it has.
            let Some(destination) = brokers.destination(from) else { continue };
            let Some((neighbours_there, share_there, to)) = brokers.best_for(&self.after, at) else { continue };
            let neighbours = neighbours(destination.rack, &brokers.other_racks(&self.after, at));
            if neighbours_there < neighbours
                || (neighbours_there == neighbours && destination.replicas.improves_balance(share_there, aim))
            {
                self.set(at, to, brokers);
                moved = true;
            }
        }
        // Reordering copies no data, but a plain drain must not touch unaffected partitions.
        if balance || self.after != self.before {
            moved |= self.balance_preferred_leader(aim, brokers);
        }
        moved
    }

    fn balance_preferred_leader(&mut self, aim: Aim, brokers: &mut Brokers<'_>) -> bool {
        let preferred = |id: &NodeId| brokers.destination(*id).map(|destination| destination.preferred);
        let Some(first) = self.after.first().and_then(preferred) else { return false };
        let others = self.after.iter().enumerate().skip(1);
        let least = others.filter_map(|(at, id)| Some((preferred(id)?, at))).min();
        let Some((_, at)) = least.filter(|(least, _)| first.improves_balance(*least, aim)) else { return false };
        brokers.count(self, -1);
        self.after.swap(0, at);
        brokers.count(self, 1);
        true
    }
}
