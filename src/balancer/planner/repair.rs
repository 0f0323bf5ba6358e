//! The planner's repairs, its three most urgent goals: replaces dead replicas (*healing*),
//! separates replicas in one rack, and relieves full disks. A *step* moves one replica, and a
//! *slot* is an index in a replica list. A replica's *neighbours* are the partition's other
//! replicas in its rack, except dead ones. A *receiver* is a broker that may get replicas.

use super::model::{Model, NO_RACK, Step};
use super::ranking::Ranking;
use super::shares::Shares;
use super::{Blocker, Metric, Obstacle, Reason};
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::running_move;
use rookery_raft::ids::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The replication factor outranks the disk limit, so healing may fill a disk this far.
const HEALING_DISK_PERCENT: u8 = 90;
/// The least loaded brokers of a rack that are checked for space.
const CANDIDATES_PER_RACK: usize = 64;

/// The obstacle that stops all planning if over a third of the brokers are down. So large an outage
/// is more likely a network failure than lost disks, and copying would overload the remaining
/// brokers.
pub(super) fn outage(model: &Model<'_>) -> Option<Obstacle> {
    let down = model.brokers.iter().filter(|broker| broker.is_missed()).count();
    let brokers = down + model.brokers.iter().filter(|broker| broker.is_up).count();
    (down * 3 > brokers && !mutation!(PlanDuringOutage)).then_some(Obstacle::TooManyDown { down, brokers })
}

pub(super) fn run(model: &mut Model<'_>) -> Vec<Obstacle> {
    let shares = Shares::new(model);
    let ranking = Ranking::new(model, |broker| rank(model, &shares, broker));
    let mut repair = Repair { model, shares, ranking, blocked: BTreeMap::new() };
    repair.replace_dead_replicas();
    repair.spread_over_racks();
    let full_disk = repair.relieve_disks();
    let blocked = repair.blocked.iter().map(|(&cause, &(first, count))| Obstacle::Partitions {
        cause,
        count,
        first: repair.model.partitions[first].name(),
    });
    blocked.chain(full_disk).collect()
}

/// One number for the load of a receiver; `None` if it can take nothing.
fn rank(model: &Model<'_>, shares: &Shares, index: usize) -> Option<i64> {
    let broker = &model.brokers[index];
    let excess = |metric| {
        let share = shares.of(index, metric);
        (broker.usage[metric] as f64 - share.fair) / share.start
    };
    (broker.receives && broker.has_space(0, 100) != Some(false))
        .then(|| ((excess(Metric::BytesIn) + excess(Metric::StoredBytes) + excess(Metric::Replicas)) * 1e6) as i64)
}

struct Repair<'m, 'a> {
    model: &'m mut Model<'a>,
    shares: Shares,
    ranking: Ranking,
    /// The first partition and the number of partitions for each cause.
    blocked: BTreeMap<Blocker, (usize, usize)>,
}

impl Repair<'_, '_> {
    fn replace_dead_replicas(&mut self) {
        let model = &*self.model;
        let is_damaged = |partition: &usize| {
            model.replicas(*partition).iter().any(|broker| model.brokers[*broker].is_dead)
                && (!model.partitions[*partition].state.is_reassigning() || self.blocks_healing(*partition))
        };
        let mut damaged: Vec<usize> = (0..model.partitions.len()).filter(is_damaged).collect();
        // The partitions with the fewest in-sync replicas are healed first.
        damaged.sort_by_cached_key(|partition| self.in_sync(*partition).count());
        for partition in damaged {
            if let Err(cause) = self.heal(partition) {
                self.block(partition, cause);
            }
        }
    }

