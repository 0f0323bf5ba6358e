//! Copies the live batches out of segments, log by log, and removes the segments.
//!
//! If a segment holds more than the budget allows, only the batches at its end are copied, and the
//! file is shortened. That returns at least the space that the copies took, so repeated passes
//! empty a segment with any free space that fits a few batches.

use super::super::super::error::StorageError;
use super::super::super::log_class::LogClass;
use super::super::super::log_store::Durability;
use super::super::writer::Move;
use super::selection::Portion;
use super::{MIB, Pass};
use crate::fs::io_error;
use crate::io_budget::IoClass;
use crate::journal::{Appender, Location, SEGMENT_BYTES, SegmentId};
use bytes::Bytes;
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// Bytes copied with one sync.
const PIECE: u64 = MIB;
/// Locations changed in one commit.
const MOVES: usize = 512;
/// The delay before retrying a segment that was unreadable, or whose last batch exceeded the
/// budget.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// The batches to copy, for each retention class.
type Moves = Vec<(LogClass, Vec<Move>)>;

impl Pass<'_> {
    /// Returns `false` if the budget does not fit the segment's last batch.
    pub(super) fn relocate(&mut self, mut portion: Portion) -> Result<bool, StorageError> {
        let mut moves = self.list_moves(&mut portion)?;
        let kept_end = if portion.segments.len() == 1 { keep_to_budget(&mut moves, portion.budget) } else { None };
        if kept_end.is_some() && moves.iter().all(|(_, moves)| moves.is_empty()) {
            tracing::warn!(budget = portion.budget, "too little free space to relocate records: free some on the disk");
            self.history.retry_at.extend(portion.segments.iter().map(|id| (*id, Instant::now() + RETRY_AFTER)));
            return Ok(false);
        }
        if self.pressure.is_short {
            tracing::info!(segments = portion.segments.len(), "the disk is low on space: relocating live records");
        }
        for (class, mut moves) in moves {
            for file in up_to(SEGMENT_BYTES, &mut moves) {
                self.copy(file, &portion)?;
                for moves in file.chunks(MOVES).map(<[Move]>::to_vec) {
                    self.reclaimer.queue.run(move |writer| writer.relocate(class, &moves))??;
                }
            }
        }
        self.checkpoint()?;
        for id in portion.segments {
            match kept_end {
                Some(end) => self.engine.segments.shorten(id, end).map_err(io_error)?,
                None => self.remove(id)?,
            }
        }
        Ok(true)
    }

    /// Lists the live batches of a portion. Drops the segments that a damaged table holds in place.
    fn list_moves(&mut self, portion: &mut Portion) -> Result<Moves, StorageError> {
        let mut all = Moves::new();
        for class in LogClass::ALL {
            let family = class.column_family();
            let mut moves = Vec::new();
            self.walk(family, |key, from| {
                if portion.segments.contains(&from.segment) {
                    moves.push(Move { key: key.into(), from, to: from });
                }
            })?;
            if self.damaged.contains(family) {
                // The commit thread has to look up each key, which a newer damaged block prevents.
                let handle = self.family(family);
                let db = self.engine.index.current()?;
                for one in moves.iter().filter(|one| db.get_pinned_cf(&handle, &one.key).is_err()) {
                    portion.segments.remove(&one.from.segment);
                    self.history.retry_at.insert(one.from.segment, Instant::now() + RETRY_AFTER);
                }
            }
            all.push((class, moves));
        }
        portion.segments.retain(|id| !self.pinned.contains(id));
        for (_, moves) in &mut all {
            moves.retain(|one| portion.segments.contains(&one.from.segment));
        }
        Ok(all)
    }

    /// Copies the batches to a new segment, syncs it, and sets the destination of each move.
    fn copy(&mut self, moves: &mut [Move], portion: &Portion) -> Result<(), StorageError> {
        let segments = &self.engine.segments;
        let fills_segment = moves.iter().map(|one| u64::from(one.from.length)).sum::<u64>() >= SEGMENT_BYTES;
        let create = |id| if fills_segment { segments.recycle(id) } else { segments.create(id) };
        let (id, file) = self.reclaimer.moved_files.lock().create(create).map_err(io_error)?;
        self.fill(id, file, moves, portion).inspect_err(|_| {
            // It may hold the last free blocks; if it stays, the next pass finds it.
            let _ = segments.remove(id);
        })
    }

    fn fill(
        &mut self,
        id: SegmentId,
        mut file: Appender,
        moves: &mut [Move],
        portion: &Portion,
    ) -> Result<(), StorageError> {
        for piece in up_to(PIECE, moves) {
            // At least four times the budget was free at the start, so other writers took the rest.
            let free = self.free()?;
            if free < portion.budget {
                return Err(StorageError::DiskFull("the disk filled up during a relocation".into()));
            }
            // Producers may use up the space during a long relocation.
            let is_paced = !portion.is_urgent && self.pressure.usable(free) > portion.budget;
            let batches = self.read(piece, is_paced)?;
            let mut offset = file.len();
            for (one, batch) in piece.iter_mut().zip(&batches) {
                one.to = Location::of(batch, id, offset);
                offset += batch.len() as u64;
            }
            let bytes = offset - file.len();
            metrics::counter!("rookery_storage_relocated_bytes_total").increment(bytes);
            let append = || file.append(batches.iter().map(|batch| &batch[..]), Durability::Fsync);
            self.engine.budget.write(IoClass::Reclaim, bytes, append).map_err(io_error)?;
        }
        Ok(())
    }

    /// Reads the batches, in the steps that the I/O budget allows.
    fn read(&mut self, moves: &mut [Move], is_paced: bool) -> Result<Vec<Bytes>, StorageError> {
        let budget = &self.engine.budget;
        let step_bytes = budget.step_bytes(IoClass::Reclaim, PIECE as usize) as u64;
        let by_segment = moves.chunk_by_mut(|one, other| one.from.segment == other.from.segment);
        let mut batches = Vec::new();
        for step in by_segment.flat_map(|moves| up_to(step_bytes, moves)) {
            self.go_on()?;
            if is_paced {
                std::thread::sleep(budget.pause(IoClass::Reclaim));
            }
            let from: Vec<Location> = step.iter().map(|one| one.from).collect();
            let reader = self.engine.segments.reader();
            let begin = Instant::now();
            let read = reader.read(&from).map_err(io_error).inspect_err(|_| {
                self.history.retry_at.insert(from[0].segment, Instant::now() + RETRY_AFTER);
            })?;
            let bytes = read.iter().map(Bytes::len).sum();
            IoClass::Reclaim.run(|| budget.record_read(reader.cost(&from), bytes, begin.elapsed()));
            batches.extend(read);
        }
        Ok(batches)
    }
}

/// Of the moves out of one segment, keeps the last in the file that fit the budget. Returns where
/// the batches that stay end, if any stay.
fn keep_to_budget(moves: &mut Moves, mut budget: u64) -> Option<u64> {
    let mut locations: Vec<Location> = moves.iter().flat_map(|(_, moves)| moves).map(|one| one.from).collect();
    locations.sort_unstable_by_key(|location| Reverse(location.range().end));
    let last_kept = locations.iter().find(|location| {
        let fits = u64::from(location.length) <= budget;
        budget = budget.saturating_sub(location.length.into());
        !fits
    })?;
    let end = last_kept.range().end;
    for (_, moves) in moves {
        moves.retain(|one| one.from.range().end > end);
    }
    Some(end)
}

/// Splits `moves` into parts. Each part ends with the batch that brings it to `bytes`.
fn up_to(bytes: u64, moves: &mut [Move]) -> impl Iterator<Item = &mut [Move]> {
    let mut sum = 0;
    moves.chunk_by_mut(move |last, _| {
        sum += u64::from(last.from.length);
        let goes_on = sum < bytes;
        if !goes_on {
            sum = 0;
        }
        goes_on
    })
}
