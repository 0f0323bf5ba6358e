//! Rewrites the metadata of a stopped node, so that new voters continue without the old majority.
//!
//! [`StoredMetadata::read`] replays a log, and [`Rewrite::write`] stores the result as the first
//! snapshot of an empty one. The caller swaps the logs. Equal inputs give equal bytes.
//!
//! # Invariants
//!
//! The source may be older than what the lost voters committed, and brokers and clients remember
//! that newer state. So:
//!
//! 1. **No number is used twice.** The log index (and with it broker epochs), the term, leader
//!    epochs and producer ids jump further than a cluster advances between two backups. The first
//!    leader epochs of new topics (*epoch floors*) jump too, because clients know topics that the
//!    source lacks.
//! 2. **Jumps end on round numbers.** If an earlier recovery was itself lost, this one reuses its
//!    numbers, and starts at the same index. Brokers of the lost one then have metadata that this
//!    recovery does not override (`Ancestry::Diverged`), and stay out until the recovery is
//!    repeated.
//! 3. **Nothing in the source makes a leader.** Every partition loses its leader, ISR and ELR, and
//!    every broker its epoch. The controller elects by the logs that the brokers report.
//! 4. **The image is marked as recovering**, so brokers keep the logs that it does not list.
//! 5. **Mirrors wait for the operator**, because a topic may have become writable since.
//! 6. **The schema registry skips ids**, even if the source predates it.
//!
//! The mark needs `metadata.version` 7, so the rewrite finalizes that level.

mod from_bucket;

pub use from_bucket::BucketRestore;

use super::codec::Encode;
use super::formation::Standing;
use super::log_store::{READ_BYTES, corrupt, meta, unseal_entry};
use super::membership;
use super::snapshot_store::{SnapshotMetadata, SnapshotStore, SnapshotWriter, VerifiedSnapshot};
use super::state_machine::{offset_of, records_of};
use super::storage::{Durability, LogWrite, MetaKey, QuorumStorage, QuorumStorageError};
use super::types::{
    CommittedLeader, LogEntry, LogIndexId, MembershipConfig, QuorumNode, StoredMembershipConfig, VoteValue,
};
use crate::delta::MetadataDelta;
use crate::history::Stamp;
use crate::ids::{BrokerEpoch, ClusterId, LeaderEpoch, MetadataOffset, NodeId, TermId};
use crate::image::{BrokerRegistration, MetadataImage, SnapshotError, TopicImage, read_snapshot, write_snapshot};
use crate::mutation::mutation;
use crate::record::{FeatureLevel, Formation, LeaderRecoveryState, PartitionRegistration, ReplicaList, Voter};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

const INDEX_STEP: u64 = 10_000_000_000;
/// The jump of terms and leader epochs. Kafka gives them 31 bits, which allows about 2,000
/// recoveries, or about 200 with [`MIRROR_EPOCH_HEADROOM`]. After that, a recovery is refused.
const EPOCH_STEP: u64 = 1_000_000;
/// An extra jump of leader epochs. Lost metadata may have raised them above those of a mirror's
/// source cluster, which jump in the source's own recoveries.
const MIRROR_EPOCH_HEADROOM: i32 = 10_000_000;
const PRODUCER_ID_STEP: u64 = 1_000_000_000_000;

