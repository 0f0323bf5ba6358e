//! Reads batches out of segments: those that lie near each other at once, into memory that is handed on as it is.
//!
//! A file is opened for each read, so their number is bound by no limit of descriptors. The active one is read past the page cache, as it is written; the
//! others never change, and are read through it. The kernel reads ahead of a log that lies in one piece. Where it lies between others, the kernel is told all the pieces of
//! a read first, so that the disk fetches them side by side. None of it goes through the tail cache. (Reading all past the page cache cost as much CPU, and was slower.)

use super::buffer::{BLOCK, Buffer};
use super::location::Location;
use super::segment::{SegmentId, Segments};
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// Batches that lie no further apart are read at once, ...
const GAP_MAX: u64 = 16 << 10;
/// ... while that is no more than this.
const RUN_MAX: u64 = 1 << 20;

/// While there is one, no segment is removed that the index has pointed into since.
pub struct Reader<'a> {
    segments: &'a Segments,
    _reading: RwLockReadGuard<'a, ()>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(segments: &'a Segments, reading: RwLockReadGuard<'a, ()>) -> Self {
        Self { segments, _reading: reading }
    }

    /// One for each location. A batch that is not there (its file is gone or cut, or something else lies in its place) is empty: damaged, to whoever checks it.
    pub fn read(&self, locations: &[Location]) -> io::Result<Vec<Bytes>> {
        let mut found =
            Found { batches: Vec::with_capacity(locations.len()), buffer: None, filled: 0, in_buffer: Vec::new() };
        for of_one in locations.chunk_by(|one, other| one.segment == other.segment) {
            let Some(segment) = self.open(of_one[0].segment)? else {
                found.in_buffer.extend(of_one.iter().map(|_| 0..0));
                continue;
            };
            if run_length(of_one) < of_one.len() {
                runs(of_one).for_each(|run| segment.announce(run));
            }
            runs(of_one).try_for_each(|run| found.read(&segment, run))?;
        }
        found.cut();
        Ok(found.batches)
    }

    fn open(&self, id: SegmentId) -> io::Result<Option<OpenSegment>> {
        match self.segments.open(id) {
            Ok((file, is_direct)) => {
                let block = if is_direct { BLOCK as u64 } else { 1 };
                // Of a file that was cut, the last block may be beyond a direct read.
                Ok(Some(OpenSegment { bytes: file.metadata()?.len() / block * block, file, block }))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Those that are read at once.
fn runs(mut rest: &[Location]) -> impl Iterator<Item = &[Location]> {
    std::iter::from_fn(move || if rest.is_empty() { None } else { rest.split_off(..run_length(rest)) })
}

/// How many of them are read at once: at least one.
fn run_length(locations: &[Location]) -> usize {
    let begin = locations[0].range().start;
    let is_near = |pair: &&[Location]| {
        let (one, next) = (pair[0].range(), pair[1].range());
        (one.end..=one.end + GAP_MAX).contains(&next.start) && next.end - begin <= RUN_MAX
    };
    1 + locations.windows(2).take_while(is_near).count()
}

struct OpenSegment {
    file: File,
    bytes: u64,
    /// Reads begin and end at multiples of it.
    block: u64,
}

impl OpenSegment {
    /// It is going to be read.
    fn announce(&self, run: &[Location]) {
        let (begin, end) = (run[0].range().start, run[run.len() - 1].range().end);
        if let (1, Some(length)) = (self.block, NonZeroU64::new(end - begin)) {
            // Only advice: the read tells what is wrong.
            let _ = fadvise(&self.file, begin, Some(length), Advice::WillNeed);
        }
    }
}

/// The batches of one read: those that are done, then those in the buffer.
struct Found {
    batches: Vec<Bytes>,
    buffer: Option<Buffer>,
    filled: usize,
    in_buffer: Vec<Range<usize>>,
}

impl Found {
    fn read(&mut self, segment: &OpenSegment, run: &[Location]) -> io::Result<()> {
        let begin = run[0].range().start / segment.block * segment.block;
        let end = run[run.len() - 1].range().end.next_multiple_of(segment.block).min(segment.bytes);
        let length = end.saturating_sub(begin) as usize;
        self.filled = self.filled.next_multiple_of(segment.block as usize);
        if self.buffer.as_ref().is_some_and(|buffer| self.filled + length > buffer.len()) {
            self.cut();
        }
        let content = &mut self.buffer.get_or_insert_with(|| Buffer::new(length))[self.filled..][..length];
        segment.file.read_exact_at(content, begin)?;
        self.in_buffer.extend(run.iter().map(|location| {
            let start = (location.range().start - begin) as usize;
            let batch = content.get(start..start + location.length as usize).filter(|batch| location.means(batch));
            batch.map_or(0..0, |batch| self.filled + start..self.filled + start + batch.len())
        }));
        self.filled += length;
        Ok(())
    }

    /// Is done with the buffer.
    fn cut(&mut self) {
        let content = self.buffer.take().map_or_else(Bytes::new, Bytes::from_owner);
        // A slice keeps all of it in memory, and is counted as itself.
        let is_dense = self.in_buffer.iter().map(Range::len).sum::<usize>() >= content.len() / 4 * 3;
        let batch = |range| if is_dense { content.slice(range) } else { Bytes::copy_from_slice(&content[range]) };
        self.batches.extend(self.in_buffer.drain(..).map(batch));
        self.filled = 0;
    }
}
