//! How far one partition has been returned, and how its offsets translate.
//!
//! A *return* produces records back to a mirror's source, where they get other offsets. It starts
//! at the *switch*: the promotion or failover that made the topic writable here.
//!
//! A checkpoint is a list of *anchors*. An anchor pairs a local offset with a source offset at or
//! above which all returned records from that local offset on lie, and none of the earlier ones.
//! The first anchor is the switch, and the last one is the copied position. Those between only
//! shorten a `search`: they enclose the groups' offsets, and otherwise thin out with their age.
//!
//! The stored format is the metadata string of a committed offset on the source: the identity of
//! the switch, then ` LOCAL:SOURCE` for each anchor, as hexadecimal distances from the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Below Kafka's default `offset.metadata.max.bytes`.
const ENCODED_BYTES_MAX: usize = 4000;
/// Anchors may be this many offsets apart, or their distance from the position over the divisor.
const SPACING_MIN: i64 = 1000;
const SPACING_DIVISOR: i64 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    identity: String,
    /// Never empty. Both offsets are non-negative and never decrease.
    anchors: BTreeMap<i64, i64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The source offset.
    Known(i64),
    Between(Span),
}

/// Where to search for the translation of a group's offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    /// The local offsets from the group's to the next anchor.
    pub unread: Range<i64>,
    /// The source offsets from the previous anchor to the next.
    pub source: Range<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Translation {
    pub offset: i64,
    /// Otherwise the group may read records again.
    pub is_exact: bool,
}

impl Checkpoint {
    /// A checkpoint at the switch. After a failover, the source's log may end below the switch
    /// offset.
    pub fn new(identity: String, switch_offset: i64, source_end: i64) -> Self {
        Self { identity, anchors: BTreeMap::from([(switch_offset, switch_offset.min(source_end).max(0))]) }
    }

    /// Parses the stored format. `None` if `text` belongs to another switch.
    pub fn decode(identity: &str, text: &str) -> Result<Option<Self>, String> {
        let Some(steps) = text.strip_prefix(identity).and_then(|rest| rest.strip_prefix(' ')) else { return Ok(None) };
        let add = |base: i64, digits: &str| base.checked_add_unsigned(u64::from_str_radix(digits, 16).ok()?);
        let mut anchor = (0, 0);
        let anchors = steps.split(' ').map(|step| {
            let (local, source) = step.split_once(':')?;
            anchor = (add(anchor.0, local)?, add(anchor.1, source)?);
            Some(anchor)
        });
        let anchors: Option<BTreeMap<i64, i64>> = anchors.collect();
        let anchors = anchors.ok_or("the progress that is stored on the source is malformed")?;
        Ok(Some(Self { identity: identity.to_owned(), anchors }))
    }

    pub fn encode(&self) -> String {
        let mut text = self.identity.clone();
        let mut previous = (0, 0);
        for (&local, &source) in &self.anchors {
            text += &format!(" {:x}:{:x}", local - previous.0, source - previous.1);
            previous = (local, source);
        }
        text
    }

    /// The local offset below which everything is returned.
    pub fn position(&self) -> i64 {
        self.anchors.last_key_value().map_or(0, |(local, _)| *local)
    }

    /// The source offset after the last returned record.
    pub fn source_position(&self) -> i64 {
        self.anchors.last_key_value().map_or(0, |(_, source)| *source)
    }

    /// Moves the position to `to`. The source has acknowledged the records in between up to
    /// `source_end`. None of them lies below a group offset that is passed on the way.
    pub fn advance(&mut self, to: i64, source_end: i64, group_offsets: &BTreeSet<i64>) {
        let from = self.position();
        let source_start = self.source_position();
        if to <= from {
            return;
        }
        self.anchors.extend(group_offsets.range(from..to).map(|offset| (*offset, source_start)));
        self.anchors.insert(to, source_end.max(source_start));
    }

    /// Thins the anchors out, and drops further ones until the checkpoint can be stored. While the
    /// groups' offsets are unknown, it does only the latter.
    pub fn prune(&mut self, group_offsets: Option<&BTreeSet<i64>>) {
        let offsets: Vec<i64> = self.anchors.keys().copied().collect();
        let mut previous = offsets[0];
        for pair in offsets.windows(2).skip(1) {
            let spacing = ((self.position() - pair[1]) / SPACING_DIVISOR).max(SPACING_MIN);
            let is_unused = group_offsets.is_some_and(|groups| groups.range(previous + 1..pair[1]).next().is_none());
            if is_unused && pair[1] - previous <= spacing {
                self.anchors.remove(&pair[0]);
            } else {
                previous = pair[0];
            }
        }
        while self.encode().len() > ENCODED_BYTES_MAX {
            let offsets: Vec<i64> = self.anchors.keys().copied().collect();
            let Some(closest) = offsets.windows(3).min_by_key(|three| three[2] - three[0]) else { break };
            self.anchors.remove(&closest[1]);
        }
    }

