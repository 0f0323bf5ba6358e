//! Seeded histories of one partition: the real controller, and a model of three replicas.
//!
//! A run has crashes, uncommitted tails, retention, unclean elections and controller failovers. It
//! ends with an outage of all brokers, from which one returns with an earlier state of its disk.
//!
//! | invariant | holds if |
//! |---|---|
//! | `committed` | before the rollback, a clean leader has every committed record |
//! | `eligible` | before the rollback, no report removes an ELR member |
//! | `high_watermark` | after it, the leader has all records below a stored high watermark |
//! | `rollback` | with an intact ELR member, only a restored divergent tail can displace records |
//! | `progress` | with an intact ELR member, complete reports elect a leader at once |

use super::*;
use crate::mutation::Mutation;
use rand::seq::SliceRandom;

const SEEDS: u64 = 500;
const STEPS: usize = 150;

type Checked = Result<(), &'static str>;

fn check(holds: bool, invariant: &'static str) -> Checked {
    holds.then_some(()).ok_or(invariant)
}

#[derive(Clone, Default)]
struct Disk {
    /// The leader epoch of each record, including deleted ones. With the offset, it identifies it.
    records: Vec<LeaderEpoch>,
    start: usize,
    /// The first offset whose epoch the log knows.
    known_from: usize,
    high_watermark: usize,
}

impl Disk {
    fn summary(&self) -> LogSummary {
        let mut epochs: Vec<_> = self.records.iter().copied().zip(0..).skip(self.known_from).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        LogSummary::new(self.start as i64..self.records.len() as i64, self.high_watermark as i64, epochs)
    }

    /// The length of the common prefix of this log and `records`.
    fn shared_with(&self, records: &[LeaderEpoch]) -> usize {
        self.records.iter().zip(records).take_while(|(ours, theirs)| ours == theirs).count()
    }
}

#[derive(Default)]
struct Node {
    disk: Disk,
    /// The disk as it was at each crash. A rollback restores one of them.
    snapshots: Vec<Disk>,
    is_down: bool,
    has_been_in_isr: bool,
    /// The leader epoch of its last fetch.
    fetched_in: Option<LeaderEpoch>,
}

struct World {
    fixture: Fixture,
    rng: StdRng,
    nodes: BTreeMap<i32, Node>,
    min_isr: usize,
    committed: Vec<LeaderEpoch>,
}

impl World {
    fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn crash(&mut self, id: i32) {
        self.fixture.cluster.fence(id);
        let node = self.node(id);
        node.is_down = true;
        node.has_been_in_isr = false;
        node.fetched_in = None;
        node.snapshots.push(node.disk.clone());
    }

    fn restart(&mut self, id: i32) {
        self.node(id).is_down = false;
        self.fixture.cluster.start(id);
    }

    fn report(&mut self, id: i32) {
        let node = &self.nodes[&id];
        self.fixture.report_with(id, node.disk.summary(), |report| report.has_been_in_isr = node.has_been_in_isr);
    }

    fn step(&mut self) -> Checked {
        let id = self.rng.random_range(1..=3);
        let before = self.fixture.state();
        match (self.rng.random_range(0..100), self.fixture.leader()) {
            (..40, _) if self.nodes[&id].is_down => self.restart(id),
            _ if self.nodes[&id].is_down => {}
            (..14, _) => self.crash(id),
            (14, _) => self.choose(id),
            (15..18, _) => {
                let cluster = &mut self.fixture.cluster;
                cluster.controller.activate(2, &cluster.image, cluster.now);
            }
            (_, None) => {
                self.fixture.cluster.now += WAIT_FOR_ABSENT / 2;
                self.report(id);
                let after = self.fixture.state();
                let stays = |member| after.isr.contains(member) || after.elr.contains(member);
                check(after.isr.len() >= self.min_isr || before.elr.iter().all(stays), "eligible")?;
            }
            (18..30, Some(leader)) => self.checkpoint(id, leader),
            (_, Some(leader)) if leader == id => self.node(id).disk.records.push(before.leader_epoch),
            (_, Some(leader)) => self.fetch(id, leader),
        }
        let Some(leader) = self.fixture.leader() else { return Ok(()) };
        check(self.nodes[&leader].disk.records.starts_with(&self.committed), "committed")?;
        self.commit(leader);
        Ok(())
    }

    /// An operator forces the election of `id`. Only records below its high watermark stay
    /// committed.
    fn choose(&mut self, id: i32) {
        self.fixture.choose(id).unwrap();
        self.fixture.cluster.alter_isr(self.fixture.id, &[id]).unwrap();
        let disk = &self.nodes[&id].disk;
        self.committed = disk.records[..disk.high_watermark].to_vec();
    }

    fn has_fetched(&self, id: i32, leader: i32) -> bool {
        id == leader || self.nodes[&id].fetched_in == Some(self.fixture.state().leader_epoch)
    }

    /// Stores the high watermark, and sometimes deletes all records below it.
    fn checkpoint(&mut self, id: i32, leader: i32) {
        if !self.has_fetched(id, leader) {
            return;
        }
        let committed = self.committed.len();
        let trims = self.rng.random_bool(0.3);
        let disk = &mut self.node(id).disk;
        disk.high_watermark = disk.records.len().min(committed).max(disk.start);
        if trims {
            disk.start = disk.high_watermark;
            disk.known_from = disk.known_from.max(disk.start.saturating_sub(1));
        }
    }

