//! The index's keys. Numbers are big-endian, so RocksDB sorts them numerically. Part of the disk
//! format.
//!
//! The *metadata stamp* identifies the newest cluster metadata that the broker has acted on. An
//! *extent* locates many consecutive batches. A *salvage* rebuilds a damaged index. The edit log,
//! runs and usages are the garbage collector's accounts (`reclaim`).
//!
//! | column family | key | value |
//! |---|---|---|
//! | `log.<class>` | partition u32, last offset u64 | the batch's `Location`; a small batch itself, as on the wire; an `extent` that ends with the batch |
//! | `time` | partition u32, last offset u64 | `TimeIndexEntry` |
//! | `default` | `a`, partition u32, marker offset u64 | `AbortedTransaction` |
//! | `default` | `c` | number of the last commit u64, last synced commit before it u64 |
//! | `default` | `h`, partition u32 | optional: what a salvage could not restore, as the JSON of a `LogLoss` |
//! | `default` | `j` | where that commit ends in the journal: a `Position` |
//! | `default` | `m` | the metadata stamp: term id u64, offset u64 |
//! | `default` | `n` | the next unused partition id u32 |
//! | `default` | `o`, table number u64 | optional: which segments a damaged table pins (`reclaim::illegible`) |
//! | `default` | `p`, partition u32 | `PartitionMeta` |
//! | `default` | `s`, partition u32, offset u64 | producer snapshot |
//! | `default` | `t` | present if the store may have extents. How far `reclaim::census` has converted it: empty, class u8 and a key, or `ff` |
//! | `default` | `u`, commit number u64 | the edit log: any number of class u8, partition u32, start u64, end u64 |
//! | `default` | `v`, class u8, partition u32, last offset u64 | `Run` |
//! | `default` | `w`, segment u32, class u8, partition u32, last offset u64 | the same `Run` |
//! | `default` | `x`, segment u32, class u8 | `Usage` |

use super::super::log_store::LocalPartitionId;
use crate::log_class::LogClass;
use bytes::Buf;
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, TermId};

pub const TIME: &str = "time";
/// The column family of metadata, producer snapshots and aborted transactions.
pub const DEFAULT: &str = "default";
/// An empty column family that exists while a [`loss_key`] counts. Versions that would ignore that
/// key, and skip the lost offsets in silence, refuse a store with an unknown column family.
pub const SALVAGED_FAMILY: &str = "salvaged";
/// The key of the commit numbers; in the metadata log, the first operation of every commit.
pub const COMMIT: &[u8] = b"c";
/// The key of the place where replay begins.
pub const JOURNAL_END: &[u8] = b"j";
pub const STAMP: &[u8] = b"m";
pub const NEXT_PARTITION: &[u8] = b"n";
pub const META_PREFIX: u8 = b'p';
pub const ABORTED_PREFIX: u8 = b'a';
pub const LOSS_PREFIX: u8 = b'h';
pub const SNAPSHOT_PREFIX: u8 = b's';
pub const CONVERSION: &[u8] = b"t";
/// The last value of [`CONVERSION`].
pub const CONVERTED: &[u8] = &[0xff];
pub const EDITS_PREFIX: u8 = b'u';
pub const RUN_PREFIX: u8 = b'v';
pub const SEGMENT_RUN_PREFIX: u8 = b'w';
pub const USAGE_PREFIX: u8 = b'x';

/// The batches of one partition in one column family.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LogKey {
    pub class: LogClass,
    pub partition: LocalPartitionId,
}

impl LogKey {
    pub const BYTES: usize = 5;

    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut key = [self.class as u8; Self::BYTES];
        key[1..].copy_from_slice(&self.partition.0.to_be_bytes());
        key
    }

    pub fn decode(input: &mut &[u8]) -> Option<Self> {
        let class = LogClass::from_number(input.try_get_u8().ok()?)?;
        Some(Self { class, partition: LocalPartitionId(input.try_get_u32().ok()?) })
    }
}

pub fn edits_key(commit: u64) -> [u8; 9] {
    let mut key = [EDITS_PREFIX; 9];
    key[1..].copy_from_slice(&commit.to_be_bytes());
    key
}

/// A key of `log.<class>` or `time`. Offsets are never negative there.
pub fn offset_key(partition: LocalPartitionId, offset: i64) -> [u8; 12] {
    let mut key = [0; 12];
    key[..4].copy_from_slice(&partition.0.to_be_bytes());
    key[4..].copy_from_slice(&offset.max(0).to_be_bytes());
    key
}

/// The offset of a key made by [`offset_key`], if it is one of this partition.
pub fn offset_of(partition: LocalPartitionId, key: &[u8]) -> Option<i64> {
    let (id, offset) = key.split_first_chunk::<4>()?;
    let offset = u64::from_be_bytes(offset.try_into().ok()?);
    (*id == partition.0.to_be_bytes()).then(|| i64::try_from(offset).ok()).flatten()
}

pub fn meta_key(partition: LocalPartitionId) -> [u8; 5] {
    let mut key = [META_PREFIX; 5];
    key[1..].copy_from_slice(&partition.0.to_be_bytes());
    key
}

pub fn partition_of_meta(key: &[u8]) -> Option<LocalPartitionId> {
    partition_after(META_PREFIX, key)
}

pub fn loss_key(partition: LocalPartitionId) -> [u8; 5] {
    let mut key = meta_key(partition);
    key[0] = LOSS_PREFIX;
    key
}

pub fn partition_of_loss(key: &[u8]) -> Option<LocalPartitionId> {
    partition_after(LOSS_PREFIX, key)
}

fn partition_after(prefix: u8, key: &[u8]) -> Option<LocalPartitionId> {
    Some(LocalPartitionId(u32::from_be_bytes(key.strip_prefix(&[prefix])?.try_into().ok()?)))
}

pub fn snapshot_key(partition: LocalPartitionId, offset: i64) -> [u8; 13] {
    let mut key = [SNAPSHOT_PREFIX; 13];
    key[1..].copy_from_slice(&offset_key(partition, offset));
    key
}

/// The offset of a key made by [`snapshot_key`], if it is one of this partition.
pub fn offset_of_snapshot(partition: LocalPartitionId, key: &[u8]) -> Option<i64> {
    offset_of(partition, key.strip_prefix(&[SNAPSHOT_PREFIX])?)
}

/// The key of an entry of the aborted-transaction index.
pub fn aborted_key(partition: LocalPartitionId, marker_offset: i64) -> [u8; 13] {
    let mut key = [ABORTED_PREFIX; 13];
    key[1..].copy_from_slice(&offset_key(partition, marker_offset));
    key
}

/// The marker offset of a key made by [`aborted_key`], if it is one of this partition.
pub fn offset_of_aborted(partition: LocalPartitionId, key: &[u8]) -> Option<i64> {
    offset_of(partition, key.strip_prefix(&[ABORTED_PREFIX])?)
}

pub fn encode_stamp(stamp: Stamp) -> Vec<u8> {
    [stamp.term_id.0.to_be_bytes(), stamp.offset.0.to_be_bytes()].concat()
}

pub fn decode_stamp(value: &[u8]) -> Option<Stamp> {
    let (term_id, offset) = value.split_first_chunk()?;
    let offset = MetadataOffset(i64::from_be_bytes(offset.try_into().ok()?));
    Some(Stamp { term_id: TermId(u64::from_be_bytes(*term_id)), offset })
}
