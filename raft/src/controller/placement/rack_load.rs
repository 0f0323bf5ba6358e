//! Places a partition on brokers with racks, by what each already holds of the topic.
//!
//! Each choice takes the broker that ranks lowest by a tuple of counts, whose order gives the
//! invariants of [`super`]. Nothing but the counts is remembered, so partitions can be added to a
//! topic later, even if the ring (the ordered list of usable brokers) has changed.

use super::PlacementBroker;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What a broker or a rack holds of the topic.
#[derive(Clone, Copy, Default)]
struct Load {
    replicas: u32,
    leaders: u32,
}

/// How often one broker follows another.
#[derive(Clone, Copy, Default)]
struct Follows {
    anywhere: u32,
    /// As the first follower, which takes over when the leader fails.
    first: u32,
}

/// One topic's load. Brokers are identified by their positions in the ring.
pub(super) struct RackLoad {
    /// Each broker's index in `racks`.
    rack_of: Vec<usize>,
    has_equal_racks: bool,
    brokers: Vec<Load>,
    racks: Vec<Load>,
    /// By leader, then by follower. Empty for a broker that leads nothing.
    follows: Vec<Vec<Follows>>,
}

impl RackLoad {
    /// An empty load, or `None` if no broker has a rack. Otherwise the brokers without one form a
    /// rack.
    pub(super) fn new(ring: &[PlacementBroker]) -> Option<Self> {
        if ring.iter().all(|broker| broker.rack.is_none()) {
            return None;
        }
        let mut members: BTreeMap<&Option<String>, Vec<usize>> = BTreeMap::new();
        for (position, broker) in ring.iter().enumerate() {
            members.entry(&broker.rack).or_default().push(position);
        }
        let mut rack_of = vec![0; ring.len()];
        for (rack, brokers) in members.values().enumerate() {
            brokers.iter().for_each(|position| rack_of[*position] = rack);
        }
        Some(Self {
            rack_of,
            has_equal_racks: members.values().all(|brokers| brokers.len() * members.len() == ring.len()),
            brokers: vec![Load::default(); ring.len()],
            racks: vec![Load::default(); members.len()],
            follows: vec![Vec::new(); ring.len()],
        })
    }

    /// Counts a partition. `leader` is `None` if its preferred leader is not in the ring.
    pub(super) fn add(&mut self, leader: Option<usize>, followers: &[usize]) {
        for &position in leader.iter().chain(followers) {
            self.brokers[position].replicas += 1;
            self.racks[self.rack_of[position]].replicas += 1;
        }
        let Some(leader) = leader else { return };
        self.brokers[leader].leaders += 1;
        self.racks[self.rack_of[leader]].leaders += 1;
        self.follows[leader].resize(self.brokers.len(), Follows::default());
        for (rank, &position) in followers.iter().enumerate() {
            self.follows[leader][position].anywhere += 1;
            self.follows[leader][position].first += u32::from(rank == 0);
        }
    }

    /// The next preferred leader. Among equals, the first from `start` on.
    pub(super) fn leader(&self, start: usize) -> usize {
        let rank = |position: &usize| {
            let broker = self.brokers[*position];
            let rack = self.racks[self.rack_of[*position]];
            // With unequal racks, these would favour the same brokers in every small topic.
            (broker.leaders, self.has_equal_racks.then_some((broker.replicas, rack.replicas, rack.leaders)))
        };
        (start..self.brokers.len()).chain(0..start).min_by_key(rank).unwrap_or(start)
    }

    /// Up to `count` followers for `leader`. Among equals, the first of `candidates`.
    pub(super) fn followers(&self, leader: usize, candidates: &[usize], count: usize) -> Vec<usize> {
        let follows = |position: usize| self.follows[leader].get(position).copied().unwrap_or_default();
        let mut in_rack = vec![0; self.racks.len()];
        in_rack[self.rack_of[leader]] = 1;
        let mut is_chosen = vec![false; self.brokers.len()];
        for _ in 0..count {
            let rank = |position: &usize| {
                let broker = self.brokers[*position];
                let rack = self.rack_of[*position];
                let rack_replicas = self.has_equal_racks.then_some(self.racks[rack].replicas);
                // A broker that has yet to lead in this round gets its next replica as a leader.
                (in_rack[rack], broker.replicas, rack_replicas, Reverse(broker.leaders), follows(*position).anywhere)
            };
            let Some(best) = candidates.iter().copied().filter(|position| !is_chosen[*position]).min_by_key(rank)
            else {
                break;
            };
            is_chosen[best] = true;
            in_rack[self.rack_of[best]] += 1;
        }
        let mut chosen: Vec<usize> = candidates.iter().copied().filter(|position| is_chosen[*position]).collect();
        chosen.sort_by_key(|position| (self.rack_of[*position] == self.rack_of[leader], follows(*position).first));
        chosen
    }
}
