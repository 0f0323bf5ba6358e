//! The table of a share-partition's unfinished records, and the indexes that spare requests from
//! scanning it.
//!
//! Records are packed into [`Block`]s, which split and merge like the leaves of a B-tree. Except
//! for keys, the indexes list blocks and not records, so a lookup scans one block.
//!
//! # Invariants
//! - No block is empty. Its records are at or above its *bound*, and below the next block's.
//! - The indexes hold exactly the [`Summary`] of each block.

use super::block::{Block, ROWS_MAX, STATES};
use super::{Counts, Now};
use rookery_base::mutation::mutation;
use rookery_base::state_budget::map_entry_bytes;
use rookery_coordinator::group::share::{DeadLetterCause, Unfinished};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

/// An estimate of the memory of a loaded record, before its key is read.
pub(crate) const RECORD_BYTES: usize = 10;
/// A block's entries in the table and in two indexes.
const BLOCK_BYTES: usize = map_entry_bytes::<i64, Block>() + 2 * map_entry_bytes::<i64, i64>();
/// An entry of the key index, with B-tree nodes at their minimum occupancy.
const KEY_BYTES: usize = 40;
const ARCHIVING: [State; 2] =
    [State::Archiving(DeadLetterCause::Rejected), State::Archiving(DeadLetterCause::DeliveryLimit)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired,
    /// Waits for the time of its first delivery.
    Delayed,
    /// Waits for the time of a redelivery.
    BackingOff,
    /// Waits for an earlier record of its key, or for its key to be read.
    Blocked,
    /// Waits for the write of its dead letter.
    Archiving(DeadLetterCause),
    /// Waits for a state write to commit.
    Committing(Outcome),
}

/// What happens to a record when its state write commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Redeliver,
    DeadLetter(DeadLetterCause),
    Finish,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub state: State,
    pub delivery_count: i16,
    pub redriven: bool,
    /// Set if the record takes part in key ordering.
    pub key: Option<NonZeroU64>,
    /// The end of its delay or backoff on the wall clock; 0 for none.
    pub due_ms: i64,
    /// The end of its backoff on the monotonic clock.
    pub retry_ms: i64,
}

impl Record {
    /// A record that was never delivered.
    pub const NEW: Self =
        Self { state: State::Available, delivery_count: 0, redriven: false, key: None, due_ms: 0, retry_ms: i64::MIN };

    /// Builds a record from its stored form. The remaining backoff is capped, because the previous
    /// leader's clock may have been wrong.
    pub fn restore(stored: Unfinished, max_backoff_ms: i64, now: Now) -> Self {
        let Unfinished { delivery_count, due_unix_ms: due_ms, redriven, .. } = stored;
        let mut record = Self { delivery_count, due_ms, redriven, ..Self::NEW };
        if delivery_count > 0 && due_ms > now.wall_ms {
            record.retry_ms = now.after(due_ms.saturating_sub(now.wall_ms).min(max_backoff_ms)).monotonic_ms;
        }
        record
    }

    /// The stored form; `None` if finished. A delivery in progress does not count.
    pub fn stored(&self) -> Option<Unfinished> {
        let dead_letter = match self.state {
            State::Committing(Outcome::Finish) if !mutation!(AcceptNotStored) => return None,
            State::Committing(Outcome::DeadLetter(_)) if mutation!(ArchivingStoredAsFinished) => return None,
            State::Committing(Outcome::DeadLetter(cause)) | State::Archiving(cause) => Some(cause),
            _ => None,
        };
        Some(Unfinished {
            delivery_count: self.delivery_count - i16::from(self.state == State::Acquired),
            due_unix_ms: if mutation!(DueTimeNotStored) { 0 } else { self.due_ms },
            dead_letter,
            redriven: self.redriven,
        })
    }
}

/// What the indexes know of a block. The default stands for no block.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Summary {
    bytes: usize,
    has_available: bool,
    has_archiving: bool,
    timers: [Option<i64>; 2],
}

impl Summary {
    fn of(block: &Block) -> Self {
        Self {
            bytes: BLOCK_BYTES + block.heap_bytes(),
            has_available: block.has(State::Available),
            has_archiving: block.has(ARCHIVING[0]) || block.has(ARCHIVING[1]),
            timers: block.timers,
        }
    }
}

/// The bounds of blocks, by what they hold.
#[derive(Debug, Default)]
struct BlockIndex {
    bytes: usize,
    available: BTreeSet<i64>,
    archiving: BTreeSet<i64>,
    /// Time and bound, for each clock.
    timers: [BTreeSet<(i64, i64)>; 2],
}

