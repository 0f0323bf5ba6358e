//! The verified batches of one download, which are served without the manifest or the index.
//!
//! Verification copies the batches into small pieces, and reads return slices of those. A response
//! that waits for a slow client therefore keeps little more than its own bytes alive.

use crate::reader::RemoteRead;
use crate::segment::index::{self, Span};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_storage::{AbortedTransaction, ReadLimit};
use std::ops::Range;

const PIECE_BYTES: usize = 64 << 10;

pub(crate) struct Chunk {
    /// The chunk has every batch whose last offset is in this range.
    pub offsets: Range<i64>,
    pieces: Vec<Piece>,
    aborted: Vec<AbortedTransaction>,
}

struct Piece {
    end: i64,
    batches: Bytes,
}

impl Chunk {
    /// Verifies the span in `data`, the object's bytes from `position` on. The chunk ends before a
    /// damaged batch, which is an error only if it is the first.
    pub fn verify(span: Span, data: &Bytes, position: u64) -> Result<Self, String> {
        let mut offsets = span.offsets.clone();
        let mut pieces = Vec::new();
        let mut end = offsets.start;
        let first_byte = span.bytes.start.saturating_sub(position) as usize;
        let mut current_piece = first_byte..first_byte;
        for (last_offset, batch) in span.batches(data, position) {
            match batch {
                Ok(batch) => current_piece.end += batch.len(),
                Err(damage) if end == offsets.start => return Err(damage),
                Err(_) => {
                    offsets.end = end;
                    break;
                }
            }
            end = last_offset + 1;
            if current_piece.len() >= PIECE_BYTES {
                pieces.push(Piece { end, batches: Bytes::copy_from_slice(&data[current_piece.clone()]) });
                current_piece.start = current_piece.end;
            }
        }
        if !current_piece.is_empty() {
            pieces.push(Piece { end, batches: Bytes::copy_from_slice(&data[current_piece]) });
        }
        Ok(Self { offsets, pieces, aborted: span.aborted })
    }

    /// Adds the batches that end within `requested`. Returns false if the limit stopped it.
    pub fn read(&self, requested: &Range<i64>, limit: ReadLimit, found: &mut RemoteRead) -> bool {
        let first = self.pieces.partition_point(|piece| piece.end <= requested.start);
        let before = found.read.next_offset;
        let mut fits = true;
        'pieces: for piece in &self.pieces[first..] {
            let mut place = 0..0;
            while place.end < piece.batches.len() {
                let header = RecordBatchHeader::parse(&piece.batches[place.end..]).expect("the batch was verified");
                place = place.end..place.end + header.size();
                if requested.contains(&header.last_offset()) {
                    fits = found.read.take(piece.batches.slice(place.clone()), header.last_offset(), limit);
                }
                if !fits || header.next_offset() >= requested.end {
                    break 'pieces;
                }
            }
        }
        if found.read.next_offset > before {
            found.aborted.extend(index::overlapping(&self.aborted, before..found.read.next_offset));
        }
        fits
    }
}
