//! Compares the offsets that a mirror has read from its source cluster with the stored ones, and
//! writes the differences. The parent module explains *ticket*, *held*, *placeholder* and
//! *adopted*.

use super::{
    Conflict, CopiedGroup, CopiedOffset, MirrorScope, Origin, ShardOffsets, ShardResult, StoreOffsets, StoredOffsets,
};
use crate::group::classic::GroupState;
use crate::group::modern::fits_in_key;
use crate::group::offsets::offset_of;
use crate::group::records::OffsetAndMetadata;
use crate::group::types::{CommittedPartition, GroupId};
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use futures_util::future::join_all;
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicName};
use rookery_raft::record::FeatureLevel;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Out = ShardOutput<GroupShard>;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Stores the offsets, and returns when they are committed. Each shard (a partition of
    /// `__consumer_offsets`) succeeds or fails on its own.
    pub async fn store_mirrored_offsets(&self, request: StoreOffsets) -> StoredOffsets {
        let scope = Arc::new(request.scope);
        let mut calls = Vec::new();
        for (partition, offsets) in request.shards {
            let scope = scope.clone();
            let store =
                move |shard: &mut GroupShard, now, out: &mut Out| shard.store_mirrored(now, &scope, &offsets, out);
            calls.push(async move {
                let result = self.runtime.call(partition, Access::Write { bytes: 0 }, store).await;
                (partition, result.unwrap_or_else(|error| ShardResult::Unavailable(error.to_string())))
            });
        }
        join_all(calls).await.into_iter().collect()
    }
}

impl GroupShard {
    pub(super) fn store_mirrored(
        &mut self,
        now: Now,
        scope: &MirrorScope,
        offsets: &ShardOffsets,
        out: &mut Out,
    ) -> ShardResult {
        if !self.is_current_scope(scope) {
            return ShardResult::Fenced;
        }
        let ticket: u64 = self.random.random();
        let current = self.mirrors.tickets.entry(scope.mirror.clone()).or_insert(ticket);
        if offsets.ticket != Some(*current) {
            return ShardResult::StaleTicket(*current);
        }
        *current = ticket;

        self.expire_waits(now);
        let mut conflicts = Vec::new();
        let held = offsets.held.iter().map(|group| (group, true));
        for (group, is_held) in offsets.groups.iter().map(|group| (group, false)).chain(held) {
            if group.is_complete && !self.has_local_offsets(&group.id) {
                self.delete_other_copies(now, scope, group, out);
            }
            self.extend_waits(now, group);
            self.mirrors.waits.end_without_offset(now, scope, group);
            let refused = self.copy_group(now, scope, group, is_held, out);
            conflicts.extend(refused.into_iter().map(|(topic_id, conflict)| (group.id.clone(), topic_id, conflict)));
        }
        self.report_usage();
        let mut omitted = self.omitted_groups(scope, offsets);
        let waiting = self.mirrors.waits.report(scope);
        // A source that lacks share groups can confirm only for a consumer group that it is absent.
        let is_copied_queue = |id: &GroupId| self.copied_share_partitions(id).next().is_some();
        omitted.extend(waiting.iter().map(|id| (id.clone(), is_copied_queue(id))));
        ShardResult::Stored { ticket, conflicts, omitted }
    }

    fn is_current_scope(&self, scope: &MirrorScope) -> bool {
        let mirrors = self.image.mirrors();
        mirrors.get(&scope.mirror).is_some_and(|mirror| mirror.coordinator_epoch == scope.coordinator_epoch)
            && scope.topics.iter().all(|(id, revision)| {
                let topic = mirrors.topic(*id).filter(|topic| topic.mirror == scope.mirror);
                topic.is_some_and(|topic| topic.revision == *revision && topic.state.is_mirrored())
            })
    }

    /// The partitions in scope for which a group of any type has a copied offset or a placeholder.
    pub(super) fn copies(&self, scope: &MirrorScope, id: &GroupId) -> impl Iterator<Item = TopicIdPartition> {
        self.offsets
            .of_group(id, true)
            .filter(|(.., value)| matches!(Origin::of(value), Origin::Copied | Origin::Placeholder))
            .map(|(_, partition, value)| TopicIdPartition { topic_id: value.topic_id, partition })
            .chain(self.copied_share_partitions(id))
            .filter(move |partition| scope.topics.contains_key(&partition.topic_id))
    }

    fn copied_share_partitions(&self, id: &str) -> impl Iterator<Item = TopicIdPartition> {
        self.share_partitions_from(id, Origin::Copied).chain(self.share_partitions_from(id, Origin::Placeholder))
    }

