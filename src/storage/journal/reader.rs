//! Reads batches from segments. Nearby batches share one read, usually without a further copy.
//!
//! Each read opens its file, so the descriptor limit does not limit the number of segments. The
//! active segment is read with direct I/O, as it is written. So are the others, unless the read
//! [is small](is_small): the page cache would cost a copy, and its batches another check for each
//! consumer. Logs are interleaved, so a read consists of several pieces, which are requested from
//! the disk together.

use super::bad_sectors;
use super::location::Location;
use super::running_reads::RunningRead;
use super::scattered::{self, Piece};
use super::segment::Segments;
use crate::io_budget::IoCost;
use bytes::Bytes;
use rookery_base::buffer::Buffer;
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// The largest gap between two batches of one contiguous read.
const GAP_MAX: u64 = 16 << 10;
/// Batches are combined into contiguous reads of up to this many bytes.
const RUN_MAX: u64 = 1 << 20;
/// A buffer takes no further run once it has this many bytes between its batches.
const GAPS_MAX: usize = 1 << 20;
/// Consecutive batches share one allocation until together they reach this size.
const PART_BYTES: usize = 64 << 10;
/// A read is small if its average contiguous piece has fewer bytes than this.
const SMALL: usize = 16 << 10;
/// The threshold for a read of a single batch.
const SMALL_ALONE: usize = 256 << 10;

/// Whether a read should use the page cache. Small, scattered batches share blocks with batches of
/// other logs that are read next, and a disk has limited IOPS. A caller that reads one batch at a
/// time, such as a replay, needs the kernel's readahead.
pub(super) fn is_small(locations: &[Location]) -> bool {
    let pieces = locations.chunk_by(|one, next| one.range().end == next.range().start).count();
    batch_bytes(locations) < if locations.len() == 1 { SMALL_ALONE } else { pieces * SMALL }
}

fn batch_bytes(locations: &[Location]) -> usize {
    locations.iter().map(|location| location.length as usize).sum()
}

/// Reads batches by location. While it exists, no segment is removed that the index has pointed
/// into since its creation.
pub struct Reader<'a> {
    segments: &'a Segments,
    _reading: RunningRead<'a>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(segments: &'a Segments, reading: RunningRead<'a>) -> Self {
        Self { segments, _reading: reading }
    }

    /// What a [`read`](Self::read) requests from the disk if nothing is cached.
    pub(crate) fn cost(&self, locations: &[Location]) -> IoCost {
        let mut cost = IoCost::default();
        for run in locations.chunk_by(|one, other| one.segment == other.segment).flat_map(runs) {
            cost.operations += 1;
            cost.bytes += run[run.len() - 1].range().end - run[0].range().start;
        }
        cost
    }

    /// Returns one batch per location. If the file is missing or too short, or holds other data
    /// there, the batch is empty. Unreadable sectors read as zeros. The caller's validation treats
    /// both as damage.
    pub fn read(&self, locations: &[Location]) -> io::Result<Vec<Bytes>> {
        let mut batches = Vec::with_capacity(locations.len());
        for of_one in locations.chunk_by(|one, other| one.segment == other.segment) {
            match self.segments.open(of_one) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.segments.report_missing(of_one[0].segment);
                    batches.extend(of_one.iter().map(|_| Bytes::new()));
                }
                segment => segment?.read_batches(of_one, &mut batches)?,
            }
        }
        Ok(batches)
    }
}

/// Groups the locations into contiguous reads.
fn runs(mut rest: &[Location]) -> impl Iterator<Item = &[Location]> {
    std::iter::from_fn(move || if rest.is_empty() { None } else { rest.split_off(..run_length(rest)) })
}

/// The number of locations in the first contiguous read, at least one.
fn run_length(locations: &[Location]) -> usize {
    let begin = locations[0].range().start;
    let is_near = |pair: &&[Location]| {
        let (one, next) = (pair[0].range(), pair[1].range());
        (one.end..=one.end + GAP_MAX).contains(&next.start) && next.end - begin <= RUN_MAX
    };
    1 + locations.windows(2).take_while(is_near).count()
}

pub(super) struct OpenSegment {
    pub path: PathBuf,
    pub file: File,
    pub bytes: u64,
    /// The alignment of reads in bytes: a block with direct I/O, and 1 otherwise.
    pub block: u64,
}

impl OpenSegment {
    /// The file position and length to read for a run.
    fn extent(&self, run: &[Location]) -> (u64, usize) {
        let begin = run[0].range().start / self.block * self.block;
        let end = run[run.len() - 1].range().end.next_multiple_of(self.block).min(self.bytes);
        (begin, end.saturating_sub(begin) as usize)
    }

