//! [`Lineage`]: an outline of one voter's log, from which another voter can detect a *fork*: two
//! logs that Raft cannot safely reconcile.
//!
//! A *decision* is an entry with the controller's records, as opposed to one of Raft's own. A
//! [`Stamp`] identifies a decision by its term id and offset. From `metadata.version` 7, a leader's
//! first decision records that id.
//!
//! Raft assumes that two logs with the same term at the same index are equal up to there. A voter
//! with a rolled-back disk breaks that, because it can help elect a second leader for a used term.
//! A lineage therefore lists each term of the log with its random [`TermId`], including the terms
//! of the uncommitted tail. The [`History`] covers the purged entries.
//!
//! # Invariant
//!
//! Without a rollback, no two lineages of a cluster are [`Relation::Forked`], whatever their ages.
//!
//! # Limit
//!
//! A term has no id before its first decision. If two leaders of one term change the voters
//! differently at the same index, and one of them never writes a decision, the logs compare equal.

use super::codec::{DecodeError, Encode, Reader};
use super::state_machine::offset_of;
use super::types::{LogEntry, LogIndexId};
use crate::history::{Ancestry, History, Stamp};
use crate::ids::{MetadataOffset, TermId};
use crate::mutation::mutation;
use crate::record::{Decoder, Encoder, term_started};
use bytes::{Bytes, BytesMut};
use openraft::EntryPayload;

/// The entries of one term in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermSpan {
    pub(super) term: u64,
    pub(super) first: u64,
    /// The index of its last entry.
    pub(super) last: u64,
    /// `None` if no entry of the log records this term's id.
    pub(super) id: Option<TermId>,
}

/// The terms of a log, from its last purged entry to its end. The log store keeps it up to date.
#[derive(Default)]
pub(super) struct LogTerms {
    /// The terms, each with the index of the entry that holds its id.
    spans: Vec<(TermSpan, u64)>,
}

impl LogTerms {
    pub(super) fn append(&mut self, entry: &LogEntry) {
        let (span, id_index) = self.extend_to(entry.log_id);
        if span.id.is_none()
            && let EntryPayload::Normal(decision) = &entry.payload
        {
            span.id = term_started(&decision.0);
            *id_index = entry.log_id.index;
        }
    }

    fn extend_to(&mut self, id: LogIndexId) -> &mut (TermSpan, u64) {
        let term = id.leader_id.term;
        if self.spans.last().is_none_or(|(span, _)| span.term != term) {
            self.spans.push((TermSpan { term, first: id.index, last: id.index, id: None }, 0));
        }
        let newest = self.spans.last_mut().expect("the term has a span");
        newest.0.last = id.index;
        newest
    }

    /// Removes the entries at and after the index `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        self.spans.retain(|(span, _)| span.first < from);
        if let Some((span, id_index)) = self.spans.last_mut() {
            span.last = span.last.min(from - 1);
            span.id = span.id.filter(|_| *id_index < from);
        }
    }

    /// Removes the entries before `upto`. After a snapshot from the leader, that may be all.
    pub(super) fn purge(&mut self, upto: LogIndexId) {
        self.spans.retain(|(span, _)| span.last >= upto.index);
        match self.spans.first_mut() {
            Some((span, _)) => span.first = span.first.max(upto.index),
            None => _ = self.extend_to(upto),
        }
    }

    /// The spans. `applied` supplies the id of the first one, whose record may be purged.
    pub(super) fn spans(&self, applied: &History) -> Vec<TermSpan> {
        let mut spans: Vec<TermSpan> = self.spans.iter().map(|(span, _)| *span).collect();
        // While a snapshot is being installed, the history can be ahead of the log.
        let is_within_log = applied.stamp().map(|stamp| stamp.offset) <= spans.last().map(|span| offset_of(span.last));
        if is_within_log && let [oldest @ TermSpan { id: None, .. }, later @ ..] = &mut spans[..] {
            // If the oldest term has no decision left, this lookup can return a later term's id.
            let id = applied.term_id_at(offset_of(oldest.first));
            oldest.id = id.filter(|_| later.iter().all(|span| span.id != id));
        }
        spans
    }
}

/// An outline of one voter's log: its terms, commit index and history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// In the order of the log.
    pub(super) spans: Vec<TermSpan>,
    /// The last index of the log that is known to be committed.
    pub(super) committed: Option<u64>,
    /// The history of the published image, which extends past the log on a node that has fetched
    /// metadata as an observer. `None` in the [excerpt](Self::excerpt) that a heartbeat carries.
    pub(super) history: Option<History>,
}

/// How another voter's log relates to this voter's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// It has all that this voter knows to be committed, and Raft's log matching holds.
    Covers,
    /// It lacks committed entries, but has committed no others in their place.
    Lags,
    /// Both have committed entries that the other lacks, or two leaders have written in one term.
    Forked,
    /// The excerpt is too short to decide.
    Unknown,
}

