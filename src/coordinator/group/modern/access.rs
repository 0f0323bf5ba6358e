//! Finds, creates and replaces the modern (consumer, share and streams) groups of a shard, which is
//! one partition of `__consumer_offsets`.

use super::{GroupContext, GroupError, GroupType, ModernGroup};
use crate::group::classic::GroupState;
use crate::group::group_table::GroupTable;
use crate::group::shard::GroupShard;
use crate::group::types::GroupId;
use crate::{Now, ShardOutput};
use rookery_protocol::error::ErrorCode;
use std::any::Any;
use std::sync::{Arc, Weak};

type Out = ShardOutput<GroupShard>;

impl dyn ModernGroup {
    pub fn downcast_ref<G: ModernGroup>(&self) -> Option<&G> {
        (self as &dyn Any).downcast_ref()
    }

    pub fn downcast_mut<G: ModernGroup>(&mut self) -> Option<&mut G> {
        (self as &mut dyn Any).downcast_mut()
    }
}

impl GroupShard {
    /// UNSUPPORTED_VERSION unless the protocol is finalized in the cluster and enabled here.
    pub(in crate::group) fn check_enabled(&self, group_type: GroupType) -> Result<(), GroupError> {
        self.protocol_configs.check_enabled(&self.image, group_type)
    }

    /// The group, or GROUP_ID_NOT_FOUND if it is missing or of another type.
    pub(in crate::group) fn modern<G: ModernGroup>(&self, id: &str) -> Result<&G, GroupError> {
        self.groups.modern(id).and_then(|group| group.downcast_ref()).ok_or_else(|| self.not_found(id))
    }

    /// Runs `event` on a group. Fails like [`modern`](Self::modern).
    pub(in crate::group) fn with_modern<G: ModernGroup, R>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Out,
        event: impl FnOnce(&mut G, &mut GroupContext<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        let result = self.with_any_modern(now, id, out, |group, cx| Some(event(group.downcast_mut()?, cx)));
        result.flatten().unwrap_or_else(|| Err(self.not_found(id)))
    }

    /// Checks the heartbeat of a member that has joined. A mirror copies no members, so one that
    /// comes from its source finds no group of its type. GROUP_ID_NOT_FOUND would be fatal for it,
    /// and UNKNOWN_MEMBER_ID makes it join again.
    pub(in crate::group) fn check_not_moved(&self, id: &str) -> Result<(), GroupError> {
        if self.groups.modern(id).is_none() && self.image.mirrors().has_copies() {
            return Err(GroupError::new(ErrorCode::UnknownMemberId, "The member has not joined in this cluster."));
        }
        Ok(())
    }

    /// Like [`with_modern`](Self::with_modern), but creates the group if the id is unused or names
    /// an empty classic group, whose offsets stay.
    pub(in crate::group) fn join_modern<G: ModernGroup, R>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Out,
        new: fn(GroupId) -> G,
        event: impl FnOnce(&mut G, &mut GroupContext<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        if self.groups.contains(id) && self.groups.get(id).is_none_or(|classic| classic.state != GroupState::Empty) {
            return self.with_modern(now, id, out, event);
        }
        self.free_memory_for(now, id, out);
        self.create_modern(now, new(self.groups.shared_id(&id.into())), out, event)
    }

    /// Runs `event` on a new group. If it succeeds, the group replaces any classic group with its
    /// id. If it fails, it must not have written or scheduled anything.
    pub(in crate::group) fn create_modern<G: ModernGroup, R>(
        &mut self,
        now: Now,
        mut group: G,
        out: &mut Out,
        event: impl FnOnce(&mut G, &mut GroupContext<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        let id = group.id().clone();
        if self.controls.is_held(&id) && group.group_type() != GroupType::Consumer {
            return Err(GroupError::new(ErrorCode::CoordinatorLoadInProgress, "The group is paused."));
        }
        let alive = Arc::new(());
        let (groups, mut cx) = self.context(now, id.clone(), Arc::downgrade(&alive), out);
        cx.new_group_bytes = (!groups.contains(&id)).then(|| GroupTable::empty_group_bytes(&id) + group.memory_bytes());
        cx.group_bytes = group.event_bytes(cx.image);
        let result = event(&mut group, &mut cx)?;
        self.remove_group(now, &id, out);
        self.groups.insert_modern(Box::new(group), alive);
        Ok(result)
    }

    /// Runs `event` on a modern group of any type; `None` if there is no such group.
    pub(in crate::group) fn with_any_modern<R>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Out,
        event: impl FnOnce(&mut (dyn ModernGroup + 'static), &mut GroupContext<'_>) -> R,
    ) -> Option<R> {
        let (group_id, alive) = self.groups.modern_handle(id)?;
        let (groups, mut cx) = self.context(now, group_id, alive, out);
        groups.update_modern(id, |group| {
            cx.group_bytes = group.event_bytes(cx.image);
            event(group, &mut cx)
        })
    }

    fn context<'a>(
        &'a mut self,
        now: Now,
        group_id: GroupId,
        alive: Weak<()>,
        out: &'a mut Out,
    ) -> (&'a mut GroupTable, GroupContext<'a>) {
        let context = GroupContext {
            record_bytes_max: self.record_bytes_max(&group_id),
            is_held: self.controls.is_held(&group_id),
            now,
            image: &self.image,
            random: &mut self.random,
            out,
            group_id,
            alive,
            new_group_bytes: None,
            group_bytes: 0,
            configs: &self.protocol_configs,
            budget: self.account.budget(),
            timers: &mut self.timers,
            effects: &mut self.effects,
            rebalances: &mut self.rebalances,
        };
        (&mut self.groups, context)
    }

    /// The GROUP_ID_NOT_FOUND error. Its message omits the id, which can be as long as a whole
    /// message.
    fn not_found(&self, id: &str) -> GroupError {
        let message = match self.groups.modern(id) {
            Some(group) => format!("The group is a {} group.", group.group_type().name()),
            None if self.groups.contains(id) => "The group is a classic group.".to_owned(),
            None => "The group does not exist.".to_owned(),
        };
        GroupError::new(ErrorCode::GroupIdNotFound, message)
    }
}
