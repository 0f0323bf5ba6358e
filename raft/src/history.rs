//! [`History`]: the sequence of controller decisions that produced an image (`metadata.version` 7).
//!
//! Term and index do not identify a log entry, because a restored voter uses them again. So each
//! controller draws a random [`TermId`] and writes it with its first decision. A [`Stamp`] names a
//! decision by that id and its offset, and any image can report whether it includes the decision.
//!
//! # Invariants
//!
//! 1. **One process writes all decisions of a term id**, in one sequence. Two logs that hold the
//!    same stamp are therefore equal up to it.
//! 2. **Only decisions advance the stamp.** Raft writes a new leader's blank entry before that
//!    leader's term id, so the entry must not count for the previous id.
//! 3. **The history is bounded.** It keeps the last `TERMS_MAX` terms, and takes older stamps on
//!    trust. That constant is part of the format.

use crate::ids::{DirectoryId, MetadataOffset, NodeId, TermId};
use crate::mutation::mutation;
use crate::record::{Decoder, Encoder, RecordError};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::fmt;

const TERMS_MAX: usize = 10_000;
/// The most directories tracked per broker, including replaced disks. The one with the oldest
/// record is forgotten first.
const SYNCED_DIRECTORIES_MAX: usize = 256;

/// Identifies one controller decision, and with it the whole log before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The leadership in which the controller made it.
    pub term_id: TermId,
    /// The index of its log entry.
    pub offset: MetadataOffset,
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} (term id {:016x})", self.offset, self.term_id.0)
    }
}

/// How a stamp relates to a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ancestry {
    /// The history includes the decision.
    Contained,
    /// The history ends before the decision. Unless it is the active controller's, it may only lag.
    Ahead,
    /// The history has other decisions in its place, and will never include it.
    Diverged,
    /// The history lacks the decision, and an operator accepted that with a later recovery.
    Superseded,
}

/// The last time that an operator rewrote the metadata, as `rookery quorum recover` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Counts the recoveries of the cluster, from 1.
    pub generation: u32,
    /// The offset of the rewritten snapshot, far above every offset that was used before.
    pub offset: MetadataOffset,
    /// Whether the operator has ended the recovery. Until then, brokers delete nothing.
    pub is_finished: bool,
}

/// The terms and recoveries behind an image, and the stamps that brokers have synced. A clone
/// shares the contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The last decision.
    head: Option<Stamp>,
    /// The terms before the head's, by the offset of their last decision.
    ended: RedBlackTreeMapSync<MetadataOffset, TermId>,
    /// The last offset of the terms that precede those in `ended`.
    trimmed: Option<MetadataOffset>,
    recovery: Option<Recovery>,
    /// For each directory of a broker, the offset of a stamp that it has synced there.
    synced: RedBlackTreeMapSync<NodeId, Vec<(DirectoryId, MetadataOffset)>>,
}

impl History {
    /// The last decision. `None` until `metadata.version` 7 is finalized.
    pub fn stamp(&self) -> Option<Stamp> {
        self.head
    }

    /// Whether this history includes `stamp`, and if not, whether it still can.
    pub fn ancestry(&self, stamp: Stamp) -> Ancestry {
        if mutation!(IgnoreStamps) {
            return Ancestry::Contained;
        }
        let Some(head) = self.head else { return Ancestry::Ahead };
        if stamp.offset > head.offset {
            let has_ended = stamp.term_id != head.term_id && self.ended.values().any(|id| *id == stamp.term_id);
            return if has_ended { Ancestry::Diverged } else { Ancestry::Ahead };
        }
        let writer = self.ended.range(stamp.offset..).next().map_or(head.term_id, |(_, id)| *id);
        if writer == stamp.term_id || Some(stamp.offset) <= self.trimmed {
            Ancestry::Contained
        } else if self.recovery.is_some_and(|recovery| stamp.offset < recovery.offset) {
            Ancestry::Superseded
        } else {
            Ancestry::Diverged
        }
    }

