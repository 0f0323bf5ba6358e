//! The cluster as it will be after the running reassignments and the steps planned so far.
//!
//! Brokers, racks and partitions are named by their index.
//!
//! A partition is *held* if the balancer or an operator has reassigned it recently.

use super::{BrokerChange, DiskLoad, Input, Metric, Move, Reason, Usage};
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::is_opted_out;
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::{PartitionRegistration, TopicImage};
use std::collections::BTreeMap;
use std::ops::Range;

/// The rack of brokers without `broker.rack`. Replicas never count as sharing it.
pub(super) const NO_RACK: usize = 0;
/// Disk relief ends this far below the limit, and copies leave this much of a disk free.
const DISK_MARGIN_PERCENT: u8 = 5;
/// Reported values are capped, so that sums stay far from overflow.
const LOAD_MAX: u64 = 1 << 46;

pub(super) struct Model<'a> {
    pub input: Input<'a>,
    pub brokers: Vec<Broker>,
    pub partitions: Vec<Partition<'a>>,
    /// The planned replicas of all partitions, one partition after another.
    replicas: Vec<usize>,
    /// The partition and reason of each step, in order.
    steps: Vec<(usize, Reason)>,
}

#[derive(Default)]
pub(super) struct Broker {
    pub id: NodeId,
    pub rack: usize,
    pub is_up: bool,
    /// Whether its replicas are to be replaced.
    pub is_dead: bool,
    /// Whether it may receive replicas and leaders.
    pub receives: bool,
    pub disk: Option<DiskLoad>,
    /// Its load now.
    pub before: Usage,
    /// Its load after the running reassignments and the planned steps.
    pub usage: Usage,
    /// The bytes of running and planned copies to it.
    incoming: i64,
}

pub(super) struct Partition<'a> {
    topic: &'a TopicImage,
    index: i32,
    pub state: &'a PartitionRegistration,
    replicas: Range<usize>,
    pub size: i64,
    bytes_in: i64,
    traffic: i64,
    pub min_isr: usize,
    pub is_opted_out: bool,
    /// Whether it is fully in sync, and not reassigning, held or opted out.
    pub is_settled: bool,
}

/// Puts broker `to` at position `slot` of a partition's replicas. If `to` is a replica already,
/// the two swap positions.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub partition: usize,
    pub slot: usize,
    pub to: usize,
}

impl Usage {
    fn add(&mut self, other: Self, sign: i64) {
        for (value, change) in self.0.iter_mut().zip(other.0) {
            *value = value.saturating_add(sign * change);
        }
    }
}

impl Broker {
    /// Whether it is down and that matters: a broker without replicas is not missed.
    pub(super) fn is_missed(&self) -> bool {
        !self.is_up && self.before[Metric::Replicas] > 0
    }

    pub(super) fn is_fuller_than(&self, percent: u8) -> bool {
        self.disk.is_some_and(|disk| self.usage[Metric::StoredBytes] as f64 > part_of(disk, percent))
    }

    /// Whether another `bytes` keep the disk within `percent`; `None` without a load report.
    pub(super) fn has_space(&self, bytes: i64, percent: u8) -> Option<bool> {
        let disk = self.disk?;
        let incoming = self.incoming as f64 + bytes as f64;
        let fits = self.before[Metric::StoredBytes] as f64 + incoming <= part_of(disk, percent)
            && incoming + part_of(disk, DISK_MARGIN_PERCENT) <= disk.free_bytes as f64;
        Some(fits || mutation!(PlanIgnoresDiskSpace))
    }
}

fn part_of(disk: DiskLoad, percent: u8) -> f64 {
    disk.capacity_bytes as f64 * f64::from(percent) / 100.0
}

impl Partition<'_> {
    pub(super) fn id(&self) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.topic.id, partition: self.index }
    }

    pub(super) fn name(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.name.clone(), partition: self.index }
    }

    /// What leading adds to the usage of a replica.
    pub(super) fn leadership(&self) -> Usage {
        // In the order of `Metric`: leader traffic, bytes in, stored bytes, replicas, leaders.
        Usage([self.traffic, 0, 0, 0, 1])
    }

    /// The usage of one replica.
    pub(super) fn replica(&self, leads: bool) -> Usage {
        let leads = i64::from(leads);
        Usage([self.traffic * leads, self.bytes_in, self.size, 1, leads])
    }
}

