//! The ACL checks that handlers call themselves, for resources that only they know. Without an
//! authorizer, each returns at once.

use super::caller::Caller;
use super::{TOPIC_DENIED, TRANSACTIONAL_ID_DENIED, take_denied, with_caller};
use crate::handlers::Handlers;
use crate::handlers::context::RequestContext;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceResponse, TopicProduceResponse};
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::AclOperation::{Describe, DescribeTokens, Read, Write};
use rookery_raft::record::ResourceType;
use rookery_replica::consumer::fetch_session::RequestedPartition;
use rookery_replica::{FetchContext, NamedTopic};
use rookery_security::acl::Action;

/// Removes the topics that the caller may not write, and returns their results. Unknown topic ids
/// stay, so the handler must resolve them in the same `image`.
pub fn produce(
    context: &RequestContext,
    image: &MetadataImage,
    request: &mut ProduceRequest,
    by_id: bool,
) -> Vec<TopicProduceResponse> {
    let Some(caller) = Caller::new(context, image) else { return Vec::new() };
    // The batches decide whether the write is transactional, not the id (CVE-2018-17196).
    let request_error = match &request.transactional_id {
        _ if !has_transactional_batch(request) => None,
        Some(id) => caller.denial(Action::transactional_id(Write, id)),
        None => Some(TRANSACTIONAL_ID_DENIED),
    };
    take_denied(&mut request.topic_data, |topic| {
        let topic_error = || caller.topic_denial(Write, &NamedTopic::new(by_id, &topic.name, topic.topic_id));
        let error_code = request_error.or_else(|| topic_error().filter(|code| *code == TOPIC_DENIED))?;
        let partitions = topic.partition_data.iter().map(|data| PartitionProduceResponse {
            index: data.index,
            error_code,
            base_offset: -1,
            ..Default::default()
        });
        let name = topic.name.clone();
        Some(TopicProduceResponse { name, topic_id: topic.topic_id, partition_responses: partitions.collect() })
    })
}

fn has_transactional_batch(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers = partitions.filter_map(|data| RecordBatchHeader::parse(&data.records.clone()?.into_bytes()).ok());
    headers.any(|header| header.is_transactional())
}

/// Keeps a fetch from reading the partitions that the caller may not read. Returns them with their
/// error codes.
pub fn withhold_unreadable(
    handlers: &Handlers,
    context: &RequestContext,
    fetch: &mut FetchContext,
) -> Vec<(RequestedPartition, i16)> {
    let withhold =
        |caller: &Caller<'_>| fetch.withhold(caller.image.acls.revision(), read_denials(context, caller.image));
    with_caller(handlers, context, withhold).unwrap_or_default()
}

/// Returns a function that gives the error code for a topic that the caller may not read. It checks
/// a run of partitions of one topic once.
pub fn read_denials<'a>(
    context: &'a RequestContext,
    image: &'a MetadataImage,
) -> impl FnMut(&NamedTopic) -> Option<i16> {
    let caller = Caller::new(context, image);
    let mut last_topic = None;
    let mut last_error = None;
    move |topic| {
        let caller = caller.as_ref()?;
        if last_topic.as_ref() != Some(topic) {
            last_topic = Some(topic.clone());
            last_error = caller.topic_denial(Read, topic);
        }
        last_error
    }
}

/// Checks a topic of a share session.
pub fn check_read(context: &RequestContext, image: &MetadataImage, topic: TopicId) -> Result<(), ErrorCode> {
    match read_denials(context, image)(&NamedTopic::Id(topic)) {
        None => Ok(()),
        Some(TOPIC_DENIED) => Err(ErrorCode::TopicAuthorizationFailed),
        Some(_) => Err(ErrorCode::UnknownTopicId),
    }
}

/// Checks again, after a ShareFetch has waited, that it may deliver a topic's records.
pub fn may_deliver(handlers: &Handlers, context: &RequestContext, group: &str, topic: TopicId) -> bool {
    let check = |caller: &Caller<'_>| {
        caller.may(Action::group(Read, group)) && caller.topic_denial(Read, &NamedTopic::Id(topic)).is_none()
    };
    with_caller(handlers, context, check).unwrap_or(true)
}

/// Whether the caller could be a member of the group. No request needs it, so it is no denial.
pub fn may_join_group(context: &RequestContext, image: &MetadataImage, group: &str) -> bool {
    Caller::new(context, image).is_none_or(|caller| caller.sees(Action::group(Read, group)))
}

/// Checks a topic that the broker would create for the caller.
pub fn may_create_topic(handlers: &Handlers, context: &RequestContext, name: &str) -> bool {
    with_caller(handlers, context, |caller| caller.may_create_topic(name)).unwrap_or(true)
}

/// Checks a topic of a DescribeTopicPartitions page. Only a topic that `is_named` in the request
/// counts as a denial.
pub fn may_describe_topic(context: &RequestContext, image: &MetadataImage, name: &str, is_named: bool) -> bool {
    let action = Action::topic(Describe, name);
    Caller::new(context, image).is_none_or(|caller| if is_named { caller.may(action) } else { caller.sees(action) })
}

/// The filter of ListTransactions. It applies before paging; otherwise hidden ids could end the
/// list early.
pub fn visible_transactional_ids(
    handlers: &Handlers,
    context: &RequestContext,
) -> impl Fn(&str) -> bool + Send + use<> {
    let session = context.session.clone();
    let image = handlers.broker.image();
    move |id: &str| {
        let action = Action::transactional_id(Describe, id);
        session.access.as_deref().is_none_or(|access| access.allows_silently(&image.acls, action))
    }
}

/// Whether an ACL shows the caller a delegation token of `owner` (`User:NAME`). The log-only mode
/// does not apply, because the description includes the token's password.
pub fn may_describe_token(context: &RequestContext, image: &MetadataImage, token_id: &str, owner: &str) -> bool {
    let actions = [
        Action { operation: Describe, resource_type: ResourceType::DelegationToken, name: token_id },
        Action { operation: DescribeTokens, resource_type: ResourceType::User, name: owner },
    ];
    let access = context.session.access.as_ref();
    access.is_none_or(|access| actions.into_iter().any(|action| access.is_granted(&image.acls, action)))
}