    /// The term id of the first decision at or after `offset`, if the history has it.
    pub(crate) fn term_id_at(&self, offset: MetadataOffset) -> Option<TermId> {
        let head = self.head.filter(|head| offset <= head.offset && self.trimmed < Some(offset))?;
        Some(self.ended.range(offset..).next().map_or(head.term_id, |(_, id)| *id))
    }

    /// Whether the entry at `offset` precedes the end of the first term. All nodes can be rolled
    /// back only by a restart, which ends the term, so a process that is as old has seen none.
    pub fn is_in_first_term(&self, offset: MetadataOffset) -> bool {
        self.trimmed.is_none() && self.ended.first().is_none_or(|(last, _)| offset <= *last)
    }

    /// The last recovery, finished or not.
    pub fn recovery(&self) -> Option<Recovery> {
        self.recovery
    }

    /// Whether a recovery has begun and is not finished.
    pub fn is_recovering(&self) -> bool {
        self.recovery.is_some_and(|recovery| !recovery.is_finished)
    }

    /// The lowest offset that the stamp in a broker's directory has, unless it was rolled back.
    pub(crate) fn synced_offset(&self, broker: NodeId, directory: DirectoryId) -> Option<MetadataOffset> {
        self.synced.get(&broker)?.iter().find(|(id, _)| *id == directory).map(|(_, offset)| *offset)
    }

    /// Records that the entry at `offset` is the first decision of a term.
    pub(crate) fn begin_term(&mut self, term_id: TermId, offset: MetadataOffset) {
        let Some(previous) = self.head.replace(Stamp { term_id, offset }) else { return };
        self.ended.insert_mut(previous.offset, previous.term_id);
        if self.ended.size() > TERMS_MAX
            && let Some((&oldest, _)) = self.ended.first()
        {
            self.ended.remove_mut(&oldest);
            self.trimmed = Some(oldest);
        }
    }

    /// Records that the entry at `offset` is a decision of the current term.
    pub(crate) fn advance(&mut self, offset: MetadataOffset) {
        if let Some(head) = &mut self.head {
            head.offset = offset;
        }
    }

    /// Starts the next recovery, in a rewritten snapshot at `offset`.
    pub(crate) fn begin_recovery(&mut self, term_id: TermId, offset: MetadataOffset) {
        let generation = self.recovery.map_or(1, |last| last.generation.saturating_add(1));
        self.recovery = Some(Recovery { generation, offset, is_finished: false });
        self.synced = RedBlackTreeMapSync::default();
        self.begin_term(term_id, offset);
    }

    pub(crate) fn set_recovery_finished(&mut self, is_finished: bool) {
        if let Some(recovery) = &mut self.recovery {
            recovery.is_finished = is_finished;
        }
    }

    pub(crate) fn set_synced(&mut self, broker: NodeId, directory: DirectoryId, offset: MetadataOffset) {
        let mut directories = self.synced.get(&broker).cloned().unwrap_or_default();
        directories.retain(|(id, _)| *id != directory);
        if directories.len() == SYNCED_DIRECTORIES_MAX {
            directories.remove(0);
        }
        directories.push((directory, offset));
        self.synced.insert_mut(broker, directories);
    }

    pub(crate) fn forget_broker(&mut self, broker: NodeId) {
        self.synced.remove_mut(&broker);
    }

