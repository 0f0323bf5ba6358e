//! Authorizes idempotent and transactional producers, and the tools that inspect them.

use super::caller::Caller;
use super::{CLUSTER_DENIED, Ruling, TRANSACTIONAL_ID_DENIED, take_denied};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use rookery_protocol::messages::describe_transactions::TransactionState;
use rookery_protocol::messages::txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
use rookery_protocol::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, TwoPhaseCommit, Write,
};
use rookery_raft::record::ResourceType;
use rookery_replica::NamedTopic;
use rookery_security::acl::Action;

pub(super) fn init_producer_id(caller: &Caller<'_>, request: &InitProducerIdRequest) -> Ruling<InitProducerIdResponse> {
    let denial = match &request.transactional_id {
        Some(id) => {
            let mut operations = [Write].into_iter().chain(request.enable2_pc.then_some(TwoPhaseCommit));
            operations.find_map(|operation| caller.denial(Action::transactional_id(operation, id)))
        }
        // Write on any topic also permits idempotent writes (KIP-679).
        None if caller.access.is_granted_on_any(&caller.image.acls, Write, ResourceType::Topic) => None,
        None => caller.denial(Action::cluster(IdempotentWrite)),
    };
    let Some(error_code) = denial else { return Ruling::Proceed };
    Ruling::Refuse(InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() })
}

/// Requires Write on the transactional id and on every topic: one denial fails the whole request.
/// Versions 4 and later are meant for brokers, and need ClusterAction.
pub(super) fn add_partitions_to_txn(
    caller: &Caller<'_>,
    request: &AddPartitionsToTxnRequest,
) -> Ruling<AddPartitionsToTxnResponse> {
    if caller.version >= 4 {
        let refusal = || AddPartitionsToTxnResponse { error_code: CLUSTER_DENIED, ..Default::default() };
        return Ruling::require(caller.may(Action::cluster(ClusterAction)), refusal);
    }
    let id_error = caller.denial(Action::transactional_id(Write, &request.v3_and_below_transactional_id));
    let topics = &request.v3_and_below_topics;
    let errors: Vec<_> =
        topics.iter().map(|topic| id_error.or_else(|| caller.denial(Action::topic(Write, &topic.name)))).collect();
    if id_error.is_none() && errors.iter().all(Option::is_none) {
        return Ruling::Proceed;
    }
    let results = topics.iter().zip(errors).map(|(topic, error)| {
        let known = caller.image.topics.by_name(&topic.name);
        let partitions = topic.partitions.iter().map(|&partition_index| {
            let skipped = match known.and_then(|topic| topic.partition(partition_index)) {
                Some(_) => ErrorCode::OperationNotAttempted,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: error.unwrap_or(skipped.code()) }
        });
        AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition: partitions.collect() }
    });
    Ruling::Refuse(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: results.collect(),
        ..Default::default()
    })
}

pub(super) fn add_offsets_to_txn(
    caller: &Caller<'_>,
    request: &AddOffsetsToTxnRequest,
) -> Ruling<AddOffsetsToTxnResponse> {
    match commit_denial(caller, &request.transactional_id, &request.group_id) {
        Some(error_code) => Ruling::Refuse(AddOffsetsToTxnResponse { error_code, ..Default::default() }),
        None => Ruling::Proceed,
    }
}

pub(super) fn txn_offset_commit(
    caller: &Caller<'_>,
    request: &mut TxnOffsetCommitRequest,
) -> Ruling<TxnOffsetCommitResponse> {
    let request_error = commit_denial(caller, &request.transactional_id, &request.group_id);
    let denied = take_denied(&mut request.topics, |topic| {
        let named = NamedTopic::new(caller.version >= 6, &topic.name, topic.topic_id);
        let error_code = request_error.or_else(|| caller.topic_denial(Read, &named))?;
        let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        Some(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    match request_error {
        Some(_) => Ruling::Refuse(TxnOffsetCommitResponse { topics: denied, ..Default::default() }),
        None => Ruling::append(denied, |response| &mut response.topics),
    }
}

fn commit_denial(caller: &Caller<'_>, transactional_id: &str, group: &str) -> Option<i16> {
    let actions = [Action::transactional_id(Write, transactional_id), Action::group(Read, group)];
    actions.into_iter().find_map(|action| caller.denial(action))
}

pub(super) fn end_txn(caller: &Caller<'_>, request: &EndTxnRequest) -> Ruling<EndTxnResponse> {
    let refusal = || EndTxnResponse { error_code: TRANSACTIONAL_ID_DENIED, ..Default::default() };
    Ruling::require(caller.may(Action::transactional_id(Write, &request.transactional_id)), refusal)
}

pub(super) fn write_txn_markers(
    caller: &Caller<'_>,
    request: &WriteTxnMarkersRequest,
) -> Ruling<WriteTxnMarkersResponse> {
    Ruling::require(caller.has_on_cluster(ClusterAction) || caller.may(Action::cluster(Alter)), || {
        let partition =
            |&partition_index: &i32| WritableTxnMarkerPartitionResult { partition_index, error_code: CLUSTER_DENIED };
        let markers = request.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| WritableTxnMarkerTopicResult {
                name: topic.name.clone(),
                partitions: topic.partition_indexes.iter().map(partition).collect(),
            });
            WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
        });
        WriteTxnMarkersResponse { markers: markers.collect() }
    })
}

pub(super) fn describe_transactions(
    caller: &Caller<'_>,
    request: &mut DescribeTransactionsRequest,
) -> Ruling<DescribeTransactionsResponse> {
    let denied = take_denied(&mut request.transactional_ids, |id| {
        let error_code = caller.denial(Action::transactional_id(Describe, id))?;
        Some(TransactionState { transactional_id: id.clone(), error_code, ..Default::default() })
    });
    Ruling::amend(|caller, response: &mut DescribeTransactionsResponse| {
        for state in &mut response.transaction_states {
            state.topics.retain(|topic| caller.sees_topic(&topic.topic));
        }
        response.transaction_states.extend(denied);
    })
}
