//! Chooses the brokers of new partitions.
//!
//! The healthy brokers form a ring in which racks alternate. An impaired broker is used only if
//! there are too few healthy ones, and a fenced broker only if there are too few active ones.
//!
//! Without racks, a partition's first replica is the next broker in the ring. Its followers come in
//! ring order, from a distance that grows with each round, so that a failed broker's load spreads
//! over many others.
//!
//! With racks, `rack_load` chooses by what each broker holds of the topic, and the ring order
//! breaks ties. These hold among the healthy brokers after every partition, also an added one:
//!
//! 1. No rack gets another replica of a partition while a rack with fewer has a free broker.
//! 2. Brokers differ by at most one preferred leader.
//! 3. If the racks are equal in size, brokers differ by at most one replica.
//! 4. Where these leave a choice, a leader gets the followers that it has had least often.
//!
//! A reassignment or a change of the healthy brokers can break 2 and 3. Added partitions then go to
//! the brokers that hold the least.

mod rack_load;

use crate::ids::NodeId;
use crate::record::ReplicaList;
use rack_load::RackLoad;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A broker as placement sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementBroker {
    /// Its id.
    pub id: NodeId,
    /// Its rack.
    pub rack: Option<String>,
    /// How well it could host a new replica.
    pub fitness: Fitness,
}

/// How well a broker could host a new replica now. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// It is fenced or shutting down, or has no usable directory.
    Inactive,
    /// It is active, but in maintenance, or its disk is stalled or short of space.
    Impaired,
    /// It is healthy.
    Fit,
}

/// Places the partitions of one topic on brokers.
pub struct Placement {
    /// The active brokers with the best fitness.
    ring: Vec<PlacementBroker>,
    /// The other brokers, grouped by descending fitness. Used only if `ring` is too small.
    others: Vec<Vec<PlacementBroker>>,
    next: usize,
    /// `None` without racks.
    load: Option<RackLoad>,
}

impl Placement {
    /// Shuffles the brokers into a ring.
    pub fn new(brokers: Vec<PlacementBroker>, random: &mut impl Rng) -> Self {
        let mut groups: BTreeMap<Fitness, Vec<PlacementBroker>> = BTreeMap::new();
        for broker in brokers {
            groups.entry(broker.fitness).or_default().push(broker);
        }
        let best = match groups.last_key_value() {
            Some((fitness, _)) if *fitness > Fitness::Inactive => groups.pop_last().map(|(_, brokers)| brokers),
            _ => None,
        };
        let best = best.unwrap_or_default();
        let next = random.next_u32() as usize % best.len().max(1);
        let best = ring(best, random);
        let others = groups.into_values().rev().map(|brokers| ring(brokers, random)).collect();
        Self { load: RackLoad::new(&best), ring: best, others, next }
    }

    /// Takes the replicas of the topic's existing partitions into account.
    pub(super) fn after(mut self, existing: impl IntoIterator<Item = ReplicaList>) -> Self {
        let Some(load) = &mut self.load else { return self };
        let position = |id: &NodeId| self.ring.iter().position(|broker| broker.id == *id);
        for replicas in existing {
            let followers: Vec<usize> = replicas.iter().skip(1).filter_map(position).collect();
            load.add(replicas.first().and_then(position), &followers);
        }
        self
    }

    /// The number of brokers.
    pub fn len(&self) -> usize {
        self.ring.len() + self.others.iter().map(Vec::len).sum::<usize>()
    }

    /// Whether there are no brokers.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Replicas for the next partition, preferred leader first; `None` without an active broker or
    /// with too few.
    pub fn place(&mut self, replication_factor: usize) -> Option<ReplicaList> {
        let brokers = self.ring.len();
        if brokers == 0 || replication_factor == 0 || replication_factor > self.len() {
            return None;
        }
        let turn = self.next / brokers;
        let first = match &self.load {
            None => self.next % brokers,
            Some(load) if replication_factor >= brokers => load.leader(self.next % brokers),
            // The last leaders of a round have little choice of followers, so they take turns.
            Some(load) => load.leader((self.next + turn) % brokers),
        };
        self.next += 1;
        // The followers start at a different distance from the first replica in each round.
        let shift = if brokers > 1 { turn % (brokers - 1) } else { 0 };
        let mut followers: Vec<usize> =
            (0..brokers - 1).map(|i| (first + 1 + (shift + i) % (brokers - 1)) % brokers).collect();
        if let Some(load) = &mut self.load {
            followers = load.followers(first, &followers, replication_factor - 1);
            load.add(Some(first), &followers);
        }
        let best = std::iter::once(first).chain(followers).map(|at| &self.ring[at]).collect();
        let others = self.others.iter().map(|group| group.iter().collect());
        Some(spread(std::iter::once(best).chain(others), replication_factor))
    }
}