    /// Whether the partition has lost a replica, and an operator's reassignment of it cannot
    /// complete without a dead broker. The balancer's own stuck moves are cancelled instead.
    fn blocks_healing(&self, index: usize) -> bool {
        let model = &*self.model;
        let partition = &model.partitions[index];
        let state = partition.state;
        let is_dead = |id: &NodeId| model.brokers.iter().any(|broker| broker.id == *id && broker.is_dead);
        let is_stuck = state.adding.iter().any(is_dead)
            || state.adding.len() < state.removing.len()
            || state.target().iter().filter(|id| !is_dead(id)).count() < partition.min_isr;
        is_stuck
            && state.replicas.iter().any(|id| is_dead(id) && !state.adding.contains(id))
            && running_move(model.input.image, partition.id()).is_none()
            && !mutation!(ReassignmentBlocksHealing)
    }

    fn heal(&mut self, index: usize) -> Result<(), Blocker> {
        let partition = &self.model.partitions[index];
        if !partition.state.has_leader() || self.in_sync(index).next().is_none() {
            return Err(Blocker::NoLeader);
        }
        if partition.is_opted_out {
            return Err(Blocker::OptedOut);
        }
        let original = self.model.replicas(index).to_vec();
        let mut result = Ok(());
        for (slot, &from) in original.iter().enumerate() {
            if self.model.brokers[from].is_dead {
                let reason = Reason::DeadBroker(self.model.brokers[from].id);
                result = result.and(self.replacement(index, slot).map(|step| self.apply(step, reason)));
            }
        }
        if self.has_min_isr(index, self.in_sync(index).count()) {
            return result;
        }
        // The controller would never complete this reassignment, so undo it.
        for (slot, &to) in original.iter().enumerate() {
            self.apply(Step { partition: index, slot, to }, Reason::DeadBroker(self.model.brokers[to].id));
        }
        result.and(Err(Blocker::TooFewInSync))
    }

    /// Prefers a rack of its own, then a disk that stays below the limit, then little load.
    fn replacement(&self, partition: usize, slot: usize) -> Result<Step, Blocker> {
        let model = &*self.model;
        let replicas = model.replicas(partition);
        let size = model.partitions[partition].size;
        let target = model.disk_target_percent();
        for neighbours in 0..replicas.len() {
            for percent in [target, target.max(HEALING_DISK_PERCENT)] {
                let fits = |step: &Step| model.brokers[step.to].has_space(size, percent) != Some(false);
                if let Some(step) = self.steps(partition, slot, neighbours).find(fits) {
                    return Ok(step);
                }
            }
        }
        let has_spare_broker = model.receivers().any(|broker| !replicas.contains(&broker));
        Err(if has_spare_broker { Blocker::NoSpace } else { Blocker::TooFewBrokers })
    }

    fn spread_over_racks(&mut self) {
        // While `broker.rack` is being rolled out, the racks known so far would mislead.
        let brokers = &self.model.brokers;
        if brokers.iter().any(|broker| broker.receives && (broker.rack == NO_RACK || broker.disk.is_none())) {
            return;
        }
        for index in 0..self.model.partitions.len() {
            let partition = &self.model.partitions[index];
            if !partition.is_settled {
                continue;
            }
            let mut slots = 0..self.model.replicas(index).len();
            // Followers first, so that the leader stays.
            for slot in slots.clone().rev() {
                let Some(fewer) = self.model.crowding(index, slot).checked_sub(1) else { continue };
                if let Some(step) = self.relocation(index, slot, fewer) {
                    let from = self.model.replicas(index)[slot];
                    self.apply(step, Reason::SharedRack(self.model.brokers[from].id));
                }
            }
            if slots.any(|slot| self.model.crowding(index, slot) > 0) {
                self.block(index, Blocker::TooFewRacks);
            }
        }
    }

