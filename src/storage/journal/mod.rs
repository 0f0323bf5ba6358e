//! The journal: append-only files that hold every commit, including its record batches.
//!
//! A commit is one [`record`]: the queued batches of all logs, then the index changes that locate
//! them. The store's writer appends it to the active [`segment`] and syncs it. Only then does it
//! apply the changes to the index, which has no write-ahead log. After a crash, [`replay`] restores
//! the changes that the index had not flushed.
//!
//! | module | job |
//! |---|---|
//! | `record`, `commit_numbers` | the format of a commit, and replay |
//! | `salvage` | recovers what it can from a record that does not match its CRC |
//! | `segment`, `segment_id` | creates, lists and removes segment files; their names |
//! | `trash` | recycles removed files, or deletes them in pieces |
//! | `location`, `extent` | what the index stores in place of one batch, and of many |
//! | `reader`, `running_reads` | reads batches by location; removals wait for that |
//! | `bad_sectors` | reads around unreadable sectors; detects a disk that keeps failing |
//! | `scattered` | parallel reads with Linux AIO |
//! | `uncached` | reads a file with direct I/O, for a backup |
//! | `appender`, `gather` | writes with direct I/O; vectored writes |
//!
//! | a segment | becomes | when |
//! |---|---|---|
//! | active | sealed, after an fsync | it is full, `reclaim` requests it, or the store is reopened |
//! | sealed | removed | nothing points into it, and no replay begins in it or before it |
//! | removed | active, under a new number | the active one is full, and this one is in the trash |
//!
//! **Synced sectors are never written again**: after a sync, the next record begins in a new
//! sector. A write that a power loss interrupts may ruin the sectors that it addresses, and so it
//! cannot take an acknowledged commit with it. The price is padding, up to a sector for each sync,
//! which `reclaim` treats as garbage. Replay searches for the next header, so it skips padding.
//!
//! The journal does not depend on RocksDB: index changes are opaque bytes here. `rocksdb/writer`
//! keeps the two consistent, and `rocksdb/journal_tests` tests crash recovery through both.

mod appender;
pub mod bad_sectors;
mod commit_numbers;
pub mod extent;
mod gather;
mod location;
mod reader;
mod record;
mod running_reads;
mod salvage;
mod scattered;
mod segment;
mod segment_id;
mod trash;
mod uncached;

pub use appender::{Appender, takes_direct_io};
pub use commit_numbers::{COMMIT_VALUE, CommitNumbers};
pub use location::{LARGE_BATCH, Location};
pub use record::{
    Commit, Position, Record, check_segments, commits_in, first_record, hides_header, replay, written_end,
};
#[cfg(test)]
pub use salvage::Body;
pub use salvage::matches_its_crc;
pub use segment::Segments;
pub use segment_id::{SEGMENT_BYTES, SegmentId};
pub use uncached::UncachedFile;

use super::log_store::Durability;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// Appends to the journal during one store generation: from an open to the next close.
pub struct Journal {
    segments: Arc<Segments>,
    active: SegmentId,
    file: Appender,
    salt: u64,
    padding: u64,
    /// When the active segment became active, if it is a recycled file.
    pub recycled_at: Option<Instant>,
}

impl Journal {
    /// Starts a new segment, numbered above all existing journal segments and above `behind`.
    pub fn begin(segments: Arc<Segments>, behind: Option<SegmentId>) -> io::Result<Self> {
        let newest = segments.list()?.into_iter().map(|segment| segment.id).filter(|id| id.is_journal()).max();
        let active = newest.max(behind).map_or(SegmentId::FIRST_JOURNAL, SegmentId::next);
        let file = segments.create(active)?;
        Ok(Self { segments, active, file, salt: rand::random(), padding: 0, recycled_at: None })
    }

    /// Where the next record begins.
    pub fn end(&self) -> Position {
        Position { segment: self.active, offset: self.file.len(), salt: self.salt }
    }

    /// Starts the next record.
    pub fn record<'a>(&self) -> Record<'a> {
        Record::at(self.end())
    }

    /// Whether large records are written with direct I/O, which [`Record::align`] prepares for.
    pub fn is_direct(&self) -> bool {
        self.file.is_direct()
    }

    /// Appends a record. [`Durability::Fsync`] syncs it and all earlier records.
    pub fn append(
        &mut self,
        record: &Record<'_>,
        numbers: CommitNumbers,
        changes: &[u8],
        durability: Durability,
    ) -> io::Result<()> {
        let header = record.header(numbers, changes);
        self.file.append([&header[..]].into_iter().chain(record.parts()).chain([changes]), durability)?;
        self.padding += record.filler_bytes();
        if durability == Durability::Fsync {
            self.padding += self.file.skip_to_next_sector();
        }
        Ok(())
    }

    pub fn sync(&mut self) -> io::Result<()> {
        self.file.sync()?;
        self.padding += self.file.skip_to_next_sector();
        Ok(())
    }

    /// Bytes of padding written since the last call.
    pub fn take_padding(&mut self) -> u64 {
        std::mem::take(&mut self.padding)
    }

    pub fn is_full(&self) -> bool {
        self.file.len() > SEGMENT_BYTES
    }

    /// The file size of the active segment.
    pub fn active_bytes(&self) -> u64 {
        self.file.size()
    }

    /// Rolls to the next segment. The caller must sync first.
    pub fn seal(&mut self) -> io::Result<()> {
        let next = self.active.next();
        // A store that did not fill this segment may never use the space of a recycled one.
        let file = if self.is_full() { self.segments.recycle(next) } else { self.segments.create(next) };
        self.file.continue_with(file?);
        self.active = next;
        self.recycled_at = (self.file.size() > 0).then(Instant::now);
        Ok(())
    }
}
