//! The transactional ids of one `__transaction_state` partition that have no open or prepared
//! transaction, in compact form.
//!
//! Flink's sink leaves an id behind for each task and checkpoint, so there can be millions. Each
//! [`Holder`] (the application that an id is attributed to) has a [`PackedMap`], which also finds
//! its oldest ids: no id has a timer of its own.
//!
//! # Invariant
//! Exactly the holders with idle ids have a map and an entry in `oldest`. That entry is not later
//! than the last update of any of their ids.

use super::shard::{Entry, millis};
use super::types::{Partitions, Producer, TransactionMetadata, TransactionState, TransactionVersion, TransactionalId};
use crate::Timers;
use crate::packed_map::PackedMap;
use rookery_base::state_budget::{Holder, allocation_bytes, map_entry_bytes};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

const COLUMNS: usize = 7;
// The flags column of a row has, from its lowest bit: the state, three flags, the producer epoch.
const STATE_MASK: i64 = 0b111;
const IS_V2: i64 = 1 << 3;
const HAS_START: i64 = 1 << 4;
const HAS_PREVIOUS: i64 = 1 << 5;
const EPOCH_SHIFT: u32 = 6;

/// The memory of a holder's entries, with two copies of a name of usual length.
const HOLDER_BYTES: usize =
    3 * map_entry_bytes::<Holder, Duration>() + allocation_bytes(16 + size_of::<PackedMap<COLUMNS>>()) + 128;

/// The idle ids of one holder. A clone is a cheap snapshot.
#[derive(Clone, Default)]
pub(super) struct HolderIds {
    map: Arc<PackedMap<COLUMNS>>,
    /// The latest start of a committed transaction. Unlike its last update, that does not change
    /// when a restored application repeats the commit.
    last_commit_ms: Option<i64>,
}

impl HolderIds {
    /// Visits the ids from `first` on, in order, until `visit` breaks.
    pub fn scan(&self, first: &str, mut visit: impl FnMut(&str, &TransactionMetadata) -> ControlFlow<()>) {
        let none = Partitions::default();
        self.map.scan(first.as_bytes(), |id, row| visit(text(id), &from_row(row, &none).metadata));
    }
}

#[derive(Default)]
pub(super) struct IdleIds {
    holders: BTreeMap<Holder, HolderIds>,
    /// For each holder, a lower bound for the last update of its ids, as a time since 1970.
    oldest: Timers<Holder>,
    count: usize,
    no_partitions: Partitions,
}