    fn relieve_disks(&mut self) -> Option<Obstacle> {
        let model = &*self.model;
        let limit = model.input.settings.disk_limit_percent;
        let is_full = |broker: &usize| model.brokers[*broker].is_up && model.brokers[*broker].is_fuller_than(limit);
        let mut full: BTreeMap<usize, Vec<usize>> =
            (0..model.brokers.len()).filter(is_full).map(|broker| (broker, Vec::new())).collect();
        full.retain(|broker, _| !model.input.conditions.maintenance.contains(&model.brokers[*broker].id));
        for (index, partition) in model.partitions.iter().enumerate() {
            let state = partition.state;
            if partition.size > 0 && !partition.is_opted_out && state.has_leader() && !state.is_reassigning() {
                for broker in model.replicas(index) {
                    full.entry(*broker).and_modify(|partitions| partitions.push(index));
                }
            }
        }
        for (broker, partitions) in &mut full {
            self.relieve(*broker, partitions);
        }
        let still_full = full.keys().map(|broker| &self.model.brokers[*broker]).find(|b| b.is_fuller_than(limit));
        still_full.map(|broker| Obstacle::FullDisk(broker.id))
    }

    /// Moves the largest partitions first, and those that are out of sync or were reassigned
    /// recently last.
    fn relieve(&mut self, broker: usize, partitions: &mut [usize]) {
        let all = &self.model.partitions;
        partitions.sort_by_cached_key(|index| Reverse((all[*index].is_settled, all[*index].size)));
        for &mut index in partitions {
            if !self.model.brokers[broker].is_fuller_than(self.model.disk_target_percent()) {
                return;
            }
            let in_sync_after = self.in_sync(index).filter(|replica| *replica != broker).count() + 1;
            if self.has_min_isr(index, in_sync_after)
                && let Some(slot) = self.model.slot_of(index, broker)
                && let Some(step) = self.relocation(index, slot, self.model.crowding(index, slot))
            {
                self.apply(step, Reason::FullDisk(self.model.brokers[broker].id));
            }
        }
    }

    /// The best step to a disk with known space, in a rack with at most `neighbours_max` replicas.
    fn relocation(&self, partition: usize, slot: usize, neighbours_max: usize) -> Option<Step> {
        let model = &*self.model;
        let size = model.partitions[partition].size;
        let mut steps = (0..=neighbours_max).flat_map(|neighbours| self.steps(partition, slot, neighbours));
        steps.find(|step| model.brokers[step.to].has_space(size, model.disk_target_percent()) == Some(true))
    }

    /// The steps to racks that have exactly `neighbours` of the other replicas.
    fn steps(&self, partition: usize, slot: usize, neighbours: usize) -> impl Iterator<Item = Step> {
        let suits = move |rack| self.model.neighbours(partition, slot, rack) == neighbours;
        let brokers = self.ranking.candidates(CANDIDATES_PER_RACK, suits);
        let free = brokers.filter(move |to| self.model.slot_of(partition, *to).is_none());
        free.map(move |to| Step { partition, slot, to })
    }

    /// The planned replicas that are in sync, or that must be before the move completes.
    fn in_sync(&self, partition: usize) -> impl Iterator<Item = usize> {
        let state = self.model.partitions[partition].state;
        self.model.replicas(partition).iter().copied().filter(move |broker| {
            let broker = &self.model.brokers[*broker];
            let is_new = state.adding.contains(&broker.id) || !state.replicas.contains(&broker.id);
            broker.is_up && (is_new || state.isr.contains(&broker.id))
        })
    }

    fn has_min_isr(&self, partition: usize, in_sync: usize) -> bool {
        in_sync >= self.model.partitions[partition].min_isr || mutation!(PlanBelowMinIsr)
    }

    fn apply(&mut self, step: Step, reason: Reason) {
        let from = self.model.replicas(step.partition)[step.slot];
        self.model.apply(step, reason);
        for broker in [from, step.to] {
            self.ranking.set(broker, rank(self.model, &self.shares, broker));
        }
    }

    fn block(&mut self, partition: usize, cause: Blocker) {
        let (first, count) = self.blocked.entry(cause).or_insert((partition, 0));
        *first = partition.min(*first);
        *count += 1;
    }
}