impl<'a> Model<'a> {
    pub(super) fn new(input: Input<'a>) -> Self {
        let brokers = brokers(input);
        let mut indexes = brokers.iter().enumerate().map(|(index, broker)| (broker.id, index)).collect();
        let mut model = Self { input, brokers, partitions: Vec::new(), replicas: Vec::new(), steps: Vec::new() };
        for topic in input.image.topics.iter_by_name() {
            model.add_topic(topic, &mut indexes);
        }
        model
    }

    fn add_topic(&mut self, topic: &'a TopicImage, indexes: &mut BTreeMap<NodeId, usize>) {
        let Input { image, load, conditions, .. } = self.input;
        let min_isr = image.min_isr(&topic.name, usize::MAX);
        let is_opted_out = is_opted_out(image, &topic.name);
        for (index, state) in topic.iter() {
            let id = TopicIdPartition { topic_id: topic.id, partition: index };
            let load = load.partitions.get(&id).copied().unwrap_or_default();
            let capped = |value: u64| value.min(LOAD_MAX) as i64;
            let is_held = conditions.held.contains(&id) && !mutation!(PlanMovesHeldPartition);
            let start = self.replicas.len();
            let mut partition = Partition {
                topic,
                index,
                state,
                replicas: start..start,
                size: capped(load.size_bytes),
                bytes_in: capped(load.bytes_in),
                traffic: capped(load.bytes_in) + capped(load.bytes_out),
                min_isr: min_isr.min(state.replication_factor()),
                is_opted_out,
                is_settled: state.has_leader() && !state.is_reassigning() && !is_held && !is_opted_out,
            };
            for &replica in &state.replicas {
                let at = *indexes.entry(replica).or_insert_with(|| {
                    // An operator has unregistered it, so there is nothing to wait for.
                    self.brokers.push(Broker { id: replica, is_dead: true, ..Broker::default() });
                    self.brokers.len() - 1
                });
                let broker = &mut self.brokers[at];
                partition.is_settled &= broker.is_up && state.isr.contains(&replica);
                if state.adding.contains(&replica) {
                    broker.incoming = broker.incoming.saturating_add(partition.size);
                } else {
                    broker.before.add(partition.replica(replica == state.leader), 1);
                }
                if !state.removing.contains(&replica) {
                    broker.usage.add(partition.replica(self.replicas.len() == start), 1);
                    self.replicas.push(at);
                }
            }
            partition.replicas.end = self.replicas.len();
            self.partitions.push(partition);
        }
    }

    /// The planned replicas, preferred leader first.
    pub(super) fn replicas(&self, partition: usize) -> &[usize] {
        &self.replicas[self.partitions[partition].replicas.clone()]
    }

    pub(super) fn slot_of(&self, partition: usize, broker: usize) -> Option<usize> {
        self.replicas(partition).iter().position(|replica| *replica == broker)
    }

    pub(super) fn receivers(&self) -> impl Iterator<Item = usize> {
        (0..self.brokers.len()).filter(|broker| self.brokers[*broker].receives)
    }

    /// How many replicas of the partition, apart from the one at `slot`, are in `rack`.
    pub(super) fn neighbours(&self, partition: usize, slot: usize, rack: usize) -> usize {
        if rack == NO_RACK || mutation!(PlanIgnoresRacks) {
            return 0;
        }
        let others = self.replicas(partition).iter().enumerate().filter(|(other, _)| *other != slot);
        others.map(|(_, broker)| &self.brokers[*broker]).filter(|broker| broker.rack == rack && !broker.is_dead).count()
    }

    /// How many other replicas share a rack with the one at `slot`.
    pub(super) fn crowding(&self, partition: usize, slot: usize) -> usize {
        self.neighbours(partition, slot, self.brokers[self.replicas(partition)[slot]].rack)
    }

    /// The level to which a full disk is relieved, and up to which other disks are filled.
    pub(super) fn disk_target_percent(&self) -> u8 {
        let limit = self.input.settings.disk_limit_percent;
        limit - DISK_MARGIN_PERCENT.min(limit / 2)
    }

