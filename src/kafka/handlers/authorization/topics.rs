//! Authorizes the requests that describe, create and delete topics.

use super::caller::Caller;
use super::configs::hold_denial;
use super::{Ruling, TOPIC_DENIED, message, take_denied};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopicResult;
use rookery_protocol::messages::create_topics::CreatableTopicResult;
use rookery_protocol::messages::delete_topics::DeletableTopicResult;
use rookery_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use rookery_protocol::messages::*;
use rookery_raft::ids::TopicId;
use rookery_raft::record::AclOperation::{Alter, Delete, Describe, DescribeConfigs};
use rookery_raft::record::ResourceType;
use rookery_replica::NamedTopic;
use rookery_security::acl::Action;

/// Requires Describe on each topic. The handler checks Create for each one that it would create.
pub(super) fn metadata(caller: &Caller<'_>, request: &mut MetadataRequest) -> Ruling<MetadataResponse> {
    let version = caller.version;
    let lists_all = |topics: &Option<Vec<MetadataRequestTopic>>| {
        topics.as_ref().is_none_or(|topics| topics.is_empty() && version == 0)
    };
    let is_full_listing = lists_all(&request.topics);
    let denied = request.topics.as_mut().map(|topics| take_denied(topics, |topic| metadata_refusal(caller, topic)));
    // In version 0 an empty list means all topics, also if the denials have emptied it.
    let gets_all = lists_all(&request.topics);
    Ruling::amend(move |caller, response: &mut MetadataResponse| {
        if gets_all {
            response
                .topics
                .retain(|topic| is_full_listing && topic.name.as_ref().is_some_and(|name| caller.sees_topic(name)));
        }
        for topic in &mut response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            caller.restrict(&mut topic.topic_authorized_operations, ResourceType::Topic, name);
        }
        response.topics.extend(denied.into_iter().flatten());
        caller.restrict_on_cluster(&mut response.cluster_authorized_operations);
    })
}

/// The error for a denied topic. It reveals no id for a name, and no name for an id.
fn metadata_refusal(caller: &Caller<'_>, topic: &MetadataRequestTopic) -> Option<MetadataResponseTopic> {
    if let Some(name) = topic.name.as_ref().filter(|name| !name.is_empty() || topic.topic_id.is_nil()) {
        let error_code = caller.denial(Action::topic(Describe, name))?;
        return Some(MetadataResponseTopic { error_code, name: Some(name.clone()), ..Default::default() });
    }
    let error_code = caller.topic_denial(Describe, &NamedTopic::Id(TopicId(topic.topic_id)))?;
    let name = (caller.version < 12).then(SmolStr::default);
    Some(MetadataResponseTopic { error_code, name, topic_id: topic.topic_id, ..Default::default() })
}

/// The handler checks Describe while it fills the page, so that the cursor names no hidden topic.
pub(super) fn describe_topic_partitions(
    _: &Caller<'_>,
    _: &DescribeTopicPartitionsRequest,
) -> Ruling<DescribeTopicPartitionsResponse> {
    Ruling::amend(|caller, response: &mut DescribeTopicPartitionsResponse| {
        for topic in &mut response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            caller.restrict(&mut topic.topic_authorized_operations, ResourceType::Topic, name);
        }
    })
}

pub(super) fn create_topics(caller: &Caller<'_>, request: &mut CreateTopicsRequest) -> Ruling<CreateTopicsResponse> {
    let denied = take_denied(&mut request.topics, |topic| {
        let values = topic.configs.iter().map(|config| (&config.name, config.value.as_deref()));
        let error_message = match caller.may_create_topic(&topic.name) {
            true => Some(hold_denial(caller, None, values)?),
            false => message(TOPIC_DENIED),
        };
        Some(CreatableTopicResult {
            name: topic.name.clone(),
            error_code: TOPIC_DENIED,
            error_message,
            ..Default::default()
        })
    });
    Ruling::amend(|caller, response: &mut CreateTopicsResponse| {
        for topic in &mut response.topics {
            if topic.error_code == 0 && !caller.sees(Action::topic(DescribeConfigs, &topic.name)) {
                *topic = CreatableTopicResult {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    error_message: None,
                    topic_config_error_code: TOPIC_DENIED,
                    ..Default::default()
                };
            }
        }
        response.topics.extend(denied);
    })
}

pub(super) fn create_partitions(
    caller: &Caller<'_>,
    request: &mut CreatePartitionsRequest,
) -> Ruling<CreatePartitionsResponse> {
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Alter, &topic.name))?;
        Some(CreatePartitionsTopicResult { name: topic.name.clone(), error_code, error_message: message(error_code) })
    });
    Ruling::append(denied, |response| &mut response.results)
}

pub(super) fn delete_topics(caller: &Caller<'_>, request: &mut DeleteTopicsRequest) -> Ruling<DeleteTopicsResponse> {
    if caller.has_on_cluster(Delete) {
        return Ruling::Proceed;
    }
    let mut denied = take_denied(&mut request.topic_names, |name| deletion_refusal_by_name(caller, name));
    // As in Kafka, an invalid entry is reported before its topic is looked up.
    denied.extend(crate::handlers::delete_topics::take_invalid(&mut request.topics));
    denied.extend(take_denied(&mut request.topics, |topic| match &topic.name {
        Some(name) => deletion_refusal_by_name(caller, name),
        None => deletion_refusal_by_id(caller, TopicId(topic.topic_id)),
    }));
    Ruling::append(denied, |response| &mut response.responses)
}

/// The error for a denied deletion. A caller with only Describe learns whether the topic exists.
fn deletion_refusal_by_name(caller: &Caller<'_>, name: &SmolStr) -> Option<DeletableTopicResult> {
    let error_code = if caller.may(Action::topic(Delete, name)) {
        caller.denial(Action::topic(Describe, name))?
    } else if caller.sees_topic(name) && caller.image.topics.by_name(name).is_none() {
        ErrorCode::UnknownTopicOrPartition.code()
    } else {
        TOPIC_DENIED
    };
    Some(DeletableTopicResult {
        name: Some(name.clone()),
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

/// The error for a denied deletion. A caller with only Describe learns the topic's name.
fn deletion_refusal_by_id(caller: &Caller<'_>, id: TopicId) -> Option<DeletableTopicResult> {
    let error_code = caller.topic_denial(Delete, &NamedTopic::Id(id))?;
    let topic = caller.image.topics.by_id(id).filter(|topic| caller.sees_topic(&topic.name));
    let name = topic.map(|topic| SmolStr::new(&topic.name));
    Some(DeletableTopicResult { name, topic_id: id.0, error_code, error_message: message(error_code) })
}