impl Lineage {
    fn stamp(&self) -> Option<Stamp> {
        self.history.as_ref()?.stamp()
    }

    /// The end of the last term with an id, which the report of a fork shows.
    pub(super) fn position(&self) -> Option<Stamp> {
        let end = |span: &TermSpan| Some(Stamp { term_id: span.id?, offset: offset_of(span.last) });
        self.spans.iter().rev().find_map(end).or(self.stamp())
    }

    /// Whether the log has reached `metadata.version` 7, so that all voters can read a lineage.
    pub(super) fn has_term_ids(&self) -> bool {
        self.position().is_some()
    }

    /// The last two terms with an id: small enough for a heartbeat, and sufficient for a follower
    /// that is up to date, also after a failover.
    pub(super) fn excerpt(mut self) -> Self {
        let second_last = self.spans.iter().enumerate().rev().filter(|(_, span)| span.id.is_some()).nth(1);
        let start = second_last.map_or(0, |(position, _)| position);
        Self { spans: self.spans.split_off(start), committed: self.committed, history: None }
    }

    /// Compares `other` with this lineage, which must not be an excerpt.
    pub(super) fn relation(&self, other: &Lineage) -> Relation {
        let (difference, is_term_reused) = self.first_difference(other);
        let has_entries = other.has_index(self.committed, difference);
        let has_decisions = other.has_stamp(self.stamp());
        if has_entries && has_decisions && !is_term_reused {
            Relation::Covers
        } else if other.history.is_none() {
            Relation::Unknown
        } else if is_term_reused
            || !(has_entries || self.has_index(other.committed, difference))
            || !(has_decisions || self.has_stamp(other.stamp()))
        {
            Relation::Forked
        } else {
            Relation::Lags
        }
    }

    /// The first index at which both logs have an entry and these differ, and whether Raft would
    /// take the logs for equal at that index or a later one.
    fn first_difference(&self, other: &Lineage) -> (Option<u64>, bool) {
        let (mut own, mut others) = (self.spans.iter().peekable(), other.spans.iter().peekable());
        let mut difference = None;
        while let (Some(&a), Some(&b)) = (own.peek(), others.peek()) {
            let first = a.first.max(b.first);
            if first <= a.last.min(b.last) {
                if a.term != b.term || a.id.zip(b.id).is_some_and(|(a, b)| a != b) {
                    difference = difference.or(Some(first));
                }
                if a.term == b.term && difference.is_some() {
                    return (difference, !mutation!(SkipTermIdsOfTail));
                }
            }
            let _ = if a.last <= b.last { own.next() } else { others.next() };
        }
        (difference, false)
    }

    /// Whether this log has another's entry at `index`. For a purged entry, the stamp decides.
    fn has_index(&self, index: Option<u64>, difference: Option<u64>) -> bool {
        // An excerpt proves nothing about the indexes before its first span.
        let is_described = self.history.is_some() || self.spans.first().map(|span| span.first) <= index.or(Some(0));
        is_described
            && index <= self.spans.last().map(|span| span.last)
            && difference.is_none_or(|difference| index < Some(difference))
    }

    /// Whether this log or its history has the decision, or a later recovery accepted its loss.
    fn has_stamp(&self, stamp: Option<Stamp>) -> bool {
        stamp.is_none_or(|stamp| {
            self.spans_include(stamp) || self.history.as_ref().is_some_and(|history| continues(history, stamp))
        })
    }

    pub(super) fn spans_include(&self, stamp: Stamp) -> bool {
        self.spans.iter().any(|span| span.id == Some(stamp.term_id) && stamp.offset <= offset_of(span.last))
    }
}

/// Whether a node whose last decision is `stamp` may move on to an image with this history.
pub(super) fn continues(history: &History, stamp: Stamp) -> bool {
    matches!(history.ancestry(stamp), Ancestry::Contained | Ancestry::Superseded)
}

fn decode_index(reader: &mut Reader) -> Result<u64, DecodeError> {
    let value = reader.u64("index")?;
    if value < i64::MAX as u64 { Ok(value) } else { Err(DecodeError::Invalid { what: "log index", value }) }
}

impl Encode for Stamp {
    fn encode(&self, out: &mut BytesMut) {
        (self.term_id.0, self.offset.0.cast_unsigned()).encode(out);
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let term_id = TermId(reader.u64("term id")?);
        Ok(Self { term_id, offset: MetadataOffset(decode_index(reader)?.cast_signed()) })
    }
}

impl Encode for TermSpan {
    fn encode(&self, out: &mut BytesMut) {
        self.term.encode(out);
        self.first.encode(out);
        self.last.encode(out);
        self.id.map(|id| id.0).encode(out);
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            term: reader.u64("term")?,
            first: decode_index(reader)?,
            last: decode_index(reader)?,
            id: Option::decode(reader)?.map(TermId),
        })
    }
}

