//! Simulates *rollbacks*: a broker restarts from an older copy of its disk, such as a volume
//! snapshot. It runs on a [`World`], the simulated cluster with three replicas of one partition.
//!
//! The controller here elects without comparing logs, so a rolled-back replica often becomes the
//! leader, as it does when the complete replicas return too late. Its followers then have records
//! that it lacks, and must not lose them silently:
//!
//! - A follower with such records below the high watermark on its disk *holds* its log: it keeps
//!   the log and stops following. An operator ends the hold with an unclean election of one of
//!   the two sides.
//! - A follower that truncates first copies the records to a *saved tail*, a file on its disk.
//!
//! | invariant | meaning |
//! |---|---|
//! | `saved_tail` | an acknowledged record leaves a disk's log only for a saved tail on that disk |
//! | `held` | a record below a stored high watermark leaves a log only after an unclean election |
//! | `stored_high_watermark` | the high watermark on a disk falls only with a truncation |
//! | `needless_hold` | no replica holds before the first rollback; [`World`] checks that in every run |

use super::{Controller, PARTITION, World, by_client};
use crate::partition::leader_ops::AckWait;
use crate::partition::purgatory::DelayedProduce;
use crate::testing::batches::{batch, read};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{LogStore, MemoryStore};
use rookery_testing::invariants::{Record, Violation, stuck};
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const STEPS: usize = 1200;

/// The synced records of a replica at the last check.
#[derive(Default)]
struct ObservedLog {
    records: Vec<Record>,
    stored_high_watermark: i64,
}

/// One run. Its arrays have an entry for each of the nodes in `world.nodes`.
struct Rollback {
    world: World,
    rng: StdRng,
    /// The disk copies that a rollback can restore.
    snapshots: [Option<Arc<MemoryStore>>; 3],
    observed: [ObservedLog; 3],
    /// The produce requests in progress. Each record has a unique number as its value.
    unacknowledged: Vec<(u64, DelayedProduce)>,
    /// The values of the records that a leader has acknowledged.
    acknowledged: BTreeSet<u64>,
    /// The situations that this run has reached.
    reached: BTreeSet<&'static str>,
}

/// Runs one seed, and returns the rare situations that it has reached.
pub(crate) fn run(seed: u64) -> Result<BTreeSet<&'static str>, Violation> {
    let mut run = Rollback {
        world: World { has_own_workload: true, ..World::with(seed, Controller::trusting_the_elr) },
        rng: StdRng::seed_from_u64(seed.rotate_left(32)),
        snapshots: Default::default(),
        observed: Default::default(),
        unacknowledged: Vec::new(),
        acknowledged: BTreeSet::new(),
        reached: BTreeSet::new(),
    };
    for _ in 0..STEPS {
        // Every fourth run has unclean elections but no rollback.
        run.run_checked(|run| run.step(!seed.is_multiple_of(4)))?;
    }
    run.heal()?;
    Ok(run.reached)
}

impl Rollback {
    /// Runs one random event.
    fn step(&mut self, may_roll_back: bool) {
        let index = self.rng.random_range(0..3);
        match self.rng.random_range(0..1000) {
            0..300 => self.world.step(),
            300..780 => self.exchange(index),
            780..880 => self.produce(),
            880..960 => drop(self.world.nodes[index].partition.checkpoint()),
            960..980 => self.snapshots[index] = Some(self.world.nodes[index].store.durable_copy()),
            980..992 => self.crash_all(index, may_roll_back),
            992..995 => self.elect_unclean(index),
            _ if self.has_hold() => self.elect_unclean(index),
            _ => {}
        }
    }

    /// Lets one broker restart if it is down, apply metadata and replicate, without faults.
    fn exchange(&mut self, index: usize) {
        self.world.clock.0.fetch_add(5, Ordering::Relaxed);
        self.world.restart(index);
        self.world.apply_some(index);
        self.world.exchange(index);
    }

    /// Offers a record with `acks=all` to every running broker. Only a leader appends it.
    fn produce(&mut self) {
        for node in self.world.nodes.iter().filter(|node| node.up) {
            self.world.next_value += 1;
            let value = self.world.next_value;
            node.context.heartbeat_acknowledged(node.context.clock.now());
            let outcome = node.partition.append_as_leader(batch(-1, -1, value), by_client());
            if let Ok(AckWait::Committed(wait)) = outcome.map(|outcome| outcome.wait) {
                self.unacknowledged.push((value, wait));
            }
        }
    }

    /// Crashes all brokers. The one at index `first` is fenced last and returns first, so that it
    /// is likely to lead. With `may_roll_back`, it returns with its snapshot if it has one.
    fn crash_all(&mut self, first: usize, may_roll_back: bool) {
        for index in [(first + 1) % 3, (first + 2) % 3, first] {
            self.world.crash(index);
            self.world.fence(index);
        }
        if let Some(snapshot) = self.snapshots[first].take().filter(|_| may_roll_back && !self.world.nodes[first].up) {
            self.world.nodes[first].store = snapshot;
            self.world.has_rolled_back = true;
        }
        self.world.restart(first);
        self.world.apply(first, self.world.controller.log.len());
        self.world.heartbeat(first);
    }

