//! Where replicas should move: away from brokers that are to leave, and to brokers that have few.
//!
//! In: an image. Out: [`PartitionReassignment`]s that bring it there, for somebody who looks at them and asks for them. Nothing here is
//! decided, and nothing moves by itself.
//!
//! Racks come first, as for new partitions: no replica joins another one in a rack while a rack without one has a broker for it. What a fenced or
//! cordoned broker keeps counts there too, because it will serve again. Then every broker gets its share of each topic, and then of all of them together:
//! partitions of one topic are about as large and as busy as each other, those of two topics need not be. Replicas and preferred leaders are counted, not bytes.
//!
//! What need not move stays: a partition is touched to leave a broker, or, when balance is asked for, to part replicas that share a rack, or to go where that
//! evens something out ([`Share::evens`]). A cordoned broker gets nothing.

mod replication_factor;

pub use replication_factor::{UnreachableFactor, plan_replication_factor};

use super::PartitionReassignment;
use crate::ids::{NodeId, TopicPartition};
use crate::image::{BrokerRegistration, MetadataImage, PartitionRegistration};
use crate::record::ReplicaList;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Passes over all partitions: each evens out further, and the last one of a usual cluster is the third.
const PASSES_MAX: usize = 16;

/// There are not enough brokers for the replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "partition {partition} has {replicas} replicas, but only {brokers} brokers are active and neither drained nor \
     cordoned: add a broker, or lower the replication factor first (`rookery reassign replication-factor N --topic \
     {}`)",
    partition.topic
)]
pub struct TooFewBrokers {
    /// The first partition for which there are too few.
    pub partition: TopicPartition,
    /// How many replicas it has.
    pub replicas: usize,
    /// How many brokers could have them.
    pub brokers: usize,
}

/// Empties the brokers that are `leaving` (those that are no longer registered, too), and evens out the others if `balance` is asked for.
pub fn plan(
    image: &MetadataImage,
    leaving: &BTreeSet<NodeId>,
    balance: bool,
) -> Result<Vec<PartitionReassignment>, TooFewBrokers> {
    let mut brokers = Brokers::staying(image, leaving);
    let mut topics = Partition::by_topic(image);
    topics.iter().flatten().for_each(|partition| brokers.count(partition, 1));
    for topic in &mut topics {
        brokers.turn_to(topic);
        topic.iter_mut().try_for_each(|partition| partition.leave(image, leaving, &mut brokers))?;
    }
    // Each topic by itself first. If small ones made room for a large one that moves itself, they would have moved for nothing.
    for aim in [Aim::Topics, Aim::All] {
        for _ in 0..PASSES_MAX {
            let mut moved = false;
            for topic in &mut topics {
                brokers.turn_to(topic);
                topic.iter_mut().for_each(|partition| moved |= partition.even_out(balance, aim, &mut brokers));
            }
            if !moved {
                break;
            }
        }
    }
    Ok(Partition::reassignments(topics))
}

struct Partition {
    id: TopicPartition,
    before: ReplicaList,
    after: ReplicaList,
}

/// What is to be evened out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aim {
    /// Each topic.
    Topics,
    /// Also all of them together, as far as no topic gets less even.
    All,
}

/// Those that stay.
struct Brokers<'i> {
    /// Who may get replicas, in the order of their ids.
    takers: Vec<Taker<'i>>,
    /// Where they are, and those that only keep what they have.
    racks: BTreeMap<NodeId, &'i str>,
}

struct Taker<'i> {
    id: NodeId,
    rack: Option<&'i str>,
    replicas: Share,
    preferred: Share,
}

/// How much a broker has of the topic whose turn it is, and of all.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    of_topic: isize,
    of_all: isize,
}

impl Share {
    /// Whether both are more even when one goes from here to there.
    fn evens(self, there: Self, aim: Aim) -> bool {
        match self.of_topic - there.of_topic {
            2.. => true,
            1 => aim == Aim::All && there.of_all + 1 < self.of_all,
            _ => false,
        }
    }

    fn count(&mut self, one: isize) {
        self.of_topic += one;
        self.of_all += one;
    }
}