/// Why metadata could not be read or rewritten.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] QuorumStorageError),
    /// The image in the snapshot cannot be read or written.
    #[error(transparent)]
    Image(#[from] SnapshotError),
    /// The snapshot cannot be read or written.
    #[error(transparent)]
    Snapshot(#[from] io::Error),
    /// The source, the target or the voters do not allow a rewrite.
    #[error("cannot rewrite the metadata: {0}")]
    Invalid(&'static str),
}

/// The metadata in a log on which no quorum is running.
#[derive(Clone, Debug)]
pub struct StoredMetadata {
    /// The result of all entries. The empty image if the log has none.
    pub image: Arc<MetadataImage>,
    /// The highest term in the log or its vote.
    pub term: u64,
    /// How many entries are not known to be committed. They are kept, because they may be.
    pub uncommitted: u64,
    /// If the log is damaged, how many entries before its last readable one are left out.
    pub skipped: Option<u64>,
}

impl StoredMetadata {
    /// An image without its log. Its term is unknown, so it can only become a new cluster.
    pub fn of_image(image: Arc<MetadataImage>) -> Self {
        Self { image, term: 0, uncommitted: 0, skipped: None }
    }

    /// Verifies and replays the snapshot and the log. Writes nothing. Blocks.
    pub fn read(log: &mut dyn QuorumStorage, snapshots: &dyn SnapshotStore) -> Result<Self, RecoveryError> {
        let saved = log.load()?;
        let snapshot = snapshots.current()?.map(VerifiedSnapshot::verify).transpose()?;
        let mut last = snapshot.as_ref().and_then(|snapshot| snapshot.metadata.last);
        let image = snapshot.map(|snapshot| read_snapshot(io::BufReader::new(snapshot.body()))).transpose()?;
        let end_of = |id: Option<LogIndexId>| id.map_or(0, |id| id.index + 1);
        if end_of(meta(&saved, MetaKey::Purged)?) > end_of(last) {
            return Err(corrupt("the snapshot of its purged entries is missing").into());
        }
        let committed = end_of(meta(&saved, MetaKey::Committed)?).max(end_of(last));
        let end = saved.log.map_or(0, |(_, last)| last + 1);
        let mut delta = MetadataDelta::new(Arc::new(image.unwrap_or_default()));
        'replay: while end_of(last) < end {
            for bytes in log.read(end_of(last), end, READ_BYTES)? {
                let entry = unseal_entry(end_of(last), &bytes)?;
                if entry.log_id.index != end_of(last) {
                    return Err(corrupt(format!("entry {} is out of place", entry.log_id.index)).into());
                }
                // A crash can come between installing a snapshot and dropping a conflicting tail.
                if Some(entry.log_id) < last {
                    break 'replay;
                }
                replay(&mut delta, &entry)?;
                last = Some(entry.log_id);
            }
        }
        let voted = meta::<VoteValue>(&saved, MetaKey::Vote)?.map(|vote| vote.leader_id.term);
        let term = voted.max(last.map(|id| id.leader_id.term)).unwrap_or(0);
        let uncommitted = end_of(last).saturating_sub(committed);
        Ok(Self { image: Arc::new(delta.apply()), term, uncommitted, skipped: None })
    }

    /// Replays what is readable of a sole voter's damaged log. Such a log has no conflicting tail.
    /// After a hole, it leaves out each entry that depends on a lost one. Blocks.
    ///
    /// Fails for an intact snapshot or entry that this version cannot read.
    pub fn salvage(entries: &BTreeMap<u64, Bytes>, snapshots: &dyn SnapshotStore) -> Result<Self, RecoveryError> {
        let snapshot = snapshots.current().ok().flatten().and_then(|blob| VerifiedSnapshot::verify(blob).ok());
        let last = snapshot.as_ref().and_then(|snapshot| snapshot.metadata.last);
        let (mut next, mut term) = last.map_or((0, 0), |id| (id.index + 1, id.leader_id.term));
        let image = snapshot.map(|snapshot| read_snapshot(io::BufReader::new(snapshot.body()))).transpose()?;
        let mut image = Arc::new(image.unwrap_or_default());
        let mut skipped = 0;
        for (&index, bytes) in entries.range(next..) {
            let entry = unseal_entry(index, bytes)?;
            records_of(&entry).map_err(|error| corrupt(format!("entry {index}: {error}")))?;
            skipped += index - std::mem::replace(&mut next, index + 1);
            term = term.max(entry.log_id.leader_id.term);
            let mut delta = MetadataDelta::new(image.clone());
            match replay(&mut delta, &entry) {
                Ok(()) => image = Arc::new(delta.apply()),
                Err(_) if skipped > 0 => skipped += 1,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Self { image, term, uncommitted: 0, skipped: Some(skipped) })
    }
}

fn replay(delta: &mut MetadataDelta, entry: &LogEntry) -> Result<(), QuorumStorageError> {
    let offset = offset_of(entry.log_id.index);
    delta.advance(offset).map_err(corrupt)?;
    let records = records_of(entry).map_err(|error| corrupt(format!("entry {offset}: {error}")))?;
    records.iter().try_for_each(|record| delta.replay(offset, record)).map_err(corrupt)
}

/// The quorum that a rewritten log belongs to.
#[derive(Clone, Debug)]
pub struct Rewrite {
    /// The new voters. Each needs a directory id that no log has had. All must rewrite the same
    /// source.
    pub voters: Vec<Voter>,
    /// Identifies the new history. It must be random, and equal on all `voters`.
    pub term_id: TermId,
    /// Makes the result another cluster. It drops the brokers' registrations, with their addresses.
    /// A damaged source that has lost its cluster id needs it too.
    pub new_cluster_id: Option<ClusterId>,
    /// Set if the source is a restore point, a backup in the tiered storage bucket. It needs
    /// `new_cluster_id`.
    pub from_bucket: Option<BucketRestore>,
}

impl Rewrite {
    /// A rewrite that keeps the cluster id.
    pub fn new(voters: Vec<Voter>, term_id: TermId) -> Self {
        Self { voters, term_id, new_cluster_id: None, from_bucket: None }
    }

    /// Writes the recovered metadata durably to an empty log, and returns it. After an error or a
    /// crash, the caller discards `log` and `snapshots`. Blocks.
    pub fn write(
        &self,
        source: &StoredMetadata,
        log: &mut dyn QuorumStorage,
        snapshots: &dyn SnapshotStore,
    ) -> Result<Arc<MetadataImage>, RecoveryError> {
        if !log.load()?.is_empty() || snapshots.current()?.is_some() {
            return Err(RecoveryError::Invalid("the new log is not empty"));
        }
        let first = self.voters.first().ok_or(RecoveryError::Invalid("there is no voter"))?;
        let old_id = source.image.cluster.cluster_id();
        let cluster_id = self.new_cluster_id.filter(|_| old_id.is_some() || source.skipped.is_some()).or(old_id);
        let cluster_id = cluster_id.ok_or(RecoveryError::Invalid("the log holds no cluster"))?;
        let nodes = self.voters.iter().map(|voter| (voter.id, QuorumNode { address: voter.address.clone() }));
        let nodes: BTreeMap<_, _> = nodes.collect();
        let voters = MembershipConfig::new(vec![nodes.keys().copied().collect()], nodes);
        let voters = voters.map_err(|_| RecoveryError::Invalid("the voters are invalid"))?;
        let image = self.recovered_image(&source.image, cluster_id, &voters)?;

        let term = jump(source.term, EPOCH_STEP)?;
        let last = LogIndexId { leader_id: CommittedLeader::new(term), index: image.offset.0.cast_unsigned() };
        let membership = StoredMembershipConfig::new(Some(last), voters);
        let mut writer =
            SnapshotWriter::create(snapshots, &SnapshotMetadata { cluster_id, last: Some(last), membership })?;
        write_snapshot(&image, &mut writer)?;
        snapshots.promote(&VerifiedSnapshot::verify(writer.finish()?)?.blob)?;
        let writes = [
            LogWrite::Put { key: MetaKey::Vote, value: VoteValue::new(term, first.id).to_sealed() },
            LogWrite::Put { key: MetaKey::Purged, value: last.to_sealed() },
            LogWrite::Put { key: MetaKey::Committed, value: last.to_sealed() },
            Standing::Formed(cluster_id).to_write(),
        ];
        log.write(&writes, Durability::Synced)?;
        Ok(Arc::new(image))
    }

    fn recovered_image(
        &self,
        source: &MetadataImage,
        cluster_id: ClusterId,
        voters: &MembershipConfig,
    ) -> Result<MetadataImage, RecoveryError> {
        let newest = self.from_bucket.as_ref().and_then(|restore| restore.newest.as_deref()).unwrap_or(source);
        let mut image = source.clone();
        image.offset = MetadataOffset(jump(source.offset.0.max(newest.offset.0), INDEX_STEP)?);
        image.next_producer_id = jump(source.next_producer_id.max(newest.next_producer_id), PRODUCER_ID_STEP)?;
        let FeatureLevel { name, level, .. } = FeatureLevel::METADATA_7;
        image.features.levels.insert_mut(name.to_owned(), level.max(source.features.level(name)));

        image.cluster.history.begin_recovery(self.term_id, image.offset);
        image.cluster.formation = Some(Arc::new(Formation { cluster_id, voters: voters.voter_ids().collect() }));
        image.cluster.voters = membership::voters(voters).into();
        let kept = source.cluster.brokers().filter(|_| self.new_cluster_id.is_none());
        image.cluster.brokers = kept.map(|broker| (broker.id(), fenced(broker, image.offset))).collect();

        let highest = highest_epoch(source).max(highest_epoch(newest));
        let follows_epochs = |image: &MetadataImage| {
            image.features.is_finalized(FeatureLevel::METADATA_8) && image.mirrors().iter().next().is_some()
        };
        let headroom = if follows_epochs(source) || follows_epochs(newest) { MIRROR_EPOCH_HEADROOM } else { 0 };
        let epoch = LeaderEpoch(jump(highest.0.saturating_add(headroom), EPOCH_STEP)?);
        image.topics.epoch_floors.set_all(epoch);
        image.topics.mirrors.halt(image.offset);
        image.topics.registry.renew_id_epoch(Stamp { term_id: self.term_id, offset: image.offset });
        for topic in source.topics.iter() {
            let partitions = topic.partitions.iter().map(|partition| leaderless(partition, epoch)).collect();
            image.topics.update(Arc::new(TopicImage { name: topic.name.clone(), id: topic.id, partitions }));
        }
        if let Some(restore) = &self.from_bucket {
            restore.apply(&mut image)?;
        }
        Ok(image)
    }
}

/// The highest leader epoch in partitions, epoch floors and tiered storage. A mirrored log has its
/// source's epochs, which can exceed its leader epoch.
fn highest_epoch(image: &MetadataImage) -> LeaderEpoch {
    let current = image.topics.partitions().map(|(_, partition)| partition.leader_epoch);
    let pointers = image.remote_pointers().filter(|_| !mutation!(RewriteIgnoresRemoteEpochs));
    current.chain(pointers.map(|(_, pointer)| pointer.last_epoch)).fold(image.topics.epoch_floors.highest(), Ord::max)
}

/// The first multiple of `step` that is at least half a step above `value`.
fn jump<T: TryInto<u64> + TryFrom<u64>>(value: T, step: u64) -> Result<T, RecoveryError> {
    let jumped = value.try_into().ok().and_then(|value| value.checked_add(step / 2)?.checked_next_multiple_of(step));
    jumped.and_then(|jumped| T::try_from(jumped).ok()).ok_or(RecoveryError::Invalid("its epochs are exhausted"))
}

/// The broker, fenced and with a new epoch. No process has that epoch, so a broker that is still
/// running must register again.
fn fenced(broker: &BrokerRegistration, offset: MetadataOffset) -> Arc<BrokerRegistration> {
    let mut record = broker.record.clone();
    record.epoch = BrokerEpoch(offset.0);
    Arc::new(BrokerRegistration { record, registered_at: offset, fenced: true, shutting_down: false })
}

fn leaderless(partition: &PartitionRegistration, leader_epoch: LeaderEpoch) -> Arc<PartitionRegistration> {
    Arc::new(PartitionRegistration {
        leader: NodeId::NONE,
        leader_epoch,
        isr: ReplicaList::new(),
        elr: ReplicaList::new(),
        // The election takes an empty log in this list for a replaced disk.
        last_known_elr: ReplicaList::new(),
        recovery_state: LeaderRecoveryState::Recovered,
        ..partition.clone()
    })
}

#[cfg(test)]
mod tests;
