//! Makes a consumer that has moved here from a mirror's source cluster wait until its offsets are
//! copied. Otherwise it would skip or repeat records: by `auto.offset.reset`, or from a
//! *provisional* offset, which predates the mirroring or is a placeholder at the log start.
//!
//! A wait belongs to one group and one mirrored partition, and exists only in memory. The topic's
//! *switch*, which makes it writable here, ends all its waits.
//!
//! | from | to | by |
//! |---|---|---|
//! | (none) | `Begun` | an OffsetFetch or a share-partition's load of a selected group that finds no offset, or a provisional one |
//! | `Begun` | `Reported` | the response to a mirror's request, which makes it read that group |
//! | `Begun`, `Reported` | `Over` | a copied offset, unless the log start stands in for it |
//! | `Reported` | `Over` | a complete read of the group without an offset for the partition |
//! | any | (none) | the switch, a local commit, or [`RETAINED`] without a subscriber |

use super::{CopiedGroup, MirrorScope, Origin, Selection, is_mirrored};
use crate::group::types::GroupId;
use crate::group::{FetchedOffsets, GroupShard, OffsetFetchRequest};
use crate::{Now, ShardOutput};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a wait is kept without a subscriber: far longer than a client's pause between two
/// attempts.
const RETAINED: Duration = Duration::from_secs(30);
/// The memory for one shard's waits. Beyond it, a fetch still waits, but the wait is not tracked
/// until others have ended.
const BYTES_MAX: usize = 4 << 20;
const WAIT_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(super) struct OffsetWaits(BTreeMap<GroupId, BTreeMap<TopicIdPartition, OffsetWait>>);

#[derive(Debug, Clone, Copy)]
struct OffsetWait {
    stage: WaitStage,
    /// The time of the last fetch during the wait, or of the wait's end.
    at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitStage {
    Begun,
    Reported,
    Over,
}

impl OffsetWaits {
    /// Whether the group waits for this partition's offset. If so, no member has been given an
    /// offset for it, or a response that it has none.
    pub fn is_waiting(&self, id: &str, key: TopicIdPartition) -> bool {
        self.0.get(id).and_then(|waits| waits.get(&key)).is_some_and(|wait| wait.stage != WaitStage::Over)
    }

    pub fn has_ended(&self, id: &str, key: TopicIdPartition) -> bool {
        self.0.get(id).and_then(|waits| waits.get(&key)).is_some_and(|wait| wait.stage == WaitStage::Over)
    }

    /// Makes the next fetch wait again, because the source has a newer offset.
    pub fn forget_ended(&mut self, id: &str, key: TopicIdPartition) {
        if self.has_ended(id, key)
            && let Some(waits) = self.0.get_mut(id)
        {
            waits.remove(&key);
        }
    }

    pub fn end(&mut self, now: Now, id: &str, key: TopicIdPartition) {
        let wait = self.0.get_mut(id).and_then(|waits| waits.get_mut(&key));
        if let Some(wait) = wait.filter(|wait| wait.stage != WaitStage::Over) {
            *wait = OffsetWait { stage: WaitStage::Over, at: now.monotonic };
        }
    }

    /// Ends the reported waits for which the source has no offset. Evidence: the mirror began this
    /// read after the response that reported the wait, and the group's coordinator on the source
    /// has returned all of its offsets.
    pub fn end_without_offset(&mut self, now: Now, scope: &MirrorScope, group: &CopiedGroup) {
        for (key, wait) in self.0.get_mut(&group.id).filter(|_| group.is_complete).into_iter().flatten() {
            let is_absent = scope.topics.contains_key(&key.topic_id) && !group.offsets.contains_key(key);
            if is_absent && wait.stage == WaitStage::Reported {
                *wait = OffsetWait { stage: WaitStage::Over, at: now.monotonic };
            }
        }
    }

    /// Returns the groups that the mirror must read again.
    pub fn report(&mut self, scope: &MirrorScope) -> Vec<GroupId> {
        let mut waiting = Vec::new();
        for (id, waits) in &mut self.0 {
            for (key, wait) in waits {
                if wait.stage != WaitStage::Over && scope.topics.contains_key(&key.topic_id) {
                    wait.stage = WaitStage::Reported;
                    waiting.push(id.clone());
                }
            }
        }
        waiting.dedup();
        waiting
    }

    pub fn retain_topics(&mut self, is_kept: impl Fn(TopicId) -> bool) {
        self.retain(|_, key, _| is_kept(key.topic_id));
    }

    fn retain(&mut self, is_kept: impl Fn(&GroupId, TopicIdPartition, OffsetWait) -> bool) {
        self.0.retain(|id, waits| {
            waits.retain(|key, wait| is_kept(id, *key, *wait));
            !waits.is_empty()
        });
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(id, waits)| id.len() + WAIT_BYTES * waits.len()).sum()
    }

    fn begin(&mut self, now: Now, id: &GroupId, keys: Vec<TopicIdPartition>) {
        for key in keys {
            let waits = self.0.entry(id.clone()).or_default();
            let wait = waits.entry(key).or_insert(OffsetWait { stage: WaitStage::Begun, at: now.monotonic });
            wait.at = now.monotonic;
        }
    }
}

fn selects(image: &MetadataImage, mirror: &str, id: &str) -> bool {
    let selection = image.mirrors().get(mirror).and_then(|mirror| Selection::of_groups(&mirror.spec).ok());
    selection.is_some_and(|selection| selection.group(id))
}

