//! For the rebuild of a damaged index: turns the old entries of one log into batches that are read
//! and checked, in offset order.
//!
//! Where a block is lost, the keys that an extent (one entry for many batches) had replaced return,
//! and precede that extent. So the batches pass through a window that is larger than any extent.

use super::merge::{Entry, Merge};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::extent::{self, LocatedBatch, checked_batch};
use crate::journal::{Location, Segments};
use crate::log_class::LogClass;
use crate::log_store::LocalPartitionId;
use crate::rocksdb::keys::{self, offset_key};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const WINDOW: usize = 2048;
const READ_BYTES: u64 = 4 << 20;

/// A batch that the old index names.
pub struct Candidate {
    pub last_offset: i64,
    pub class: LogClass,
    /// `None` if the index holds the batch itself.
    pub location: Option<Location>,
    pub is_in_extent: bool,
    /// RocksDB's sequence number of its key.
    pub sequence: u64,
    /// A lost block may have deleted or replaced its key.
    pub is_suspect: bool,
    pub bytes: Bytes,
    /// `None` if the batch is damaged.
    pub header: Option<RecordBatchHeader>,
}

pub struct Candidates<'a, 'b> {
    merge: &'a mut Merge<'b>,
    segments: &'a Segments,
    id: LocalPartitionId,
    local_start: i64,
    /// Of two at one offset, the more trustworthy comes first.
    window: BTreeMap<(i64, bool, Reverse<u64>), Candidate>,
}

impl<'a, 'b> Candidates<'a, 'b> {
    pub fn new(merge: &'a mut Merge<'b>, segments: &'a Segments, id: LocalPartitionId, local_start: i64) -> Self {
        Self { merge, segments, id, local_start, window: BTreeMap::new() }
    }

    /// The next batches; none at the end of the log. **Blocks.**
    pub fn read(&mut self) -> Result<Vec<Candidate>, StorageError> {
        let mut kept = WINDOW;
        while self.window.len() < 2 * WINDOW {
            let Some(entry) = self.merge.next_below(&offset_key(self.id, i64::MAX))? else {
                kept = 0;
                break;
            };
            self.add(&entry);
        }
        let mut found = Vec::new();
        let mut bytes = 0;
        while self.window.len() > kept
            && bytes < READ_BYTES
            && let Some((_, candidate)) = self.window.pop_first()
        {
            bytes += candidate.location.map_or(0, |location| u64::from(location.length));
            found.push(candidate);
        }
        let locations: Vec<Location> = found.iter().filter_map(|candidate| candidate.location).collect();
        let mut batches = self.segments.reader().read(&locations).map_err(io_error)?.into_iter();
        for candidate in &mut found {
            if candidate.location.is_some() {
                candidate.bytes = batches.next().unwrap_or_default();
            }
            candidate.header = checked_batch(&candidate.bytes, candidate.last_offset).ok();
        }
        Ok(found)
    }

    fn add(&mut self, entry: &Entry) {
        let class = LogClass::ALL.into_iter().find(|class| class.column_family() == entry.family);
        let Some((key_offset, class)) = keys::offset_of(self.id, &entry.key).zip(class) else { return };
        let Entry { sequence, is_suspect, .. } = *entry;
        let is_in_extent = extent::is_extent(&entry.value);
        let mut add = |last_offset, location, bytes| {
            if last_offset >= self.local_start {
                let header = None;
                let batch =
                    Candidate { last_offset, class, location, is_in_extent, sequence, is_suspect, bytes, header };
                self.window.insert((last_offset, is_suspect, Reverse(sequence)), batch);
            }
        };
        match extent::located(key_offset, &entry.value) {
            Some(batches) => {
                for LocatedBatch { last_offset, location } in batches {
                    add(last_offset, Some(location), Bytes::new());
                }
            }
            None => add(key_offset, None, entry.value.clone()),
        }
    }
}
