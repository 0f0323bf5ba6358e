//! A commit on disk, and how commits are found again. Part of the disk format; numbers are big-endian.
//!
//! ```text
//! salt u64 | commit u64 | synced u64 | bytes of batches u32 | bytes of changes u32 | CRC-32C of both u32 | CRC-32C of all before u32 | batches | changes
//! ```
//!
//! **Replay** takes a record if it is whole and its number is the next. So what is recovered is a prefix of what was committed, whatever a loss of power or
//! a bad disk has left out in between.
//!
//! **A record that does not match its CRCs** is still taken where its changes are provably those
//! that were written (see `salvage`):
//!
//! | damage | replay |
//! |---|---|
//! | one bit, anywhere in the record | corrects it, on disk too; nothing is lost |
//! | more, only in bytes that batch CRCs cover; the commit is known to be synced | applies the commit; readers find the batches damaged, and they are repaired like any other |
//! | the same, but the commit is not known to be synced | ends here: this is what a torn write leaves |
//! | anything else | ends here |
//!
//! **The first witness.** Behind damage the search goes on, for headers alone: each says which commit was synced before it was written. If replay has not come so
//! far, synced data is gone. The salt is drawn at each open and never leaves the directory, so that neither a record of an earlier open nor a header that a producer
//! has put into its records is believed.
//!
//! **A segment that is written over** has its old records behind the new ones, and in place of those that a loss of power has left out; they may have the same salt. But it was
//! removed behind a checkpoint: all their numbers are smaller than the one that replay begins with, so they are neither taken nor say anything new. And the search skips
//! no new record for an old one, since it skips only what matches its CRC. Such a file is long enough from the start: if a disk drops synced commits from before a
//! checkpoint, that is not seen at the open, but by whoever reads their batches.

use super::commit_numbers::CommitNumbers;
use super::location::Location;
use super::salvage::Body;
use super::segment::Segments;
use super::segment_id::SegmentId;
use super::uncached::UncachedFile;
use crate::storage::checksum::{self, Bit};
use crate::storage::error::StorageError;
use crate::storage::fs::io_error;
use bytes::{Buf, BufMut};
use rookery_protocol::checksum::{crc32c, crc32c_append};
use std::borrow::Cow;
use std::path::Path;

const HEADER: usize = 40;

/// A place between two records of one open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub segment: SegmentId,
    pub offset: u64,
    pub salt: u64,
}

impl Position {
    const BYTES: usize = 20;

    /// The value in the index: segment u32, offset u64, salt u64.
    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut value = [0; Self::BYTES];
        let mut rest = &mut value[..];
        rest.put_u32(self.segment.0);
        rest.put_u64(self.offset);
        rest.put_u64(self.salt);
        value
    }

    /// From the value in the index.
    pub fn decode(mut value: &[u8]) -> Option<Self> {
        (value.len() == Self::BYTES).then(|| Self {
            segment: SegmentId(value.get_u32()),
            offset: value.get_u64(),
            salt: value.get_u64(),
        })
    }
}

/// The batches of a commit that is being put together.
pub struct Record<'a> {
    begin: Position,
    batches: Vec<&'a [u8]>,
    bytes: usize,
}

impl<'a> Record<'a> {
    pub fn at(begin: Position) -> Self {
        Self { begin, batches: Vec::new(), bytes: 0 }
    }

    /// Where the batch will lie.
    pub fn add(&mut self, batch: &'a [u8]) -> Location {
        let location = Location::of(batch, self.begin.segment, self.begin.offset + (HEADER + self.bytes) as u64);
        self.batches.push(batch);
        self.bytes += batch.len();
        location
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = &[u8]> {
        self.batches.iter().copied()
    }

    pub fn header(&self, numbers: CommitNumbers, changes: &[u8]) -> [u8; HEADER] {
        let length = |bytes| u32::try_from(bytes).expect("a group is a few MiB, or one request");
        let mut header = [0; HEADER];
        let mut rest = &mut header[..];
        rest.put_u64(self.begin.salt);
        rest.put_slice(&numbers.encode());
        rest.put_u32(length(self.bytes));
        rest.put_u32(length(changes.len()));
        rest.put_u32(self.batches().chain([changes]).fold(0, crc32c_append));
        let crc = crc32c(&header[..HEADER - 4]);
        header[HEADER - 4..].copy_from_slice(&crc.to_be_bytes());
        header
    }
}

/// A record whose header is intact, or has one flipped bit.
struct Found<'a> {
    numbers: CommitNumbers,
    has_flipped_header: bool,
    /// Where the body begins in the bytes that were searched.
    body_at: usize,
    /// `None` if the file ends before the body does.
    body: Option<Body<'a>>,
    is_body_intact: bool,
}

