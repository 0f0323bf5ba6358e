//! Captures the delivery state of share groups (*queues*) for a *restore point*, a backup in the
//! tiered storage bucket, and imports it again. [`crate::group::saved`] has the invariants.
//!
//! A *share-partition* is one group's state for one partition: an end offset, and the ranges of
//! records below it that are still unfinished. The coordinator stores it as a *head* record with
//! the end offset, and *range pages* with the ranges.
//!
//! A capture is divided into [`SavedPage`]s of about [`PAGE_BYTES`], which are unrelated to range
//! pages. A large share-partition continues across them, as *spans* of consecutive offsets.

use super::{DeliveryState, StoredPartition};
use crate::group::mirrored::Origin;
use crate::group::modern::{GroupContext, whole_topic};
use crate::group::saved::{Cursor, PAGE_BYTES, QueuePosition, SavedPage, SavedQueue, SavedSpan};
use crate::group::share::StateEnd;
use crate::group::share::state::ranges;
use crate::group::share::state::records::{self, Head, TrackedTopic};
use crate::group::{GroupId, GroupShard};
use crate::{Now, ShardOutput};
use rookery_raft::ids::TopicIdPartition;

impl GroupShard {
    /// Fills `page` with share-group state, beginning at position `from` of `first_group`. Returns
    /// where the next page starts, or `None` after the last group.
    pub(in crate::group) fn capture_queues(
        &self,
        first_group: &str,
        from: QueuePosition,
        page: &mut SavedPage,
    ) -> Option<Cursor> {
        let mut page_bytes = 0;
        self.share_groups().filter(|group| *group.id >= *first_group).find_map(|group| {
            let from = if *group.id == *first_group { from } else { QueuePosition::FIRST };
            let position = group.state.capture(&group.id, from, &mut page_bytes, page)?;
            Some(Cursor::Queues { group: group.id.clone(), position })
        })
    }

    /// Imports one topic of a share group, and creates the group if it is missing.
    pub(in crate::group) fn import_queue(&mut self, now: Now, saved: &SavedQueue, out: &mut ShardOutput<Self>) {
        let create = true;
        let imported = self.with_share_group_unchecked(now, &saved.group, create, out, |group, cx| {
            group.state.import(cx, saved);
            Ok(())
        });
        if imported.is_err() {
            tracing::warn!(
                group = &*saved.group,
                "queue state not restored: the group changed type during the capture"
            );
        }
        // The records so far are valid alone, so a batch may end here.
        out.allow_split();
    }
}

impl DeliveryState {
    /// Adds this group's state to `page`, and its estimated size to `page_bytes`. Returns the next
    /// position if the page is full before the group ends.
    fn capture(
        &self,
        group: &GroupId,
        from: QueuePosition,
        page_bytes: &mut usize,
        page: &mut SavedPage,
    ) -> Option<QueuePosition> {
        for (&topic_id, topic) in self.topics.range(from.partition.topic_id..) {
            if *page_bytes >= PAGE_BYTES {
                return Some(QueuePosition { partition: TopicIdPartition { topic_id, partition: 0 }, offset: 0 });
            }
            // The size of a tombstone is that of any record without its value.
            *page_bytes += self.tombstone_bytes;
            let mut spans = Vec::new();
            let mut partitions = self.partitions.range(whole_topic(topic_id)).filter(|(id, _)| **id >= from.partition);
            let next = partitions.find_map(|(&partition, stored)| {
                let start =
                    QueuePosition { partition, offset: if partition == from.partition { from.offset } else { 0 } };
                if *page_bytes >= PAGE_BYTES {
                    return Some(start);
                }
                let span = self.capture_span(stored, start, page_bytes);
                let offset = span.end.offset;
                spans.push(span);
                (offset < stored.head.end.offset).then_some(QueuePosition { partition, offset })
            });
            let partition_count = topic.partition_count;
            page.queues.push(SavedQueue { group: group.clone(), topic_id, partition_count, spans });
            if next.is_some() {
                return next;
            }
        }
        None
    }

    /// Captures a share-partition from `start`, up to its end or to the range page that fills the
    /// saved page.
    fn capture_span(&self, stored: &StoredPartition, start: QueuePosition, page_bytes: &mut usize) -> SavedSpan {
        let mut end = stored.head.end;
        let mut range_pages = Vec::new();
        // A range page's bound is the offset at which it ends.
        for (&bound, range_page) in stored.pages.by_bound().range(start.offset.saturating_add(1)..) {
            range_pages.push(range_page);
            *page_bytes += self.tombstone_bytes + range_page.encoded().len();
            if *page_bytes >= PAGE_BYTES && bound < end.offset {
                end = StateEnd { offset: bound, epoch: None };
                break;
            }
        }
        SavedSpan {
            partition: start.partition.partition,
            start: start.offset,
            end,
            unfinished: range_pages.into_iter().flat_map(|range_page| range_page.ranges()).collect(),
            origin: stored.head.origin as i64,
        }
    }

    /// Appends the valid spans that begin where their share-partitions end so far. It skips the
    /// others, so an import can be repeated.
    fn import(&mut self, cx: &mut GroupContext<'_>, saved: &SavedQueue) {
        let topic_id = saved.topic_id;
        if !self.tracks(topic_id) {
            let topic = TrackedTopic { partition_count: saved.partition_count, seen_at: cx.image.offset };
            records::put_topic(cx, topic_id, Some(topic));
            self.topics.insert(topic_id, topic);
        }
        for span in &saved.spans {
            let partition = TopicIdPartition { topic_id, partition: span.partition };
            let is_next_span = match self.partitions.get(&partition) {
                Some(stored) => span.start == stored.head.end.offset && span.start < span.end.offset,
                None => span.start == 0,
            };
            let unfinished: Vec<_> = span.ranges().collect();
            if !is_next_span || !ranges::are_valid(&unfinished, span.end.offset) {
                continue;
            }
            // The origin says whether a mirror has copied the state from another cluster.
            let head = Head { origin: Origin::decode(span.origin), ..Head::starting_at(span.end) };
            self.set_head(partition, head);
            for (bound, range_page) in self.partitions[&partition].pages.plan(unfinished) {
                records::put_page(cx, partition, bound, range_page.as_ref());
                self.set_page(partition, bound, range_page);
            }
            self.store_head(cx, partition, head);
        }
    }
}
