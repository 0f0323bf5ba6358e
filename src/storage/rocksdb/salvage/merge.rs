//! Merges what is readable of all tables of a damaged index and of the journal, as RocksDB would:
//! for each key the version with the highest sequence number, unless a newer range tombstone covers
//! it.
//!
//! Damage leaves a [`Doubt`]. Invariant: **a version that is not marked as suspect is the key's
//! last one**, and a key outside every doubt is returned if it is live.
//!
//! A doubt is a range of keys and of sequence numbers in which anything may have been written or
//! deleted. An older key in that range is suspect.

use super::table;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::bad_sectors;
use bytes::Bytes;
use rookery_protocol::checksum::crc32c;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::path::PathBuf;

pub type Key = SmallVec<u8, 24>;
/// The name of a column family.
pub type Family = &'static str;

#[derive(Clone)]
pub struct Version {
    pub key: Key,
    pub sequence: u64,
    /// `None` is a deletion.
    pub value: Option<Bytes>,
}

#[derive(Clone)]
pub struct Tombstone {
    pub keys: Range<Key>,
    pub sequence: u64,
}

/// Consecutive versions of one source, ascending by key and newest first.
pub struct Piece {
    first: Key,
    pub last: Key,
    /// Their blocks in the source's file, and the CRC of those.
    pub bytes: Range<usize>,
    pub crc: u32,
    /// The versions, if they are held in memory instead of being read from the file.
    versions: Vec<Version>,
}

impl Piece {
    pub fn in_file(first: Key, last: Key, bytes: Range<usize>) -> Self {
        Self { first, last, bytes, crc: 0, versions: Vec::new() }
    }

    pub fn in_memory(versions: Vec<Version>) -> Option<Self> {
        let (first, last) = (versions.first()?.key.clone(), versions.last()?.key.clone());
        Some(Self { first, last, bytes: 0..0, crc: 0, versions })
    }

    pub fn is_in_file(&self) -> bool {
        self.versions.is_empty()
    }
}

/// A table, or the journal's changes to one column family.
pub struct Source {
    pub path: PathBuf,
    pub family: Family,
    pub pieces: Vec<Piece>,
    pub tombstones: Vec<Tombstone>,
    /// A table from outside RocksDB has its sequence number only in the manifest.
    pub sequence_min: u64,
}

impl Source {
    /// The versions of one key, newest first. **Blocks.**
    pub fn versions_of(&self, key: &[u8]) -> Result<Vec<Version>, StorageError> {
        let mut found = Vec::new();
        for piece in self.pieces.iter().filter(|piece| *piece.first <= *key && *key <= *piece.last) {
            found.extend(self.load(piece, &(key.into()..[key, &[0]].concat().into()))?);
        }
        Ok(found)
    }

    fn load(&self, piece: &Piece, keys: &Range<Key>) -> Result<Vec<Version>, StorageError> {
        let is_wanted = |version: &Version| keys.contains(&version.key);
        if !piece.is_in_file() {
            return Ok(piece.versions.iter().filter(|version| is_wanted(version)).cloned().collect());
        }
        let blocks =
            bad_sectors::read(&self.path, piece.bytes.start as u64..piece.bytes.end as u64).map_err(io_error)?;
        if crc32c(&blocks.bytes) != piece.crc {
            let cause = format!("two reads of {} differ; check the disk and the memory", self.path.display());
            return Err(StorageError::Offline(cause.into()));
        }
        let mut versions = table::versions(&blocks.bytes.into());
        versions.retain(is_wanted);
        Ok(versions)
    }
}

/// A range of keys in which a damaged table may have held anything.
pub struct Doubt {
    pub table: PathBuf,
    /// `None` if the column family is unknown.
    pub family: Option<Family>,
    pub keys: Range<Key>,
    /// The table's lowest and highest sequence number.
    pub sequences: (u64, u64),
    /// Whether entries may be lost. If false, only range tombstones may be.
    pub hides_entries: bool,
}

impl Doubt {
    pub fn overlaps(&self, family: Family, keys: Range<&[u8]>) -> bool {
        self.family.is_none_or(|own| own == family) && *self.keys.start < *keys.end && *keys.start < *self.keys.end
    }
}

/// A key that is live, as far as the readable sources show.
pub struct Entry {
    pub family: Family,
    pub key: Key,
    pub value: Bytes,
    pub sequence: u64,
    /// Something that is lost may have deleted or replaced it.
    pub is_suspect: bool,
}

struct Cursor<'a> {
    source: &'a Source,
    pieces: &'a [Piece],
    versions: std::vec::IntoIter<Version>,
}

/// The next version of a cursor. One that has yet to load its piece sorts before all versions of
/// that piece's first key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Key,
    family: Family,
    sequence: Reverse<u64>,
    cursor: usize,
}

