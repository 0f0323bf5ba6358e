//! The format of a journal *record*, which holds one commit of the store: batches of any logs, and
//! the index changes that locate them. Also the replay of records after a crash. Numbers are
//! big-endian.
//!
//! ```text
//! salt u64 | commit u64 | synced u64 | bytes of batches u32 | bytes of changes u32
//! CRC-32C of batches and changes u32 | CRC-32C of the preceding fields u32 | batches | changes
//! ```
//!
//! **Fillers.** Direct I/O can write batches from their own memory only if their addresses and file
//! positions are equal modulo [`BLOCK`]. So a filler may precede a long run of batches. It has the
//! length and CRC fields of a batch, as `salvage` expects, and no key points to it.
//!
//! **Replay** applies a record if it is intact and has the next commit number. So it recovers a
//! prefix of the commits, whatever holes a power loss or a faulty disk has left.
//!
//! **A record that does not match its CRCs** is still applied if its changes are provably those
//! that were written (see `salvage`):
//!
//! | damage | replay |
//! |---|---|
//! | one bit, anywhere in the record | corrects it (in the body, on disk too); nothing is lost |
//! | more, only in bytes that batch CRCs cover; the commit is known to be synced | applies the commit; readers find the batches damaged, and they are repaired like any other |
//! | the same, but the commit is not known to be synced | ends here: this is what a torn write leaves |
//! | anything else | ends here |
//!
//! **An unreadable sector** reads as zeros. If it lies where the next commit would, replay reports
//! a loss, because that commit may have been synced.
//!
//! **Detecting loss.** After damage, replay keeps searching for headers. Each header names the last
//! commit that was synced before it was written. If replay has not reached that commit, synced data
//! is lost. Each store generation (one open of the store) has a random salt that never leaves the
//! directory. So replay accepts neither a record of an earlier generation nor a header that a
//! producer has embedded in a batch.
//!
//! **A recycled segment** has old records after the new ones, and in place of any that a power loss
//! dropped. They may have the same salt. But the segment was removed after a checkpoint, so their
//! commit numbers are below the start of the replay: they are not applied, and indicate no loss. An
//! old record cannot hide a new one, because the search skips only bodies that match their CRC. A
//! recycled file has its full length from the start. So if the disk drops synced commits from
//! before a checkpoint, only a read of their batches detects it.
//!
//! **The record's CRC** is derived from the CRC fields of large batches, so each replica computes a
//! batch's checksum only once. That saves 6% of the CPU under bulk produce, and writing batches
//! from their own memory saves 12%.

use super::bad_sectors;
use super::commit_numbers::CommitNumbers;
use super::location::Location;
use super::salvage::{Body, LENGTH_END, append_by_crc_field};
use super::segment::Segments;
use super::segment_id::SegmentId;
use super::uncached::UncachedFile;
use crate::checksum::{self, BATCH_PREFIX, Bit};
use crate::error::StorageError;
use crate::fs::io_error;
use bytes::{Buf, BufMut};
use rookery_base::buffer::BLOCK;
use rookery_protocol::checksum::{crc32c, crc32c_append};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;

const HEADER: usize = 40;
/// The shortest run of batches that gets a filler, which on average adds 1.6% to it.
const ALIGNED_RUN_MIN: usize = 128 << 10;
/// A shorter batch is read faster than its CRC field is combined with the record's.
const COMBINED_MIN: usize = 4 << 10;
/// The content of fillers.
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// A boundary between two records of one store generation.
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
    parts: Vec<Part<'a>>,
    bytes: usize,
    /// The addresses of the batches that begin long runs, and have not been added yet.
    runs: VecDeque<usize>,
}

enum Part<'a> {
    Batch { bytes: &'a [u8], is_checked: bool },
    Filler { prefix: [u8; BATCH_PREFIX], zeros: usize },
}