impl BlockIndex {
    fn replace(&mut self, bound: i64, old: Summary, new: Summary) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, old: Option<T>, new: Option<T>) {
            if old != new {
                let was_listed = old.is_none_or(|old| set.remove(&old));
                debug_assert!(was_listed, "an index differs from the table");
                set.extend(new);
            }
        }
        if old == new {
            return;
        }
        self.bytes = self.bytes - old.bytes + new.bytes;
        update(&mut self.available, old.has_available.then_some(bound), new.has_available.then_some(bound));
        update(&mut self.archiving, old.has_archiving.then_some(bound), new.has_archiving.then_some(bound));
        for (clock, timers) in self.timers.iter_mut().enumerate() {
            update(timers, old.timers[clock].zip(Some(bound)), new.timers[clock].zip(Some(bound)));
        }
    }

    fn edit<T>(&mut self, bound: i64, block: &mut Block, change: impl FnOnce(&mut Block) -> T) -> T {
        let old = Summary::of(block);
        let result = change(block);
        self.replace(bound, old, Summary::of(block));
        result
    }
}

#[derive(Debug, Default)]
pub(super) struct Records {
    /// By bound.
    blocks: BTreeMap<i64, Block>,
    index: BlockIndex,
    /// Key and offset: the queues of all keys, without an allocation per key.
    keys: BTreeSet<(NonZeroU64, i64)>,
    /// By the code of the state.
    counts: [usize; STATES.len()],
    len: usize,
}

impl Records {
    pub fn len(&self) -> usize {
        self.len
    }

    /// The number of records that take part in key ordering.
    pub fn keyed(&self) -> usize {
        self.keys.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.index.bytes + self.keys.len() * KEY_BYTES
    }

    pub fn get(&self, offset: i64) -> Option<Record> {
        let (_, block) = self.blocks.range(..=offset).next_back()?;
        Some(block.entry(block.search(offset).ok()?).1)
    }

    pub fn starting_at(&self, offset: i64) -> impl Iterator<Item = (i64, Record)> {
        self.select(offset..i64::MAX, |_| true)
    }

    /// The records in `offsets` whose state passes `is_selected`. Skips blocks that have none.
    pub fn select(
        &self,
        offsets: Range<i64>,
        is_selected: impl Fn(State) -> bool + Copy,
    ) -> impl Iterator<Item = (i64, Record)> {
        let Range { start, end } = offsets;
        let blocks = self.blocks.range(self.bound_of(start)..start.max(end)).map(|(_, block)| block);
        blocks.filter(move |block| STATES.iter().any(|state| block.has(*state) && is_selected(*state))).flat_map(
            move |block| {
                let rows = row_from(block, start)..row_from(block, end);
                rows.filter(move |row| is_selected(block.state(*row))).map(move |row| block.entry(row))
            },
        )
    }

    /// Copies the first records of `offsets`, so that the caller can change them, and moves the
    /// start of `offsets` past them. `None` at the end.
    pub fn next_chunk(&self, offsets: &mut Range<i64>) -> Option<Vec<(i64, Record)>> {
        if offsets.is_empty() {
            return None;
        }
        let chunk: Vec<_> = self.select(offsets.clone(), |_| true).take(ROWS_MAX).collect();
        offsets.start = chunk.last()?.0 + 1;
        Some(chunk)
    }

    /// Adds or replaces a record.
    pub fn put(&mut self, offset: i64, record: Record) {
        let previous = self.put_in_block(offset, record);
        self.recount(offset, previous, Some(record));
    }

    fn put_in_block(&mut self, offset: i64, record: Record) -> Option<Record> {
        let Some((&bound, block)) = self.blocks.range_mut(..=offset).next_back() else {
            self.add_block(i64::MIN, &[(offset, record)]);
            return None;
        };
        if block.len() < ROWS_MAX || block.search(offset).is_ok() {
            return self.index.edit(bound, block, |block| block.put(offset, record));
        }
        let last = block.offset(ROWS_MAX - 1);
        if last < offset {
            self.add_block(last + 1, &[(offset, record)]);
            return None;
        }
        let records = self.take_block(bound);
        let (lower, upper) = records.split_at(ROWS_MAX / 2);
        self.add_block(bound, lower);
        self.add_block(upper[0].0, upper);
        self.put_in_block(offset, record)
    }

    pub fn remove(&mut self, offset: i64) {
        let Some((&bound, block)) = self.blocks.range_mut(..=offset).next_back() else { return };
        let previous = self.index.edit(bound, block, |block| block.remove(offset));
        match block.len() {
            0 => drop(self.take_block(bound)),
            // Looks for a neighbour only each time the block has halved, not at every removal.
            rows if rows.is_power_of_two() => self.merge(bound, rows),
            _ => {}
        }
        self.recount(offset, previous, None);
    }