/// Picks the replicas from `groups` in order, preferring unused racks within each group.
fn spread<'a>(groups: impl Iterator<Item = Vec<&'a PlacementBroker>>, replication_factor: usize) -> ReplicaList {
    let mut chosen = ReplicaList::new();
    let mut racks: BTreeSet<&Option<String>> = BTreeSet::new();
    for group in groups {
        // First one broker of each rack, then any broker.
        for fresh_rack_only in [true, false] {
            for broker in &group {
                let fresh = !racks.contains(&broker.rack);
                let is_acceptable = fresh || !fresh_rack_only;
                if chosen.len() < replication_factor && is_acceptable && !chosen.contains(&broker.id) {
                    racks.insert(&broker.rack);
                    chosen.push(broker.id);
                }
            }
        }
    }
    chosen
}

/// Orders brokers so that racks alternate. The order within a rack is random.
fn ring(mut brokers: Vec<PlacementBroker>, random: &mut impl Rng) -> Vec<PlacementBroker> {
    brokers.sort_by_key(|b| b.id);
    for i in (1..brokers.len()).rev() {
        brokers.swap(i, random.next_u32() as usize % (i + 1));
    }
    let mut racks: BTreeMap<Option<String>, Vec<PlacementBroker>> = BTreeMap::new();
    for broker in brokers {
        racks.entry(broker.rack.clone()).or_default().push(broker);
    }
    let mut ring = Vec::new();
    while !racks.is_empty() {
        racks.retain(|_, rack| {
            ring.extend(rack.pop());
            !rack.is_empty()
        });
    }
    ring
}

#[cfg(test)]
mod tests {
    use super::Fitness::{Fit, Impaired, Inactive};
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    fn brokers(racks: &[(i32, &str, Fitness)]) -> Vec<PlacementBroker> {
        let broker = |(id, rack, fitness): &(i32, &str, Fitness)| PlacementBroker {
            id: NodeId(*id),
            rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
            fitness: *fitness,
        };
        racks.iter().map(broker).collect()
    }

    /// A broker's rack is its id divided by 100.
    fn in_racks(sizes: &[i32]) -> Vec<PlacementBroker> {
        let ids = (0..).zip(sizes).flat_map(|(rack, size)| (0..*size).map(move |at| rack * 100 + at));
        ids.map(|id: i32| PlacementBroker { id: NodeId(id), rack: Some((id / 100).to_string()), fitness: Fit })
            .collect()
    }

    /// A topic that grows by `step` partitions at a time.
    fn grown(all: &[PlacementBroker], factor: usize, partitions: usize, step: usize) -> Vec<ReplicaList> {
        let mut random = StdRng::seed_from_u64((factor * step) as u64);
        let mut topic = Vec::new();
        while topic.len() < partitions {
            let mut placement = Placement::new(all.to_vec(), &mut random).after(topic.clone());
            topic.extend((0..step).map(|_| placement.place(factor).expect("enough brokers")));
        }
        topic
    }

    /// The largest difference between two brokers after any partition, counting the first `ranks`
    /// replicas of each.
    fn worst_difference(all: &[PlacementBroker], topic: &[ReplicaList], ranks: usize) -> u32 {
        let mut counts: BTreeMap<NodeId, u32> = all.iter().map(|broker| (broker.id, 0)).collect();
        let differences = topic.iter().map(|replicas| {
            replicas[..ranks].iter().for_each(|id| *counts.get_mut(id).unwrap() += 1);
            counts.values().max().unwrap() - counts.values().min().unwrap()
        });
        differences.max().unwrap()
    }