impl Part<'_> {
    /// The shortest filler whose length is `gap` modulo [`BLOCK`].
    fn filler(gap: usize) -> Self {
        let zeros = (gap + BLOCK - BATCH_PREFIX - 1) % BLOCK + 1;
        let length = (BATCH_PREFIX + zeros - LENGTH_END) as u32;
        let mut prefix = [0; BATCH_PREFIX];
        prefix[LENGTH_END - 4..LENGTH_END].copy_from_slice(&length.to_be_bytes());
        prefix[BATCH_PREFIX - 4..].copy_from_slice(&crc32c(&ZEROS[..zeros]).to_be_bytes());
        Self::Filler { prefix, zeros }
    }

    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let (first, second) = match self {
            Self::Batch { bytes, .. } => (*bytes, None),
            Self::Filler { prefix, zeros } => (&prefix[..], Some(&ZEROS[..*zeros])),
        };
        std::iter::once(first).chain(second)
    }

    fn len(&self) -> usize {
        self.slices().map(<[u8]>::len).sum()
    }

    /// The CRC of a message whose CRC is `crc`, followed by this part.
    fn append_to(&self, crc: u32) -> u32 {
        let combined = match self {
            Self::Batch { bytes, is_checked: true } if bytes.len() >= COMBINED_MIN => append_by_crc_field(crc, bytes),
            _ => None,
        };
        combined.unwrap_or_else(|| self.slices().fold(crc, crc32c_append))
    }
}

impl<'a> Record<'a> {
    pub fn at(begin: Position) -> Self {
        Self { begin, parts: Vec::new(), bytes: 0, runs: VecDeque::new() }
    }

    /// Announces the batches that will be added, so that long runs of them get fillers.
    pub fn align(&mut self, batches: impl Iterator<Item = &'a [u8]>) {
        let mut run = 0..0;
        for batch in batches {
            let start = batch.as_ptr().addr();
            if start != run.end {
                run = start..start;
            }
            if run.len() < ALIGNED_RUN_MIN && run.len() + batch.len() >= ALIGNED_RUN_MIN {
                self.runs.push_back(run.start);
            }
            run.end += batch.len();
        }
    }

    /// Adds a batch, and returns its future location. If it `is_checked`, it must match its CRC.
    pub fn add(&mut self, batch: &'a [u8], is_checked: bool) -> Location {
        if let Some(address) = self.runs.pop_front_if(|start| *start == batch.as_ptr().addr()) {
            let gap = address.wrapping_sub(self.position() as usize) % BLOCK;
            if gap > 0 {
                self.push(Part::filler(gap));
            }
        }
        let location = Location::of(batch, self.begin.segment, self.position());
        self.push(Part::Batch { bytes: batch, is_checked });
        location
    }

    /// Where the next part lies in the segment.
    fn position(&self) -> u64 {
        self.begin.offset + (HEADER + self.bytes) as u64
    }

    fn push(&mut self, part: Part<'a>) {
        self.bytes += part.len();
        self.parts.push(part);
    }

    /// The bytes between the header and the changes.
    pub(super) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().flat_map(Part::slices)
    }

    pub(super) fn filler_bytes(&self) -> u64 {
        self.parts.iter().filter(|part| matches!(part, Part::Filler { .. })).map(Part::len).sum::<usize>() as u64
    }

    pub fn header(&self, numbers: CommitNumbers, changes: &[u8]) -> [u8; HEADER] {
        let length = |bytes| u32::try_from(bytes).expect("a group is a few MiB, or one request");
        let mut header = [0; HEADER];
        let mut rest = &mut header[..];
        rest.put_u64(self.begin.salt);
        rest.put_slice(&numbers.encode());
        rest.put_u32(length(self.bytes));
        rest.put_u32(length(changes.len()));
        rest.put_u32(crc32c_append(self.parts.iter().fold(0, |crc, part| part.append_to(crc)), changes));
        let crc = crc32c(&header[..HEADER - 4]);
        header[HEADER - 4..].copy_from_slice(&crc.to_be_bytes());
        header
    }
}

/// A record whose header is intact, or has one flipped bit.
struct LocatedRecord<'a> {
    numbers: CommitNumbers,
    has_flipped_header: bool,
    /// Where the body begins in the bytes that were searched.
    body_at: usize,
    /// `None` if the file ends before the body does.
    body: Option<Body<'a>>,
    is_body_intact: bool,
}

/// Parses a header, and corrects at most one flipped bit.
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