    /// Writes the snapshot item.
    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.count(self.ended.size() + usize::from(self.head.is_some()));
        let ended = self.ended.iter().map(|(&offset, &term_id)| Stamp { term_id, offset });
        for last in ended.chain(self.head) {
            out.u64(last.term_id.0);
            out.i64(last.offset.0);
        }
        out.option(self.trimmed, |out, offset| out.i64(offset.0));
        out.option(self.recovery, |out, recovery| {
            out.i32(recovery.generation.cast_signed());
            out.i64(recovery.offset.0);
            out.bool(recovery.is_finished);
        });
        out.count(self.synced.values().map(Vec::len).sum());
        for (broker, directories) in &self.synced {
            for (directory, offset) in directories {
                out.i32(broker.0);
                out.uuid(directory.0);
                out.i64(offset.0);
            }
        }
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let mut history = Self::default();
        for _ in 0..input.count(2)? {
            history.begin_term(TermId(input.u64()?), MetadataOffset(input.i64()?));
        }
        history.trimmed = input.option(Decoder::i64)?.map(MetadataOffset);
        history.recovery = input.option(|input| {
            let generation = input.i32()?.cast_unsigned();
            Ok(Recovery { generation, offset: MetadataOffset(input.i64()?), is_finished: input.bool()? })
        })?;
        for _ in 0..input.count(18)? {
            history.set_synced(NodeId(input.i32()?), DirectoryId(input.uuid()?), MetadataOffset(input.i64()?));
        }
        Ok(history)
    }
}

#[cfg(test)]
mod tests {
    use super::Ancestry::*;
    use super::*;

    fn ancestry(history: &History, term_id: u64, offset: i64) -> Ancestry {
        history.ancestry(Stamp { term_id: TermId(term_id), offset: MetadataOffset(offset) })
    }

    /// Term 1 wrote offsets 2 to 10, offset 11 is blank, and term 2 wrote 12 to 20.
    fn two_terms() -> History {
        let mut history = History::default();
        for (id, first, last) in [(1, 2, 10), (2, 12, 20)] {
            history.begin_term(TermId(id), MetadataOffset(first));
            history.advance(MetadataOffset(last));
        }
        history
    }

    #[test]
    fn a_history_contains_only_its_own_decisions() {
        let history = two_terms();
        for (id, offset, expected) in [
            (1, 2, Contained),
            (1, 10, Contained),
            (2, 12, Contained),
            (2, 20, Contained),
            (2, 21, Ahead),
            (3, 22, Ahead),
            (1, 11, Diverged),
            (1, 99, Diverged),
            (3, 12, Diverged),
            (3, 5, Diverged),
        ] {
            assert_eq!(ancestry(&history, id, offset), expected, "term id {id}, offset {offset}");
        }
        assert_eq!(ancestry(&History::default(), 1, 2), Ahead);
    }

    #[test]
    fn the_first_term_ends_with_its_last_decision() {
        let mut history = History::default();
        history.begin_term(TermId(1), MetadataOffset(3));
        history.advance(MetadataOffset(5));
        assert!(history.is_in_first_term(MetadataOffset(5)));
        history.begin_term(TermId(2), MetadataOffset(7));
        assert_eq!([5, 7].map(|at| history.is_in_first_term(MetadataOffset(at))), [true, false]);
    }

    #[test]
    fn a_recovery_supersedes_only_what_was_lost_before_it() {
        let mut history = two_terms();
        history.begin_recovery(TermId(9), MetadataOffset(1000));
        history.begin_term(TermId(10), MetadataOffset(1002));
        let found = [(2, 20), (2, 21), (3, 30), (8, 1000), (11, 1002)].map(|(id, at)| ancestry(&history, id, at));
        assert_eq!(found, [Contained, Superseded, Superseded, Diverged, Diverged]);
    }

    #[test]
    fn a_long_history_is_bounded_and_survives_its_encoding() {
        let mut history = two_terms();
        history.begin_recovery(TermId(9), MetadataOffset(50));
        history.set_synced(NodeId(1), DirectoryId::NONE, MetadataOffset(50));
        (100..100 + 2 * TERMS_MAX as u64).for_each(|n| history.begin_term(TermId(n), MetadataOffset(n as i64)));
        assert_eq!(history.ended.size(), TERMS_MAX);
        assert_eq!(ancestry(&history, 200, 200), Contained, "a broker that was down for long must still join");

        let mut out = Encoder::new();
        history.encode(&mut out);
        assert_eq!(History::decode(&mut Decoder::new(out.as_slice())), Ok(history));
    }
}