    fn assert_spread_over_racks(sizes: &[i32], topic: &[ReplicaList]) {
        for replicas in topic {
            let mut used = vec![0; sizes.len()];
            replicas.iter().for_each(|id| used[id.0 as usize / 100] += 1);
            let most = *used.iter().max().unwrap();
            assert!(used.iter().zip(sizes).all(|(used, size)| used == size || used + 1 >= most), "{replicas:?}");
        }
    }

    #[test]
    fn equal_racks_have_even_replicas_and_leaders_after_every_partition() {
        for sizes in (1..=6).flat_map(|racks| (1..=4).map(move |size| vec![size; racks])) {
            let all = in_racks(&sizes);
            for factor in 1..=all.len().min(7) {
                for step in [1, 5, 3 * all.len()] {
                    let topic = grown(&all, factor, 3 * all.len(), step);
                    assert_spread_over_racks(&sizes, &topic);
                    assert!(worst_difference(&all, &topic, 1) <= 1, "leaders in {sizes:?}: {topic:?}");
                    assert!(worst_difference(&all, &topic, factor) <= 1, "replicas in {sizes:?}: {topic:?}");
                }
            }
        }
    }

    #[test]
    fn unequal_racks_are_all_used_and_have_even_leaders() {
        for sizes in [&[1, 2][..], &[2, 5], &[2, 2, 1], &[1, 3, 4]] {
            let all = in_racks(sizes);
            for factor in 1..=all.len() {
                let topic = grown(&all, factor, 30, 3);
                assert_spread_over_racks(sizes, &topic);
                assert_eq!(worst_difference(&all, &topic, 1), 1, "{topic:?}");
            }
        }
    }

    #[test]
    fn the_leaders_of_a_failed_broker_move_to_most_brokers_of_the_other_racks() {
        for (racks, size, factor) in [(3, 1, 3), (3, 2, 2), (3, 2, 3), (3, 4, 3), (2, 3, 2), (2, 3, 3), (6, 1, 3)] {
            let all = in_racks(&vec![size; racks]);
            let partitions = 2 * all.len() * all.len();
            let topic = grown(&all, factor, partitions, partitions);
            for broker in &all {
                let led = topic.iter().filter(|replicas| replicas[0] == broker.id);
                let successors: BTreeSet<NodeId> = led.map(|replicas| replicas[1]).collect();
                assert!(2 * successors.len() > all.len() - size as usize, "{racks}x{size}, {factor}: {successors:?}");
            }
        }
    }

    #[test]
    fn added_partitions_go_to_new_brokers_first() {
        let topic = grown(&in_racks(&[1, 1, 1]), 3, 6, 6);
        let mut placement = Placement::new(in_racks(&[2, 2, 2]), &mut StdRng::seed_from_u64(1)).after(topic);
        assert!((0..6).flat_map(|_| placement.place(3).unwrap()).all(|id| id.0 % 100 == 1));
    }

    #[test]
    fn fenced_brokers_come_last_and_never_first() {
        let all = brokers(&[(1, "", Fit), (2, "", Inactive), (3, "", Fit)]);
        let mut placement = Placement::new(all, &mut StdRng::seed_from_u64(1));
        for _ in 0..10 {
            let replicas = placement.place(3).expect("enough brokers");
            assert_eq!(replicas.last(), Some(&NodeId(2)));
        }
        assert_eq!(placement.place(4), None);
        let mut none = Placement::new(brokers(&[(1, "", Inactive)]), &mut StdRng::seed_from_u64(1));
        assert_eq!(none.place(1), None);
    }

    #[test]
    fn a_broker_short_of_space_comes_before_a_fenced_one_and_behind_all_others() {
        let all = brokers(&[(1, "a", Fit), (2, "a", Fit), (3, "b", Impaired), (4, "c", Inactive)]);
        let mut placement = Placement::new(all, &mut StdRng::seed_from_u64(1));
        for _ in 0..10 {
            assert!(placement.place(2).expect("two are fit").iter().all(|id| id.0 < 3), "also where they share a rack");
            assert_eq!(placement.place(4).expect("four").as_slice()[2..], [NodeId(3), NodeId(4)]);
        }
        let mut placement =
            Placement::new(brokers(&[(1, "", Inactive), (2, "", Impaired)]), &mut StdRng::seed_from_u64(1));
        assert_eq!(placement.place(2).expect("records can be taken later").as_slice(), [NodeId(2), NodeId(1)]);
    }
}