    /// Reads the pieces, and returns the unreadable sectors among them, which it fills with zeros.
    pub fn read(&self, buffer: &mut [u8], pieces: &[Piece]) -> io::Result<Vec<Range<u64>>> {
        let in_file = |piece: &Piece| piece.offset..piece.offset + piece.place.len() as u64;
        if !pieces.iter().any(|piece| bad_sectors::is_known(&self.path, &in_file(piece))) {
            match self.read_whole(buffer, pieces) {
                Err(error) if bad_sectors::is_damage(&error) => {}
                read => return read.map(|()| Vec::new()),
            }
        }
        let mut unreadable = Vec::new();
        for piece in pieces {
            let found = bad_sectors::read(&self.path, in_file(piece))?;
            if found.bytes.len() != piece.place.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            buffer[piece.place.clone()].copy_from_slice(&found.bytes);
            unreadable.extend(found.unreadable);
        }
        Ok(unreadable)
    }

    fn read_whole(&self, buffer: &mut [u8], pieces: &[Piece]) -> io::Result<()> {
        if self.block > 1 {
            return scattered::read(&self.file, buffer, pieces);
        }
        // For a single piece, the kernel's own readahead is enough.
        for piece in pieces.iter().filter(|piece| pieces.len() > 1 && !piece.place.is_empty()) {
            // Only a hint. The read reports any error.
            let _ = fadvise(&self.file, piece.offset, NonZeroU64::new(piece.place.len() as u64), Advice::WillNeed);
        }
        pieces.iter().try_for_each(|piece| self.file.read_exact_at(&mut buffer[piece.place.clone()], piece.offset))
    }

    /// Appends one batch per location to `batches`.
    fn read_batches(&self, locations: &[Location], batches: &mut Vec<Bytes>) -> io::Result<()> {
        let mut left = runs(locations).peekable();
        while left.peek().is_some() {
            let (mut taken, mut pieces) = (Vec::new(), Vec::new());
            let (mut filled, mut gaps) = (0, 0);
            while let Some(run) = left.next_if(|_| gaps < GAPS_MAX) {
                let (offset, length) = self.extent(run);
                taken.push(run);
                pieces.push(Piece { offset, place: filled..filled + length });
                filled += length;
                gaps += length.saturating_sub(batch_bytes(run));
            }
            let mut buffer = Buffer::aligned(filled);
            self.read(&mut buffer, &pieces)?;
            let mut places = Vec::new();
            for (run, Piece { offset, place }) in taken.into_iter().zip(pieces) {
                places.extend(run.iter().map(|location| {
                    let batch = location.find_in(&buffer[place.clone()], offset);
                    place.start + batch.start..place.start + batch.end
                }));
            }
            cut(buffer, &places, batches);
        }
        Ok(())
    }
}

/// Appends the `places` of a buffer to `batches`. Those that are not empty ascend.
///
/// A slice keeps its whole buffer alive, but memory accounting sees only its own length. So the
/// buffer is split into parts of about [`PART_BYTES`], and batches that fill little of one are
/// copied.
fn cut(mut buffer: Buffer, mut places: &[Range<usize>], batches: &mut Vec<Bytes>) {
    let mut position = 0;
    while !places.is_empty() {
        let (mut count, mut bytes) = (0, 0);
        while let Some(place) = places.get(count).filter(|_| bytes < PART_BYTES) {
            count += 1;
            bytes += place.len();
        }
        let of_part;
        (of_part, places) = places.split_at(count);
        let found = || of_part.iter().filter(|place| !place.is_empty());
        let start = found().next().map_or(position, |first| first.start);
        let end = found().next_back().map_or(position, |last| last.end);
        let mut part = buffer.split_off(start - position);
        buffer = part.split_off(end - start);
        position = end;
        let in_part =
            |place: &Range<usize>| if place.is_empty() { 0..0 } else { place.start - start..place.end - start };
        if bytes >= part.len() / 4 * 3 {
            let part = Bytes::from_owner(part);
            batches.extend(of_part.iter().map(|place| part.slice(in_part(place))));
        } else {
            let mut copy = Vec::with_capacity(bytes);
            found().for_each(|place| copy.extend_from_slice(&part[in_part(place)]));
            let mut copy = Bytes::from(copy);
            batches.extend(of_part.iter().map(|place| copy.split_to(place.len())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dense_batches_stay_in_place_and_sparse_ones_are_copied() {
        let mut buffer = Buffer::aligned(5 * PART_BYTES);
        buffer.iter_mut().zip((0..251).cycle()).for_each(|(byte, n)| *byte = n);
        let (content, address) = (buffer.to_vec(), buffer.as_ptr().addr());
        let large = 700..2 * PART_BYTES;
        let places = [0..0, 40..640, large, 0..0, 3 * PART_BYTES..3 * PART_BYTES + 9, 300_000..300_600, 0..0];
        let mut batches = Vec::new();
        cut(buffer, &places, &mut batches);
        assert!(batches.iter().map(|batch| &batch[..]).eq(places.iter().map(|place| &content[place.clone()])));
        let is_in_place = |index: usize| batches[index].as_ptr().addr() == address + places[index].start;
        assert_eq!([1, 2, 4, 5].map(is_in_place), [true, true, false, false]);
    }
}
