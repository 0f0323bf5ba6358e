//! Partial network failures, with the default lease and `replica.lag.time.max.ms`.
//!
//! | invariant | holds |
//! |---|---|
//! | `stall` | every partition acknowledges a write at least every 2 s |
//! | `stale_leader` | a broker that has lost its lease does not name itself as leader |
//! | `flapping` | after one reaction, no ISR, leader or controller changes while the cut lasts |
//!
//! A leader's *lease* is the time for which it may serve without confirmation from its followers or
//! the controller.

mod follower_reads;
mod producer;

pub(crate) use follower_reads::follower_reads;

use super::{NODES, Seen, Violation, World, run_world};
use producer::StickyProducer;
use rand::RngExt;
use rookery_raft::controller::{ControllerRequest, CreateTopicsRequest, NewTopic};
use rookery_raft::ids::{NodeId, PartitionEpoch, TopicIdPartition};
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeMap;

/// Machine `n` leads partition `n` at first.
const TOPIC: &str = "links";
const STALL_MAX_MS: u64 = 2_000;
/// How long a cut lasts: long enough for the link's connections to time out.
const CUT_MS: u64 = 7_000;
/// The directions (from, to) that each case cuts. Machines are numbered from the controller.
const CUTS: [&[(usize, usize)]; 7] = [
    &[(1, 0), (0, 1), (1, 2), (2, 1)],
    &[(0, 1), (1, 0), (0, 2), (2, 0)],
    &[(0, 1), (1, 0)],
    &[(0, 2), (2, 0)],
    BETWEEN_BROKERS,
    &[(1, 2)],
    &[(0, 1), (2, 1)],
];
const BETWEEN_BROKERS: &[(usize, usize)] = &[(1, 2), (2, 1)];

/// A broker is cut off from one or both of its peers, while clients reach all brokers.
pub(crate) fn long_cut(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_long_cut(CUTS[seed as usize % CUTS.len()])).0
}

/// A link heals before its fetch sessions time out. Odd seeds have no quorum meanwhile.
pub(crate) fn short_cut(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_short_cut(seed % 2 == 1)).0
}

fn require(holds: bool, invariant: &'static str, otherwise: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, otherwise())) }
}

impl World {
    /// Returns the machine of the active controller.
    fn start_with_default_timeouts(&mut self) -> Result<usize, Violation> {
        self.settings.extend([("replica.lag.time.max.ms", "10000"), ("broker.session.timeout.ms", "3000")]);
        self.until_healthy()?;
        let replicas = |first| (0..NODES).map(|n| NodeId((first + n) % NODES + 1)).collect();
        let topic = NewTopic {
            name: TOPIC.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: (0..NODES).map(|partition| (partition, replicas(partition))).collect(),
            configs: BTreeMap::new(),
        };
        self.submit(ControllerRequest::CreateTopics(CreateTopicsRequest { topics: vec![topic], validate_only: false }));
        let phase = self.rng.random_range(200..700);
        self.pass(phase)?;
        let (_, controller) = self.controllers.last().expect("the cluster has formed");
        Ok(controller.0 as usize - 1)
    }

    fn links_partition(&self, partition: usize) -> TopicIdPartition {
        let topic_id = self.history.newest().and_then(|image| image.topics.id_of(TOPIC)).expect("the topic exists");
        TopicIdPartition { topic_id, partition: partition as i32 }
    }

    fn cut_links(&mut self, controller: usize, directions: &[(usize, usize)]) {
        let node = |n: usize| NodeId((controller + n) as i32 % NODES + 1);
        directions.iter().for_each(|(from, to)| self.network.way(node(*from), node(*to)).cut = true);
    }

    fn partition_epochs(&self) -> Vec<PartitionEpoch> {
        let image = self.history.newest().expect("the cluster has formed");
        image.topics.partitions().map(|(_, partition)| partition.partition_epoch).collect()
    }

    fn produce_for(&mut self, millis: u64, producers: &mut [StickyProducer]) -> Result<(), Violation> {
        let end = self.now + millis;
        while self.now < end {
            self.tick(false)?;
            producers.iter_mut().try_for_each(|producer| producer.step(self))?;
        }
        Ok(())
    }

    fn run_long_cut(&mut self, directions: &[(usize, usize)]) -> Result<Seen, Violation> {
        let controller = self.start_with_default_timeouts()?;
        let mut producers = [0, 1, 2].map(|partition| StickyProducer::new(self, partition));
        self.produce_for(200, &mut producers)?;
        self.cut_links(controller, directions);
        self.produce_for(STALL_MAX_MS, &mut producers)?;
        let settled = (self.partition_epochs(), self.controllers.len());
        self.produce_for(CUT_MS - STALL_MAX_MS, &mut producers)?;
        require(settled == (self.partition_epochs(), self.controllers.len()), "flapping", || self.describe())?;
        self.network.repair();
        self.produce_for(STALL_MAX_MS, &mut producers)?;
        self.heal_and_check()
    }

    /// The partitions of [`TOPIC`] are idle, so only a new session reports their positions.
    fn run_short_cut(&mut self, without_quorum: bool) -> Result<Seen, Violation> {
        let controller = self.start_with_default_timeouts()?;
        if without_quorum {
            self.stop_votes(u64::MAX);
        }
        let before = self.partition_epochs();
        self.cut_links(controller, BETWEEN_BROKERS);
        self.pass(1_850)?;
        self.heal();
        self.pass(3_000)?;
        // The cut must change an ISR, unless there is no controller to change it.
        require((before == self.partition_epochs()) == without_quorum, "flapping", || self.describe())?;
        self.until(2_000, "full ISRs", |world| world.all_partitions(|p| p.isr.len() == NODES as usize))?;
        self.heal_and_check()
    }
}

#[test]
fn no_partition_stalls_for_two_seconds_or_flaps_while_links_are_cut() {
    every_seed(seeds(CUTS.len() as u64, 10), long_cut);
}

#[test]
fn a_short_cut_leaves_full_isrs_and_changes_none_without_a_quorum() {
    every_seed(seeds(2, 10), short_cut);
}
