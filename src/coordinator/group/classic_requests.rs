//! Routes JoinGroup, SyncGroup, Heartbeat and LeaveGroup by the type of their group.
//!
//! A *modern* group is a consumer, share or streams group. During a *hold*, members get empty
//! assignments so that the group can pause or its offsets can move; the `track_*` calls tell
//! `control` how far each member is.

use super::classic::ClassicGroup;
use super::shard::GroupShard;
use super::types::{
    GroupResponse, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use crate::{CoordinatorError, Now, RequestId, ShardOutput};
use std::time::Duration;

type Out = ShardOutput<GroupShard>;

impl GroupShard {
    pub(super) fn join(&mut self, now: Now, request: RequestId, join: JoinGroupRequest, out: &mut Out) {
        let member_id = join.member_id.clone();
        if let Err(error) = self.try_join(now, request, join, out) {
            out.respond(request, GroupResponse::Join(JoinGroupResponse::refused(member_id, error)));
        }
    }

    fn try_join(
        &mut self,
        now: Now,
        request: RequestId,
        join: JoinGroupRequest,
        out: &mut Out,
    ) -> Result<(), CoordinatorError> {
        let session = u64::try_from(join.session_timeout_ms).map(Duration::from_millis);
        let allowed = self.config().session_timeout_min..=self.config().session_timeout_max;
        if !session.is_ok_and(|session| allowed.contains(&session)) {
            return Err(CoordinatorError::InvalidSessionTimeout);
        }
        self.track_join(now, &join)?;
        let group_id = self.groups.shared_id(&join.group_id);
        // A consumer group with members admits classic ones. A share group, or a streams group with
        // members, refuses them.
        if self.groups.modern(&group_id).is_some_and(|group| !group.is_empty() || !group.group_type().commits_offsets())
        {
            let response = self.with_consumer_group(now, &group_id, out, |group, cx| group.classic_join(cx, join));
            out.respond_stable(
                request,
                GroupResponse::Join(response.ok_or(CoordinatorError::InconsistentGroupProtocol)?),
            );
            return Ok(());
        }
        let is_new_group = self.groups.get(&group_id).is_none();
        if is_new_group && !join.member_id.is_empty() {
            return Err(CoordinatorError::UnknownMemberId);
        }
        self.free_memory_for(now, &group_id, out);
        self.admit_join(&join)?;
        if is_new_group {
            let group = ClassicGroup::new(group_id.clone(), now.unix_ms);
            if !group.supports(&join.protocol_type, &join.protocols) {
                return Err(CoordinatorError::InconsistentGroupProtocol);
            }
            // It replaces an empty modern group, if there is one.
            self.remove_group(now, &group_id, out);
            self.groups.insert(group);
        }
        self.with_group(now, &group_id, out, |group, cx| group.join(cx, request, join));
        self.forget_if_never_used(&group_id);
        Ok(())
    }

    pub(super) fn sync(&mut self, now: Now, request: RequestId, mut sync: SyncGroupRequest, out: &mut Out) {
        let group_id = sync.group_id.clone();
        match self.with_consumer_group(now, &group_id, out, |group, cx| group.classic_sync(cx, &sync)) {
            Some(Ok(response)) => {
                self.track_sync(&group_id, &sync.member_id);
                out.respond_stable(request, GroupResponse::Sync(response));
            }
            Some(Err(error)) => out.refuse(request, error),
            // The Java client does not retry COORDINATOR_LOAD_IN_PROGRESS in a SyncGroup.
            None if !self.admit_sync(&sync) => out.refuse(request, CoordinatorError::CoordinatorNotAvailable),
            None => {
                let image = self.image.clone();
                let ends_hold = self.withhold_assignment(&mut sync);
                let found = self.with_group(now, &group_id, out, |group, cx| {
                    group.update_rejoin_budget(&image, &sync.member_id);
                    group.sync(cx, request, sync);
                });
                if found.is_none() {
                    out.refuse(request, CoordinatorError::UnknownMemberId);
                }
                if ends_hold {
                    self.end_hold_with_assignment(now, &group_id, out);
                }
            }
        }
    }

    pub(super) fn heartbeat(&mut self, now: Now, request: RequestId, heartbeat: &HeartbeatRequest, out: &mut Out) {
        let image = self.image.clone();
        let is_held = self.controls.is_held(&heartbeat.group_id);
        self.track_heartbeat(&heartbeat.group_id, &heartbeat.member_id);
        let classic = self.with_group(now, &heartbeat.group_id, out, |group, cx| {
            group.heartbeat(cx, heartbeat)?;
            // During a hold, the assignment omits every topic on purpose.
            if is_held { Ok(()) } else { group.check_assigned_topics(cx, &heartbeat.member_id, &image.topics) }
        });
        match classic.or_else(|| self.classic_heartbeat_to_consumer_group(now, heartbeat, out)) {
            Some(Ok(())) => out.respond(request, GroupResponse::Heartbeat),
            Some(Err(error)) => out.refuse(request, error),
            None => out.refuse(request, CoordinatorError::UnknownMemberId),
        }
    }

    pub(super) fn leave(&mut self, now: Now, request: RequestId, leave: LeaveGroupRequest, out: &mut Out) {
        let LeaveGroupRequest { group_id, members } = leave;
        let left = if self.groups.modern(&group_id).is_some() {
            self.with_any_modern(now, &group_id, out, |group, cx| group.leave(cx, members)).flatten()
        } else {
            self.with_group(now, &group_id, out, |group, cx| group.leave(cx, members))
        };
        for member in left.iter().flatten().filter(|member| member.error.is_none()) {
            self.track_leave(&group_id, &member.identity.member_id);
        }
        match left {
            Some(left) => out.respond_stable(request, GroupResponse::Leave(left)),
            None => out.refuse(request, CoordinatorError::UnknownMemberId),
        }
        self.forget_if_never_used(&group_id);
    }
}