    /// Translates a local offset, or returns the span between two anchors that must be searched.
    pub fn look_up(&self, offset: i64) -> Lookup {
        match (self.anchors.range(..=offset).next_back(), self.anchors.range(offset..).next()) {
            (Some((_, &start)), Some((&next, &end))) if start < end => {
                Lookup::Between(Span { unread: offset..next, source: start..end })
            }
            (Some((_, &source)), _) => Lookup::Known(source),
            // Below the switch, both logs have the same offsets, as far as the source's reaches.
            (None, _) => Lookup::Known(self.anchors.values().copied().fold(offset, i64::min)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translations_survive_a_restart_and_never_skip() {
        let groups = BTreeSet::from([110, 111]);
        let mut checkpoint = Checkpoint::new("id".into(), 100, 100);
        checkpoint.advance(105, 104, &groups);
        checkpoint.advance(110, 108, &groups);
        checkpoint.advance(120, 117, &groups);
        checkpoint.prune(Some(&groups));
        assert_eq!(checkpoint.encode(), "id 64:64 a:8 1:0 9:9");
        let restored = Checkpoint::decode("id", &checkpoint.encode()).unwrap().unwrap();
        for (local, offset) in [(40, 40), (100, 100), (110, 108), (111, 108), (120, 117)] {
            assert_eq!(restored.look_up(local), Lookup::Known(offset));
        }
        assert_eq!(restored.look_up(107), Lookup::Between(Span { unread: 107..110, source: 100..108 }));
    }

    #[test]
    fn offsets_beyond_a_shorter_source_move_to_its_end() {
        let checkpoint = Checkpoint::new("id".into(), 100, 90);
        assert_eq!([80, 95, 100].map(|offset| checkpoint.look_up(offset)), [80, 90, 90].map(Lookup::Known));
    }

    #[test]
    fn another_switch_is_ignored_and_malformed_progress_is_an_error() {
        assert_eq!(Checkpoint::decode("id", "id2 1:1"), Ok(None));
        for text in ["id ", "id 1", "id -1:0", "id 7fffffffffffffff:0 1:0"] {
            assert!(Checkpoint::decode("id", text).is_err(), "{text}");
        }
    }

    #[test]
    fn too_many_group_offsets_cost_anchors_but_not_the_position() {
        let groups: BTreeSet<i64> = (1..=600).map(|group| group * 1000).collect();
        let mut checkpoint = Checkpoint::new("id".into(), 0, 0);
        for &offset in &groups {
            checkpoint.advance(offset, offset, &groups);
        }
        checkpoint.prune(Some(&groups));
        assert!(checkpoint.encode().len() <= ENCODED_BYTES_MAX);
        assert_eq!(checkpoint.position(), 600_000);
        assert!(groups.iter().all(|&offset| searched(&checkpoint, offset) <= 2000));
    }

    /// The most offsets that a search reads, if both logs have the same offsets.
    fn searched(checkpoint: &Checkpoint, offset: i64) -> i64 {
        let source = match checkpoint.look_up(offset) {
            Lookup::Known(source) => source..source,
            Lookup::Between(span) => span.source,
        };
        assert!((source.start..=source.end).contains(&offset));
        source.end - source.start
    }

    #[test]
    fn after_a_month_the_checkpoint_is_small_and_searches_are_short() {
        const STEP: i64 = 3_000_000;
        let idle = 100 * STEP + 17;
        let mut checkpoint = Checkpoint::new("id".into(), 0, 0);
        // A step is five minutes of 10,000 records a second.
        for step in 1..=30 * 288 {
            let groups = BTreeSet::from([idle.min((step - 1) * STEP - 1), (step - 2) * STEP - 5]);
            checkpoint.advance(step * STEP, step * STEP, &groups);
            checkpoint.prune((step % 100 != 0).then_some(&groups));
            checkpoint = Checkpoint::decode("id", &checkpoint.encode()).unwrap().unwrap();
        }
        assert!(checkpoint.encode().len() < 1200, "{}", checkpoint.encode());
        assert_eq!(searched(&checkpoint, idle), STEP);
        for rewind in (1..checkpoint.position()).step_by(STEP as usize) {
            assert!(searched(&checkpoint, checkpoint.position() - rewind) <= STEP.max(rewind / 4), "{rewind}");
        }
    }
}