    fn has_local_offsets(&self, id: &GroupId) -> bool {
        self.offsets.of_group(id, true).any(|(.., value)| Origin::of(value) == Origin::Local)
            || self.share_partitions_from(id, Origin::Local).next().is_some()
    }

    fn omitted_groups(&self, scope: &MirrorScope, offsets: &ShardOffsets) -> Vec<(GroupId, bool)> {
        let groups = offsets.groups.iter().chain(&offsets.held);
        let present = groups.filter(|group| !(group.is_complete && group.offsets.is_empty()));
        let sent: BTreeSet<&GroupId> = present.map(|group| &group.id).collect();
        let all = std::iter::successors(self.groups.id_after(None), |id| self.groups.id_after(Some(&**id)));
        let omitted = all.filter(|id| !sent.contains(id) && self.copies(scope, id).next().is_some());
        omitted.map(|id| (id.clone(), self.has_share_type(&id))).collect()
    }

    /// Deletes the group's copied offsets that the source no longer has. Also removes a group that
    /// has nothing left, so that its id can take another type.
    fn delete_other_copies(&mut self, now: Now, scope: &MirrorScope, group: &CopiedGroup, out: &mut Out) {
        let id = &group.id;
        let image = self.image.clone();
        let is_share = self.has_share_type(id);
        let is_gone = |key: &TopicIdPartition| is_share != group.is_share || !group.offsets.contains_key(key);
        let gone: Vec<_> = self.copies(scope, id).filter(is_gone).collect();
        for &key in &gone {
            let Some(topic) = image.topics.by_id(key.topic_id) else { continue };
            if self.has_subscribers(id, &topic.name) || self.offsets.is_pending(id, &topic.name, key.partition) {
                continue;
            }
            if is_share {
                self.delete_copied_share_partition(now, id, key, out);
            } else {
                self.delete_offset(id, &topic.name, key.partition, out);
            }
        }
        if !gone.is_empty() && self.is_unused(id) && self.offsets.of_group(id, true).next().is_none() {
            self.remove_group(now, id, out);
        }
        out.allow_split();
    }

    fn copy_group(
        &mut self,
        now: Now,
        scope: &MirrorScope,
        group: &CopiedGroup,
        is_held: bool,
        out: &mut Out,
    ) -> BTreeMap<TopicId, Conflict> {
        let id = self.groups.shared_id(&group.id);
        let image = self.image.clone();
        let has_other_type = self.groups.contains(&id) && self.has_share_type(&id) != group.is_share;
        let marks_placeholders = image.features.is_finalized(FeatureLevel::METADATA_9);
        let mut conflicts = BTreeMap::new();
        for (&key, offset) in group.offsets.iter().filter(|(key, _)| scope.topics.contains_key(&key.topic_id)) {
            let Some(topic) = image.topics.by_id(key.topic_id) else { continue };
            let log_start = is_held.then(|| scope.log_starts.get(&key).copied().unwrap_or(0));
            let is_placeholder = log_start.is_some_and(|start| start < offset.offset);
            let origin = if is_placeholder && marks_placeholders { Origin::Placeholder } else { Origin::Copied };
            let new = self.offset_to_write(group, &topic.name, key, offset, log_start);
            let is_changed = matches!(new, Ok(Some(_)));
            let copied = match new {
                _ if has_other_type => Err(Conflict::GroupType),
                Ok(Some(new)) if group.is_share => self.copy_start_offset(now, &id, key, new.offset, origin, out),
                Ok(Some(new)) => self.copy_offset(now, &id, key, &new, origin, out),
                unchanged => unchanged.map(drop),
            };
            if copied.is_ok() && !is_placeholder {
                self.mirrors.waits.end(now, &id, key);
            } else if copied.is_ok() && is_changed {
                self.mirrors.waits.forget_ended(&id, key);
            }
            // Each topic reports one conflict, and any other kind replaces `Members`.
            if conflicts.get(&key.topic_id).is_none_or(|known| *known == Conflict::Members) {
                conflicts.extend(copied.err().map(|conflict| (key.topic_id, conflict)));
            }
            out.allow_split();
        }
        conflicts
    }

