//! The checks of a StreamsGroupHeartbeat that need no group. They run before it enters the event
//! loop.

use super::layout::TASKS_MAX;
use super::members::AWAY_EPOCH;
use super::topology::{self, Topology};
use crate::group::modern::GroupError;
use rookery_protocol::codec::{Encoder, SmolStr};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{Message, StreamsGroupHeartbeatRequest};

/// The most client tags of one member. Kafka Streams itself allows 5.
pub(super) const CLIENT_TAGS_MAX: usize = 32;

/// A valid StreamsGroupHeartbeat. The decoder has limited its strings to what a record can hold.
#[derive(Debug)]
pub(super) struct Heartbeat {
    /// Without its topology.
    pub request: StreamsGroupHeartbeatRequest,
    pub version: i16,
    pub client_id: SmolStr,
    pub client_host: SmolStr,
    /// Present exactly in a join.
    pub topology: Option<Topology>,
    /// The size of the topology's record.
    pub topology_bytes: usize,
}

impl Heartbeat {
    pub fn new(
        mut request: StreamsGroupHeartbeatRequest,
        version: i16,
        client_id: &str,
        client_host: &str,
    ) -> Result<Self, GroupError> {
        if let Some(message) = find_error(&request) {
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        let invalid = |message: String| GroupError::new(ErrorCode::StreamsInvalidTopology, message);
        let topology =
            request.topology.take().map(topology::to_record).map(Topology::new).transpose().map_err(invalid)?;
        let mut encoded = Encoder::new();
        if let Some(topology) = &topology {
            topology.record().encode(0, &mut encoded).map_err(|error| invalid(error.to_string()))?;
        }
        let topology_bytes = encoded.into_bytes().len();
        Ok(Self {
            request,
            version,
            client_id: client_id.into(),
            client_host: client_host.into(),
            topology,
            topology_bytes,
        })
    }

    pub fn is_join(&self) -> bool {
        self.request.member_epoch == 0
    }
}

fn find_error(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let is_blank = |text: &str| text.trim().is_empty();
    let is_join = request.member_epoch == 0;
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let tasks: usize = lists.into_iter().flatten().flatten().map(|tasks| tasks.partitions.len().max(1)).sum();
    let offsets = [&request.task_offsets, &request.task_end_offsets].into_iter().flatten().map(Vec::len).max();
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let errors = [
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (is_blank(&request.member_id), "MemberId must not be empty."),
        (request.instance_id.as_deref().is_some_and(is_blank), "InstanceId must not be empty."),
        (request.rack_id.as_deref().is_some_and(is_blank), "RackId must not be empty."),
        (request.member_epoch < AWAY_EPOCH, "MemberEpoch must be at least -2."),
        (request.member_epoch == AWAY_EPOCH && request.instance_id.is_none(), "MemberEpoch -2 needs an InstanceId."),
        (request.rebalance_timeout_ms < -1, "RebalanceTimeoutMs must be at least -1."),
        (is_join && request.rebalance_timeout_ms == -1, "A join needs a RebalanceTimeoutMs."),
        (is_join != request.topology.is_some(), "A join needs a Topology, and other heartbeats must not have one."),
        (is_join && (tasks > 0 || lists[0].is_none()), "A join needs empty task lists."),
        (lists.iter().any(|list| list.is_some() != lists[0].is_some()), "Send all three task lists or none."),
        (tasks.max(offsets.unwrap_or(0)) > TASKS_MAX, "The request lists more tasks than a group can have."),
        (request.client_tags.as_ref().is_some_and(|tags| tags.len() > CLIENT_TAGS_MAX), "Too many client tags."),
        (
            subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()),
            "Streams groups do not support regular expressions for source topics: use group.protocol=classic.",
        ),
    ];
    errors.into_iter().find_map(|(applies, message)| applies.then_some(message))
}
