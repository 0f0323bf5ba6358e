//! Authorizes the requests of group members.

use super::caller::Caller;
use super::{Ruling, message, take_denied};
use crate::handlers::find_coordinator::GROUP;
use crate::handlers::find_coordinator::TRANSACTION;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::find_coordinator::Coordinator;
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{ClusterAction, Describe, Read};
use rookery_security::acl::Action;

/// A member needs Read on its group, and Describe on each topic that it subscribes to.
fn membership<'a, R>(
    caller: &Caller<'_>,
    group: &str,
    topics: impl IntoIterator<Item = &'a SmolStr>,
    refusal: impl FnOnce(i16) -> R,
) -> Ruling<R> {
    let topic_denial = || topics.into_iter().find_map(|topic| caller.denial(Action::topic(Describe, topic)));
    caller.denial(Action::group(Read, group)).or_else(topic_denial).map(refusal).map_or(Ruling::Proceed, Ruling::Refuse)
}

pub(super) fn find_coordinator(
    caller: &Caller<'_>,
    request: &mut FindCoordinatorRequest,
) -> Ruling<FindCoordinatorResponse> {
    let key_type = request.key_type;
    let denial = |key: &str| {
        caller.denial(match key_type {
            GROUP => Action::group(Describe, key),
            TRANSACTION => Action::transactional_id(Describe, key),
            _ => Action::cluster(ClusterAction),
        })
    };
    // Before version 4, a request has one key.
    if caller.version < 4 {
        let Some(error_code) = denial(&request.key) else { return Ruling::Proceed };
        return Ruling::Refuse(FindCoordinatorResponse {
            error_code,
            error_message: message(error_code),
            node_id: -1,
            port: -1,
            ..Default::default()
        });
    }
    let denied = take_denied(&mut request.coordinator_keys, |key| {
        let error_code = denial(key)?;
        Some(Coordinator {
            key: key.clone(),
            error_code,
            error_message: message(error_code),
            node_id: -1,
            port: -1,
            ..Default::default()
        })
    });
    // Skip the handler, which would create the coordinator's topic even without keys.
    if request.coordinator_keys.is_empty() {
        return Ruling::Refuse(FindCoordinatorResponse { coordinators: denied, ..Default::default() });
    }
    Ruling::append(denied, |response| &mut response.coordinators)
}

pub(super) fn join_group(caller: &Caller<'_>, request: &JoinGroupRequest) -> Ruling<JoinGroupResponse> {
    membership(caller, &request.group_id, [], |error_code| JoinGroupResponse {
        error_code,
        protocol_name: (caller.version < 7).then(SmolStr::default),
        ..Default::default()
    })
}

pub(super) fn sync_group(caller: &Caller<'_>, request: &SyncGroupRequest) -> Ruling<SyncGroupResponse> {
    membership(caller, &request.group_id, [], |error_code| SyncGroupResponse { error_code, ..Default::default() })
}

pub(super) fn heartbeat(caller: &Caller<'_>, request: &HeartbeatRequest) -> Ruling<HeartbeatResponse> {
    membership(caller, &request.group_id, [], |error_code| HeartbeatResponse { error_code, ..Default::default() })
}

pub(super) fn leave_group(caller: &Caller<'_>, request: &LeaveGroupRequest) -> Ruling<LeaveGroupResponse> {
    membership(caller, &request.group_id, [], |error_code| LeaveGroupResponse { error_code, ..Default::default() })
}

/// Checks the group and the named topics. The coordinator limits a regex to the topics that its
/// subscriber may describe.
pub(super) fn consumer_group_heartbeat(
    caller: &Caller<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Ruling<ConsumerGroupHeartbeatResponse> {
    membership(caller, &request.group_id, request.subscribed_topic_names.iter().flatten(), |error_code| {
        ConsumerGroupHeartbeatResponse { error_code, error_message: message(error_code), ..Default::default() }
    })
}

pub(super) fn share_group_heartbeat(
    caller: &Caller<'_>,
    request: &ShareGroupHeartbeatRequest,
) -> Ruling<ShareGroupHeartbeatResponse> {
    membership(caller, &request.group_id, request.subscribed_topic_names.iter().flatten(), |error_code| {
        ShareGroupHeartbeatResponse { error_code, error_message: message(error_code), ..Default::default() }
    })
}

/// Checks only the group. The handler checks Read on the topics of the session.
pub(super) fn share_fetch(caller: &Caller<'_>, request: &ShareFetchRequest) -> Ruling<ShareFetchResponse> {
    membership(caller, request.group_id.as_deref().unwrap_or_default(), [], |error_code| ShareFetchResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

/// Checks only the group. The handler checks Read on the topics.
pub(super) fn share_acknowledge(
    caller: &Caller<'_>,
    request: &ShareAcknowledgeRequest,
) -> Ruling<ShareAcknowledgeResponse> {
    membership(caller, request.group_id.as_deref().unwrap_or_default(), [], |error_code| ShareAcknowledgeResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

/// Checks the group and the topology's topics. The handler checks Create for missing internal ones.
pub(super) fn streams_group_heartbeat(
    caller: &Caller<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Ruling<StreamsGroupHeartbeatResponse> {
    let topics = request.topology.iter().flat_map(|topology| &topology.subtopologies).flat_map(|subtopology| {
        let internal = subtopology.state_changelog_topics.iter().chain(&subtopology.repartition_source_topics);
        internal.map(|topic| &topic.name).chain(&subtopology.source_topics).chain(&subtopology.repartition_sink_topics)
    });
    membership(caller, &request.group_id, topics, |error_code| StreamsGroupHeartbeatResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}