    /// The offset to store, if any. `log_start` is set for a held offset, which may be ahead of the
    /// copied records and is therefore lowered to it.
    fn offset_to_write(
        &self,
        group: &CopiedGroup,
        topic: &TopicName,
        key: TopicIdPartition,
        source: &CopiedOffset,
        log_start: Option<i64>,
    ) -> Result<Option<CopiedOffset>, Conflict> {
        let id = &group.id;
        let stored = if group.is_share {
            self.stored_start_offset(id, key).map(|(origin, offset)| (origin, offset, offset == source.offset))
        } else {
            let stable = true;
            let old = self.offsets.get(id, topic, key.partition, stable);
            old.map(|old| (Origin::of(old), old.offset, old.offset == source.offset && old.metadata == source.metadata))
        };
        let may_be_fetched = match stored {
            // A member gets a placeholder only at the end of a wait.
            Some((Origin::Placeholder, ..)) => self.mirrors.waits.has_ended(id, key),
            _ => !self.mirrors.waits.is_waiting(id, key),
        };
        let is_read = self.has_subscribers(id, topic) && may_be_fetched;
        // An open transaction is about to commit a local offset. If a member reads the topic,
        // `needs_copy` decides instead, and permits no write either.
        if self.offsets.is_pending(id, topic, key.partition) && !is_read {
            return Err(Conflict::LocalOffset);
        }
        if !Self::needs_copy(is_read, stored.map(|(origin, _, is_equal)| (origin, is_equal)))? {
            return Ok(None);
        }
        let placeholder = log_start.filter(|start| *start < source.offset);
        let new = match placeholder {
            Some(offset) => CopiedOffset { offset, leader_epoch: -1, metadata: Arc::default() },
            None => source.clone(),
        };
        // A held offset never rewinds a copied one. It does replace an adopted one, because the
        // adoption may have removed the output of the records before that.
        let is_enough = match stored {
            Some((Origin::Copied, offset, _)) => offset >= new.offset,
            Some((Origin::Placeholder, offset, _)) => placeholder.is_some_and(|start| offset >= start),
            _ => false,
        };
        Ok((log_start.is_none() || !is_enough).then_some(new))
    }

    fn copy_offset(
        &mut self,
        now: Now,
        id: &GroupId,
        key: TopicIdPartition,
        copied: &CopiedOffset,
        origin: Origin,
        out: &mut Out,
    ) -> Result<(), Conflict> {
        let TopicIdPartition { topic_id, partition } = key;
        let image = self.image.clone();
        let Some(topic) = image.topics.by_id(topic_id).map(|topic| &topic.name) else { return Ok(()) };
        if !fits_in_key(id) || !fits_in_key(&copied.metadata) {
            return Err(Conflict::Refused("the group id or an offset's metadata is too long".to_owned()));
        }
        let leader_epoch = if mutation!(KeepCommittedEpochs) { copied.leader_epoch } else { -1 };
        let new =
            CommittedPartition { partition, offset: copied.offset, leader_epoch, metadata: copied.metadata.clone() };
        let is_new_group = !self.groups.contains(id);
        if (is_new_group && !self.admit_simple_group(id)) || !self.admit_offset(id, topic, &new) {
            return Err(Conflict::Refused("the coordinator has reached group.state.max.bytes".to_owned()));
        }
        if is_new_group {
            self.create_simple_group(id, Some(now.unix_ms));
        }
        let value = OffsetAndMetadata { commit_unix_ms: origin as i64, ..offset_of(new, topic_id, now, None) };
        self.write_offset(id, topic, partition, Some(value), out);
        Ok(())
    }

    /// Whether to write the source's offset. `is_read` is whether a member may have fetched the
    /// stored one. `stored` is its origin, and whether it equals the source's.
    fn needs_copy(is_read: bool, stored: Option<(Origin, bool)>) -> Result<bool, Conflict> {
        match stored {
            // It becomes a copy: no consumer waits for it, and a deletion on the source applies.
            Some((origin, true)) => Ok(origin.is_provisional() && !is_read),
            None if is_read => Err(Conflict::Refused(
                "it must stop on this cluster, where it has started without an offset and may skip records".to_owned(),
            )),
            _ if is_read => Err(Conflict::Members),
            Some((Origin::Local, false)) => Err(Conflict::LocalOffset),
            _ => Ok(true),
        }
    }

    fn has_share_type(&self, id: &str) -> bool {
        self.groups.modern(id).is_some_and(|group| !group.group_type().commits_offsets())
    }

    pub(super) fn has_subscribers(&self, id: &str, topic: &str) -> bool {
        if let Some(group) = self.groups.modern(id) {
            return !group.is_empty() && group.uses_topic(topic);
        }
        self.groups.get(id).is_some_and(|group| group.state != GroupState::Empty && group.is_subscribed_to(topic))
    }
}
