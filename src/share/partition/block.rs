//! The delivery state of a few hundred neighbouring records of a share-partition, packed into rows
//! of one width.
//!
//! Each field is stored as its distance from a base, in as few bytes as the block's values need. A
//! field that no record uses takes none, so a delayed record takes about 7 bytes. A value that does
//! not fit repacks the block, with a margin that makes this rare.
//!
//! # Invariants
//! - Rows ascend by offset.
//! - `counts` is exact. An entry of `timers` is set if a record waits for that clock, and is then
//!   at or before the earliest such record.

use super::records::{Outcome, Record, State};
use rookery_base::state_budget::allocation_bytes;
use rookery_coordinator::group::share::DeadLetterCause::{DeliveryLimit, Rejected};
use std::num::NonZeroU64;

pub(super) const ROWS_MAX: usize = 256;
/// The step by which the allocation grows and shrinks.
const SPARE_ROWS: usize = 32;

/// In the order of [`State::code`].
pub(super) const STATES: [State; 11] = [
    State::Available,
    State::Acquired,
    State::Delayed,
    State::BackingOff,
    State::Blocked,
    State::Archiving(Rejected),
    State::Archiving(DeliveryLimit),
    State::Committing(Outcome::Redeliver),
    State::Committing(Outcome::DeadLetter(Rejected)),
    State::Committing(Outcome::DeadLetter(DeliveryLimit)),
    State::Committing(Outcome::Finish),
];

impl State {
    pub fn code(self) -> usize {
        match self {
            Self::Available => 0,
            Self::Acquired => 1,
            Self::Delayed => 2,
            Self::BackingOff => 3,
            Self::Blocked => 4,
            Self::Archiving(cause) => 5 + cause as usize,
            Self::Committing(Outcome::Redeliver) => 7,
            Self::Committing(Outcome::DeadLetter(cause)) => 8 + cause as usize,
            Self::Committing(Outcome::Finish) => 10,
        }
    }
}

/// The states that wait for the wall clock and for the monotonic clock. Timers have this order.
const TIMED: [State; 2] = [State::Delayed, State::BackingOff];

// The fields of a row. In each, 0 is the unused value.
const OFFSET: usize = 0;
/// The state's code, the flag for a redrive, and the delivery count.
const STATUS: usize = 1;
const DUE: usize = 2;
const RETRY: usize = 3;
const KEY: usize = 4;
const FIELDS: usize = 5;

const STATE_MASK: u64 = 0xf;
const REDRIVEN: u64 = 0x10;
const COUNT_SHIFT: u32 = 5;

type Row = [u64; FIELDS];

fn row_of(offset: i64, record: &Record) -> Row {
    let count = u64::from(record.delivery_count.cast_unsigned()) << COUNT_SHIFT;
    [
        offset.cast_unsigned(),
        count | if record.redriven { REDRIVEN } else { 0 } | record.state.code() as u64,
        record.due_ms.cast_unsigned(),
        (record.retry_ms ^ i64::MIN).cast_unsigned(),
        record.key.map_or(0, NonZeroU64::get),
    ]
}

#[derive(Debug)]
pub(super) struct Block {
    bytes: Vec<u8>,
    /// Below every used value of the field.
    bases: Row,
    /// Where each field starts in a row, and the width of a row.
    starts: [u8; FIELDS + 1],
    /// By the code of the state.
    counts: [u16; STATES.len()],
    pub timers: [Option<i64>; 2],
}

impl Block {
    /// Packs ascending records.
    pub fn new(records: &[(i64, Record)]) -> Self {
        let rows: Vec<Row> = records.iter().map(|(offset, record)| row_of(*offset, record)).collect();
        let mut bases = [0; FIELDS];
        let mut starts = [0; FIELDS + 1];
        // Offsets and states always vary.
        for (field, span_min) in [ROWS_MAX as u64, 1, 0, 0, 0].into_iter().enumerate() {
            let used = || rows.iter().map(|row| row[field]).filter(|value| *value != 0);
            let below = used().min().map_or(0, |min| min - 1);
            let span = (used().max().unwrap_or(0) - below).max(span_min);
            // Allocate four times the span, and centre the values in that range.
            let width = (u64::BITS - span.saturating_mul(4).leading_zeros()).div_ceil(8) as u8;
            bases[field] = if width == 8 { 0 } else { below.saturating_sub((largest(width) - span) / 2) };
            starts[field + 1] = starts[field] + width;
        }
        let bytes = vec![0; rows.len() * usize::from(starts[FIELDS])];
        let mut block = Self { bytes, bases, starts, counts: [0; STATES.len()], timers: [None; 2] };
        for (index, (row, (_, record))) in rows.iter().zip(records).enumerate() {
            block.write(index, row, record);
        }
        block
    }

    pub fn len(&self) -> usize {
        self.bytes.len() / self.width()
    }

    pub fn heap_bytes(&self) -> usize {
        allocation_bytes(self.bytes.capacity())
    }

    pub fn has(&self, state: State) -> bool {
        self.counts[state.code()] > 0
    }

