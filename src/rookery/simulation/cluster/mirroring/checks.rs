//! Compares the clusters with each other, and with the clients' journal.
//!
//! | violation | meaning |
//! |---|---|
//! | `mirror_prefix` | a replica has a gap, or a batch that the source has not replicated |
//! | `open_transaction` | a switched partition has an open transaction of the source |
//! | `one_value` | the clusters' visible records differ after a promotion or a return |
//! | `acked_durable` | an acknowledged record is missing, and no failover has left it behind |
//! | `no_duplicate` | a record is visible twice |
//! | `aborted_read` | a record is visible that was aborted, or that a failover has left behind |
//! | `group_position` | the group would skip a record, or reread one without a failover |
//! | `foreign_epoch` | a copied offset has a leader epoch |
//!
//! The parent module defines *switch*, *promotion*, *return* and *adoption*. A *side* is the index
//! of one of the two clusters.

use super::applications::{CommittedOffset, VisibleLog, committed_offsets, read_log};
use super::pair::ClusterPair;
use super::{PARTITIONS, TOPIC};
use crate::simulation::cluster::{MIN_INSYNC, NODES, Violation};
use rookery_protocol::batch::RecordBatches;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::mirror::MirrorHistory;
use rookery_replica::partition::Partition;
use rookery_storage::ReadLimit;
use rookery_testing::invariants::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The only bytes of a batch that a mirror changes.
const LEADER_EPOCH: Range<usize> = 12..16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cutover {
    Promotion,
    Failover,
    Return,
}

/// What clients see of one cluster, by partition.
pub(super) struct ClientView {
    logs: Vec<VisibleLog>,
    offsets: Vec<CommittedOffset>,
}

impl ClientView {
    fn values(&self) -> impl Iterator<Item = Value> {
        self.logs.iter().flat_map(|log| log.values().copied())
    }

    fn consumed(&self, index: usize) -> Vec<Value> {
        self.logs[index].range(..self.offsets[index].offset).map(|(_, value)| *value).collect()
    }
}