/// The first record in `content` from `at` on. Moves `at` past its header, and past its body if
/// that is intact.
fn next_record<'a>(content: &'a [u8], at: &mut usize, salt: u64) -> Option<LocatedRecord<'a>> {
    let mut candidates = (*at..).zip(content[*at..].windows(HEADER));
    let (begin, header) = candidates.find_map(|(begin, bytes)| Some((begin, header_in(bytes, salt)?)))?;
    let mut fields = &header[8..];
    let numbers = CommitNumbers { commit: fields.get_u64(), synced: fields.get_u64() };
    let (batches, changes, crc) = (fields.get_u32() as usize, fields.get_u32() as usize, fields.get_u32());
    let body_at = begin + HEADER;
    let body = content[body_at..].get(..batches + changes).map(|bytes| Body { bytes, batches_end: batches, crc });
    let is_body_intact = body.is_some_and(|body| crc32c(body.bytes) == crc);
    *at = if is_body_intact { body_at + batches + changes } else { body_at };
    Some(LocatedRecord {
        numbers,
        has_flipped_header: content[begin..body_at] != header,
        body_at,
        body,
        is_body_intact,
    })
}

/// A commit whose changes are provably those that were written.
pub struct Commit {
    pub numbers: CommitNumbers,
    pub changes: Vec<u8>,
    pub has_intact_batches: bool,
    /// Where its record ends in the segment.
    pub end: u64,
}

/// The salt and the numbers of the record at the start of a segment, if its header is intact.
pub fn first_record(segment: &[u8]) -> Option<(u64, CommitNumbers)> {
    let salt = u64::from_be_bytes(*segment.first_chunk()?);
    Some((salt, next_record(segment.get(..HEADER)?, &mut 0, salt)?.numbers))
}

/// The usable commits of one store generation in a segment. Unlike [`replay`], it writes nothing.
pub fn commits_in(segment: &[u8], salt: u64, is_well_formed: fn(&[u8]) -> bool) -> impl Iterator<Item = Commit> {
    let mut at = 0;
    std::iter::from_fn(move || next_record(segment, &mut at, salt)).filter_map(move |found| {
        let body = found.body?;
        let corrected = || body.without_flipped_bit(is_well_formed).map(|(_, changes)| changes);
        let exact = if found.is_body_intact { Some(body.changes().to_vec()) } else { corrected() };
        let has_intact_batches = exact.is_some();
        let changes = exact.or_else(|| body.has_intact_changes().then(|| body.changes().to_vec()))?;
        let end = (found.body_at + body.bytes.len()) as u64;
        Some(Commit { numbers: found.numbers, changes, has_intact_batches, end })
    })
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

/// Calls `apply` for each commit after `known.commit`, which ends at `from`, up to the first
/// missing one. All of them are synced first. `known.synced` is the last synced commit according to
/// evidence outside the journal. `is_well_formed` checks the changes of a record after a
/// correction.
///
/// Returns the last commit that is known to have been synced. If the journal ends before `from`,
/// or at an unreadable sector, the result exceeds the last recovered commit, so that the caller
/// detects the loss.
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
    let mut replay = Replay {
        segments,
        last: known.commit,
        end: from,
        synced: known.synced,
        is_well_formed,
        undecided: None,
        hidden: None,
        unreadable: Vec::new(),
    };
    loop {
        for segment in &later {
            let offset = if segment.id == from.segment { from.offset } else { 0 };
            replay.segment(Position { segment: segment.id, offset, ..from }, &mut apply)?;
        }
        // Only later headers prove that a commit was synced, so damaged batches need a second pass.
        if replay.undecided.take().is_none_or(|commit| commit > replay.synced) {
            let is_complete = reaches && !replay.ends_at_unreadable_sector();
            return Ok(if is_complete { replay.synced } else { replay.synced.max(replay.last + 1) });
        }
    }
}

struct Replay<'a> {
    segments: &'a Segments,
    /// The last commit applied.
    last: u64,
    /// Where its record ends.
    end: Position,
    /// The last commit known to be synced.
    synced: u64,
    is_well_formed: fn(&[u8]) -> bool,
    /// The next commit, if it has intact changes but damaged batches: torn, unless it was synced.
    undecided: Option<u64>,
    /// A commit that could not be applied, and has an unreadable sector.
    hidden: Option<u64>,
    unreadable: Vec<(SegmentId, Range<u64>)>,
}

