//! JoinGroup (key 11): passes the join of a classic member to the group coordinator.

use super::Handlers;
use super::context::RequestContext;
use super::groups::{client_host, code_of, shared, shared_option, text, text_option};
use rookery_coordinator::CoordinatorError;
use rookery_coordinator::group::{JoinGroupRequest as Join, JoinProtocol};
use rookery_protocol::messages::join_group::JoinGroupResponseMember;
use rookery_protocol::messages::{JoinGroupRequest, JoinGroupResponse};

pub async fn handle(handlers: &Handlers, context: &mut RequestContext, request: JoinGroupRequest) -> JoinGroupResponse {
    let version = context.version;
    let join = Join {
        group_id: shared(&request.group_id),
        session_timeout_ms: request.session_timeout_ms,
        // Version 0 has no rebalance timeout, so the session timeout applies.
        rebalance_timeout_ms: if version == 0 { request.session_timeout_ms } else { request.rebalance_timeout_ms },
        member_id: shared(&request.member_id),
        group_instance_id: shared_option(request.group_instance_id.as_ref()),
        protocol_type: shared(&request.protocol_type),
        protocols: request
            .protocols
            .into_iter()
            // Copied, because the group keeps the metadata and a slice would pin the whole frame.
            .map(|p| JoinProtocol { name: shared(&p.name), metadata: bytes::Bytes::copy_from_slice(&p.metadata) })
            .collect(),
        client_id: context.client_id(),
        client_host: client_host(&context.connection),
        requires_known_member_id: version >= 4,
        supports_skipping_assignment: version >= 9,
    };
    let joined = handlers.groups.join_group(join).await;
    let protocol_name = text_option(joined.protocol_name.as_ref());
    JoinGroupResponse {
        error_code: match joined.error {
            // A migration of the group or a newer join has ended this join. librdkafka would report
            // REBALANCE_IN_PROGRESS to the application, but rejoins after NOT_COORDINATOR.
            Some(CoordinatorError::RebalanceInProgress) => code_of(CoordinatorError::NotCoordinator),
            error => error.map_or(0, code_of),
        },
        generation_id: joined.generation,
        protocol_type: text_option(joined.protocol_type.as_ref()),
        // The name cannot be null before version 7.
        protocol_name: if version < 7 { Some(protocol_name.unwrap_or_default()) } else { protocol_name },
        leader: text(&joined.leader),
        skip_assignment: joined.skip_assignment,
        member_id: text(&joined.member_id),
        members: joined
            .members
            .into_iter()
            .map(|m| JoinGroupResponseMember {
                member_id: text(&m.member_id),
                group_instance_id: text_option(m.group_instance_id.as_ref()),
                metadata: m.metadata,
            })
            .collect(),
        ..Default::default()
    }
}
