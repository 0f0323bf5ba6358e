//! Latest-key rewriting: keeps a coordinator's log short. The log cleaner skips these topics.
//!
//! Only the last record of each key is *live*. All others are *dead*, and only slow down the next
//! coordinator's load. When too much of the log is dead, the live records in a prefix of it are
//! appended again at its end. Once these copies **and all records written before them** are
//! committed, the log start moves past the prefix.
//!
//! Nothing is lost. Take a record `r` of key `k` in the prefix when the log start passes it. If `r`
//! was live when the prefix was read, a copy of it was written. If not, a newer record of `k` (a
//! value or a tombstone) was written earlier. Either is below the high watermark by then, so every
//! later replay reads it. A tombstone may be dropped with the prefix, because each older record of
//! its key is in the same prefix or already gone.
//!
//! No old value returns. A record is copied only if it is the newest of its key among all
//! **emitted** records, not only among those in the log, and later changes are emitted after the
//! copy. Offsets never change.
//!
//! # Readers
//!
//! Lag monitors follow these logs. So the runtime rewrites a batch only after a grace period, or
//! while the dead records exceed 4 MiB. Both are properties of the log, so a failover neither
//! restarts nor shortens the wait, and the log's size stays bounded. A reader that still falls
//! below the log start continues there (`replica/consumer/fetch.rs`) and reads the copies, as after
//! a compaction.
//!
//! # Transactions
//!
//! A transactional record becomes live at its commit marker, unless a later record of its key is
//! already in effect. Its copy is a plain record. A rewrite stops before:
//!
//! - the first batch of an open transaction, whose records may still become live;
//! - a live record whose key has a pending value, since the copy would be newer and override it.

use super::CoordinatorRecord;
use super::batch::{BatchKind, LogBatch};
use super::packed_map::PackedMap;
use super::pending_writes::{PendingWrite, PendingWrites};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::{allocation_bytes, map_entry_bytes};
use std::collections::BTreeMap;
use std::time::Duration;

/// A log below this size is rewritten only for its number of records.
const LOG_BYTES_MIN: usize = 4 << 20;
/// The dead records that a log keeps for its readers. They add to the time of a load.
const GRACE_BYTES_MAX: usize = 4 << 20;
/// An entry's position, and its part of a nearly empty block.
const ENTRY_OVERHEAD_BYTES: usize = 66;

/// When to rewrite, and how much at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RewriteLimits {
    /// A log of fewer records is left alone, unless it has reached 4 MiB.
    pub records_min: i64,
    /// Rewrite while less than this percentage of the records, or of their bytes, is live.
    pub live_percent_max: i64,
    /// The bytes of log that one step reads, and therefore the most that it appends.
    pub bytes_per_step: usize,
}

impl Default for RewriteLimits {
    fn default() -> Self {
        // 10,000 records replay in milliseconds, so a shorter log is not worth rewriting. At 50%, a
        // rewrite copies at most one live record for each dead one that it drops: at most two
        // writes per record in the long run.
        Self { records_min: 10_000, live_percent_max: 50, bytes_per_step: 1 << 20 }
    }
}

/// Where a live record is, and its size.
#[derive(Debug, Clone, Copy)]
enum Position {
    /// Emitted, offset not known yet.
    Emitted {
        sequence: u64,
        bytes: u32,
    },
    At {
        offset: i64,
        bytes: u32,
    },
}

impl Position {
    /// The form that `PackedMap` stores. The last field is 1 if the offset is not known yet.
    fn to_row(self) -> [i64; 3] {
        match self {
            Self::At { offset, bytes } => [offset, bytes.into(), 0],
            Self::Emitted { sequence, bytes } => [sequence as i64, bytes.into(), 1],
        }
    }

    fn from_row(row: [i64; 3]) -> Self {
        match row {
            [offset, bytes, 0] => Self::At { offset, bytes: bytes as u32 },
            [sequence, bytes, _] => Self::Emitted { sequence: sequence as u64, bytes: bytes as u32 },
        }
    }

    fn bytes(self) -> usize {
        let (Self::Emitted { bytes, .. } | Self::At { bytes, .. }) = self;
        bytes as usize
    }
}

/// The size of a record; `None` for a tombstone.
fn live_size(record: &CoordinatorRecord) -> Option<u32> {
    record.value.as_ref().map(|_| u32::try_from(record.batch_bytes()).unwrap_or(u32::MAX))
}

/// The position of the newest record of each key. Omits keys whose newest record is a tombstone.
#[derive(Debug, Default)]
pub struct LiveKeys {
    positions: PackedMap<3>,
    /// The records of open transactions; `None` for a tombstone.
    pending: PendingWrites<Bytes, Option<Position>>,
    /// The first offset of each producer's open transaction.
    open_transactions: BTreeMap<i64, i64>,
    live_bytes: usize,
    /// The size of all records from `counted_from` on, emitted ones included.
    log_bytes: usize,
    counted_from: Option<i64>,
}

impl LiveKeys {
    /// The memory of one entry whose key has `key_bytes`, at most: similar keys need far less.
    pub(super) fn entry_bytes(key_bytes: usize) -> usize {
        ENTRY_OVERHEAD_BYTES + allocation_bytes(key_bytes)
    }

    #[cfg(test)]
    pub(super) fn memory_bytes(&self) -> usize {
        self.positions.memory_bytes()
    }

    /// The memory of one record of an open transaction, whose key has `key_bytes`.
    pub(super) fn pending_entry_bytes(key_bytes: usize) -> usize {
        PendingWrites::<Bytes, Option<Position>>::entry_bytes() + allocation_bytes(key_bytes)
    }

