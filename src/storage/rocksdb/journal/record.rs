//! A commit on disk, and how commits are found again. Part of the disk format; numbers are big-endian.
//!
//! ```text
//! salt u64 | commit u64 | synced u64 | bytes of batches u32 | bytes of changes u32 | CRC-32C of both u32 | CRC-32C of all before u32 | batches | changes
//! ```
//!
//! **Replay** takes a record if it is whole and its number is the next. So what is recovered is a prefix of what was committed, whatever a loss of power or
//! a bad disk has left out in between.
//!
//! **The first witness.** Behind damage the search goes on, for headers alone: each says which commit was synced before it was written. If replay has not come so
//! far, synced data is gone. The salt is drawn at each open and never leaves the directory, so that neither a record of an earlier open nor a header that a producer
//! has put into its records is believed.
//!
//! **A segment that is written over** has its old records behind the new ones, and in place of those that a loss of power has left out; they may have the same salt. But it was
//! removed behind a checkpoint: all their numbers are smaller than the one that replay begins with, so they are neither taken nor say anything new. And the search skips
//! no new record for an old one, since it skips only what matches its CRC. Such a file is long enough from the start: if a disk drops synced commits from before a
//! checkpoint, that is not seen at the open, but by whoever reads their batches.

use super::super::super::error::StorageError;
use super::super::wal_scan::CommitNumbers;
use super::super::witness::io_error;
use super::location::Location;
use super::segment::{SegmentId, Segments};
use bytes::{Buf, BufMut};

const HEADER: usize = 40;

/// A place between two records of one open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub segment: SegmentId,
    pub offset: u64,
    pub(super) salt: u64,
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
    pub(super) fn at(begin: Position) -> Self {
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

    pub(super) fn header(&self, numbers: CommitNumbers, changes: &[u8]) -> [u8; HEADER] {
        let length = |bytes| u32::try_from(bytes).expect("a group is a few MiB, or one request");
        let mut header = [0; HEADER];
        let mut rest = &mut header[..];
        rest.put_u64(self.begin.salt);
        rest.put_slice(&numbers.encode());
        rest.put_u32(length(self.bytes));
        rest.put_u32(length(changes.len()));
        rest.put_u32(self.batches().chain([changes]).fold(0, crc32c::crc32c_append));
        let crc = crc32c::crc32c(&header[..HEADER - 4]);
        header[HEADER - 4..].copy_from_slice(&crc.to_be_bytes());
        header
    }
}

/// A record of which the header is sound.
struct Found<'a> {
    numbers: CommitNumbers,
    /// If the rest is, too.
    changes: Option<&'a [u8]>,
}

/// The first one in `rest`, which is left behind it.
fn next_record<'a>(rest: &mut &'a [u8], salt: u64) -> Option<Found<'a>> {
    let is_header = |bytes: &[u8]| {
        let (fields, crc) = bytes.split_at(HEADER - 4);
        fields[..8] == salt.to_be_bytes() && crc32c::crc32c(fields).to_be_bytes() == crc
    };
    let begin = rest.windows(HEADER).position(is_header)?;
    let mut fields = &rest[begin + 8..];
    let numbers = CommitNumbers { commit: fields.get_u64(), synced: fields.get_u64() };
    let (batches, changes, crc) = (fields.get_u32() as usize, fields.get_u32() as usize, fields.get_u32());
    *rest = &rest[begin + HEADER..];
    let body = rest.get(..batches + changes).filter(|body| crc32c::crc32c(body) == crc);
    rest.advance(body.map_or(0, <[u8]>::len));
    Some(Found { numbers, changes: body.map(|body| &body[batches..]) })
}

/// Gives `apply` the commits behind `last`, which ends at `from`, as far as they are there without a hole; all of them are on disk. Tells the last commit
/// that is known to have been synced: one more than there is, if the journal does not even reach `from`.
pub fn replay(
    segments: &Segments,
    from: Position,
    mut last: u64,
    mut apply: impl FnMut(CommitNumbers, &[u8]) -> Result<(), StorageError>,
) -> Result<u64, StorageError> {
    let mut later = segments.list().map_err(io_error)?;
    later.retain(|segment| segment.id.is_journal() && segment.id >= from.segment);
    let reaches = later.first().is_some_and(|first| first.id == from.segment && first.bytes >= from.offset);
    let mut synced = 0;
    for segment in later {
        let offset = if segment.id == from.segment { from.offset } else { 0 };
        let content = segments.read_what_is_on_disk(segment.id, offset).map_err(io_error)?;
        let mut rest = &content[..];
        while let Some(Found { numbers, changes }) = next_record(&mut rest, from.salt) {
            synced = synced.max(numbers.synced);
            if let Some(changes) = changes.filter(|_| numbers.commit == last + 1) {
                apply(numbers, changes)?;
                last = numbers.commit;
            }
        }
    }
    Ok(if reaches { synced } else { synced.max(last + 1) })
}