impl IdleIds {
    /// The estimated memory of an id that is not stored yet.
    pub fn new_id_bytes(id: &str) -> usize {
        2 * (id.len() + 20)
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn count_of(&self, holder: &Holder) -> usize {
        self.holders.get(holder).map_or(0, |ids| ids.map.len())
    }

    /// When the holder's last committed transaction began, in Unix milliseconds.
    pub fn last_commit_ms(&self, holder: &Holder) -> Option<i64> {
        self.holders.get(holder)?.last_commit_ms
    }

    /// The memory of a holder's ids. The map counts twice, because `LiveKeys` packs the same keys
    /// with shorter rows.
    pub fn bytes_of(&self, holder: &Holder) -> usize {
        self.holders.get(holder).map_or(0, |ids| HOLDER_BYTES + 2 * ids.map.memory_bytes())
    }

    pub fn get(&self, holder: &Holder, id: &str) -> Option<Entry> {
        Some(from_row(self.holders.get(holder)?.map.get(id.as_bytes())?, &self.no_partitions))
    }

    pub fn insert(&mut self, holder: &Holder, id: &str, entry: &Entry) {
        let held = self.holders.entry(holder.clone()).or_default();
        if entry.metadata.state == TransactionState::CompleteCommit {
            held.last_commit_ms = held.last_commit_ms.max(Some(entry.metadata.start_unix_ms));
        }
        let ids = Arc::make_mut(&mut held.map);
        self.count += usize::from(ids.insert(id.as_bytes(), to_row(entry)).is_none());
        let updated = millis(entry.metadata.update_unix_ms);
        if self.oldest.deadline(holder).is_none_or(|oldest| updated < oldest) {
            self.oldest.schedule(holder.clone(), updated);
        }
    }

    pub fn remove(&mut self, holder: &Holder, id: &str) -> Option<Entry> {
        let ids = Arc::make_mut(&mut self.holders.get_mut(holder)?.map);
        let row = ids.remove(id.as_bytes())?;
        self.count -= 1;
        if ids.is_empty() {
            self.holders.remove(holder);
            self.oldest.cancel(holder);
        }
        Some(from_row(row, &self.no_partitions))
    }

    /// The holders, by a lower bound for the last update of their oldest id, in Unix milliseconds.
    pub fn holders_by_age(&self) -> impl Iterator<Item = (i64, &Holder)> {
        self.oldest.iter().map(|(updated, holder)| (updated.as_millis() as i64, holder))
    }

    /// At most `count` of the holder's oldest ids, up to the first that is not due. Makes its bound
    /// in [`holders_by_age`](Self::holders_by_age) exact.
    pub fn oldest_of(
        &mut self,
        holder: &Holder,
        count: usize,
        is_due: impl Fn(&TransactionMetadata) -> bool,
    ) -> Vec<TransactionalId> {
        let Some(ids) = self.holders.get_mut(holder) else { return Vec::new() };
        let mut by_age = Arc::make_mut(&mut ids.map).by_first_column().peekable();
        if let Some((_, [updated, ..])) = by_age.peek() {
            self.oldest.schedule(holder.clone(), millis(*updated));
        }
        let due = by_age.take(count).take_while(|(_, row)| is_due(&from_row(*row, &self.no_partitions).metadata));
        due.map(|(id, _)| text(&id).into()).collect()
    }

    pub fn snapshot(&self) -> Vec<HolderIds> {
        self.holders.values().cloned().collect()
    }
}

fn text(id: &[u8]) -> &str {
    std::str::from_utf8(id).expect("the key was a string")
}

/// Packs an idle id. The update time comes first, because the map finds its oldest ids by the first
/// column. The start time and the previous producer id are stored as differences.
fn to_row(Entry { metadata, connection }: &Entry) -> [i64; COLUMNS] {
    let has_start = metadata.start_unix_ms != -1;
    let flags = (IS_V2 * i64::from(metadata.version == TransactionVersion::V2))
        | (HAS_START * i64::from(has_start))
        | (HAS_PREVIOUS * i64::from(metadata.previous_producer_id.is_some()));
    [
        metadata.update_unix_ms,
        metadata.producer.id,
        if has_start { metadata.update_unix_ms.wrapping_sub(metadata.start_unix_ms) } else { 0 },
        connection.map_or(-1, |connection| connection as i64),
        (i64::from(metadata.producer.epoch) << EPOCH_SHIFT) | flags | metadata.state as i64,
        metadata.timeout_ms.into(),
        metadata.previous_producer_id.map_or(0, |previous| metadata.producer.id.wrapping_sub(previous)),
    ]
}

fn from_row(row: [i64; COLUMNS], no_partitions: &Partitions) -> Entry {
    let [update_unix_ms, id, duration_ms, connection, bits, timeout_ms, since_previous] = row;
    let metadata = TransactionMetadata {
        producer: Producer { id, epoch: (bits >> EPOCH_SHIFT) as i16 },
        previous_producer_id: (bits & HAS_PREVIOUS != 0).then_some(id.wrapping_sub(since_previous)),
        next_producer_id: None,
        timeout_ms: timeout_ms as i32,
        state: TransactionState::ALL[(bits & STATE_MASK) as usize],
        partitions: no_partitions.clone(),
        start_unix_ms: if bits & HAS_START == 0 { -1 } else { update_unix_ms.wrapping_sub(duration_ms) },
        update_unix_ms,
        version: TransactionVersion::new(bits & IS_V2 != 0),
    };
    Entry { metadata, connection: (connection != -1).then_some(connection as u64) }
}