impl Replay<'_> {
    fn segment(
        &mut self,
        from: Position,
        apply: &mut impl FnMut(CommitNumbers, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let content = self.segments.read_what_is_on_disk(from.segment, from.offset).map_err(io_error)?;
        let mut at = 0;
        while let Some(found) = next_record(&content.bytes, &mut at, from.salt) {
            self.synced = self.synced.max(found.numbers.synced);
            if found.numbers.commit != self.last + 1 {
                continue;
            }
            let body_at = from.offset + found.body_at as u64;
            let body = body_at..body_at + found.body.map_or(0, |body| body.bytes.len() as u64);
            if let Some(changes) = self.changes(&found, from)? {
                apply(found.numbers, &changes)?;
                self.last = found.numbers.commit;
                self.end = Position { offset: body.end, ..from };
            } else if content.lacks(&body) {
                self.hidden = Some(found.numbers.commit);
            }
        }
        self.unreadable.extend(content.unreadable.into_iter().map(|sector| (from.segment, sector)));
        Ok(())
    }

    /// Whether the next commit is unusable because of an unreadable sector.
    fn ends_at_unreadable_sector(&self) -> bool {
        self.hidden == Some(self.last + 1) || hides_header(&self.unreadable, self.end.segment, self.end.offset)
    }

    /// The changes to apply for a record found after `from`, or `None` if it is unusable.
    fn changes<'c>(
        &mut self,
        found: &LocatedRecord<'c>,
        from: Position,
    ) -> Result<Option<Cow<'c, [u8]>>, StorageError> {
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

/// Whether an unreadable sector lies where the header after a record that ends at `offset` would:
/// after its padding, or at the start of the next segment.
pub fn hides_header(unreadable: &[(SegmentId, Range<u64>)], segment: SegmentId, offset: u64) -> bool {
    let header = HEADER as u64;
    let places = [(segment, offset..offset.next_multiple_of(BLOCK as u64) + header), (segment.next(), 0..header)];
    unreadable
        .iter()
        .any(|(id, sector)| places.iter().any(|(segment, place)| id == segment && bad_sectors::overlap(sector, place)))
}

fn warn_of_flipped_bit(segment: SegmentId, commit: u64) {
    tracing::warn!(segment = %segment.name(), commit, "corrected a flipped bit in the journal; check the disk");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_header::testing::TestBatch;

    const NUMBERS: CommitNumbers = CommitNumbers { commit: 1, synced: 0 };

    fn encoded(record: &Record<'_>) -> Vec<u8> {
        let header = record.header(NUMBERS, b"changes");
        [&header[..]].into_iter().chain(record.parts()).chain([&b"changes"[..]]).collect::<Vec<_>>().concat()
    }

    fn record_at<'a>(offset: u64) -> Record<'a> {
        Record::at(Position { segment: SegmentId::FIRST_JOURNAL, offset, salt: 77 })
    }

    #[test]
    fn fillers_align_long_runs_and_leave_a_record_that_can_be_salvaged() {
        let batch = TestBatch { payload: vec![7; ALIGNED_RUN_MIN / 2], ..TestBatch::default() }.build();
        let run = batch.repeat(2);
        let batches = [&batch[..], &run[..batch.len()], &run[batch.len()..]];
        for gap in (0..30).chain([BLOCK - 1]) {
            let offset = run.as_ptr().addr().wrapping_sub(HEADER + batch.len() + gap) % BLOCK;
            let mut record = record_at(offset as u64);
            record.align(batches.into_iter());
            let locations = batches.map(|batch| record.add(batch, true));
            assert_eq!(locations[1].offset as usize % BLOCK, run.as_ptr().addr() % BLOCK);
            assert_eq!(record.filler_bytes() as usize, if (1..22).contains(&gap) { gap + BLOCK } else { gap });

            let mut content = encoded(&record);
            assert!(locations.iter().all(|at| content[at.find_in(&content, offset as u64)] == batch));
            assert!(next_record(&content, &mut 0, 77).unwrap().is_body_intact);
            content[1000..1010].fill(0);
            let damaged = next_record(&content, &mut 0, 77).unwrap();
            assert!(!damaged.is_body_intact && damaged.body.unwrap().has_intact_changes());
        }
    }

    #[test]
    fn only_a_checked_batch_is_represented_by_its_crc_field() {
        let no_batch = [7; COMBINED_MIN];
        for is_checked in [false, true] {
            let mut record = record_at(0);
            record.add(&no_batch, is_checked);
            assert_eq!(next_record(&encoded(&record), &mut 0, 77).unwrap().is_body_intact, !is_checked);
        }
    }
}