/// The header that `bytes` are, with at most one flipped bit corrected.
fn header_in(bytes: &[u8], salt: u64) -> Option<[u8; HEADER]> {
    if (u64::from_be_bytes(*bytes.first_chunk()?) ^ salt).count_ones() > 1 {
        return None;
    }
    let mut header: [u8; HEADER] = bytes.try_into().ok()?;
    let (fields, crc) = header.split_last_chunk_mut()?;
    let matches = checksum::correct(fields, u32::from_be_bytes(*crc)) && fields[..8] == salt.to_be_bytes();
    *crc = crc32c(fields).to_be_bytes();
    matches.then_some(header)
}

/// The first record in `content` from `at` on. Moves `at` behind its header, and behind its body if
/// that is intact.
fn next_record<'a>(content: &'a [u8], at: &mut usize, salt: u64) -> Option<Found<'a>> {
    let mut candidates = (*at..).zip(content[*at..].windows(HEADER));
    let (begin, header) = candidates.find_map(|(begin, bytes)| Some((begin, header_in(bytes, salt)?)))?;
    let mut fields = &header[8..];
    let numbers = CommitNumbers { commit: fields.get_u64(), synced: fields.get_u64() };
    let (batches, changes, crc) = (fields.get_u32() as usize, fields.get_u32() as usize, fields.get_u32());
    let body_at = begin + HEADER;
    let body = content[body_at..].get(..batches + changes).map(|bytes| Body { bytes, batches_end: batches, crc });
    let is_body_intact = body.is_some_and(|body| crc32c(body.bytes) == crc);
    *at = if is_body_intact { body_at + batches + changes } else { body_at };
    Some(Found { numbers, has_flipped_header: content[begin..body_at] != header, body_at, body, is_body_intact })
}

/// Fails if replay from `from` needs a segment that is not in `directory`, or if there is no
/// checkpoint (`None`) although segments hold data. No crash leaves either state. Only reads.
pub fn check_segments(directory: &Path, from: Option<Position>) -> Result<(), StorageError> {
    let segments = Segments::list_in(directory).map_err(io_error)?;
    let Some(from) = from else {
        let Some(used) = segments.iter().find(|segment| segment.bytes > 0) else { return Ok(()) };
        let used = directory.join(used.id.name());
        return Err(StorageError::corrupt(format!(
            "the index of {} is missing: the manifest names no checkpoint",
            used.display()
        )));
    };
    let present: Vec<SegmentId> = segments.iter().map(|segment| segment.id).filter(|id| id.is_journal()).collect();
    let newest = present.last().map_or(from.segment, |newest| from.segment.max(*newest));
    let mut needed = std::iter::successors(Some(from.segment), |id| (*id < newest).then(|| id.next()));
    let Some(absent) = needed.find(|id| present.binary_search(id).is_err()) else { return Ok(()) };
    Err(StorageError::corrupt(format!(
        "{} is missing (an empty file of that name accepts the loss of its records and all later ones)",
        directory.join(absent.name()).display()
    )))
}

/// Where the newest intact record ends, while another process may be appending. All earlier records
/// are written by then. `commit` is the one that ends at the checkpoint `from`. Only reads.
pub fn written_end(directory: &Path, from: Position, commit: u64) -> std::io::Result<Position> {
    let ids = Segments::list_in(directory)?.into_iter().map(|segment| segment.id);
    for segment in ids.filter(|id| id.is_journal() && *id >= from.segment).rev() {
        let start = if segment == from.segment { from.offset } else { 0 };
        let mut file = UncachedFile::open(&directory.join(segment.name()))?;
        let mut content = Vec::new();
        while let chunk @ [_, ..] = file.read_chunk(start + content.len() as u64..u64::MAX)? {
            content.extend_from_slice(chunk);
        }
        let mut at = 0;
        let mut end = None;
        while let Some(found) = next_record(&content, &mut at, from.salt) {
            // A recycled segment also holds records from before the checkpoint.
            if found.is_body_intact && found.numbers.commit > commit {
                end = Some(start + at as u64);
            }
        }
        if let Some(offset) = end {
            return Ok(Position { segment, offset, ..from });
        }
    }
    Ok(from)
}

