//! ShareAcknowledge (key 79): accepts, releases, rejects or renews a member's records (KIP-932).

use super::Handlers;
use super::context::RequestContext;
use super::share_delivery::{Acknowledgements, NO_LEADER_HINT, session_key};
use rookery_protocol::messages::share_acknowledge::{LeaderIdAndEpoch, PartitionData, ShareAcknowledgeTopicResponse};
use rookery_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_share::rpc::RpcError;
use std::collections::BTreeMap;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    acknowledge(handlers, context, request).await.unwrap_or_else(|error| ShareAcknowledgeResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.into()),
        ..Default::default()
    })
}

async fn acknowledge(
    handlers: &Handlers,
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, RpcError> {
    let share = handlers.share_delivery()?;
    let key = session_key(request.group_id, request.member_id)?;
    let session_epoch = request.share_session_epoch;
    share.sessions.begin_acknowledge(&key, &context.session.principal, session_epoch)?;
    let mut acks = Acknowledgements { session_epoch, is_renew: request.is_renew_ack, partitions: BTreeMap::new() };
    for topic in request.topics {
        for partition in topic.partitions {
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            acks.partitions.entry(id).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let results = share.acknowledge(context, &handlers.broker.image(), &key, acks).await;

    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (id, result) in results {
        let error_code = result.as_ref().err().map_or(0, |error| error.code.code());
        let data = PartitionData {
            partition_index: id.partition,
            error_code,
            error_message: result.err().map(|error| error.message.into()),
            current_leader: LeaderIdAndEpoch { leader_id: NO_LEADER_HINT, leader_epoch: NO_LEADER_HINT },
        };
        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id.0 => topic.partitions.push(data),
            _ => responses.push(ShareAcknowledgeTopicResponse { topic_id: id.topic_id.0, partitions: vec![data] }),
        }
    }
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: share.lock_timeout_ms(&key),
        responses,
        ..Default::default()
    })
}
