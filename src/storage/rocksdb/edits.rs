//! Records which offset ranges of the index have changed. Does no I/O.
//!
//! The writer notes each change. A *rewrite*, which copies batches to other files, uses the notes
//! to detect that its input is out of date. In a store with extents (index entries for many
//! batches) they are also committed, as the **edit log**, so that a *census* of the live batches
//! reads only what has changed. An append counts as a change up to the end of its log, so further
//! appends cost no entry until the notes are [reset](Edits::reset).
//!
//! Invariant: **every change since the last reset lies in a noted range**, and that range is in the
//! edit log from the change's commit on.

use super::changes::{Changes, FamilyId};
use super::keys::{self, LogKey};
use crate::journal::SegmentId;
use bytes::{Buf, BufMut};
use smallvec::SmallVec;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::mpsc;

/// The most ranges noted for one log. Further ones widen the last.
const RANGES_MAX: usize = 16;

/// The batches of one log whose last offsets are in a range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogRange {
    pub log: LogKey,
    pub offsets: Range<i64>,
}

impl LogRange {
    pub fn is_followed_by(&self, next: &Self) -> bool {
        self.log == next.log && self.offsets.end == next.offsets.start
    }

    /// Appends the range to an edit log value.
    pub fn encode(&self, value: &mut Vec<u8>) {
        value.extend(self.log.encode());
        value.put_i64(self.offsets.start);
        value.put_i64(self.offsets.end);
    }

    /// Reads one range of an edit log value.
    pub fn decode(value: &mut &[u8]) -> Option<Self> {
        Some(Self { log: LogKey::decode(value)?, offsets: value.try_get_i64().ok()?..value.try_get_i64().ok()? })
    }
}

#[derive(Default)]
pub struct Edits {
    noted: HashMap<LogKey, SmallVec<Range<i64>, 2>>,
    /// The edit log value of the next commit.
    uncommitted: Vec<u8>,
    /// The segments of extents that were cut. A cut moves batches to a lower key, which a running
    /// census or walk may have passed.
    pub cut_segments: BTreeSet<SegmentId>,
    /// Whether batches were deleted or replaced. The reclaim pass clears it.
    pub has_deletions: bool,
    subscriber: Option<mpsc::Sender<Vec<u8>>>,
}

impl Edits {
    pub fn reset(&mut self) {
        self.noted.clear();
        self.cut_segments.clear();
    }

    /// Returns a channel with the encoded [`Changes`] of all later commits. Ends any earlier one.
    pub fn subscribe(&mut self) -> mpsc::Receiver<Vec<u8>> {
        let (sender, receiver) = mpsc::channel();
        self.subscriber = Some(sender);
        receiver
    }

    pub fn note(&mut self, log: LogKey, mut offsets: Range<i64>) {
        let ranges = self.noted.entry(log).or_default();
        if ranges.iter().any(|noted| noted.start <= offsets.start && offsets.end <= noted.end) {
            return;
        }
        if ranges.len() == RANGES_MAX
            && let Some(last) = ranges.pop()
        {
            offsets = last.start.min(offsets.start)..last.end.max(offsets.end);
        }
        ranges.push(offsets.clone());
        self.log_only(&LogRange { log, offsets });
    }

    /// Adds a range to the edit log without noting it. That is for a rewrite's own changes, which
    /// must not invalidate its other input.
    pub fn log_only(&mut self, range: &LogRange) {
        range.encode(&mut self.uncommitted);
    }

    pub fn has_changed(&self, range: &LogRange) -> bool {
        let overlaps = |noted: &Range<i64>| noted.start < range.offsets.end && range.offsets.start < noted.end;
        self.noted.get(&range.log).is_some_and(|ranges| ranges.iter().any(overlaps))
    }

    /// Adds the new ranges to the changes of commit `number`, if the store keeps an edit log.
    pub fn commit(&mut self, number: u64, changes: &mut Changes, is_logged: bool) {
        if is_logged && !self.uncommitted.is_empty() {
            changes.put(FamilyId::DEFAULT, &keys::edits_key(number), &self.uncommitted);
        }
        self.uncommitted.clear();
        self.subscriber.take_if(|subscriber| subscriber.send(changes.bytes().to_vec()).is_err());
    }
}
