//! For the rebuild of a damaged index: reads the commits of the last store *generation* (since the
//! store last opened) from the newest journal segments. An earlier generation is of no use, because
//! it may have commits that an open has discarded.

use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{self, Commit, CommitNumbers, Position, SegmentId, Segments, bad_sectors};
use crate::rocksdb::changes;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// Limits on the segments before the checkpoint's, and on the memory for their changes.
const OLDER_SEGMENTS_MAX: u32 = 8;
const CHANGES_BYTES_MAX: usize = 32 << 20;

/// A commit, and where the journal continues after it.
#[derive(Clone, Copy)]
pub struct Checkpoint {
    pub numbers: CommitNumbers,
    pub end: Option<Position>,
}

impl Checkpoint {
    pub fn decode(numbers: Option<&Bytes>, end: Option<&Bytes>) -> Self {
        let numbers = numbers.and_then(|value| CommitNumbers::decode(value));
        Self {
            numbers: numbers.unwrap_or(CommitNumbers { commit: 0, synced: 0 }),
            end: end.and_then(|value| Position::decode(value)),
        }
    }

    pub fn is_newer_than(&self, other: &Self) -> bool {
        let rank = |checkpoint: &Self| (checkpoint.end.map(|end| end.segment), checkpoint.numbers.commit);
        rank(self) > rank(other)
    }
}

#[derive(Default)]
pub struct Generation {
    /// The usable commits by number, each with its segment.
    pub commits: BTreeMap<u64, (SegmentId, Commit)>,
    /// The size of every journal segment.
    pub sizes: BTreeMap<SegmentId, u64>,
    unreadable: Vec<(SegmentId, Range<u64>)>,
}

impl Generation {
    /// Reads the commits around `checkpoint`, the index's last flush. Unless it `is_certain`, the
    /// real checkpoint may be later. **Blocks.**
    pub fn read(database: &Path, checkpoint: Checkpoint, is_certain: bool) -> Result<Self, StorageError> {
        let segments = Segments::list_in(database).map_err(io_error)?.into_iter().filter(|file| file.id.is_journal());
        let mut found = Self { sizes: segments.map(|file| (file.id, file.bytes)).collect(), ..Self::default() };
        let mut salt = checkpoint.end.map(|end| end.salt);
        let mut from = checkpoint.end.map(|end| end.segment);
        let mut may_be_newer = !is_certain;
        let mut bytes = 0;
        let mut older = 0;
        for &id in found.sizes.keys().rev() {
            let is_older = from.is_some_and(|from| id < from);
            older += u32::from(is_older);
            if is_older && (older > OLDER_SEGMENTS_MAX || (older > 1 && bytes > CHANGES_BYTES_MAX)) {
                break;
            }
            let content = bad_sectors::read_file(&database.join(id.name())).map_err(io_error)?;
            found.unreadable.extend(content.unreadable.into_iter().map(|sector| (id, sector)));
            if let Some((own_salt, numbers)) = journal::first_record(&content.bytes) {
                // A recycled segment may begin with an old commit.
                if may_be_newer && !is_older && numbers.commit > checkpoint.numbers.commit {
                    salt = Some(own_salt);
                    // The real checkpoint is in one of the newest segments.
                    from = Some(id);
                    may_be_newer = false;
                } else if is_older && salt != Some(own_salt) {
                    break;
                }
            }
            let mut newest = 0;
            for commit in
                salt.iter().flat_map(|salt| journal::commits_in(&content.bytes, *salt, changes::is_well_formed))
            {
                // The old content of a recycled segment follows the new.
                if commit.numbers.commit > newest {
                    newest = commit.numbers.commit;
                    bytes += commit.changes.len();
                    found.commits.insert(newest, (id, commit));
                }
            }
        }
        Ok(found)
    }

    /// Whether damage, and not the removal of a segment, explains why no commit precedes `number`.
    pub fn has_damage_before(&self, number: u64) -> bool {
        let segments = self.commits.range(..number).next_back().zip(self.commits.get(&number));
        segments.is_some_and(|((_, (earlier, _)), (segment, _))| earlier == segment || earlier.next() == *segment)
    }

    /// Whether a commit after `last` may be unreadable, or cut off with the `checkpoint`'s end.
    pub fn may_continue(&self, last: u64, checkpoint: Option<Position>) -> bool {
        let is_cut = checkpoint.is_some_and(|end| self.sizes.get(&end.segment).is_none_or(|bytes| *bytes < end.offset));
        let end = self.commits.get(&last).map(|(segment, commit)| (*segment, commit.end));
        let Some((segment, offset)) = end.or(checkpoint.map(|end| (end.segment, end.offset))) else { return false };
        // The next record may have an intact header, so any later sector of the segment counts.
        let is_later = |(id, sector): &(SegmentId, Range<u64>)| *id == segment && sector.end > offset;
        is_cut || self.unreadable.iter().any(is_later) || journal::hides_header(&self.unreadable, segment, offset)
    }
}
