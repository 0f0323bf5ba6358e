//! Tracks whether the source's group offsets have replaced the local ones after an `attach`, which
//! makes a promoted or failed-over topic follow its source again.
//!
//! Until then, a group may be past records that only a failover drill has read, and only the source
//! has its real offsets. The state is in memory, so a new coordinator assumes the worst until its
//! first complete store.

use crate::coordinator::notice;
use rookery_api::MirrorFinding;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;

/// The message of the finding, which the preview of a failover lists as a loss.
pub const OFFSETS_BEFORE_ATTACH: &str = "the offsets may still be those from before an `attach`, so after a failover a \
                                         group skips the source's records that it has read in a drill, unless you \
                                         reset it";

/// By topic: how often it had been mirrored when its offsets were last stored.
#[derive(Default)]
pub struct ReplacedOffsets(BTreeMap<TopicId, usize>);

impl ReplacedOffsets {
    /// Records that the offsets of the `stored` topics were replaced. A store that only moves
    /// offsets to the log start counts too (invariant 7 in `mod.rs`).
    pub fn record(&mut self, image: &MetadataImage, stored: impl Iterator<Item = TopicId>) {
        self.0.retain(|id, _| image.mirrors().topic(*id).is_some());
        self.0.extend(stored.filter_map(|id| Some((id, times_mirrored_if_attached(image, id)?))));
    }

    pub fn finding(&self, image: &MetadataImage, mirror: &str) -> Option<MirrorFinding> {
        let is_pending =
            |id| times_mirrored_if_attached(image, id).is_some_and(|times| self.0.get(&id) != Some(&times));
        let mut topics = image.mirrors().topics_of(mirror);
        let has_pending = topics.any(|(id, topic)| topic.state.is_mirrored() && is_pending(id));
        has_pending.then(|| notice("group", "*", OFFSETS_BEFORE_ATTACH))
    }
}

fn times_mirrored_if_attached(image: &MetadataImage, topic_id: TopicId) -> Option<usize> {
    let history = image.mirrors().history(TopicIdPartition { topic_id, partition: 0 })?;
    Some(history.mirrored_epochs.len()).filter(|times| *times > 1)
}
