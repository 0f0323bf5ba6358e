//! Validates a ConsumerGroupHeartbeat as far as possible without its group, off the event loop.

use super::member::{MemberMetadata, Partitions, STATIC_LEAVE_EPOCH, TopicNames, of_topic};
use super::records::shared;
use crate::group::modern::{GroupError, fits_in_key};
use crate::group::re2::Pattern;
use crate::group::types::{GroupId, MemberId};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ConsumerGroupHeartbeatRequest;
use rookery_security::acl::Access;
use std::sync::Arc;

/// A valid heartbeat. `None` means "unchanged since the last one".
#[derive(Debug)]
pub(super) struct Heartbeat {
    pub group_id: GroupId,
    /// Empty only in a join of version 0, where the coordinator chooses the id (KIP-1082).
    pub member_id: MemberId,
    pub epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub assignor: Option<Arc<str>>,
    pub owned: Option<Partitions>,
    rack_id: Option<Arc<str>>,
    rebalance_timeout_ms: Option<i32>,
    topics: Option<Arc<TopicNames>>,
    /// The empty string removes the member's pattern.
    pattern: Option<Arc<str>>,
    client_id: Arc<str>,
    client_host: Arc<str>,
    /// `None` without an authorizer.
    pub access: Option<Arc<Access>>,
}

impl Heartbeat {
    pub fn new(
        request: &ConsumerGroupHeartbeatRequest,
        version: i16,
        client_id: Arc<str>,
        client_host: Arc<str>,
    ) -> Result<Self, GroupError> {
        if let Some(message) = violated_rule(request, version) {
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        if let Some(pattern) = &request.subscribed_topic_regex {
            Pattern::for_topics(pattern)?;
        }
        let owned = request.topic_partitions.as_ref();
        Ok(Self {
            group_id: shared(&request.group_id),
            member_id: shared(&request.member_id),
            epoch: request.member_epoch,
            instance_id: request.instance_id.as_ref().map(shared),
            assignor: request.server_assignor.as_ref().map(shared),
            owned: owned.map(|all| all.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect()),
            rack_id: request.rack_id.as_ref().map(shared),
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
            topics: request.subscribed_topic_names.as_ref().map(|names| Arc::new(names.iter().map(shared).collect())),
            pattern: request.subscribed_topic_regex.as_ref().map(shared),
            client_id,
            client_host,
            access: None,
        })
    }

    /// Whether all fields are set, as in a join or after a lost response.
    pub fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some() && (self.topics.is_some() || self.pattern.is_some()) && self.owned.is_some()
    }

    /// The member's metadata after this heartbeat.
    pub fn applied_to(&self, old: &MemberMetadata) -> MemberMetadata {
        MemberMetadata {
            instance_id: self.instance_id.as_ref().or(old.instance_id.as_ref()).cloned(),
            rack_id: self.rack_id.as_ref().or(old.rack_id.as_ref()).cloned(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&old.topics).clone(),
            pattern: self.pattern.as_ref().or(old.pattern.as_ref()).filter(|pattern| !pattern.is_empty()).cloned(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: self.assignor.as_ref().or(old.assignor.as_ref()).cloned(),
            classic: None,
        }
    }
}

fn violated_rule(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Option<&'static str> {
    let is_blank = |text: &str| text.trim().is_empty();
    let epoch = request.member_epoch;
    let is_join = epoch == 0;
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let subscribes = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let ids = [&request.group_id, &request.member_id].into_iter().chain(&request.instance_id).chain(&request.rack_id);
    let mut texts = ids.chain(request.subscribed_topic_names.iter().flatten());
    let rules = [
        (is_blank(&request.member_id) && (version >= 1 || !is_join), "MemberId must not be empty."),
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (request.instance_id.as_deref().is_some_and(is_blank), "InstanceId must not be empty."),
        (request.rack_id.as_deref().is_some_and(is_blank), "RackId must not be empty."),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch must be at least -2."),
        (is_join && request.rebalance_timeout_ms == -1, "A join must set RebalanceTimeoutMs."),
        (is_join && !owns_nothing, "A join must have an empty list of TopicPartitions."),
        (is_join && !subscribes, "A join must set SubscribedTopicNames or SubscribedTopicRegex."),
        (!texts.all(|text| fits_in_key(text)), "An id or a topic name is longer than 32767 bytes."),
    ];
    rules.into_iter().find_map(|(is_violated, message)| is_violated.then_some(message))
}
