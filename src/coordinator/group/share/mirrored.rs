//! Stores the start offsets of share groups that a mirror copies from another cluster; see
//! [`crate::group::mirrored`].
//!
//! An `Origin` says whether a start offset is local, was copied, or predates the mirroring.

use super::group::ShareGroup;
use crate::group::GroupShard;
use crate::group::mirrored::{Conflict, LogChange, Origin};
use crate::group::modern::ModernGroup;
use crate::group::types::GroupId;
use crate::{Now, ShardOutput};
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;

type Out = ShardOutput<GroupShard>;

impl GroupShard {
    pub(in crate::group) fn share_partitions_from(
        &self,
        id: &str,
        origin: Origin,
    ) -> impl Iterator<Item = TopicIdPartition> {
        let group = self.groups.modern(id).and_then(|group| group.downcast_ref::<ShareGroup>());
        group.into_iter().flat_map(move |group| group.state.with_origin(origin))
    }

    pub(in crate::group) fn stored_start_offset(&self, id: &str, partition: TopicIdPartition) -> Option<(Origin, i64)> {
        let group = self.groups.modern(id)?.downcast_ref::<ShareGroup>()?;
        Some((group.state.origin(partition)?, group.state.offset(partition)?.start_offset))
    }

    pub(in crate::group) fn copy_start_offset(
        &mut self,
        now: Now,
        id: &str,
        partition: TopicIdPartition,
        offset: i64,
        origin: Origin,
        out: &mut Out,
    ) -> Result<(), Conflict> {
        let create = true;
        let copied = self.with_share_group(now, id, create, out, |group, cx| {
            cx.admit_delivery_state(group.state.creation_bytes([partition]))?;
            group.state.restart(cx, partition, Some(offset), origin);
            Ok(())
        });
        self.report_usage();
        copied.map_err(|error| Conflict::Refused(error.message.unwrap_or_else(|| error.code.name().to_owned())))
    }

    /// Deletes a share-partition's copied state, and the group if it has nothing left.
    pub(in crate::group) fn delete_copied_share_partition(
        &mut self,
        now: Now,
        id: &GroupId,
        partition: TopicIdPartition,
        out: &mut Out,
    ) {
        let is_unused = self.with_modern(now, id, out, |group: &mut ShareGroup, cx| {
            group.state.delete_copy(cx, partition);
            Ok(group.is_empty() && group.state.topics().next().is_none())
        });
        if is_unused == Ok(true) {
            self.remove_group(now, id, out);
        }
    }

    pub(in crate::group) fn adjust_share_state(
        &mut self,
        now: Now,
        changes: &BTreeMap<TopicIdPartition, LogChange>,
        out: &mut Out,
    ) {
        for id in self.share_groups().map(|group| group.id.clone()).collect::<Vec<_>>() {
            self.with_any_modern(now, &id, out, |group, cx| {
                if let Some(group) = group.downcast_mut::<ShareGroup>() {
                    group.state.adjust(cx, changes);
                }
            });
            out.allow_split();
        }
    }
}
