//! The offsets and share-group state in a restore point, a backup in the tiered storage bucket.
//! Restore points store a [`SavedPage`] as MessagePack arrays, so a change of its fields needs a
//! new version of their format.

use crate::group::GroupId;
use crate::group::share::{EncodedRanges, StateEnd, StateRange};
use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition, TopicName};
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Where a page starts. The default is the start of a `__consumer_offsets` partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cursor {
    Offsets { group: GroupId, topic: TopicName, partition: i32 },
    Queues { group: GroupId, position: QueuePosition },
}

impl Default for Cursor {
    fn default() -> Self {
        Self::Offsets { group: Arc::default(), topic: Arc::default(), partition: i32::MIN }
    }
}

/// A position in the state of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePosition {
    pub partition: TopicIdPartition,
    pub offset: i64,
}

impl QueuePosition {
    pub const FIRST: Self = Self { partition: TopicIdPartition { topic_id: TopicId::NONE, partition: 0 }, offset: 0 };
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Captured {
    pub page: SavedPage,
    /// `None` after the last page.
    pub next: Option<Cursor>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPage {
    pub offsets: Vec<SavedOffsets>,
    pub queues: Vec<SavedQueue>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedOffsets {
    pub group: GroupId,
    pub topic_id: TopicId,
    pub partitions: Vec<SavedOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedOffset {
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
    /// The commit's own retention.
    pub retention_ms: Option<i64>,
    /// -1 unless a mirror may replace the offset.
    pub origin: i64,
}

/// One topic of a share group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedQueue {
    pub group: GroupId,
    pub topic_id: TopicId,
    /// The topic's size when the group first used it.
    pub partition_count: i32,
    pub spans: Vec<SavedSpan>,
}

/// The state of a share-partition in `start..end.offset`. The first span starts at 0, and the
/// next one at its end. Spans may differ in age, which at worst repeats a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSpan {
    pub partition: i32,
    pub start: i64,
    pub end: StateEnd,
    /// Those outside the span do not count.
    pub unfinished: EncodedRanges,
    /// As in [`SavedOffset`].
    pub origin: i64,
}

impl SavedSpan {
    pub(crate) fn ranges(&self) -> impl Iterator<Item = StateRange> {
        let clipped = self.unfinished.ranges().map(|range| StateRange {
            first: range.first.max(self.start),
            last: range.last.min(self.end.offset.saturating_sub(1)),
            ..range
        });
        clipped.filter(|range| range.first <= range.last)
    }
}

impl SavedPage {
    pub fn offset_count(&self) -> usize {
        self.offsets.iter().map(|saved| saved.partitions.len()).sum()
    }

    /// The number of share-partitions that start in this page.
    pub fn queue_partition_count(&self) -> usize {
        self.queues.iter().flat_map(|saved| &saved.spans).filter(|span| span.start == 0).count()
    }

    /// Lowers every position to the end of the tiered log in the point's `image`, and drops the
    /// leader epochs that the restored logs will lack.
    pub fn clamp(&mut self, image: &MetadataImage) {
        if mutation!(RestoreOffsetsAboveTheEnd) {
            return;
        }
        for SavedOffsets { topic_id, partitions, .. } in &mut self.offsets {
            for saved in partitions {
                let id = TopicIdPartition { topic_id: *topic_id, partition: saved.partition };
                let end = StateEnd { offset: saved.offset, epoch: Some(LeaderEpoch(saved.leader_epoch)) };
                let end = clamped(image, id, end);
                saved.offset = end.offset;
                saved.leader_epoch = end.epoch.unwrap_or(LeaderEpoch::NONE).0;
            }
        }
        for SavedQueue { topic_id, spans, .. } in &mut self.queues {
            for span in spans {
                let id = TopicIdPartition { topic_id: *topic_id, partition: span.partition };
                span.end = clamped(image, id, span.end);
            }
        }
    }
}

/// `end` if the tiered log contains it. Otherwise at most that log's end, without an epoch.
fn clamped(image: &MetadataImage, id: TopicIdPartition, end: StateEnd) -> StateEnd {
    match image.remote_pointer(id) {
        Some(pointer) if end.offset <= pointer.end && end.epoch <= Some(pointer.last_epoch) => end,
        pointer => {
            let limit = pointer.map_or(0, |pointer| pointer.end.max(pointer.log_start));
            StateEnd { offset: end.offset.min(limit), epoch: None }
        }
    }
}
