//! Copies batches into `*.moved` files, log by log, and **swaps** the copies into the index.
//! Sorting, merging, conversion and garbage collection differ only in the entries that they pass.
//!
//! A *chunk* (as many batches as fit the buffer) is read in file order and arranged in memory, so
//! reads and writes are both sequential. If the store allows it, consecutive index entries become
//! one *extent*.
//!
//! # Invariants
//!
//! 1. **A file and its directory entry are synced before a key points into it.** A crash in between
//!    leaves a file that nothing points into.
//! 2. **A swap counts only if its range has not changed since before it was read** (`edits`).
//! 3. **A swap replaces consecutive entries, whole**, so no other key lies in its range.
//! 4. **Damage is copied as it is, but only if a second read returns the same bytes.** Otherwise
//!    the source stays. A batch keeps the checksum of its old location.

use super::census::COMMIT_BYTES;
use super::{MIB, Pass, Step, reach};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::io_budget::{IoClass, IoCost};
use crate::journal::extent::{self, Extent, LocatedBatch};
use crate::journal::{Appender, Location, SEGMENT_BYTES, SegmentId, matches_its_crc};
use crate::log_class::LogClass;
use crate::rocksdb::changes::Changes;
use crate::rocksdb::edits::LogRange;
use crate::rocksdb::keys::{LogKey, offset_key};
use crate::rocksdb::store::reads;
use crate::rocksdb::writer::Swap;
use bytes::Bytes;
use rookery_base::buffer::Buffer;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Bytes of one request to the disk. A commit may have to wait for it: 2 ms at 125 MB/s.
const PIECE: u64 = 256 << 10;
/// A swap deletes this many keys with a range tombstone, which costs memory until it is compacted.
const RANGE_DELETION_MIN: usize = 32;
/// A key takes at least this much of a chunk. Its [`Entry`] would outweigh a very small batch.
pub(super) const CHUNK_BYTES_PER_KEY: u64 = 256;
/// The delay before retrying a segment that could not be rewritten.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(600);

/// One entry of the index.
pub(super) struct Entry {
    pub log: LogKey,
    /// The last offset of the preceding key, if that is known.
    pub previous: Option<i64>,
    /// Those in [`SegmentId::INDEX`] are located in [`Entries::inline`].
    pub batches: Extent,
}

impl Entry {
    pub fn last(&self) -> LocatedBatch {
        self.batches[self.batches.len() - 1]
    }

    pub fn segment(&self) -> SegmentId {
        self.batches[0].location.segment
    }

    pub fn bytes(&self) -> u64 {
        extent::bytes_of(&self.batches)
    }

    pub fn follows(&self, other: &Self) -> bool {
        self.log == other.log && self.previous == Some(other.last().last_offset)
    }
}

/// The input of a rewrite, in the order in which it is written.
#[derive(Default)]
pub(super) struct Entries {
    pub list: Vec<Entry>,
    /// The batches that are stored in the index.
    pub inline: Vec<u8>,
}

/// Limits of a rewrite, and its state from one chunk to the next.
pub(super) struct Rewrite {
    /// It fails if fewer bytes are free.
    free_min: u64,
    /// Whether it ignores the I/O budget, because writes depend on it.
    is_urgent: bool,
    output: Option<Output>,
    /// The sources of refused swaps, which may still be needed.
    pub refused: BTreeSet<SegmentId>,
    pub copied_bytes: u64,
}

impl Rewrite {
    pub fn new(free_min: u64, is_urgent: bool) -> Self {
        Self { free_min, is_urgent, output: None, refused: BTreeSet::new(), copied_bytes: 0 }
    }
}

struct Output {
    class: LogClass,
    id: SegmentId,
    file: Appender,
}

