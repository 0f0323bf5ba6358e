//! Tracks which segments are *draining*: losing their live batches, so that the garbage collector
//! should wait before it copies (relocates) the rest. Does no I/O.
//!
//! The log cleaner works through one log at a time, and a journal segment holds batches of all of
//! them. Relocating it halfway would copy batches that the cleaner replaces seconds later. The same
//! holds while the balancer removes one replica after another.

use super::selection::{AGE_MIN, File};
use crate::journal::SegmentId;
use std::collections::HashMap;
use std::time::Instant;

/// A segment drains while it loses one of this many parts every [`AGE_MIN`]. That bounds the wait.
const PARTS: u64 = 32;

/// The last time that a segment had lost another part, and its live bytes then.
#[derive(Clone, Copy)]
struct Level {
    live: u64,
    /// `None` once it is [`AGE_MIN`] ago.
    reached: Option<Instant>,
}

#[derive(Default)]
pub(super) struct DrainingSegments(HashMap<SegmentId, Level>);

impl DrainingSegments {
    /// Records the result of a count of live bytes, and forgets all other segments.
    pub fn update(&mut self, files: &[File], now: Instant) {
        let level_of = |file: &File| {
            let last = self.0.get(&file.id).copied().unwrap_or(Level { live: file.bytes, reached: None });
            if file.live + file.bytes / PARTS < last.live {
                return Level { live: file.live, reached: Some(now) };
            }
            Level { reached: last.reached.filter(|at| now < *at + AGE_MIN), ..last }
        };
        self.0 = files.iter().map(|file| (file.id, level_of(file))).collect();
    }

    pub fn contains(&self, id: SegmentId) -> bool {
        self.0.get(&id).is_some_and(|level| level.reached.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_drains_only_while_it_keeps_losing_batches() {
        let id = SegmentId::FIRST_JOURNAL;
        let mut draining = DrainingSegments::default();
        let mut now = Instant::now();
        for (live, expected) in [(320, false), (300, true), (200, true), (199, true), (198, false), (189, true)] {
            now += AGE_MIN / 2;
            draining.update(&[File { id, bytes: 320, live, age: AGE_MIN, is_linked: false }], now);
            assert_eq!(draining.contains(id), expected, "{live}");
        }
        draining.update(&[], now);
        assert!(!draining.contains(id));
    }
}
