//! One simulated machine: its process, if one runs, and the disks that outlive it.

use super::tiering::committed::{is_other_topic, offloaded};
use crate::simulation::process::{Process, SimulatedSpace};
use rookery_raft::ids::{BrokerEpoch, ClusterId, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::{MemoryDisk, MemorySnapshots, SnapshotStore};
use rookery_replica::partition::Partition;
use rookery_replica::testing::batches::read;
use rookery_storage::{CompactionState, LogConfig, LogDirectory, LogStore, MemoryStore, PartitionLog, StoreHealth};
use rookery_testing::invariants::Record;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use tokio::task::JoinHandle;

pub(super) struct Machine {
    pub id: NodeId,
    /// The id of its data directory.
    pub directory: u128,
    pub store: Arc<MemoryStore>,
    pub quorum_disk: MemoryDisk,
    pub snapshots: MemorySnapshots,
    pub cluster: Arc<OnceLock<ClusterId>>,
    pub process: Option<Process>,
    /// When a paused process resumes. All times are milliseconds since the start of the run.
    pub resumes: Option<u64>,
    /// When the process was paused, while it is paused.
    pub stopped: Option<u64>,
    /// When the process last resumed from a pause.
    pub running_since: u64,
    /// When the next process starts, if the machine has none.
    pub starts: u64,
    /// The store commits nothing before this time.
    pub disk_hangs_until: u64,
    pub slow_disk: bool,
    pub space: Arc<SimulatedSpace>,
    /// The time at which the disk has free space again.
    pub full_until: u64,
    /// Its records are gone, and the metadata log does not know yet.
    pub lost: bool,
    /// The broker epoch in which a running process lost its records.
    pub lost_under: Option<BrokerEpoch>,
    /// Its disks are from an earlier time, so it may be in an ELR without all committed records.
    pub is_rolled_back: bool,
    /// Its logs, which must not change while the quorum lacks metadata that it has acted on.
    pub kept_out: Option<BTreeMap<TopicIdPartition, Vec<Record>>>,
    /// Its vote, as the operator sees it.
    pub voting: Voting,
    /// The next commit fails.
    pub sync_fails: bool,
    /// The disk fails with the next commit, and forgets everything.
    pub forgets: bool,
    /// The records that were on its disk when the process ended, or when a sync failed.
    pub left: BTreeMap<TopicIdPartition, Vec<Record>>,
    /// Records lost with a disk, or in a power cut before they were synced. They did exist when the
    /// broker reported them.
    pub gone: BTreeMap<TopicIdPartition, Vec<Record>>,
    /// The metadata that it had at the last check.
    pub image: Option<Arc<MetadataImage>>,
    /// What open logs have on disk, as of the last check.
    seen: BTreeMap<TopicIdPartition, SeenLog>,
}

/// Whether a machine votes on metadata, as the operator sees it.
pub(super) enum Voting {
    Votes,
    /// Its disk was wiped, or it was removed.
    Without,
    /// A change was requested. Its result is ignored.
    Requested(JoinHandle<()>),
}

impl Voting {
    pub fn is_settled(&self) -> bool {
        matches!(self, Voting::Votes)
    }
}

/// A stored batch that is corrupt and not yet repaired.
#[derive(Debug)]
pub(super) struct CorruptBatch {
    /// The machine's index.
    pub at: usize,
    pub id: TopicIdPartition,
    pub offset: i64,
}

/// A cache of a log's durable records, which stays valid while the log only grows.
#[derive(Default)]
struct SeenLog {
    log: Weak<PartitionLog>,
    durable: Vec<Record>,
    /// How many of them are only in the bucket.
    offloaded: usize,
}

impl Machine {
    pub fn new(id: NodeId, directory: u128, store: Arc<MemoryStore>, starts: u64) -> Self {
        Self {
            id,
            directory,
            store,
            quorum_disk: MemoryDisk::new(),
            snapshots: MemorySnapshots::default(),
            cluster: Arc::default(),
            process: None,
            resumes: None,
            stopped: None,
            running_since: 0,
            starts,
            disk_hangs_until: 0,
            slow_disk: false,
            space: Arc::default(),
            full_until: 0,
            lost: false,
            lost_under: None,
            is_rolled_back: false,
            kept_out: None,
            voting: Voting::Votes,
            sync_fails: false,
            forgets: false,
            left: BTreeMap::new(),
            gone: BTreeMap::new(),
            image: None,
            seen: BTreeMap::new(),
        }
    }

    /// A machine without a process, whose disks are an atomic snapshot of these.
    pub fn copy(&self) -> Self {
        let mut copy = Self::new(self.id, self.directory, self.store.durable_copy(), 0);
        copy.quorum_disk = self.quorum_disk.durable_copy();
        copy.cluster = Arc::new(OnceLock::clone(&self.cluster));
        if let Some(snapshot) = self.snapshots.current().expect("it is in memory") {
            copy.snapshots.promote(&snapshot).expect("it is in memory");
        }
        copy
    }

    /// The process, unless it is dead or paused.
    pub fn running(&mut self) -> Option<&mut Process> {
        self.process.as_mut().filter(|_| self.stopped.is_none())
    }

    pub fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.process.as_ref()?.replicas()?.partition(id)
    }

    /// The replica of a partition, if its log belongs to the present open of the store.
    pub fn open_replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        let partition = self.replica(id)?;
        let is_open =
            partition.log().generation() == self.store.generation() && self.store.health() == StoreHealth::Online;
        is_open.then_some(partition)
    }

    /// Whether its replica keeps a diverged log and does not fetch.
    pub fn holds(&self, id: TopicIdPartition) -> bool {
        self.open_replica(id).is_some_and(|replica| replica.log().held_from().is_some())
    }

    /// Updates the cached view of a log. Call it whenever the process has advanced: it relies on no
    /// log being truncated and rewritten within one millisecond.
    pub fn refresh_log_view(&mut self, id: TopicIdPartition) {
        let Some(partition) = self.open_replica(id) else {
            self.seen.remove(&id);
            return;
        };
        let (log, offsets) = (partition.log(), partition.log().offsets());
        let seen = self.seen.entry(id).or_default();
        offloaded(&log, |records| {
            if !std::ptr::eq(seen.log.as_ptr(), Arc::as_ptr(&log)) || seen.offloaded != records.len() {
                *seen = SeenLog { log: Arc::downgrade(&log), durable: records.to_vec(), offloaded: records.len() };
            }
        });
        let cut = seen.durable.partition_point(|(offset, ..)| *offset < offsets.log_end);
        seen.durable.truncate(cut);
        let next = seen.durable.last().map_or(offsets.log_start, |(last, ..)| last + 1);
        if next < offsets.synced_end {
            seen.durable.extend(read(&log, next, offsets.synced_end));
        }
    }

    /// Drops the cached view of a log after an unreadable part of it has been repaired.
    pub fn drop_log_view(&mut self, id: TopicIdPartition) {
        self.seen.remove(&id);
    }

    /// Adds records that its disk has lost to `gone`.
    pub fn lose(&mut self, logs: BTreeMap<TopicIdPartition, Vec<Record>>) {
        for (id, records) in logs {
            self.gone.entry(id).or_default().extend(records);
        }
    }

    /// After a crash, adds to `gone` the records that had counted as durable but did not survive.
    pub fn lose_unsynced(&mut self) {
        let behind_left = |(id, seen): (&TopicIdPartition, &SeenLog)| {
            let last = self.left.get(id).and_then(|left| left.last()).map(|(offset, ..)| *offset);
            (*id, seen.durable.iter().filter(|(offset, ..)| Some(*offset) > last).copied().collect())
        };
        self.lose(self.seen.iter().map(behind_left).collect());
    }

    /// What its disk holds of a partition; of an open log, as of the last check.
    pub fn on_disk<T>(&self, id: TopicIdPartition, inspect: impl FnOnce(&[Record]) -> T) -> T {
        if self.process.is_none() || self.store.health() != StoreHealth::Online {
            return inspect(self.left.get(&id).map_or(&[], Vec::as_slice));
        }
        match self.seen.get(&id).filter(|_| self.open_replica(id).is_some()) {
            Some(seen) => inspect(&seen.durable),
            // The log is not open, so read it as a restart would.
            None => inspect(durable(&self.store).get(&id).map_or(&[], Vec::as_slice)),
        }
    }
}

/// The logs on a disk, as a start finds them. Omits compacted ones, whose batches may be empty.
pub(super) fn durable(store: &Arc<MemoryStore>) -> BTreeMap<TopicIdPartition, Vec<Record>> {
    if store.health() != StoreHealth::Online {
        return BTreeMap::new();
    }
    let store: Arc<dyn LogStore> = store.clone();
    let directory = LogDirectory::open(store, LogConfig::default(), 0).expect("opens");
    // A copy of a compacted log has only a basis, and so has a log during its first pass.
    let is_uncompacted = |state: CompactionState| state.clean_offset.max(state.basis_offset) <= 0;
    let logs = directory.logs().into_iter().filter(|log| is_uncompacted(log.compaction_state()));
    let logs = logs.filter(|log| !is_other_topic(log.topic_id_partition()));
    logs.map(|log| (log.topic_id_partition(), both_tiers(&log, log.offsets().synced_end))).collect()
}

/// The records below `end`, including those that the replica has left to the bucket.
pub(super) fn both_tiers(log: &PartitionLog, end: i64) -> Vec<Record> {
    let mut records = offloaded(log, <[Record]>::to_vec);
    records.extend(read(log, 0, end));
    records
}