impl Pass<'_> {
    /// The bytes that a rewrite arranges at once. They come from the share of the memtables, which
    /// need only a third of it unless flushes are backed up.
    pub(super) fn chunk_bytes(&self) -> u64 {
        (self.engine.pace.limit() as u64 / 3 * 2).clamp(4 * MIB, SEGMENT_BYTES)
    }

    /// Reads the selected entries of the ranges, and batches in the index until they take
    /// `inline_max` bytes of memory. Call [`watch`](Self::watch) first.
    pub(super) fn gather(
        &mut self,
        mut ranges: Vec<LogRange>,
        mut inline_max: u64,
        is_selected: impl Fn(&Extent) -> bool,
    ) -> Result<Entries, StorageError> {
        ranges.sort_unstable_by_key(|range| (range.log, range.offsets.start));
        let mut entries = Entries::default();
        for adjacent in ranges.chunk_by(LogRange::is_followed_by) {
            let log = adjacent[0].log;
            let offsets = adjacent[0].offsets.start..adjacent[adjacent.len() - 1].offsets.end;
            let local_start = reads::local_start(self.engine.index.current()?, log.partition);
            let mut previous = None;
            self.read_range(&LogRange { log, offsets }, local_start, |last_offset, value, batches| {
                let previous = previous.replace(last_offset);
                match batches {
                    Some(batches) if is_selected(&batches) => entries.list.push(Entry { log, previous, batches }),
                    None if inline_max > 0 => {
                        let location = Location::of(value, SegmentId::INDEX, entries.inline.len() as u64);
                        entries.inline.extend_from_slice(value);
                        entries.list.push(Entry {
                            log,
                            previous,
                            batches: SmallVec::from([LocatedBatch { last_offset, location }]),
                        });
                        inline_max = inline_max.saturating_sub((value.len() + size_of::<Entry>()) as u64);
                    }
                    _ => {}
                }
                true
            })?;
        }
        Ok(entries)
    }

    pub(super) fn rewrite(&mut self, mut entries: Entries, rewrite: &mut Rewrite) -> Result<(), StorageError> {
        let chunk_bytes = self.chunk_bytes();
        let mut sum = 0;
        let is_same_chunk = |last: &Entry, next: &Entry| {
            sum += last.bytes();
            let continues = sum + next.bytes() <= chunk_bytes && last.log.class == next.log.class;
            if !continues {
                sum = 0;
            }
            continues
        };
        for chunk in entries.list.chunk_by_mut(is_same_chunk) {
            let sources: Vec<SegmentId> = chunk.iter().map(Entry::segment).collect();
            self.copy(chunk, &entries.inline, rewrite)?;
            let swapped = self.swap(chunk)?;
            rewrite.refused.extend(sources.into_iter().zip(swapped).filter(|(_, swapped)| !swapped).map(|(id, _)| id));
        }
        Ok(())
    }

    /// Durably copies the batches, and changes the entries to their new locations.
    fn copy(&mut self, chunk: &mut [Entry], inline: &[u8], rewrite: &mut Rewrite) -> Result<(), StorageError> {
        let bytes: u64 = chunk.iter().map(Entry::bytes).sum();
        let idle = self.reclaimer.idle_buffer.lock().take().filter(|(buffer, _)| buffer.len() as u64 >= bytes);
        let capacity = bytes.max(self.chunk_bytes()) as usize;
        let mut buffer = idle.map_or_else(|| Buffer::unpooled(capacity), |(buffer, _)| buffer);
        let content = &mut buffer[..bytes as usize];
        self.read(chunk, inline, content, rewrite)?;
        let class = chunk[0].log.class;
        let segments = &self.engine.segments;
        let fits = |output: &Output| output.class == class && output.file.len() + bytes <= SEGMENT_BYTES;
        let mut output = match rewrite.output.take().filter(fits) {
            Some(output) => output,
            None => {
                let (id, file) =
                    self.reclaimer.moved_files.lock().create(|id| segments.create(id)).map_err(io_error)?;
                Output { class, id, file }
            }
        };
        let mut position = output.file.len();
        self.write(&mut output.file, content, rewrite).inspect_err(|_| {
            // The file may hold the last free blocks. If it stays, the next pass finds it.
            let _ = if position == 0 { segments.remove(output.id) } else { segments.trim(output.id, position) };
        })?;
        for batch in chunk.iter_mut().flat_map(|entry| &mut entry.batches) {
            batch.location = batch.location.moved_to(output.id, position);
            position = batch.location.range().end;
        }
        rewrite.copied_bytes += bytes;
        rewrite.output = Some(output);
        *self.reclaimer.idle_buffer.lock() = Some((buffer, Instant::now()));
        Ok(())
    }

    /// Fills `content` with the batches. Bytes beyond the end of a file read as zeros.
    ///
    /// Evidence: the source is freed later, so each copy matches its CRC and its index entry, or
    /// two reads agree on its damage. RocksDB has checked the batches that were in the index.
    fn read(
        &mut self,
        chunk: &[Entry],
        inline: &[u8],
        content: &mut [u8],
        rewrite: &Rewrite,
    ) -> Result<(), StorageError> {
        let mut end = 0;
        let mut places = Vec::new();
        for batch in chunk.iter().flat_map(|entry| &entry.batches) {
            places.push((batch, end));
            end += batch.location.length as usize;
        }
        places.sort_unstable_by_key(|(from, _)| (from.location.segment, from.location.offset));
        let mut rest = &places[..];
        while let Some(((first, _), later)) = rest.split_first() {
            let segment = first.location.segment;
            let start = first.location.range().start;
            let is_near = |from: Location| from.segment == segment && from.range().end <= start + PIECE;
            let piece;
            (piece, rest) = rest.split_at(1 + later.iter().take_while(|(from, _)| is_near(from.location)).count());
            let end = piece.iter().map(|(from, _)| from.location.range().end).fold(start, u64::max);
            let mut distribute = |source: &[u8]| {
                for (from, to) in piece {
                    let found = source.get((from.location.range().start - start) as usize..).unwrap_or_default();
                    let length = found.len().min(from.location.length as usize);
                    let (copied, missing) = content[*to..][..from.location.length as usize].split_at_mut(length);
                    copied.copy_from_slice(&found[..length]);
                    missing.fill(0);
                }
            };
            if segment == SegmentId::INDEX {
                crate::yield_cpu();
                distribute(&inline[start as usize..]);
                continue;
            }
            let needed: Vec<_> = piece.iter().map(|(from, _)| from.location.range()).collect();
            let source = self.read_piece(segment, start..end, &needed, rewrite)?;
            distribute(&source);
            if piece.iter().all(|(from, to)| is_intact(from, &content[*to..][..from.location.length as usize])) {
                continue;
            }
            reach(Step::FoundDamage);
            if self.read_piece(segment, start..end, &needed, rewrite)? != source {
                let cause = format!("two reads of {} differ; check the disk and the memory", segment.name());
                return Err(self.postpone_segment(segment, io::Error::other(cause)));
            }
        }
        Ok(())
    }

    /// Fails if a `needed` sector is unreadable: the source stays, because the disk may recover it.
    fn read_piece(
        &mut self,
        segment: SegmentId,
        range: Range<u64>,
        needed: &[Range<u64>],
        rewrite: &Rewrite,
    ) -> Result<Bytes, StorageError> {
        self.wait_for_turn(rewrite)?;
        let begin = Instant::now();
        let cost = IoCost { operations: 1, bytes: range.end - range.start };
        let source = self.engine.segments.read_uncached(segment, range, needed, RETRY_AFTER);
        let source = source.map_err(|error| self.postpone_segment(segment, error))?;
        IoClass::Reclaim.run(|| self.engine.budget.record_read(cost, source.len(), begin.elapsed()));
        Ok(source)
    }

    fn postpone_segment(&mut self, segment: SegmentId, cause: io::Error) -> StorageError {
        self.history.retry_at.insert(segment, Instant::now() + RETRY_AFTER);
        io_error(cause)
    }

    fn write(&self, file: &mut Appender, content: &[u8], rewrite: &Rewrite) -> Result<(), StorageError> {
        for piece in content.chunks(PIECE as usize) {
            self.wait_for_turn(rewrite)?;
            self.engine
                .budget
                .write(IoClass::Reclaim, piece.len() as u64, || file.write_back(piece))
                .map_err(io_error)?;
        }
        file.sync().map_err(io_error)?;
        // The next write may be torn, and must not take a sector of these batches with it.
        file.skip_to_next_sector();
        Ok(())
    }

    fn wait_for_turn(&self, rewrite: &Rewrite) -> Result<(), StorageError> {
        self.check_running()?;
        let free = self.free()?;
        if free < rewrite.free_min {
            return Err(StorageError::DiskFull("the disk filled up while records were rewritten".into()));
        }
        // Producers may use up the space during a long rewrite.
        if !rewrite.is_urgent && self.pressure.usable(free) > rewrite.free_min {
            std::thread::sleep(self.engine.budget.pause(IoClass::Reclaim));
            crate::yield_cpu();
        }
        Ok(())
    }

    /// Replaces the entries' keys by ones with their present locations. Returns for each entry
    /// whether that was done.
    pub(super) fn swap(&self, mut entries: &[Entry]) -> Result<Vec<bool>, StorageError> {
        reach(Step::Copied);
        let mut swapped = Vec::with_capacity(entries.len());
        while !entries.is_empty() {
            let mut swaps = Vec::new();
            let mut counts = Vec::new();
            let mut bytes = 0;
            while !entries.is_empty() && bytes < COMMIT_BYTES {
                let (swap, count) = self.next_swap(entries);
                entries = &entries[count..];
                bytes += swap.changes.bytes().len();
                swaps.push(swap);
                counts.push(count);
            }
            if mutation!(SwapEditedBatches) {
                self.watch()?;
            }
            let results = self.reclaimer.queue.run(|writer| writer.swap(swaps))?;
            swapped.extend(results.into_iter().zip(counts).flat_map(|(done, count)| std::iter::repeat_n(done, count)));
            reach(Step::Swapped);
        }
        Ok(swapped)
    }

    /// The swap of the first entries, and their number.
    fn next_swap(&self, entries: &[Entry]) -> (Swap, usize) {
        let log = entries[0].log;
        let mut batches = entries[0].batches.clone();
        let mut count = 1;
        while let Some(next) = entries.get(count)
            && next.follows(&entries[count - 1])
            && extent::can_join(&batches, &next.batches)
        {
            batches.extend(&next.batches);
            count += 1;
        }
        let family = self.engine.index.class_id(log.class);
        let key = |entry: &Entry| offset_key(log.partition, entry.last().last_offset);
        let last = &entries[count - 1];
        let mut changes = Changes::default();
        if count > RANGE_DELETION_MIN {
            changes.delete_range(family, &key(&entries[0]), &key(last));
        } else {
            entries[..count - 1].iter().for_each(|entry| changes.delete(family, &key(entry)));
        }
        match batches[..] {
            [only] if self.usages.is_none() => changes.put(family, &key(last), &only.location.encode()),
            _ => changes.put(family, &key(last), &extent::encode(&batches)),
        }
        let offsets = batches[0].last_offset..last.last().last_offset + 1;
        (Swap { range: LogRange { log, offsets }, changes }, count)
    }
}

/// Whether a copy matches its CRC and its index entry. That covers all of a batch but its leader
/// epoch, which only its log knows.
fn is_intact(indexed: &LocatedBatch, copy: &[u8]) -> bool {
    let fits = |header: RecordBatchHeader| {
        header.size() == copy.len()
            && header.base_offset.checked_add(header.last_offset_delta.into()) == Some(indexed.last_offset)
    };
    indexed.location.has_crc_of(copy) && matches_its_crc(copy) && RecordBatchHeader::parse(copy).is_ok_and(fits)
}