/// Gives `apply` the commits behind `known.commit`, which ends at `from`, as far as they are there
/// without a hole; all of them are on disk. `known.synced` is the last commit that other witnesses
/// know to be synced. `is_well_formed` checks the changes of a record after a correction.
///
/// Returns the last commit that is known to have been synced: one more than there is, if the
/// journal does not even reach `from`.
pub fn replay(
    segments: &Segments,
    from: Position,
    known: CommitNumbers,
    is_well_formed: fn(&[u8]) -> bool,
    mut apply: impl FnMut(CommitNumbers, &[u8]) -> Result<(), StorageError>,
) -> Result<u64, StorageError> {
    let mut later = segments.list().map_err(io_error)?;
    later.retain(|segment| segment.id.is_journal() && segment.id >= from.segment);
    let reaches = later.first().is_some_and(|first| first.id == from.segment && first.bytes >= from.offset);
    let mut replay = Replay { segments, last: known.commit, synced: known.synced, is_well_formed, undecided: None };
    loop {
        for segment in &later {
            let offset = if segment.id == from.segment { from.offset } else { 0 };
            replay.segment(Position { segment: segment.id, offset, ..from }, &mut apply)?;
        }
        // The headers that witness a commit lie behind it, so damaged batches take a second pass.
        if replay.undecided.take().is_none_or(|commit| commit > replay.synced) {
            return Ok(if reaches { replay.synced } else { replay.synced.max(replay.last + 1) });
        }
    }
}

struct Replay<'a> {
    segments: &'a Segments,
    /// The last commit applied.
    last: u64,
    /// The last commit known to be synced.
    synced: u64,
    is_well_formed: fn(&[u8]) -> bool,
    /// The next commit, if it has intact changes but damaged batches: torn, unless it was synced.
    undecided: Option<u64>,
}

impl Replay<'_> {
    fn segment(
        &mut self,
        from: Position,
        apply: &mut impl FnMut(CommitNumbers, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let content = self.segments.read_what_is_on_disk(from.segment, from.offset).map_err(io_error)?;
        let mut at = 0;
        while let Some(found) = next_record(&content, &mut at, from.salt) {
            self.synced = self.synced.max(found.numbers.synced);
            if found.numbers.commit == self.last + 1
                && let Some(changes) = self.changes(&found, from)?
            {
                apply(found.numbers, &changes)?;
                self.last = found.numbers.commit;
            }
        }
        Ok(())
    }

    /// The changes of a record in the bytes behind `from`, if it is to be applied.
    fn changes<'c>(&mut self, found: &Found<'c>, from: Position) -> Result<Option<Cow<'c, [u8]>>, StorageError> {
        let Some(body) = found.body else { return Ok(None) };
        let (commit, body_at) = (found.numbers.commit, from.offset + found.body_at as u64);
        if found.has_flipped_header {
            // Nothing reads a header again after the checkpoint of this open.
            warn_of_flipped_bit(from.segment, commit);
        }
        if found.is_body_intact {
            return Ok(Some(body.changes().into()));
        }
        if let Some((Bit { byte, mask }, changes)) = body.without_flipped_bit(self.is_well_formed) {
            let restored = self.segments.restore_byte(from.segment, body_at + byte as u64, body.bytes[byte] ^ mask);
            restored.map_err(io_error)?;
            warn_of_flipped_bit(from.segment, commit);
            return Ok(Some(changes.into()));
        }
        if !body.has_intact_changes() {
            return Ok(None);
        }
        if commit > self.synced {
            self.undecided = Some(commit);
            return Ok(None);
        }
        tracing::error!(segment = %from.segment.name(), commit, "a commit in the journal has damaged batches");
        Ok(Some(body.changes().into()))
    }
}

fn warn_of_flipped_bit(segment: SegmentId, commit: u64) {
    tracing::warn!(segment = %segment.name(), commit, "corrected a flipped bit in the journal; check the disk");
}