impl GroupShard {
    /// [`Self::read_offsets`] without the named partitions for which the group must wait. Only a
    /// client that requires stable offsets expects a partition to be unstable (KIP-447). For any
    /// other, the whole fetch fails with that error.
    pub(in crate::group) fn read_for_client(
        &mut self,
        now: Now,
        fetch: OffsetFetchRequest,
        out: &mut ShardOutput<Self>,
    ) -> Result<FetchedOffsets, ErrorCode> {
        let id = fetch.group_id.clone();
        let names_partitions = fetch.topics.is_some();
        let requires_stable = fetch.require_stable;
        let mut offsets = self.read_offsets(fetch, out);
        let waits = names_partitions && self.withhold_uncopied(now, &id, &mut offsets);
        if waits && !requires_stable { Err(ErrorCode::UnstableOffsetCommit) } else { Ok(offsets) }
    }

    /// Marks the partitions that must wait as unstable, and returns whether there are any.
    fn withhold_uncopied(&mut self, now: Now, id: &GroupId, offsets: &mut FetchedOffsets) -> bool {
        let image = self.image.clone();
        let mut is_selected = BTreeMap::new();
        let mut waiting = Vec::new();
        for topic in offsets.topics.iter_mut().filter(|topic| is_mirrored(&image, topic.topic_id)) {
            let topic_id = topic.topic_id;
            let Some(name) = image.mirrors().topic(topic_id).map(|mirrored| &mirrored.mirror) else { continue };
            for fetched in &mut topic.partitions {
                let key = TopicIdPartition { topic_id, partition: fetched.partition };
                let latest = self.offsets.get(id, &topic.name, key.partition, true);
                let committed = self.offsets.get(id, &topic.name, key.partition, false);
                let is_provisional =
                    [latest, committed].into_iter().flatten().any(|it| Origin::of(it).is_provisional());
                let is_known = match self.mirrors.waits.0.get(id).and_then(|waits| waits.get(&key)) {
                    _ if latest.is_some_and(|latest| Origin::of(latest) == Origin::Local) => true,
                    // The write that has ended the wait may be uncommitted.
                    Some(wait) => wait.stage == WaitStage::Over && fetched.offset == latest.map_or(-1, |it| it.offset),
                    None => (fetched.offset >= 0 && !is_provisional) || image.partition(key).is_none(),
                };
                if is_known || offsets.unstable.contains(&(topic.name.clone(), key.partition)) {
                    continue;
                }
                if *is_selected.entry(name).or_insert_with(|| selects(&image, name, id)) {
                    fetched.offset = -1;
                    offsets.unstable.insert((topic.name.clone(), key.partition));
                    waiting.push(key);
                } else {
                    self.mirrors.waits.end(now, id, key);
                }
            }
        }
        if waiting.is_empty() {
            return false;
        }
        self.begin_waits(now, id, waiting);
        true
    }

    /// Whether the load of a share-partition must be repeated, because its start may be copied.
    pub(in crate::group) fn awaits_start_offset(&mut self, now: Now, id: &GroupId, key: TopicIdPartition) -> bool {
        let image = self.image.clone();
        let Some(topic) = image.mirrors().topic(key.topic_id).filter(|it| it.state.is_mirrored()) else { return false };
        let origin = self.origin(id, key);
        let is_known = match self.mirrors.waits.0.get(id).and_then(|waits| waits.get(&key)) {
            _ if origin == Some(Origin::Local) => true,
            Some(wait) => wait.stage == WaitStage::Over,
            None => origin.is_some_and(|origin| !origin.is_provisional()) || image.partition(key).is_none(),
        };
        if is_known || !selects(&image, &topic.mirror, id) {
            self.mirrors.waits.end(now, id, key);
            return false;
        }
        self.begin_waits(now, id, vec![key]);
        true
    }

    /// The origin of the latest offset or start offset, for a group of any type.
    fn origin(&self, id: &GroupId, key: TopicIdPartition) -> Option<Origin> {
        let topic = self.image.topics.by_id(key.topic_id)?;
        let committed = self.offsets.get(id, &topic.name, key.partition, true).map(Origin::of);
        committed.or_else(|| Some(self.stored_start_offset(id, key)?.0))
    }

    fn begin_waits(&mut self, now: Now, id: &GroupId, waiting: Vec<TopicIdPartition>) {
        if self.mirrors.waits.bytes() >= BYTES_MAX {
            self.expire_waits(now);
            self.mirrors.waits.retain(|_, _, wait| wait.stage != WaitStage::Over);
        }
        if self.mirrors.waits.bytes() < BYTES_MAX {
            self.mirrors.waits.begin(now, id, waiting);
        }
    }

    /// Extends a group's wait for a topic to the partitions whose offsets no member has fetched
    /// yet.
    pub(super) fn extend_waits(&mut self, now: Now, group: &CopiedGroup) {
        let Some(waits) = self.mirrors.waits.0.get(&group.id) else { return };
        let mut topics =
            Vec::from_iter(waits.iter().filter(|(_, it)| it.stage != WaitStage::Over).map(|it| it.0.topic_id));
        topics.dedup();
        let lacks_offset = |key: &TopicIdPartition| self.origin(&group.id, *key).is_none_or(Origin::is_provisional);
        let unfetched = group.offsets.keys().filter(|key| !waits.contains_key(key));
        let keys = unfetched.filter(|key| topics.binary_search(&key.topic_id).is_ok() && lacks_offset(key));
        let keys = keys.copied().collect();
        self.mirrors.waits.begin(now, &group.id, keys);
    }

    pub(super) fn expire_waits(&mut self, now: Now) {
        let mut waits = std::mem::take(&mut self.mirrors.waits);
        waits.retain(|id, key, wait| {
            self.image.topics.by_id(key.topic_id).is_some_and(|topic| {
                self.origin(id, key) != Some(Origin::Local)
                    && (now.monotonic.saturating_sub(wait.at) < RETAINED || self.has_subscribers(id, &topic.name))
            })
        });
        self.mirrors.waits = waits;
    }
}