/// The range tombstones of a column family, for ascending lookups.
#[derive(Default)]
struct Tombstones<'a> {
    /// Descending by start.
    later: Vec<&'a Tombstone>,
    /// The sequence number and end of those that have begun.
    begun: BinaryHeap<(u64, &'a Key)>,
}

impl Tombstones<'_> {
    /// Whether a newer range tombstone covers this version. Calls must have ascending keys.
    fn hide(&mut self, key: &Key, sequence: u64) -> bool {
        while let Some(tombstone) = self.later.pop_if(|tombstone| tombstone.keys.start <= *key) {
            self.begun.push((tombstone.sequence, &tombstone.keys.end));
        }
        while self.begun.peek().is_some_and(|(_, end)| *end <= key) {
            self.begun.pop();
        }
        self.begun.peek().is_some_and(|(newest, _)| *newest > sequence)
    }
}

/// Returns the entries of some column families by ascending key.
pub struct Merge<'a> {
    keys: Range<Key>,
    cursors: Vec<Cursor<'a>>,
    heads: BinaryHeap<Reverse<Head>>,
    tombstones: BTreeMap<Family, Tombstones<'a>>,
    doubts: &'a [Doubt],
    previous: Option<(Key, Family)>,
}

impl<'a> Merge<'a> {
    pub fn new(sources: impl Iterator<Item = &'a Source>, doubts: &'a [Doubt], keys: Range<Key>) -> Self {
        let (cursors, heads, tombstones) = Default::default();
        let mut merge = Self { keys, cursors, heads, tombstones, doubts, previous: None };
        for source in sources {
            let pieces = &source.pieces[source.pieces.partition_point(|piece| piece.last < merge.keys.start)..];
            merge.cursors.push(Cursor { source, pieces, versions: Vec::new().into_iter() });
            merge.push_head(merge.cursors.len() - 1);
            let tombstones = merge.tombstones.entry(source.family).or_default();
            tombstones.later.extend(&source.tombstones);
        }
        for tombstones in merge.tombstones.values_mut() {
            tombstones.later.sort_unstable_by(|one, other| other.keys.start.cmp(&one.keys.start));
        }
        merge
    }

    fn push_head(&mut self, index: usize) {
        let Cursor { source, pieces, versions } = &self.cursors[index];
        let (key, sequence) = match (versions.as_slice().first(), pieces.first()) {
            (Some(version), _) => (&version.key, version.sequence.max(source.sequence_min)),
            (None, Some(piece)) if piece.first < self.keys.end => (&piece.first, u64::MAX),
            _ => return,
        };
        self.heads.push(Reverse(Head {
            key: key.clone(),
            family: source.family,
            sequence: Reverse(sequence),
            cursor: index,
        }));
    }

    /// The next entry, if its key is below `end`. **Blocks.**
    pub fn next_below(&mut self, end: &[u8]) -> Result<Option<Entry>, StorageError> {
        while self.heads.peek().is_some_and(|Reverse(head)| *head.key < *end) {
            let Some(Reverse(Head { key, family, sequence: Reverse(sequence), cursor: index })) = self.heads.pop()
            else {
                break;
            };
            let cursor = &mut self.cursors[index];
            let source = cursor.source;
            let version = cursor.versions.next();
            if version.is_none()
                && let Some(piece) = cursor.pieces.split_off_first()
            {
                cursor.versions = source.load(piece, &self.keys)?.into_iter();
            } else if cursor.versions.len() == 0 {
                // Frees the piece, which would stay until the end of the merge.
                cursor.versions = Vec::new().into_iter();
            }
            self.push_head(index);
            let Some(version) = version else { continue };
            let is_newest = self
                .previous
                .replace((version.key, family))
                .is_none_or(|(last_key, last_family)| last_key != key || last_family != family);
            let Some(value) = version.value.filter(|_| is_newest) else { continue };
            if self.tombstones.get_mut(family).is_some_and(|tombstones| tombstones.hide(&key, sequence)) {
                continue;
            }
            // The store takes no snapshots, so a table has no version that it hides itself.
            let is_suspect = self.doubts.iter().any(|doubt| {
                doubt.sequences.1 > sequence
                    && doubt.family.is_none_or(|own| own == family)
                    && doubt.keys.contains(&key)
                    && doubt.table != source.path
            });
            return Ok(Some(Entry { family, key, value, sequence, is_suspect }));
        }
        Ok(None)
    }

    /// Skips to `keys.start`, and returns the entries in the range. **Blocks.**
    pub fn take(&mut self, keys: Range<&[u8]>) -> Result<Vec<Entry>, StorageError> {
        self.skip_to(keys.start)?;
        std::iter::from_fn(|| self.next_below(keys.end).transpose()).collect()
    }

    /// Returns whether it has skipped an entry that is not suspect. **Blocks.**
    pub fn skip_to(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let mut has_skipped = false;
        while let Some(entry) = self.next_below(key)? {
            has_skipped |= !entry.is_suspect;
        }
        Ok(has_skipped)
    }
}
