//! The committed batches of a tiered partition, copied from its leaders before they are uploaded.
//!
//! Those below the remote end never change, except in a restore. The others are read again from
//! each new leader, so an unclean election may replace them.
//!
//! The *remote end* is the offset up to which the partition is uploaded. A replica's *local start*
//! is the first offset on its disk.

use super::compacted::entries;
use crate::simulation::cluster::machine::Machine;
use crate::simulation::cluster::operator::TOPIC;
use crate::simulation::cluster::{Violation, World};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::RemotePointer;
use rookery_replica::partition::Role;
use rookery_replica::testing::batches::parse;
use rookery_storage::{PartitionLog, ReadLimit};
use rookery_testing::invariants::Record;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

thread_local! {
    /// Every uploaded record of the plain producers, even if it was deleted since.
    static UPLOADED: RefCell<BTreeMap<TopicIdPartition, Vec<Record>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Call it before each run.
pub fn reset() {
    UPLOADED.take();
}

/// Passes the uploaded records below the local start to `read`. There are none without a bucket.
pub fn offloaded<T>(log: &PartitionLog, read: impl FnOnce(&[Record]) -> T) -> T {
    UPLOADED.with_borrow(|uploaded| {
        let Some(records) = uploaded.get(&log.topic_id_partition()) else { return read(&[]) };
        let local_start = log.local_start();
        read(&records[..records.partition_point(|(offset, ..)| *offset < local_start)])
    })
}

/// Whether this run has a bucket, and the plain producers do not write to the partition.
pub fn is_other_topic(id: TopicIdPartition) -> bool {
    UPLOADED.with_borrow(|uploaded| !uploaded.is_empty() && !uploaded.contains_key(&id))
}

pub(super) struct CommittedLog {
    id: TopicIdPartition,
    pub topic: String,
    pub is_compacted: bool,
    /// The batches by base offset. This copy is never compacted.
    pub batches: BTreeMap<i64, Bytes>,
    /// The last pointer that was verified. Rolled-back metadata may have an older one.
    pub pointer: RemotePointer,
    /// The highest remote end so far. It is above the pointer's end only after a rollback.
    pub remote_end: i64,
    /// The highest log start offset of any replica.
    pub log_start: i64,
    leader_epoch: LeaderEpoch,
    /// When the last stable offset reached each value, since the last unclean election.
    stable: BTreeMap<i64, u64>,
}

impl CommittedLog {
    pub fn new(image: &MetadataImage, id: TopicIdPartition) -> Self {
        let topic = image.topics.by_id(id.topic_id).expect("it is tiered").name.to_string();
        let log = Self {
            id,
            is_compacted: image.is_compacted(&topic),
            topic,
            batches: BTreeMap::new(),
            pointer: RemotePointer::default(),
            remote_end: 0,
            log_start: 0,
            leader_epoch: LeaderEpoch::NONE,
            stable: BTreeMap::new(),
        };
        log.publish();
        log
    }

    pub fn set_pointer(&mut self, pointer: RemotePointer) {
        self.pointer = pointer;
        self.remote_end = self.remote_end.max(pointer.end);
        self.publish();
    }

    /// Makes the uploaded records available to [`offloaded`].
    fn publish(&self) {
        if self.topic == TOPIC {
            UPLOADED.with_borrow_mut(|uploaded| uploaded.insert(self.id, self.uploaded_records()));
        }
    }

    pub fn uploaded_records(&self) -> Vec<Record> {
        self.batches.range(..self.remote_end).map(|(_, batch)| parse(batch)).collect()
    }

    /// The last stable offset before the simulation's millisecond `time`.
    pub fn stable_before(&self, time: u64) -> i64 {
        self.stable.iter().rfind(|(_, since)| **since < time).map_or(0, |(offset, _)| *offset)
    }

    /// Checks every local start, and copies what the newest leader has committed.
    pub fn watch_replicas(
        &mut self,
        machines: &[Machine],
        now: u64,
        unclean_epoch: Option<LeaderEpoch>,
    ) -> Result<(), Violation> {
        for machine in machines.iter().filter(|m| m.process.as_ref().is_some_and(|process| process.is_at(now))) {
            let Some(replica) = machine.open_replica(self.id) else { continue };
            let log = replica.log();
            let offsets = log.offsets();
            let (role, epoch) = replica.role();
            let leads = role == Role::Leader && epoch >= self.leader_epoch;
            let broken = |invariant| {
                let state = format!("{offsets:?}, local start {}, remote end {}", log.local_start(), self.remote_end);
                Violation::new(invariant, format!("{} on {}: {state}", self.id, machine.id))
            };
            if log.local_start() > offsets.log_start.max(self.remote_end) {
                return Err(broken("local_start"));
            }
            if leads && offsets.log_end < self.remote_end {
                return Err(broken("bucket_wins"));
            }
            self.log_start = self.log_start.max(offsets.log_start);
            if !leads {
                continue;
            }
            // A new leader: read the batches that are not uploaded again.
            if epoch > self.leader_epoch {
                if unclean_epoch > Some(self.leader_epoch) {
                    self.stable.clear();
                }
                self.leader_epoch = epoch;
                self.batches.retain(|offset, _| *offset < self.remote_end);
            }
            let next = self.batches.last_key_value().map_or(0, |(_, batch)| header(batch).next_offset());
            let high_watermark = replica.high_watermark();
            let batches = read_batches(&log, next.max(log.local_start())..high_watermark);
            self.batches.extend(batches.into_iter().map(|batch| (header(&batch).base_offset, batch)));
            self.stable.entry(log.last_stable_offset(high_watermark)).or_insert(now);
        }
        Ok(())
    }

    /// `found` must be the committed batches of `offsets`. Compaction may have removed records.
    pub fn compare(&self, source: &str, offsets: Range<i64>, found: &[Bytes]) -> Result<(), Violation> {
        let expected = self.batches.range(offsets.clone()).map(|(_, batch)| batch);
        let matches = if self.is_compacted {
            let history = entries(expected.clone());
            entries(found).iter().all(|(offset, entry)| history.get(offset) == Some(entry))
        } else {
            expected.clone().eq(found)
        };
        if matches {
            return Ok(());
        }
        // Identify each batch by its base offset and leader epoch.
        let name = |batch: &Bytes| (header(batch).base_offset, header(batch).partition_leader_epoch);
        let found: Vec<_> = found.iter().map(name).collect();
        let expected: Vec<_> = expected.map(name).collect();
        let what = format!("{source} of {} has {found:?} in {offsets:?}, but {expected:?} were committed", self.id);
        Err(Violation::new("remote_records", what))
    }
}

impl World {
    /// The batches below the local start. There are none without a bucket.
    pub(in crate::simulation::cluster) fn offloaded_batches(&self, log: &PartitionLog) -> Vec<Bytes> {
        let Some(tiered) = &self.tiered else { return Vec::new() };
        let batches = tiered.audit.logs[&log.topic_id_partition()].batches.range(..log.local_start());
        batches.map(|(_, batch)| batch.clone()).collect()
    }
}

pub(super) fn header(batch: &Bytes) -> RecordBatchHeader {
    RecordBatchHeader::parse(batch).expect("the batch has a header")
}

pub(super) fn read_batches(log: &PartitionLog, mut offsets: Range<i64>) -> Vec<Bytes> {
    let mut batches = Vec::new();
    while !offsets.is_empty() {
        let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
        let read = log.read(offsets.start, offsets.end, limit).expect("the log is intact");
        if read.batches.is_empty() {
            break;
        }
        offsets.start = read.next_offset;
        batches.extend(read.batches);
    }
    batches
}
