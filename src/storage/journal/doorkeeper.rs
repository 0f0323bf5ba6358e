//! What is let into the page cache: what is asked for a second time, or small. (The doorkeeper of TinyLFU; Einziger, Friedman, Manes 2017.)
//!
//! A reader who catches up alone gains nothing by the page cache and pays for it: pages are zeroed, filled, copied, and push out others. But ten who read the same
//! must not take the disk ten times. So the first goes past it, the second brings the batches in, and the others find them there. Small batches share their blocks with those
//! of other logs, which are read next; and a disk takes only so many reads a second. Who reads batch by batch, as a replay does, needs the kernel to read ahead.

use super::location::Location;
use std::sync::atomic::{AtomicU32, Ordering};

/// Batches of fewer bytes, on average, are small.
const SMALL: usize = 16 << 10;
/// And so is a read of one batch of fewer than these.
const SMALL_ALONE: usize = 256 << 10;
/// 2¹⁶ places remember some 4 GB of full batches.
const PLACE_BITS: u32 = 16;
/// 2⁶⁴ by the golden ratio (Fibonacci hashing).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Remembers batches until others take their place. A mistake costs time, nothing else.
pub struct Doorkeeper(Box<[AtomicU32]>);

impl Doorkeeper {
    pub fn new() -> Self {
        Self((0..1 << PLACE_BITS).map(|_| AtomicU32::new(0)).collect())
    }

    /// Whether these are small, or most of them were asked for before. From now on they were.
    pub fn admits(&self, locations: &[Location]) -> bool {
        let small = if locations.len() == 1 { SMALL_ALONE } else { locations.len() * SMALL };
        if locations.iter().map(|location| location.length as usize).sum::<usize>() < small {
            return true;
        }
        let has_seen = |location: &&Location| {
            let hash = (u64::from(location.segment.0) << 32 | u64::from(location.offset)).wrapping_mul(SPREAD);
            let mark = (hash >> PLACE_BITS) as u32 | 1;
            self.0[(hash >> (64 - PLACE_BITS)) as usize].swap(mark, Ordering::Relaxed) == mark
        };
        locations.iter().filter(has_seen).count() * 2 > locations.len()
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