    pub(super) fn step_count(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn apply(&mut self, step: Step, reason: Reason) {
        let other_slot = self.slot_of(step.partition, step.to);
        let start = self.partitions[step.partition].replicas.start;
        self.count(step.partition, -1);
        match other_slot {
            Some(other) => self.replicas.swap(start + step.slot, start + other),
            None => self.replicas[start + step.slot] = step.to,
        }
        self.count(step.partition, 1);
        self.steps.push((step.partition, reason));
    }

    /// Adds (`sign` 1) or subtracts (-1) the partition's load on the brokers of its planned
    /// replicas.
    fn count(&mut self, partition: usize, sign: i64) {
        let partition = &self.partitions[partition];
        for (slot, broker) in self.replicas[partition.replicas.clone()].iter().enumerate() {
            let broker = &mut self.brokers[*broker];
            broker.usage.add(partition.replica(slot == 0), sign);
            if !partition.state.replicas.contains(&broker.id) {
                broker.incoming = broker.incoming.saturating_add(sign * partition.size);
            }
        }
    }

    /// Merges the steps of each partition into one move.
    pub(super) fn moves(&mut self) -> Vec<Move> {
        self.steps.sort_by_key(|(_, reason)| reason.goal());
        let mut seen = vec![false; self.partitions.len()];
        let first_steps = self.steps.iter().filter(|(index, _)| !std::mem::replace(&mut seen[*index], true));
        let moves = first_steps.map(|&(index, reason)| {
            let partition = &self.partitions[index];
            let from = partition.state.target().to_vec();
            let to: Vec<NodeId> = self.replicas(index).iter().map(|broker| self.brokers[*broker].id).collect();
            let copies = to.iter().filter(|broker| !from.contains(broker)).count();
            Move {
                partition: partition.id(),
                topic: partition.topic.name.clone(),
                partition_epoch: partition.state.partition_epoch,
                bytes: partition.size as u64 * copies as u64,
                from,
                to,
                reason,
            }
        });
        // Steps may cancel out: keep a move only if it changes the preferred leader or adds a
        // replica.
        moves.filter(|planned| planned.to.first() != planned.from.first() || planned.adding().count() > 0).collect()
    }

    pub(super) fn broker_changes(&self) -> Vec<BrokerChange> {
        let change = |broker: &Broker| BrokerChange {
            broker: broker.id,
            capacity_bytes: broker.disk.map(|disk| disk.capacity_bytes),
            before: broker.before,
            after: broker.usage,
        };
        let mut changes: Vec<BrokerChange> = self.brokers.iter().map(change).collect();
        // A preferred leader that is down or in maintenance leaves the work to the next replica.
        let maintenance = &self.input.conditions.maintenance;
        for (index, partition) in self.partitions.iter().enumerate() {
            let replicas = self.replicas(index);
            let up = replicas.iter().filter(|broker| self.brokers[**broker].is_up);
            let leader = up.min_by_key(|broker| maintenance.contains(&self.brokers[**broker].id));
            for (broker, sign) in [(replicas.first(), -1), (leader, 1)] {
                if let Some(broker) = broker {
                    changes[*broker].after.add(partition.leadership(), sign);
                }
            }
        }
        changes.sort_by_key(|change| change.broker);
        changes
    }
}

/// The registered and the assumed brokers, sorted by id.
fn brokers(input: Input<'_>) -> Vec<Broker> {
    let Input { image, load, conditions, what_if, .. } = input;
    let mut known = BTreeMap::new();
    // A broker that is assumed to join gets an empty disk of the mean capacity.
    let capacity_bytes = load.disks.values().map(|disk| disk.capacity_bytes / load.disks.len() as u64).sum();
    let disk = (capacity_bytes > 0).then_some(DiskLoad { capacity_bytes, free_bytes: capacity_bytes });
    for (id, rack) in &what_if.joins {
        known.insert(*id, (rack, Broker { id: *id, is_up: true, receives: true, disk, ..Broker::default() }));
    }
    for registration in image.cluster.brokers() {
        let id = registration.id();
        let dies = what_if.dies.contains(&id);
        let has_disk = registration.record.directories.iter().any(|directory| directory.state.is_usable());
        let is_up = registration.is_active() && has_disk && !dies;
        let in_maintenance = conditions.maintenance.contains(&id);
        let is_cordoned = image.is_cordoned(id) && !mutation!(PlanFillsCordonedBroker);
        let broker = Broker {
            id,
            is_up,
            is_dead: dies || (!is_up && !in_maintenance && conditions.dead.contains(&id)),
            receives: is_up && !in_maintenance && !is_cordoned && !conditions.avoided.contains(&id),
            disk: load.disks.get(&id).copied().filter(|disk| disk.capacity_bytes > 0),
            ..Broker::default()
        };
        known.insert(id, (&registration.record.rack, broker));
    }
    let mut racks = BTreeMap::from([(&None, NO_RACK)]);
    let numbered = known.into_values().map(|(rack, broker)| {
        let next = racks.len();
        Broker { rack: *racks.entry(rack).or_insert(next), ..broker }
    });
    numbered.collect()
}