impl Encode for Lineage {
    fn encode(&self, out: &mut BytesMut) {
        self.spans.encode(out);
        self.committed.encode(out);
        let history = self.history.as_ref().map(|history| {
            let mut bytes = Encoder::new();
            history.encode(&mut bytes);
            Bytes::from(bytes.into_inner())
        });
        history.encode(out);
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let history = |bytes: Bytes| {
            let invalid = DecodeError::Invalid { what: "history", value: bytes.len() as u64 };
            History::decode(&mut Decoder::new(&bytes)).map_err(|_| invalid)
        };
        Ok(Self {
            spans: Vec::decode(reader)?,
            committed: Option::decode(reader)?,
            history: Option::decode(reader)?.map(history).transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::*;
    use super::*;
    use crate::quorum::types::{CommittedLeader, Decision};
    use crate::record::{MetadataRecord, encode_records};

    /// Each word is an entry: its term, then a letter for the term id unless it is blank. `|`
    /// follows the committed entries and `/` the purged ones, as a restarted voter finds them.
    fn log(text: &str) -> (LogTerms, Lineage) {
        let mut terms = LogTerms::default();
        let (mut history, mut applied) = (History::default(), History::default());
        let (mut last, mut committed) = (None::<LogIndexId>, None);
        for word in text.split(' ') {
            if word == "|" {
                (applied, committed) = (history.clone(), last.map(|id| id.index));
                continue;
            } else if word == "/" {
                terms = LogTerms::default();
                terms.purge(last.unwrap());
                continue;
            }
            let index = last.map_or(0, |id| id.index + 1);
            let log_id = LogIndexId { leader_id: CommittedLeader::new(word[..1].parse().unwrap()), index };
            let payload = word.as_bytes().get(1).copied().map_or(EntryPayload::Blank, |letter| {
                let id = TermId(letter.into());
                if history.stamp().is_some_and(|stamp| stamp.term_id == id) {
                    history.advance(offset_of(index));
                    return EntryPayload::Normal(Decision(encode_records(&[])));
                }
                history.begin_term(id, offset_of(index));
                EntryPayload::Normal(Decision(encode_records(&[MetadataRecord::TermStarted(id)])))
            });
            terms.append(&LogEntry { log_id, payload });
            last = Some(log_id);
        }
        let lineage = Lineage { spans: terms.spans(&applied), committed, history: Some(applied) };
        assert_eq!(Lineage::from_bytes(lineage.to_bytes()).as_ref(), Ok(&lineage));
        (terms, lineage)
    }

    #[test]
    fn logs_are_forked_only_where_a_rollback_shows() {
        for (own, other, expected) in [
            ("|", "1 1a |", Covers),
            ("1 1a 1a |", "1 | 1a 1a 2", Covers),
            ("1 1a | 1a 2 2b", "1 1a 3 3c |", Covers),
            ("1 1a | 2 2b", "1 1a 2 / 3 3c |", Covers),
            ("1 1a |", "1 1a 2 2b 3 3c 4 4d / |", Covers),
            ("1 1a 1a |", "1 1a |", Lags),
            ("1 1a 3 3c / |", "1 1a | 2 2b 2b", Lags),
            ("1 1a 1a |", "1 1a 2 |", Forked),
            ("1 1a 2 |", "1 1a 1a 3 3c |", Forked),
            ("1 1a 2 2b |", "1 1a 2 2c 2c 2c / |", Forked),
            ("1 1a | 2 2b", "1 1a | 2 2c 2c", Forked),
            ("1 1a | 2 2b 2b", "1 1a 2 2c 2c / 2c |", Forked),
            ("1 1a | 1a 3", "1 1a 2 3 3c |", Forked),
        ] {
            let (a, b) = (log(own).1, log(other).1);
            assert_eq!(a.relation(&b), expected, "{own} and {other}");
            assert_eq!(b.relation(&a) == Forked, expected == Forked, "{other} and {own}");
            assert!([expected, Unknown].contains(&a.relation(&b.excerpt())), "{own} and an excerpt of {other}");
        }
    }

    #[test]
    fn an_excerpt_suffices_after_a_failover() {
        let excerpt = log("1 1a 2 2b | 3 4 4c").1.excerpt();
        assert_eq!(log("1 1a 2 2b |").1.relation(&excerpt), Covers);
        assert_eq!(log("1 1a |").1.relation(&excerpt), Unknown);
    }

    #[test]
    fn a_truncation_removes_a_term_id_with_its_entry() {
        for (from, left) in [(4, "| 1 1a 2 2b"), (3, "| 1 1a 2"), (2, "| 1 1a"), (0, "|")] {
            let mut terms = log("| 1 1a 2 2b 2b").0;
            terms.truncate(from);
            assert_eq!(terms.spans(&History::default()), log(left).1.spans);
        }
    }
}