    /// Joins a block of `rows` with a neighbour if both are small, so that scattered records do not
    /// cost a block each.
    fn merge(&mut self, bound: i64, rows: usize) {
        let neighbours = [self.blocks.range(..bound).next_back(), self.blocks.range(bound + 1..).next()];
        let small = neighbours.into_iter().flatten().find(|(_, block)| block.len() + rows <= ROWS_MAX / 2);
        if let Some((&other, _)) = small {
            let records = [self.take_block(bound.min(other)), self.take_block(bound.max(other))].concat();
            self.add_block(bound.min(other), &records);
        }
    }

    fn add_block(&mut self, bound: i64, records: &[(i64, Record)]) {
        let block = Block::new(records);
        self.index.replace(bound, Summary::default(), Summary::of(&block));
        self.blocks.insert(bound, block);
    }

    fn take_block(&mut self, bound: i64) -> Vec<(i64, Record)> {
        let Some(block) = self.blocks.remove(&bound) else { return Vec::new() };
        self.index.replace(bound, Summary::of(&block), Summary::default());
        block.entries()
    }

    /// The bound of the block that `offset` belongs in.
    fn bound_of(&self, offset: i64) -> i64 {
        self.blocks.range(..=offset).next_back().map_or(i64::MIN, |(bound, _)| *bound)
    }

    fn recount(&mut self, offset: i64, old: Option<Record>, new: Option<Record>) {
        if let Some(old) = old {
            self.counts[old.state.code()] -= 1;
            self.len -= 1;
        }
        if let Some(new) = new {
            self.counts[new.state.code()] += 1;
            self.len += 1;
        }
        let old_key = old.and_then(|record| record.key);
        let new_key = new.and_then(|record| record.key);
        if old_key != new_key {
            if let Some(key) = old_key {
                self.keys.remove(&(key, offset));
            }
            self.keys.extend(new_key.zip(Some(offset)));
        }
    }

    pub fn first_available(&self, from: i64) -> Option<i64> {
        self.index.available.range(self.bound_of(from)..).find_map(|bound| {
            let block = &self.blocks[bound];
            let row = (row_from(block, from)..block.len()).find(|row| block.state(*row) == State::Available)?;
            Some(block.offset(row))
        })
    }

    pub fn first_of_key(&self, key: NonZeroU64) -> Option<i64> {
        self.keys.range((key, i64::MIN)..).next().filter(|(found, _)| *found == key).map(|(_, offset)| *offset)
    }

    /// A lower limit on the milliseconds until the next delay or backoff ends, and the bound of the
    /// block that has that record.
    pub fn next_due(&self, now: Now) -> Option<(i64, i64)> {
        let timers = self.index.timers.iter().zip(clocks(now));
        timers
            .filter_map(|(set, now_ms)| set.first().map(|(at_ms, bound)| (at_ms.saturating_sub(now_ms), *bound)))
            .min()
    }

    /// The due records of one block. The caller must change their state. `None` if no block is due.
    pub fn take_due(&mut self, now: Now) -> Option<Vec<(i64, Record)>> {
        let (_, bound) = self.next_due(now).filter(|(wait_ms, _)| *wait_ms <= 0)?;
        Some(self.index.edit(bound, self.blocks.get_mut(&bound)?, |block| block.take_due(clocks(now))))
    }

    pub fn archiving(&self) -> impl Iterator<Item = i64> {
        let records = self.index.archiving.iter().flat_map(|bound| self.blocks[bound].entries());
        records.filter(|(_, record)| ARCHIVING.contains(&record.state)).map(|(offset, _)| offset)
    }

    /// The first offset of the key with the most records, and how many follow it. Scans all keys.
    pub fn longest_key_queue(&self) -> Option<(i64, usize)> {
        let mut longest = None;
        let mut entries = self.keys.iter().peekable();
        while let Some((key, head)) = entries.next() {
            let following = std::iter::from_fn(|| entries.next_if(|(next, _)| next == key)).count();
            if following > longest.map_or(0, |(_, most)| most) {
                longest = Some((*head, following));
            }
        }
        longest
    }

    pub fn counts(&self) -> Counts {
        let count = |state: State| self.counts[state.code()];
        Counts {
            available: count(State::Available),
            acquired: count(State::Acquired),
            delayed: count(State::Delayed),
            backing_off: count(State::BackingOff),
            blocked: count(State::Blocked),
            archiving: count(ARCHIVING[0]) + count(ARCHIVING[1]),
        }
    }
}

/// The first row at or above `offset`.
fn row_from(block: &Block, offset: i64) -> usize {
    block.search(offset).unwrap_or_else(|next| next)
}

/// In the order of a block's timers.
fn clocks(now: Now) -> [i64; 2] {
    [now.wall_ms, now.monotonic_ms]
}
