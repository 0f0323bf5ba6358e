//! Decides which of the groups with local members have *moved* here: they are empty on the mirror's
//! source, and continue from their copied offsets. The others are *conflicts*.
//!
//! A consumer without an offset waits for the source's. But a group can begin here at an offset
//! that an operator has set, or before the source has one. After its first commit it looks like one
//! that has moved, although it may have skipped or repeated records.
//!
//! Invariant: **a group has moved only if its offsets were once stored without a conflict.** This
//! is known only in memory, so a new coordinator assumes it for the groups of its first complete
//! read, if an earlier coordinator has copied the topic and the offsets.

use super::snapshot::Snapshot;
use super::store::Outcome;
use crate::coordinator::MirrorRun;
use rookery_coordinator::group::GroupId;
use rookery_coordinator::group::mirrored::Conflict;
use rookery_raft::ids::TopicId;
use std::collections::{BTreeMap, BTreeSet};

pub const NEVER_COPIED: &str = "it began on this cluster without them, and may have skipped records or read them \
                                again. Stop it and delete the local offsets, or accept that and delete its offsets on \
                                the source";

pub struct MovedGroups {
    /// The topics for which each group has had the source's offsets.
    copied: BTreeMap<GroupId, BTreeSet<TopicId>>,
    /// The topics for which the assumption still applies.
    inherited: BTreeSet<TopicId>,
}

impl MovedGroups {
    pub fn new(run: &MirrorRun) -> Self {
        let has_offsets = run.mirror().is_some_and(|mirror| mirror.groups_read_ms.is_some());
        let topics = run.topics(|state| has_offsets && state.is_mirrored());
        let inherited = topics.iter().filter(|topic| topic.mirrored.caught_up_ms.is_some()).map(|topic| topic.id);
        Self { copied: BTreeMap::new(), inherited: inherited.collect() }
    }

    /// Takes the groups that have moved out of the conflicts, and returns them.
    pub fn extract(&mut self, snapshot: &Snapshot, outcome: &mut Outcome) -> BTreeSet<GroupId> {
        if outcome.failure.is_none() {
            self.record_stored_topics(snapshot, outcome);
        }
        let mut moved = BTreeSet::new();
        outcome.conflicts.retain_mut(|(id, topic, conflict)| {
            if *conflict != Conflict::Members {
                return true;
            }
            if !self.inherited.contains(topic) && !self.copied.get(id).is_some_and(|topics| topics.contains(topic)) {
                *conflict = Conflict::Refused(NEVER_COPIED.to_owned());
                return true;
            }
            let has_left = snapshot.groups.groups.get(&**id).is_some_and(|group| group.is_empty);
            moved.extend(has_left.then(|| id.clone()));
            !has_left
        });
        moved
    }

    /// Updates `copied` and `inherited` after a snapshot (one read of the source) was stored.
    fn record_stored_topics(&mut self, snapshot: &Snapshot, outcome: &Outcome) {
        let refused: BTreeMap<_, _> = outcome.conflicts.iter().map(|(id, topic, why)| ((id, *topic), why)).collect();
        for group in snapshot.copies() {
            let mut topics = self.copied.remove(&group.id).unwrap_or_default();
            for topic in group.offsets.keys().map(|key| key.topic_id) {
                match refused.get(&(&group.id, topic)) {
                    Some(Conflict::Refused(_)) => _ = topics.remove(&topic),
                    // Neither counts as a copy. A *held* offset is only a stand-in at the log
                    // start.
                    conflict if (conflict.is_some() || snapshot.is_held()) && !self.inherited.contains(&topic) => {}
                    _ => _ = topics.insert(topic),
                }
            }
            let is_deleted = group.is_complete && snapshot.groups.groups[&*group.id].topics().is_empty();
            if !is_deleted && !topics.is_empty() {
                self.copied.insert(group.id, topics);
            }
        }
        if snapshot.groups.gap().is_none() {
            snapshot.topics.values().for_each(|topic| _ = self.inherited.remove(&topic.id));
        }
    }
}