    /// Whether a replica holds its log.
    fn has_hold(&self) -> bool {
        self.world.nodes.iter().any(|node| node.partition.log().held_from().is_some())
    }

    /// Acts as the operator, who makes this broker the leader if it is healthy.
    fn elect_unclean(&mut self, index: usize) {
        let node = &self.world.nodes[index];
        if !node.up
            || node.failed
            || node.unreported.is_some()
            || !self.world.controller.now().brokers[&node.id].eligible
        {
            return;
        }
        if self.has_hold() {
            let is_held = node.partition.log().held_from().is_some();
            self.reached.insert(if is_held { "the held side wins" } else { "the held side loses" });
        }
        self.world.controller.choose_side(node.id);
    }

    /// Runs `action`, and checks what it has removed from each log.
    fn run_checked(&mut self, action: impl FnOnce(&mut Self)) -> Result<(), Violation> {
        let before = Vec::from_iter(self.world.nodes.iter().map(|node| (node.store.clone(), node.partition.log())));
        action(self);
        self.world.settle();
        self.world.violation.take().map_or(Ok(()), Err)?;
        self.unacknowledged.retain_mut(|(value, wait)| {
            let result = wait.try_result();
            self.acknowledged.extend((result == Some(Ok(()))).then_some(*value));
            result.is_none()
        });
        for (index, (store, log)) in before.iter().enumerate() {
            let node = &self.world.nodes[index];
            if !Arc::ptr_eq(store, &node.store) {
                self.observed[index] = ObservedLog::default();
            } else if !Arc::ptr_eq(log, &node.partition.log()) {
                // A crash may take back a checkpoint that was only queued.
                self.observed[index].stored_high_watermark = 0;
            }
            if !node.failed {
                self.check_log(index)?;
            }
        }
        Ok(())
    }

    fn check_log(&mut self, index: usize) -> Result<(), Violation> {
        let node = &self.world.nodes[index];
        let log = node.partition.log();
        let outline = log.outline();
        let current =
            ObservedLog { records: read(&log, 0, outline.synced_end), stored_high_watermark: outline.high_watermark };
        let before = std::mem::replace(&mut self.observed[index], current);
        let kept = before.records.iter().zip(&self.observed[index].records).take_while(|(old, new)| old == new).count();
        let violation = |invariant, what: String| Err(Violation::new(invariant, format!("{}: {what}", node.id)));
        if outline.high_watermark < before.stored_high_watermark.min(kept as i64) {
            return violation("stored_high_watermark", format!("it fell to {}", outline.high_watermark));
        }
        let removed = &before.records[kept..];
        if removed.is_empty() {
            return Ok(());
        }
        let unclean_epoch = self.world.controller.last_unclean_epoch();
        let saved = node.store.saved_tails().expect("a store in memory has them").batches(PARTITION);
        for &(offset, epoch, value) in removed {
            if offset < before.stored_high_watermark && LeaderEpoch(epoch) >= unclean_epoch {
                return violation("held", format!("it removed the committed offset {offset} of epoch {epoch}"));
            }
            if !self.acknowledged.contains(&value) {
                continue;
            }
            if !saved.iter().any(|batch| batch.ends_with(&value.to_be_bytes())) {
                return violation("saved_tail", format!("it did not save the acknowledged value {value} at {offset}"));
            }
            self.reached.extend((LeaderEpoch(epoch) >= unclean_epoch).then_some("saved above the high watermark"));
        }
        Ok(())
    }

    /// Stops the faults, and ends each hold by an election. Fails unless all replicas then get in
    /// sync with equal logs.
    fn heal(&mut self) -> Result<(), Violation> {
        self.world.healing = true;
        for round in 1..1000 {
            (0..3).try_for_each(|index| self.run_checked(|run| run.exchange(index)))?;
            if round % 50 != 0 {
                continue;
            }
            if self.has_hold() {
                let side = self.rng.random_range(0..3);
                self.elect_unclean(side);
            } else if self.world.is_whole() && self.observed.iter().all(|log| log.records == self.observed[0].records) {
                return Ok(());
            }
        }
        Err(stuck(format!("after healing: {:?} {:?}", self.world.controller.now(), self.world.logs())))
    }
}

#[test]
fn followers_of_a_rolled_back_leader_hold_or_save_every_acknowledged_record() {
    let reached: BTreeSet<_> = every_seed(seeds(40, 4), run).into_iter().flatten().collect();
    assert!(std::env::var("ROOKERY_SIM_SEED").is_ok() || reached.len() == 3, "reached only {reached:?}");
}