pub(super) fn ensure(holds: bool, invariant: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

impl ClusterPair<'_> {
    pub fn id(&self, side: usize, partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.image(side).topics.id_of(TOPIC).expect("it was created"), partition }
    }

    fn replicas(&self, side: usize, partition: i32) -> Vec<Arc<Partition>> {
        let id = self.id(side, partition);
        self.worlds[side].machines.iter().filter_map(|machine| machine.open_replica(id)).collect()
    }

    /// False while a replica is down.
    fn all_replicas(&self, side: usize, partition: i32, holds: impl Fn(&Partition) -> bool) -> bool {
        self.replicas(side, partition).iter().filter(|replica| holds(replica)).count() == NODES as usize
    }

    pub fn high_watermark(&self, side: usize, partition: i32) -> i64 {
        self.replicas(side, partition).iter().map(|replica| replica.high_watermark()).max().unwrap_or(0)
    }

    fn history(&self, partition: i32) -> &MirrorHistory {
        self.image(self.target).mirrors().history(self.id(self.target, partition)).expect("it was mirrored")
    }

    pub fn switch_offset(&self, partition: i32) -> i64 {
        self.history(partition).switch_offset.expect("the topic has switched")
    }

    /// Whether the faults are over, and all logs of the topic are committed to their ends.
    pub fn is_replicated(&self, side: usize) -> bool {
        let is_committed = |partition| {
            let end = self.high_watermark(side, partition);
            self.all_replicas(side, partition, |replica| replica.log().offsets().log_end == end)
        };
        self.faults.is_empty() && self.worlds[side].is_whole() && (0..PARTITIONS).all(is_committed)
    }

    pub fn has_open_transaction(&self, side: usize) -> bool {
        (0..PARTITIONS).flat_map(|partition| self.replicas(side, partition)).any(|replica| is_in_transaction(&replica))
    }

    /// Whether a partition of the mirror has an open transaction on every replica.
    pub fn mirrors_open_transaction(&self) -> bool {
        (0..PARTITIONS).any(|partition| self.all_replicas(self.target, partition, is_in_transaction))
    }

    /// Compares each running replica with the source's disks. Until the switch it skips the batches
    /// from before an adoption, which the replica may have yet to truncate.
    pub fn check_prefix(&self, has_switched: bool) -> Result<(), Violation> {
        let source = 1 - self.target;
        for partition in 0..PARTITIONS {
            let source_id = self.id(source, partition);
            let first_epoch = self.history(partition).mirrored_epochs.last().expect("it was mirrored").first.0;
            for replica in self.replicas(self.target, partition) {
                let log = replica.log();
                let end = if has_switched { self.switch_offset(partition) } else { log.offsets().log_end };
                let mut offset = 0;
                while offset < end {
                    let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
                    let batches = log.read(offset, end, limit).map(|read| read.batches).unwrap_or_default();
                    ensure(!batches.is_empty(), "mirror_prefix", || {
                        format!("partition {partition} lacks offset {offset}")
                    })?;
                    for batch in batches.iter().cloned().flat_map(RecordBatches::new) {
                        let batch = batch.expect("the batch is whole");
                        let is_exempt = !has_switched && batch.header().partition_leader_epoch < first_epoch;
                        ensure(batch.header().base_offset == offset, "mirror_prefix", || {
                            format!("partition {partition} has a gap at offset {offset}")
                        })?;
                        let next = batch.last_offset() + 1;
                        let copy = batch.into_bytes();
                        let machines = self.worlds[source].machines.iter();
                        let originals = machines.filter_map(|machine| machine.store.stored_batch(source_id, next - 1));
                        let equal = originals.filter(|original| is_copy(original, &copy)).count();
                        ensure(is_exempt || equal >= MIN_INSYNC, "mirror_prefix", || {
                            format!("{equal} source replicas have {copy:?} at offset {offset} of partition {partition}")
                        })?;
                        offset = next;
                    }
                }
            }
        }
        Ok(())
    }

    /// Call it before clients write to the switched topic.
    pub fn check_switch(&mut self) -> Result<(), Violation> {
        self.until("a replicated switch", |pair| pair.is_replicated(pair.target))?;
        let is_open = self.has_open_transaction(self.target);
        ensure(!is_open, "open_transaction", || "a transaction has outlasted the switch".to_owned())?;
        self.check_prefix(true)
    }

    /// Checks the cluster on which the clients have stopped.
    pub fn check_clients(&mut self) -> Result<ClientView, Violation> {
        let view = self.view(self.clients_at)?;
        self.check_journal(&view)?;
        Ok(view)
    }

    /// Checks that the stopped clients can continue on the other cluster.
    pub fn check_cutover(&mut self, cutover: Cutover) -> Result<(), Violation> {
        let old = self.check_clients()?;
        let new = self.view(1 - self.clients_at)?;
        let kept: BTreeSet<Value> = new.values().collect();
        // A return produces the records again, so their offsets may differ. A failover may lose
        // some.
        let is_faithful = match cutover {
            Cutover::Promotion => new.logs == old.logs,
            Cutover::Return => new.values().eq(old.values()),
            Cutover::Failover => new.values().eq(old.values().filter(|value| kept.contains(value))),
        };
        ensure(is_faithful, "one_value", || format!("{:?} became {:?}", old.logs, new.logs))?;
        let has_no_epochs = new.offsets.iter().all(|committed| committed.leader_epoch == -1);
        ensure(has_no_epochs || cutover == Cutover::Return, "foreign_epoch", || format!("{:?}", new.offsets))?;
        if cutover == Cutover::Failover {
            let mut journal = self.journal.borrow_mut();
            if !journal.acknowledged.is_subset(&kept) {
                self.worlds[0].seen.add("divergent_tails");
            }
            journal.acknowledged.clone_from(&kept);
            journal.submitted = kept;
            for (index, consumed) in journal.consumed.iter_mut().enumerate() {
                consumed.truncate(new.consumed(index).len());
            }
        }
        self.check_journal(&new)
    }

    fn view(&mut self, side: usize) -> Result<ClientView, Violation> {
        let client = self.client(side, "observer");
        let offsets = self.complete("the group's offsets", committed_offsets(&client))?;
        let mut logs = Vec::new();
        for (partition, committed) in (0..PARTITIONS).zip(&offsets) {
            let end = self.high_watermark(side, partition);
            ensure(committed.offset <= end, "group_position", || format!("{committed:?} is beyond the end {end}"))?;
            logs.push(self.complete("a read_committed read of the whole log", read_log(&client, partition, end))?);
        }
        Ok(ClientView { logs, offsets })
    }

    fn check_journal(&self, view: &ClientView) -> Result<(), Violation> {
        let journal = self.journal.borrow();
        let mut visible = BTreeSet::new();
        for value in view.values() {
            ensure(visible.insert(value), "no_duplicate", || format!("value {value} is visible twice"))?;
            ensure(journal.submitted.contains(&value), "aborted_read", || format!("value {value} is visible"))?;
        }
        let lost = &journal.acknowledged - &visible;
        ensure(lost.is_empty(), "acked_durable", || format!("the acknowledged values {lost:?} are missing"))?;
        for (index, consumed) in journal.consumed.iter().enumerate() {
            let passed = view.consumed(index);
            ensure(passed == *consumed, "group_position", || {
                format!("the group has read {consumed:?} from partition {index}, but resumes after {passed:?}")
            })?;
        }
        Ok(())
    }
}

fn is_in_transaction(replica: &Partition) -> bool {
    replica.log().open_transactions() > 0
}

fn is_copy(original: &[u8], copy: &[u8]) -> bool {
    original[..LEADER_EPOCH.start] == copy[..LEADER_EPOCH.start]
        && original[LEADER_EPOCH.end..] == copy[LEADER_EPOCH.end..]
}
