//! Routes the requests of streams groups to the state of their `__consumer_offsets` partition.

use super::endpoints::EndpointSnapshot;
use super::group::StreamsGroup;
use super::status::{StatusCode, summarize};
use super::validation::Heartbeat;
use crate::group::modern::{GroupContext, GroupError, GroupType};
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::streams_group_describe::DescribedGroup;
use rookery_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use rookery_raft::controller::NewTopic;

/// The result of an accepted heartbeat.
#[derive(Debug)]
pub struct HeartbeatOutcome {
    pub response: StreamsGroupHeartbeatResponse,
    /// Missing internal topics. The handler creates them, because it acts for the client and can
    /// report errors to it.
    pub topics_to_create: Vec<NewTopic>,
    /// Set if the response still lacks its endpoints.
    pub(super) endpoints: Option<EndpointSnapshot>,
}

impl HeartbeatOutcome {
    /// Completes the response, off the event loop.
    pub(super) fn with_endpoints(mut self) -> Self {
        self.response.partitions_by_user_endpoint = self.endpoints.take().map(|snapshot| snapshot.to_wire());
        self
    }

    /// Adds the errors of creating the topics to the status that lists them as missing.
    pub fn report_creation_errors(&mut self, errors: &[String]) {
        let mut statuses = self.response.status.iter_mut().flatten();
        let missing = statuses.find(|status| StatusCode::MissingInternalTopics.matches(status));
        if let (Some(status), Some(errors)) = (missing, summarize(errors.iter())) {
            status.status_detail = format!("{}; creation failed: {errors}", status.status_detail).into();
        }
    }
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// StreamsGroupHeartbeat. Returns once all that the response reveals is committed.
    pub async fn streams_heartbeat(
        &self,
        request: StreamsGroupHeartbeatRequest,
        version: i16,
        client_id: &str,
        client_host: &str,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let beat = Heartbeat::new(request, version, client_id, client_host)?;
        let group_id = beat.request.group_id.clone();
        let access = Access::Heartbeat;
        let outcome =
            self.call(&group_id, access, move |shard, now, out| shard.streams_heartbeat(now, beat, out)).await?;
        outcome.map(HeartbeatOutcome::with_endpoints)
    }

    pub async fn describe_streams_group(&self, group_id: &str) -> Result<DescribedGroup, GroupError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        let id = SmolStr::new(group_id);
        self.call(group_id, Access::Read, move |shard, _, _| shard.describe_streams_group(&id)).await?
    }
}

impl GroupShard {
    pub(super) fn streams_heartbeat(
        &mut self,
        now: Now,
        beat: Heartbeat,
        out: &mut ShardOutput<Self>,
    ) -> Result<HeartbeatOutcome, GroupError> {
        self.check_enabled(GroupType::Streams)?;
        let id = beat.request.group_id.clone();
        if out.is_read_only() {
            // Clients do not repeat a leave, and a static member's successor would fail without it.
            let member = self.modern::<StreamsGroup>(&id).and_then(|group| group.sender(&beat.request));
            // So below min ISR only a leave passes, from a member that has not left already.
            if beat.request.member_epoch >= 0 || !member.is_ok_and(|member| member.current.epoch >= 0) {
                return Err(ErrorCode::CoordinatorLoadInProgress.into());
            }
        }
        let is_join = beat.is_join();
        let event = |group: &mut StreamsGroup, cx: &mut GroupContext<'_>| group.heartbeat(cx, beat);
        if is_join {
            self.join_modern(now, &id, out, StreamsGroup::new, event)
        } else {
            self.check_not_moved(&id)?;
            self.with_modern(now, &id, out, event)
        }
    }

    pub(super) fn describe_streams_group(&self, id: &str) -> Result<DescribedGroup, GroupError> {
        Ok(self.modern::<StreamsGroup>(id)?.describe(&self.image))
    }
}