    /// The index of the record at `offset`, or else of the next one.
    pub fn search(&self, offset: i64) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        // Most blocks have consecutive offsets, which makes the first guess right.
        let mut guess = offset.saturating_sub(self.offset(0)).clamp(0, high as i64 - 1) as usize;
        while low < high {
            match self.offset(guess) {
                found if found < offset => low = guess + 1,
                found if found > offset => high = guess,
                _ => return Ok(guess),
            }
            guess = low.midpoint(high);
        }
        Err(low)
    }

    pub fn offset(&self, index: usize) -> i64 {
        self.field(index, OFFSET).cast_signed()
    }

    pub fn state(&self, index: usize) -> State {
        STATES[(self.field(index, STATUS) & STATE_MASK) as usize]
    }

    pub fn entry(&self, index: usize) -> (i64, Record) {
        let status = self.field(index, STATUS);
        let record = Record {
            state: STATES[(status & STATE_MASK) as usize],
            delivery_count: (status >> COUNT_SHIFT) as i16,
            redriven: status & REDRIVEN != 0,
            key: NonZeroU64::new(self.field(index, KEY)),
            due_ms: self.field(index, DUE).cast_signed(),
            retry_ms: self.field(index, RETRY).cast_signed() ^ i64::MIN,
        };
        (self.offset(index), record)
    }

    pub fn entries(&self) -> Vec<(i64, Record)> {
        (0..self.len()).map(|index| self.entry(index)).collect()
    }

    /// Adds a record, or replaces and returns one.
    pub fn put(&mut self, offset: i64, record: Record) -> Option<Record> {
        let found = self.search(offset);
        let (Ok(index) | Err(index)) = found;
        let previous = found.ok().map(|index| self.entry(index).1);
        let row = row_of(offset, &record);
        if !self.fits(&row) {
            let mut records = self.entries();
            records.splice(index..index + usize::from(found.is_ok()), [(offset, record)]);
            *self = Self::new(&records);
            return previous;
        }
        match &previous {
            Some(previous) => self.uncount(previous.state),
            None => self.open_row(index),
        }
        self.write(index, &row, &record);
        previous
    }

    /// The caller must drop a block that becomes empty.
    pub fn remove(&mut self, offset: i64) -> Option<Record> {
        let index = self.search(offset).ok()?;
        let (_, record) = self.entry(index);
        let width = self.width();
        self.uncount(record.state);
        self.bytes.drain(index * width..(index + 1) * width);
        if self.bytes.capacity() > self.bytes.len() + 2 * SPARE_ROWS * width {
            self.bytes.shrink_to_fit();
        }
        Some(record)
    }

    /// The records that are due by `clocks`. The timers move past them, so the caller must change
    /// their state.
    pub fn take_due(&mut self, clocks: [i64; 2]) -> Vec<(i64, Record)> {
        self.timers = [None; 2];
        let mut records = self.entries();
        records.retain(|(_, record)| match timer_of(record) {
            Some((clock, at_ms)) if at_ms > clocks[clock] => {
                self.lower_timer(clock, at_ms);
                false
            }
            timer => timer.is_some(),
        });
        records
    }

    fn width(&self) -> usize {
        self.starts[FIELDS] as usize
    }

    fn field(&self, index: usize, field: usize) -> u64 {
        let row = index * self.width();
        let mut distance = 0;
        for byte in &self.bytes[row + self.starts[field] as usize..row + self.starts[field + 1] as usize] {
            distance = distance << 8 | u64::from(*byte);
        }
        if distance == 0 { 0 } else { self.bases[field] + distance }
    }

    fn fits(&self, row: &Row) -> bool {
        row.iter().enumerate().all(|(field, &value)| {
            let base = self.bases[field];
            value == 0 || (value > base && value - base <= largest(self.starts[field + 1] - self.starts[field]))
        })
    }

    fn open_row(&mut self, index: usize) {
        let width = self.width();
        let end = self.bytes.len();
        if self.bytes.capacity() < end + width {
            self.bytes.reserve_exact((SPARE_ROWS - self.len() % SPARE_ROWS) * width);
        }
        self.bytes.resize(end + width, 0);
        self.bytes.copy_within(index * width..end, (index + 1) * width);
    }

    fn write(&mut self, index: usize, row: &Row, record: &Record) {
        let mut position = index * self.width();
        for (field, value) in row.iter().enumerate() {
            let distance = value.saturating_sub(self.bases[field]);
            for byte in (0..self.starts[field + 1] - self.starts[field]).rev() {
                self.bytes[position] = (distance >> (8 * byte)) as u8;
                position += 1;
            }
        }
        self.counts[record.state.code()] += 1;
        if let Some((clock, at_ms)) = timer_of(record) {
            self.lower_timer(clock, at_ms);
        }
    }

    fn lower_timer(&mut self, clock: usize, at_ms: i64) {
        self.timers[clock] = Some(self.timers[clock].map_or(at_ms, |earliest| earliest.min(at_ms)));
    }

    fn uncount(&mut self, state: State) {
        self.counts[state.code()] -= 1;
        if !self.has(state)
            && let Some(clock) = TIMED.iter().position(|timed| *timed == state)
        {
            self.timers[clock] = None;
        }
    }
}

/// The clock that a record waits for, and the time on it.
fn timer_of(record: &Record) -> Option<(usize, i64)> {
    match record.state {
        State::Delayed => Some((0, record.due_ms)),
        State::BackingOff => Some((1, record.retry_ms)),
        _ => None,
    }
}

/// The largest number of `width` bytes.
fn largest(width: u8) -> u64 {
    ((1u128 << (8 * width)) - 1) as u64
}
