//! A share group: its creation, epochs, target assignment and timers.

use super::assignor::{self, Subscriber};
use super::members::Members;
use super::state::DeliveryState;
use crate::group::GroupShard;
use crate::group::modern::{
    Computation, FIRST_EPOCH, GroupContext, GroupError, GroupTimer, GroupType, ModernGroup, Partitions, Progress,
    fits_in_key, metadata_hash, record_bytes,
};
use crate::group::offset_rules::Committer;
use crate::group::records::group_key_bytes;
use crate::group::types::{GroupId, MemberId};
use crate::{Now, ShardOutput};
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ShareGroup {
    pub id: GroupId,
    pub epoch: i32,
    /// The hash of the subscribed topics when `epoch` began.
    pub metadata_hash: i64,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub members: Members,
    pub state: DeliveryState,
    pub progress: Progress,
}

struct Target {
    epoch: i32,
    members: Vec<(Subscriber, Partitions)>,
}

pub(super) fn check_id(id: &str) -> Result<(), ErrorCode> {
    if id.trim().is_empty() || !fits_in_key(id) { Err(ErrorCode::InvalidGroupId) } else { Ok(()) }
}

impl GroupShard {
    pub(super) fn share_groups(&self) -> impl Iterator<Item = &ShareGroup> {
        self.groups.iter_modern().filter_map(|group| group.downcast_ref())
    }

