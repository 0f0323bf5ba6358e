//! Captures and imports the state of share-partitions for a restore point (a backup in the tiered
//! storage bucket); see [`crate::group::saved`].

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
    /// Adds share-group state to a page, and returns where the next page starts.
    pub(in crate::group) fn capture_queues(
        &self,
        first_group: &str,
        from: QueuePosition,
        page: &mut SavedPage,
    ) -> Option<Cursor> {
        let mut bytes = 0;
        self.share_groups().filter(|group| *group.id >= *first_group).find_map(|group| {
            let from = if *group.id == *first_group { from } else { QueuePosition::FIRST };
            let position = group.state.capture(&group.id, from, &mut bytes, page)?;
            Some(Cursor::Queues { group: group.id.clone(), position })
        })
    }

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
        out.allow_split();
    }
}

impl DeliveryState {
    /// Adds state until `bytes` reaches the size of a page, and then returns the next position.
    fn capture(
        &self,
        group: &GroupId,
        from: QueuePosition,
        bytes: &mut usize,
        page: &mut SavedPage,
    ) -> Option<QueuePosition> {
        for (&topic_id, topic) in self.topics.range(from.partition.topic_id..) {
            if *bytes >= PAGE_BYTES {
                return Some(QueuePosition { partition: TopicIdPartition { topic_id, partition: 0 }, offset: 0 });
            }
            *bytes += self.tombstone_bytes;
            let mut spans = Vec::new();
            let mut partitions = self.partitions.range(whole_topic(topic_id)).filter(|(id, _)| **id >= from.partition);
            let next = partitions.find_map(|(&partition, stored)| {
                let start =
                    QueuePosition { partition, offset: if partition == from.partition { from.offset } else { 0 } };
                if *bytes >= PAGE_BYTES {
                    return Some(start);
                }
                let span = self.capture_span(stored, start, bytes);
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

    fn capture_span(&self, stored: &StoredPartition, start: QueuePosition, bytes: &mut usize) -> SavedSpan {
        let mut end = stored.head.end;
        let mut pages = Vec::new();
        for (&bound, page) in stored.pages.by_bound().range(start.offset.saturating_add(1)..) {
            pages.push(page);
            *bytes += self.tombstone_bytes + page.encoded().len();
            if *bytes >= PAGE_BYTES && bound < end.offset {
                end = StateEnd { offset: bound, epoch: None };
                break;
            }
        }
        SavedSpan {
            partition: start.partition.partition,
            start: start.offset,
            end,
            unfinished: pages.into_iter().flat_map(|page| page.ranges()).collect(),
            origin: stored.head.origin as i64,
        }
    }

    fn import(&mut self, cx: &mut GroupContext<'_>, saved: &SavedQueue) {
        let topic_id = saved.topic_id;
        if !self.tracks(topic_id) {
            let topic = TrackedTopic { partition_count: saved.partition_count, seen_at: cx.image.offset };
            records::put_topic(cx, topic_id, Some(topic));
            self.topics.insert(topic_id, topic);
        }
        for span in &saved.spans {
            let partition = TopicIdPartition { topic_id, partition: span.partition };
            let is_next = match self.partitions.get(&partition) {
                Some(stored) => span.start == stored.head.end.offset && span.start < span.end.offset,
                None => span.start == 0,
            };
            let unfinished: Vec<_> = span.ranges().collect();
            if !is_next || !ranges::are_valid(&unfinished, span.end.offset) {
                continue;
            }
            let head = Head { origin: Origin::decode(span.origin), ..Head::starting_at(span.end) };
            self.set_head(partition, head);
            for (bound, page) in self.partitions[&partition].pages.plan(unfinished) {
                records::put_page(cx, partition, bound, page.as_ref());
                self.set_page(partition, bound, page);
            }
            self.store_head(cx, partition, head);
        }
    }
}