    fn fetch(&mut self, id: i32, leader: i32) {
        let source = self.nodes[&leader].disk.clone();
        let state = self.fixture.state();
        let committed = self.committed.len();
        let count = self.rng.random_range(0..4);
        self.node(id).fetched_in = Some(state.leader_epoch);
        let disk = &mut self.node(id).disk;
        let mut end = disk.shared_with(&source.records);
        // The follower cannot continue its log, and starts again at the leader's log start.
        if end < source.start.max(disk.start) || disk.start > committed {
            end = source.start;
            *disk = Disk { records: Vec::new(), start: end, known_from: end, high_watermark: end };
        }
        disk.high_watermark = disk.high_watermark.min(end).min(committed);
        disk.records = source.records[..source.records.len().min(end + count)].to_vec();
        if disk.records == source.records && !state.isr.contains(&NodeId(id)) {
            let isr: Vec<i32> = state.isr.iter().map(|member| member.0).chain([id]).collect();
            self.fixture.cluster.alter_isr(self.fixture.id, &isr).unwrap();
        }
    }

    fn commit(&mut self, leader: i32) {
        let isr = self.fixture.state().isr;
        isr.iter().for_each(|member| self.node(member.0).has_been_in_isr = true);
        if isr.len() >= self.min_isr && isr.iter().all(|member| self.has_fetched(member.0, leader)) {
            let end = isr.iter().map(|member| self.nodes[&member.0].disk.records.len()).min().unwrap();
            self.committed = self.nodes[&leader].disk.records[..end.max(self.committed.len())].to_vec();
        }
    }

    fn outage_with_rollback(&mut self) -> Checked {
        let mut order = [1, 2, 3];
        order.shuffle(&mut self.rng);
        order.into_iter().for_each(|id| self.crash(id));
        let victim = self.rng.random_range(1..=3);
        let snapshots = &self.nodes[&victim].snapshots;
        let restored = snapshots.get(self.rng.random_range(0..=snapshots.len())).cloned().unwrap_or_default();
        let has_divergent_tail = !self.committed.starts_with(&restored.records);
        self.node(victim).disk = restored;
        let has_intact_member = self.fixture.state().elr.iter().any(|member| member.0 != victim);
        let unclean_epoch = self.fixture.cluster.image.topics.unclean_epoch(self.fixture.id);

        order.shuffle(&mut self.rng);
        for id in order {
            self.fixture.cluster.now += WAIT_FOR_ABSENT / 3;
            self.restart(id);
            self.report(id);
        }
        order.repeat(2).into_iter().for_each(|id| self.report(id));
        check(self.fixture.leader().is_some() || !has_intact_member, "progress")?;
        let leader = self.fixture.leader().unwrap_or_else(|| self.fixture.elect(ElectionRequest::Unclean).unwrap());

        let disks = || self.nodes.values().map(|node| &node.disk);
        let deleted = disks().map(|disk| disk.start).max().unwrap();
        let has_records_below = |end: usize| end <= deleted.max(self.nodes[&leader].disk.shared_with(&self.committed));
        // A high watermark from before the last unclean election guarantees nothing.
        let mut current = disks().filter(|disk| disk.records[..disk.high_watermark].last().copied() >= unclean_epoch);
        check(current.all(|disk| has_records_below(disk.high_watermark)), "high_watermark")?;
        check(has_records_below(self.committed.len()) || !has_intact_member || has_divergent_tail, "rollback")
    }
}

fn run(seed: u64) -> Checked {
    let mut world = World {
        fixture: Fixture::new(&[1, 2, 3]),
        rng: StdRng::seed_from_u64(seed),
        nodes: (1..=3).map(|id| (id, Node::default())).collect(),
        min_isr: [1, 2, 2, 3][seed as usize % 4],
        committed: Vec::new(),
    };
    world.fixture.set(MIN_INSYNC_REPLICAS, &world.min_isr.to_string());
    for _ in 0..world.rng.random_range(0..STEPS) {
        world.step()?;
    }
    world.outage_with_rollback()
}

fn first_violation(mut seeds: std::ops::Range<u64>) -> Option<(u64, &'static str)> {
    seeds.find_map(|seed| Some((seed, run(seed).err()?)))
}

#[test]
fn random_histories_keep_committed_records() {
    let seeds = std::env::var("ROOKERY_SIM_SEEDS").ok().and_then(|seeds| seeds.parse().ok());
    assert_eq!(first_violation(0..seeds.unwrap_or(SEEDS)), None);
}

#[test]
fn every_rule_is_needed() {
    for (mutation, first_seed) in [
        (Mutation::ElectionDoesNotWait, 6),
        (Mutation::ElectionIgnoresHighWatermarks, 272),
        (Mutation::ElectionIgnoresLogEnds, 6),
        (Mutation::DiscardedHistoryCounts, 13),
        (Mutation::ElectionRanksAllReplicas, 2076),
    ] {
        let planted = crate::mutation::plant(mutation);
        let (seed, invariant) =
            first_violation(first_seed..20_000).unwrap_or_else(|| panic!("{mutation:?} is not noticed"));
        drop(planted);
        println!("{mutation:?} breaks {invariant} at seed {seed}");
        assert_eq!(run(seed), Ok(()));
    }
}