impl<'i> Brokers<'i> {
    fn staying(image: &'i MetadataImage, leaving: &BTreeSet<NodeId>) -> Self {
        let stays = |b: &&Arc<BrokerRegistration>| !leaving.contains(&b.id());
        let takes = |b: &&Arc<BrokerRegistration>| stays(b) && b.is_active() && !image.is_cordoned(b.id());
        let taker = |b: &'i Arc<BrokerRegistration>| Taker {
            id: b.id(),
            rack: b.record.rack.as_deref(),
            replicas: Share::default(),
            preferred: Share::default(),
        };
        let mut takers: Vec<Taker<'i>> = image.cluster.brokers().filter(takes).map(taker).collect();
        takers.sort_by_key(|taker| taker.id);
        let racks = image.cluster.brokers().filter(stays).filter_map(|b| Some((b.id(), b.record.rack.as_deref()?)));
        Self { takers, racks: racks.collect() }
    }

    fn taker(&self, id: NodeId) -> Option<&Taker<'i>> {
        self.takers.binary_search_by_key(&id, |taker| taker.id).ok().map(|at| &self.takers[at])
    }

    /// From here on the shares are those of this topic.
    fn turn_to(&mut self, topic: &[Partition]) {
        for taker in &mut self.takers {
            (taker.replicas.of_topic, taker.preferred.of_topic) = (0, 0);
        }
        for partition in topic {
            self.each_taker(partition, |at, taker| {
                taker.replicas.of_topic += 1;
                taker.preferred.of_topic += isize::from(at == 0);
            });
        }
    }

    fn count(&mut self, partition: &Partition, one: isize) {
        self.each_taker(partition, |at, taker| {
            taker.replicas.count(one);
            taker.preferred.count(if at == 0 { one } else { 0 });
        });
    }

    fn each_taker(&mut self, partition: &Partition, mut act: impl FnMut(usize, &mut Taker<'i>)) {
        for (at, replica) in partition.after.iter().enumerate() {
            if let Ok(found) = self.takers.binary_search_by_key(replica, |taker| taker.id) {
                act(at, &mut self.takers[found]);
            }
        }
    }

    /// In which racks these replicas are, but for the one at `at`.
    fn racks_beside(&self, replicas: &[NodeId], at: usize) -> SmallVec<[&'i str; 4]> {
        let others = replicas.iter().enumerate().filter(|(other, _)| *other != at);
        others.filter_map(|(_, id)| self.racks.get(id).copied()).collect()
    }

    /// Who would take the place of the replica at `at` best: in a rack of its own, with little to do. Before its id: how many neighbours it would have,
    /// and its share of replicas.
    fn best_for(&self, replicas: &[NodeId], at: usize) -> Option<(usize, Share, NodeId)> {
        let racks = self.racks_beside(replicas, at);
        let free = self.takers.iter().filter(|taker| !replicas.contains(&taker.id));
        let worth = |taker: &Taker<'i>| {
            let preferred = if at == 0 { taker.preferred } else { Share::default() };
            (neighbours(taker.rack, &racks), taker.replicas, preferred, taker.id)
        };
        free.map(worth).min().map(|(neighbours, share, _, id)| (neighbours, share, id))
    }
}

/// How many of these racks are that one.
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

    fn leave(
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
                return Err(TooFewBrokers { partition, replicas, brokers: brokers.takers.len() });
            };
            self.set(at, broker, brokers);
        }
        Ok(())
    }

    /// One step towards evenness; whether there was one.
    fn even_out(&mut self, balance: bool, aim: Aim, brokers: &mut Brokers<'_>) -> bool {
        let mut moved = false;
        for at in (0..self.after.len()).filter(|_| balance) {
            let from = self.after[at];
            // One that takes nothing now keeps what it has: it is counted nowhere.
            let Some(taker) = brokers.taker(from) else { continue };
            let Some((neighbours_there, share_there, to)) = brokers.best_for(&self.after, at) else { continue };
            let neighbours = neighbours(taker.rack, &brokers.racks_beside(&self.after, at));
            if neighbours_there < neighbours
                || (neighbours_there == neighbours && taker.replicas.evens(share_there, aim))
            {
                self.set(at, to, brokers);
                moved = true;
            }
        }
        // Another order copies nothing; but who did not ask for balance wants no other change than that somebody goes.
        if balance || self.after != self.before {
            moved |= self.prefer_another(aim, brokers);
        }
        moved
    }

    fn prefer_another(&mut self, aim: Aim, brokers: &mut Brokers<'_>) -> bool {
        let preferred = |id: &NodeId| brokers.taker(*id).map(|taker| taker.preferred);
        let Some(first) = self.after.first().and_then(preferred) else { return false };
        let others = self.after.iter().enumerate().skip(1);
        let least = others.filter_map(|(at, id)| Some((preferred(id)?, at))).min();
        let Some((_, at)) = least.filter(|(least, _)| first.evens(*least, aim)) else { return false };
        brokers.count(self, -1);
        self.after.swap(0, at);
        brokers.count(self, 1);
        true
    }
}
