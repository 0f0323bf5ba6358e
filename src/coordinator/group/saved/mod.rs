//! Captures the offsets and share-group state of a shard (a partition of `__consumer_offsets`) for
//! a restore point, a backup in the tiered storage bucket, and imports them again.
//!
//! Both work in pages, and other requests run between two pages. Members and the offsets of open
//! transactions are not saved. Like a load, an import ignores `group.state.max.bytes`.
//!
//! # Invariants
//!
//! 1. A page is returned only when all of its state is committed.
//! 2. While the metadata names a point whose groups are not imported yet (`pending_groups`), the
//!    shards serve nothing but imports, and afterwards they refuse imports. So a delayed import
//!    never undoes a commit or a deletion.
//! 3. An import only adds what is missing, so it can be repeated from any earlier page.
//! 4. No restored position is above the end of the point's records in the bucket, where new records
//!    will be appended.
//! 5. The retention of an offset restarts with its import.

#[cfg(test)]
mod tests;
mod types;

pub use types::*;

use super::mirrored::Origin;
use super::records::{OFFSET_BYTES, OffsetAndMetadata};
use super::{GroupCoordinator, GroupId, GroupShard};
use crate::{Access, CoordinatorError, CoordinatorLog, Now, ShardOutput};
use rookery_base::mutation::mutation;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::image::{MetadataImage, TopicImage};

type Out = ShardOutput<GroupShard>;

/// A page ends once its records have about this size.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// The restore point whose groups are not imported yet.
pub fn pending_point(image: &MetadataImage) -> Option<&str> {
    image.bucket_claim()?.pending_groups.as_deref()
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// One page of a partition of `__consumer_offsets`. A cursor stays valid across failovers.
    pub async fn capture_groups(&self, partition: i32, from: Cursor) -> Result<Captured, CoordinatorError> {
        let access = if mutation!(CaptureUncommittedOffsets) { Access::Read } else { Access::StableRead };
        self.runtime.call(partition, access, move |shard, _, _| shard.capture(from)).await
    }

    /// Commits a page of `point`, after `SavedPage::clamp`. The pages of a partition must arrive in
    /// order. INVALID_REQUEST unless that point is pending.
    pub async fn import_groups(&self, partition: i32, point: String, page: SavedPage) -> Result<(), CoordinatorError> {
        self.runtime.import(partition, move |shard, now, out| shard.import(now, &point, page, out)).await?
    }
}

impl GroupShard {
    fn capture(&self, from: Cursor) -> Captured {
        let mut page = SavedPage::default();
        let next = match from {
            Cursor::Offsets { group, topic, partition } => self
                .capture_offsets(&group, &topic, partition, &mut page)
                .or_else(|| self.capture_queues("", QueuePosition::FIRST, &mut page)),
            Cursor::Queues { group, position } => self.capture_queues(&group, position, &mut page),
        };
        Captured { page, next }
    }

    fn capture_offsets(
        &self,
        group: &GroupId,
        topic: &TopicName,
        partition: i32,
        page: &mut SavedPage,
    ) -> Option<Cursor> {
        let mut bytes = 0;
        for (group, topic, partition, value) in self.offsets.iter_from(group, topic, partition) {
            if bytes >= PAGE_BYTES {
                return Some(Cursor::Offsets { group: group.clone(), topic: topic.clone(), partition });
            }
            bytes += OFFSET_BYTES + group.len() + topic.len() + value.metadata.len();
            let stored_id = Some(value.topic_id).filter(|id| *id != TopicId::NONE);
            let Some(topic_id) = stored_id.or_else(|| self.image.topics.id_of(topic)) else { continue };
            let saved = SavedOffset {
                partition,
                offset: value.offset,
                leader_epoch: value.leader_epoch,
                metadata: value.metadata.clone(),
                retention_ms: value.expire_unix_ms.map(|expiry| expiry.saturating_sub(value.commit_unix_ms)),
                origin: Origin::of(value) as i64,
            };
            match page.offsets.last_mut().filter(|last| last.topic_id == topic_id && last.group == *group) {
                Some(last) => last.partitions.push(saved),
                None => page.offsets.push(SavedOffsets { group: group.clone(), topic_id, partitions: vec![saved] }),
            }
        }
        None
    }

    fn import(&mut self, now: Now, point: &str, page: SavedPage, out: &mut Out) -> Result<(), CoordinatorError> {
        let image = self.image.clone();
        if pending_point(&image) != Some(point) && !mutation!(ImportGroupsLate) {
            return Err(CoordinatorError::InvalidRequest);
        }
        for saved in page.offsets {
            if let Some(topic) = image.topics.by_id(saved.topic_id) {
                self.import_offsets(now, topic, saved, out);
            }
        }
        for saved in page.queues.iter().filter(|saved| image.topics.by_id(saved.topic_id).is_some()) {
            self.import_queue(now, saved, out);
        }
        self.report_usage();
        Ok(())
    }

    fn import_offsets(&mut self, now: Now, topic: &TopicImage, offsets: SavedOffsets, out: &mut Out) {
        let id = self.groups.shared_id(&offsets.group);
        if !self.groups.contains(&id) {
            self.create_simple_group(&id, Some(now.unix_ms));
        }
        for saved in offsets.partitions {
            let stable = true;
            if self.offsets.get(&id, &topic.name, saved.partition, stable).is_some() {
                continue;
            }
            let value = OffsetAndMetadata {
                offset: saved.offset,
                leader_epoch: saved.leader_epoch,
                metadata: saved.metadata,
                commit_unix_ms: if Origin::decode(saved.origin) == Origin::Local { now.unix_ms } else { saved.origin },
                expire_unix_ms: saved.retention_ms.map(|retention| now.unix_ms.saturating_add(retention)),
                topic_id: topic.id,
            };
            self.write_offset(&id, &topic.name, saved.partition, Some(value), out);
            out.allow_split();
        }
    }
}
