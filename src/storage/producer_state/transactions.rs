//! The transactions of one log: which are open, and which wait for their marker to be replicated.
//!
//! | a transaction | becomes | when |
//! |---|---|---|
//! | none | open | its producer's first transactional batch is appended |
//! | open | unreplicated | a marker of that producer is appended |
//! | unreplicated | stable | the high watermark passes the marker; the next checkpoint forgets it |
//!
//! An unreplicated transaction still holds back the last stable offset, because a new leader may
//! not have its marker. A truncation rebuilds all of this from a snapshot.

use bytes::{Buf, BufMut};
use rookery_base::mutation::mutation;
use rookery_base::state_budget::map_entry_bytes;
use std::collections::{BTreeMap, VecDeque};

/// The coordinator epoch of a producer that has no marker in the log.
pub(super) const NO_COORDINATOR_EPOCH: i32 = -1;

/// A transaction without a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OngoingTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// When this replica appended or replayed its first batch, by the wall clock.
    pub started_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LastMarker {
    pub offset: i64,
    pub coordinator_epoch: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct UnreplicatedMarker {
    marker_offset: i64,
    /// The first offset of the oldest transaction that was open just before the marker.
    first_unstable_offset: i64,
}

/// What one batch does to the transactions.
#[derive(Clone, Copy, Debug)]
pub(super) enum TransactionChange {
    Begin(OngoingTransaction),
    /// `first_offset` is `None` if the producer has no open transaction.
    End {
        producer_id: i64,
        first_offset: Option<i64>,
        marker: LastMarker,
    },
    /// Leaves the last marker of a local producer with the same id as it is.
    EndMirrored {
        first_offset: i64,
        marker_offset: i64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Transactions {
    /// The open transactions, by first offset; one for each producer that has a
    /// `transaction_first_offset`.
    pub open: BTreeMap<i64, OngoingTransaction>,
    /// By producer id; of known producers only.
    pub last_markers: BTreeMap<i64, LastMarker>,
    /// Ascending in both fields.
    unreplicated: VecDeque<UnreplicatedMarker>,
}

impl Transactions {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.last_markers.is_empty() && self.unreplicated.is_empty()
    }

    pub fn apply(&mut self, change: TransactionChange) {
        match change {
            TransactionChange::Begin(begun) => _ = self.open.insert(begun.first_offset, begun),
            TransactionChange::End { producer_id, first_offset, marker } => {
                if let Some(first_offset) = first_offset {
                    self.end(first_offset, marker.offset);
                }
                self.last_markers.insert(producer_id, marker);
            }
            TransactionChange::EndMirrored { first_offset, marker_offset } => self.end(first_offset, marker_offset),
        }
    }

    fn end(&mut self, first_offset: i64, marker_offset: i64) {
        if let Some(first_unstable_offset) = self.first_open_offset() {
            self.open.remove(&first_offset);
            self.unreplicated.push_back(UnreplicatedMarker { marker_offset, first_unstable_offset });
        }
    }

    pub fn first_open_offset(&self) -> Option<i64> {
        self.open.keys().next().copied()
    }

    /// The first offset of the oldest transaction that has no marker below `high_watermark`.
    pub fn first_unstable_offset(&self, high_watermark: i64) -> Option<i64> {
        let next_to_end = self.unreplicated.get(self.replicated_count(high_watermark));
        let next_to_end = next_to_end.filter(|_| !mutation!(StableBeforeMarkerIsReplicated));
        next_to_end.map(|ended| ended.first_unstable_offset).or_else(|| self.first_open_offset())
    }

    pub fn forget_replicated(&mut self, high_watermark: i64) {
        self.unreplicated.drain(..self.replicated_count(high_watermark));
        self.unreplicated.shrink_to_fit();
    }

    fn replicated_count(&self, high_watermark: i64) -> usize {
        self.unreplicated.partition_point(|ended| ended.marker_offset < high_watermark)
    }

    pub fn memory_bytes(&self) -> usize {
        self.open.len() * map_entry_bytes::<i64, OngoingTransaction>()
            + self.last_markers.len() * map_entry_bytes::<i64, LastMarker>()
            + self.unreplicated.capacity() * size_of::<UnreplicatedMarker>()
    }

    /// The number of bytes that [`encode`](Self::encode) writes.
    pub fn encoded_bytes(&self) -> usize {
        self.open.len() * 8 + (4 + self.last_markers.len() * 20) + (4 + self.unreplicated.len() * 16)
    }

    /// Writes the part of a snapshot that format 2 adds:
    ///
    /// ```text
    /// open, oldest first   (start time i64)*
    /// last markers         count u32, (producer id i64, offset i64, coordinator epoch i32)*
    /// unreplicated         count u32, (marker offset i64, first unstable offset i64)*
    /// ```
    pub fn encode(&self, out: &mut impl BufMut) {
        self.open.values().for_each(|open| out.put_i64(open.started_ms));
        out.put_u32(self.last_markers.len() as u32);
        for (producer_id, marker) in &self.last_markers {
            out.put_i64(*producer_id);
            out.put_i64(marker.offset);
            out.put_i32(marker.coordinator_epoch);
        }
        out.put_u32(self.unreplicated.len() as u32);
        for ended in &self.unreplicated {
            out.put_i64(ended.marker_offset);
            out.put_i64(ended.first_unstable_offset);
        }
    }

    /// Reads what [`encode`](Self::encode) wrote; `None` if `input` is too short. The caller must
    /// first fill `open` from the snapshot's producers.
    pub fn decode(&mut self, input: &mut &[u8]) -> Option<()> {
        for open in self.open.values_mut() {
            open.started_ms = input.try_get_i64().ok()?;
        }
        for _ in 0..input.try_get_u32().ok()? {
            let producer_id = input.try_get_i64().ok()?;
            let marker = LastMarker { offset: input.try_get_i64().ok()?, coordinator_epoch: input.try_get_i32().ok()? };
            self.last_markers.insert(producer_id, marker);
        }
        for _ in 0..input.try_get_u32().ok()? {
            let marker_offset = input.try_get_i64().ok()?;
            let first_unstable_offset = input.try_get_i64().ok()?;
            if !mutation!(SnapshotOmitsUnreplicated) {
                self.unreplicated.push_back(UnreplicatedMarker { marker_offset, first_unstable_offset });
            }
        }
        Some(())
    }
}