    /// Runs `event` on a share group. With `create`, an unused id gets a new group if the event
    /// succeeds. A share group never replaces a group of another type, not even an empty one.
    pub(super) fn with_share_group<R>(
        &mut self,
        now: Now,
        id: &str,
        create: bool,
        out: &mut ShardOutput<Self>,
        event: impl FnOnce(&mut ShareGroup, &mut GroupContext<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        self.check_enabled(GroupType::Share)?;
        check_id(id)?;
        self.with_share_group_unchecked(now, id, create, out, event)
    }

    /// The same for restored state, which is kept even while share groups are disabled.
    pub(super) fn with_share_group_unchecked<R>(
        &mut self,
        now: Now,
        id: &str,
        create: bool,
        out: &mut ShardOutput<Self>,
        event: impl FnOnce(&mut ShareGroup, &mut GroupContext<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        if !create || self.groups.contains(id) {
            return self.with_modern(now, id, out, event);
        }
        self.create_modern(now, ShareGroup::new(id.into()), out, |group, cx| {
            let result = event(group, cx)?;
            if group.epoch == FIRST_EPOCH {
                // This record keeps a group that has neither members nor state.
                group.store_epoch(cx, FIRST_EPOCH, 0);
            }
            Ok(result)
        })
    }
}

impl ShareGroup {
    pub fn new(id: GroupId) -> Self {
        Self {
            members: Members::new(&id),
            state: DeliveryState::new(&id),
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            assignment_epoch: FIRST_EPOCH,
            progress: Progress::default(),
        }
    }

    /// Applies changes of members, subscriptions and topics. Cheap if there are none.
    pub fn advance(&mut self, cx: &mut GroupContext<'_>) {
        if self.progress.has_changes(cx) {
            let hash = metadata_hash(cx.image, self.members.topics());
            if self.progress.starts_epoch(cx, hash != self.metadata_hash) {
                self.start_epoch(cx, hash);
            }
        }
        if self.assignment_epoch < self.epoch {
            self.assign(cx);
        }
    }

    fn start_epoch(&mut self, cx: &mut GroupContext<'_>, hash: i64) {
        self.store_epoch(cx, self.epoch.saturating_add(1), hash);
        let image = cx.image;
        for topic_id in self.members.topics().filter_map(|name| image.topics.id_of(name)) {
            self.state.track(cx, topic_id);
        }
        let members = self.members.by_id().len();
        tracing::info!(group = &*self.id, epoch = self.epoch, members, "share group is rebalancing");
        metrics::counter!("rookery_coordinator_rebalances_total", "type" => "share").increment(1);
    }

    fn assign(&mut self, cx: &mut GroupContext<'_>) {
        let members = self.members.by_id().len();
        match self.progress.start_assignment(cx, "share.assignment.interval.ms", members, self.members.topics()) {
            Computation::Inline => {
                let target = self.computation(cx)();
                self.install(cx, target);
            }
            Computation::Background => {
                let compute = self.computation(cx);
                cx.offload(compute, |group: &mut Self, cx, target| {
                    group.install(cx, target);
                    group.advance(cx);
                });
            }
            Computation::Later => {}
        }
    }

    fn computation(&self, cx: &GroupContext<'_>) -> impl FnOnce() -> Target + Send + use<> {
        let subscribers = self.members.by_id().iter().map(|(id, member)| Subscriber {
            member_id: id.clone(),
            topics: member.metadata.topics.clone(),
            previous: member.target.clone(),
        });
        let subscribers: Vec<_> = subscribers.collect();
        let epoch = self.epoch;
        let image = cx.image.clone();
        move || {
            let partitions = assignor::assign(&subscribers, &image.topics);
            Target { epoch, members: subscribers.into_iter().zip(partitions).collect() }
        }
    }

    fn install(&mut self, cx: &mut GroupContext<'_>, target: Target) {
        for (Subscriber { member_id, .. }, partitions) in target.members {
            if self.members.by_id().get(&member_id).is_some_and(|member| *member.target != partitions) {
                self.store_target(cx, &member_id, Arc::new(partitions));
            }
        }
        self.store_assignment_epoch(cx, target.epoch);
        self.progress.assigned(cx);
    }

    pub fn remove_member(&mut self, cx: &mut GroupContext<'_>, id: &MemberId) {
        cx.cancel(GroupTimer::Session(id.clone()));
        self.delete_member_records(cx, id);
        self.progress.needs_new_epoch = true;
        self.advance(cx);
    }
}

pub(super) fn restart_session(cx: &mut GroupContext<'_>, id: &MemberId) {
    cx.schedule(GroupTimer::Session(id.clone()), cx.group_millis("share.session.timeout.ms"));
}

impl ModernGroup for ShareGroup {
    fn id(&self) -> &GroupId {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Share
    }

    fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    fn member_count(&self) -> usize {
        self.members.by_id().len()
    }

    fn is_empty(&self) -> bool {
        self.members.by_id().is_empty()
    }

    fn uses_topic(&self, topic: &str) -> bool {
        self.members.has_topic(topic)
    }

    fn validate_commit(&self, _: &Committer<'_>) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    /// As in Kafka, OffsetFetch succeeds and finds no offsets.
    fn validate_fetch(&self, _: Option<&str>, _: i32) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        let epoch_records = 2 * record_bytes(group_key_bytes(&self.id));
        size_of::<Self>() + epoch_records + self.members.memory_bytes() + self.state.memory_bytes()
    }

    fn event_bytes(&self, image: &MetadataImage) -> usize {
        self.memory_bytes() - self.state.memory_bytes() + self.state.event_bytes(image)
    }

    fn restart_timers(&mut self, cx: &mut GroupContext<'_>) {
        if !mutation!(LoadShareGroupWithoutTimers) {
            self.members.by_id().keys().for_each(|id| restart_session(cx, id));
        }
    }

    fn timer(&mut self, cx: &mut GroupContext<'_>, timer: GroupTimer) {
        let GroupTimer::Session(id) = timer else { return self.advance(cx) };
        tracing::info!(group = &*self.id, member = &*id, "member removed: session timed out");
        metrics::counter!("rookery_coordinator_fenced_members_total", "type" => "share", "reason" => "session")
            .increment(1);
        self.remove_member(cx, &id);
    }

    fn delete(&mut self, cx: &mut GroupContext<'_>) {
        debug_assert!(self.is_empty(), "only DeleteGroups removes a share group");
        for topic_id in self.state.topics().collect::<Vec<_>>() {
            self.state.delete_topic(cx, topic_id);
        }
        self.delete_epoch_records(cx);
        cx.cancel(GroupTimer::Assignment);
    }

    #[cfg(test)]
    fn check_counts(&self) {
        self.members.check_counts();
        self.state.check_counts();
    }
}