    /// The memory of one open transaction, beyond its records.
    pub(super) fn transaction_bytes() -> usize {
        PendingWrites::<Bytes, Option<Position>>::producer_bytes() + map_entry_bytes::<i64, i64>()
    }

    /// Records that the event loop emitted a record with this sequence number.
    pub(super) fn emitted(&mut self, record: &CoordinatorRecord, sequence: u64) {
        self.log_bytes += record.batch_bytes();
        self.pending.supersede(&record.key);
        self.set(&record.key, live_size(record).map(|bytes| Position::Emitted { sequence, bytes }));
    }

    /// Records the offset that the log gave an emitted record, unless its key has a newer record.
    pub(super) fn placed(&mut self, key: &Bytes, sequence: u64, offset: i64) {
        self.counted_from.get_or_insert(offset);
        if let Some(Position::Emitted { sequence: newest, bytes }) = self.position(key)
            && newest == sequence
        {
            self.positions.insert(key, Position::At { offset, bytes }.to_row());
        }
    }

    /// Records a batch of the log that follows everything emitted so far.
    pub(super) fn replayed(&mut self, batch: &LogBatch) {
        self.counted_from.get_or_insert(batch.base_offset);
        self.log_bytes += batch.record_bytes();
        for (offset, record) in &batch.records {
            let position = live_size(record).map(|bytes| Position::At { offset: *offset, bytes });
            if let BatchKind::Transactional { producer_id } = batch.kind {
                self.open_transactions.entry(producer_id).or_insert(batch.base_offset);
                self.pending.write(record.key.clone(), PendingWrite { producer_id, value: position, bytes: 0 });
            } else {
                self.pending.supersede(&record.key);
                self.set(&record.key, position);
            }
        }
        if let BatchKind::Marker { producer_id, commit } = batch.kind {
            self.open_transactions.remove(&producer_id);
            for (key, write) in self.pending.end(producer_id, commit) {
                self.set(&key, write.value);
            }
        }
    }

    fn position(&self, key: &[u8]) -> Option<Position> {
        self.positions.get(key).map(Position::from_row)
    }

    fn set(&mut self, key: &[u8], position: Option<Position>) {
        let replaced = match position {
            Some(position) => self.positions.insert(key, position.to_row()),
            None => self.positions.remove(key),
        };
        self.live_bytes += position.map_or(0, Position::bytes);
        self.live_bytes -= replaced.map(Position::from_row).map_or(0, Position::bytes);
    }

    /// Whether the log's first batch may be replaced by copies of its live records.
    pub(super) fn may_rewrite(&self, batch: &LogBatch) -> bool {
        let is_open = match batch.kind {
            BatchKind::Unknown => return false,
            BatchKind::Transactional { producer_id } => {
                self.open_transactions.get(&producer_id).is_some_and(|first| *first <= batch.base_offset)
            }
            BatchKind::Plain | BatchKind::Marker { .. } => false,
        };
        let overrides_pending = batch
            .records
            .iter()
            .any(|(offset, record)| self.pending.contains(&record.key) && self.is_live(&record.key, *offset));
        let is_decided = !is_open || mutation!(RewriteOpenTransaction);
        is_decided && (!overrides_pending || mutation!(CopyOverridesPendingOffset))
    }

    /// How many of the log's first `batches` need not be kept for readers. A timestamp far in the
    /// future comes from a wrong clock, and counts as old.
    pub(super) fn beyond_grace(&self, batches: &[LogBatch], unix_ms: i64, grace: Duration) -> usize {
        let mut dead_bytes = self.log_bytes.saturating_sub(self.live_bytes);
        let is_kept = |batch: &LogBatch| {
            let is_recent = Duration::from_millis(unix_ms.abs_diff(batch.unix_ms)) < grace;
            let fits = dead_bytes <= GRACE_BYTES_MAX;
            dead_bytes = dead_bytes.saturating_sub(batch.record_bytes());
            is_recent && fits
        };
        batches.iter().position(is_kept).unwrap_or(batches.len())
    }

    /// Stops counting the log's first batch, which is being rewritten.
    pub(super) fn retire(&mut self, batch: &LogBatch) {
        if self.counted_from != Some(batch.base_offset) {
            // Something else moved the log start. Bytes that are gone must not keep rewrites going.
            self.log_bytes = self.live_bytes;
        }
        self.counted_from = Some(batch.last_offset + 1);
        self.log_bytes = self.log_bytes.saturating_sub(batch.record_bytes());
    }

    /// Whether the record at `offset` is the newest of its key.
    pub fn is_live(&self, key: &Bytes, offset: i64) -> bool {
        matches!(self.position(key), Some(Position::At { offset: newest, .. }) if newest == offset)
    }

    /// The number of keys that have a value.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// Whether no key has a value.
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Whether a log from `start` to `end` holds too many dead records, or too many dead bytes.
    pub fn needs_rewriting(&self, start: i64, end: i64, limits: &RewriteLimits) -> bool {
        let records = end.saturating_sub(start);
        let signed = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let mostly_dead =
            |live: usize, all: i64| signed(live).saturating_mul(100) < all.saturating_mul(limits.live_percent_max);
        (records >= limits.records_min && mostly_dead(self.len(), records))
            || (records > 0 && self.log_bytes >= LOG_BYTES_MIN && mostly_dead(self.live_bytes, signed(self.log_bytes)))
    }
}
