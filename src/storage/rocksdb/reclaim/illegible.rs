//! Decides which segments the garbage collector must keep (*pin*) because a block of an index table
//! is *illegible*: it fails its checksum.
//!
//! The block may point into any segment that is older than its table, but only live keys matter.
//! The partitions' metadata says which keys may be live: those from the log start on, in the
//! offset ranges that are stored in that column family.
//!
//! The newest segments at the time of discovery are recorded, so that a restart pins no later ones.
//! The record is in the `default` column family: the key is `o` and the table's file number (u64),
//! and the value is an empty `Location` for the newest segment of each kind. It is in the index so
//! that it is checksummed and cannot outlive the numbering of the tables. Earlier versions ignore
//! it. If it is lost, the next discovery pins more; so does a segment number that is used again.
//!
//! A block that may span several partitions can pin segments until all but the last of them are
//! deleted.

use super::super::super::error::StorageError;
use super::Pass;
use super::recovery::needed_keys;
use super::walk::key_of;
use crate::journal::{Location, SegmentId};
use crate::rocksdb::errors::{store_error, table_number};
use ::rocksdb::WriteOptions;
use std::ops::Range;

const NEWEST_SEGMENTS_PREFIX: u8 = b'o';

impl Pass<'_> {
    /// Whether a table may have a live key in `gap`. True if that cannot be ruled out.
    pub(super) fn may_hold_live_keys(&self, family: &str, table: u64, gap: &Range<u128>) -> bool {
        let tables = self.engine.index.live_files().unwrap_or_default();
        let table = tables.into_iter().find(|file| table_number(&file.name) == Some(table));
        let Some((first, last)) = table.and_then(|table| table.start_key.zip(table.end_key)) else { return true };
        let (first, last) = (first.max(key_of(gap.start).into()), last.min(key_of(gap.end - 1).into()));
        let Ok(needed) = self.engine.index.current().and_then(|db| needed_keys(db, family)) else { return true };
        needed.iter().any(|keys| keys.start <= last && first < keys.end)
    }

    /// The segments that existed when a table was first found to have an illegible block.
    pub(super) fn older_segments(&self, table: u64) -> Result<Vec<SegmentId>, StorageError> {
        let mut segments = self.all_segments()?;
        let key = [&[NEWEST_SEGMENTS_PREFIX][..], &table.to_be_bytes()].concat();
        match self.engine.index.current()?.get(&key) {
            Ok(Some(value)) => {
                let newest: Vec<Location> = value.chunks(Location::BYTES).filter_map(Location::decode).collect();
                segments.retain(|id| {
                    newest.iter().any(|newest| newest.segment.is_journal() == id.is_journal() && *id <= newest.segment)
                });
            }
            Ok(None) => {
                let newest = [true, false].map(|kind| segments.iter().filter(|id| id.is_journal() == kind).max());
                let value: Vec<u8> =
                    newest.into_iter().flatten().flat_map(|id| Location::of(&[], *id, 0).encode()).collect();
                let db = self.engine.index.current()?.clone();
                // An error on the commit thread fails the store. The pass's checkpoint flushes it.
                self.reclaimer.queue.run(move |_| {
                    let mut options = WriteOptions::default();
                    options.disable_wal(true);
                    db.put_opt(key, value, &options).map_err(store_error)
                })?;
            }
            Err(error) => {
                tracing::warn!(table, %error, "cannot determine which segments a damaged table references; keeping all of them")
            }
        }
        Ok(segments)
    }
}
