//! Decides which reads use the page cache: small ones, and those of batches that were read before.
//! This is the doorkeeper of TinyLFU (Einziger, Friedman and Manes, 2017).
//!
//! A single consumer that catches up gains nothing from the page cache: pages are zeroed, filled
//! and copied, and they evict others. But ten consumers of the same batches should not read the
//! disk ten times. So the first read bypasses the cache, the second fills it, and later ones hit
//! it.
//!
//! Small, scattered batches are always admitted. They share blocks with batches of other logs that
//! are read next, and a disk has limited IOPS. A caller that reads one batch at a time, such as a
//! replay, needs the kernel's readahead.

use super::location::Location;
use std::sync::atomic::{AtomicU32, Ordering};

/// A read is small if its average contiguous piece has fewer bytes than this.
const SMALL: usize = 16 << 10;
/// The threshold for a read of a single batch.
const SMALL_ALONE: usize = 256 << 10;
/// 2¹⁶ slots remember about 4 GB of full batches.
const PLACE_BITS: u32 = 16;
/// 2⁶⁴ divided by the golden ratio (Fibonacci hashing).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// A lossy set of recently read batches. A hash collision affects only performance.
pub struct Doorkeeper(Box<[AtomicU32]>);

impl Doorkeeper {
    pub fn new() -> Self {
        Self((0..1 << PLACE_BITS).map(|_| AtomicU32::new(0)).collect())
    }

    /// Whether the read is small, or most of its batches were read before. Records a large read.
    pub fn admits(&self, locations: &[Location]) -> bool {
        let pieces = locations.chunk_by(|one, next| one.range().end == next.range().start).count();
        let small = if locations.len() == 1 { SMALL_ALONE } else { pieces * SMALL };
        if locations.iter().map(|location| location.length as usize).sum::<usize>() < small {
            return true;
        }
        let has_seen = |location: &&Location| {
            let hash = (u64::from(location.segment.0) << 32 | u64::from(location.offset)).wrapping_mul(SPREAD);
            let mark = (hash >> PLACE_BITS) as u32 | 1;
            self.0[(hash >> (64 - PLACE_BITS)) as usize].swap(mark, Ordering::Relaxed) == mark
        };
        // One batch stands for the small ones around it.
        let sampled = locations.iter().filter(|at| at.offset as usize % SMALL + at.length as usize >= SMALL);
        sampled.clone().filter(has_seen).count() * 2 > sampled.count()
    }
}

#[cfg(test)]
mod tests {
    use super::super::SegmentId;
    use super::*;

    #[test]
    fn the_second_reader_of_a_log_is_known_wherever_its_reads_begin() {
        let log = |segment, first: u64| -> Vec<Location> {
            (0..64).map(|n| Location::of(&[0; SMALL], SegmentId(segment), (first + n * 12) * 65_140)).collect()
        };
        let keeper = Doorkeeper::new();
        for unread in [log(0, 0), log(0, 1), log(2, 0)] {
            assert!(!unread.chunks(16).any(|read| keeper.admits(read)));
        }
        assert!(log(0, 0)[3..].chunks(10).all(|read| keeper.admits(read)));
        assert!(keeper.admits(&[Location::of(&[0; 600], SegmentId(4), 0); 2]), "small ones at once");
        assert!(keeper.admits(&log(6, 0)[..1]), "and one alone");
    }
}
