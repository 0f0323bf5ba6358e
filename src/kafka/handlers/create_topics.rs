//! CreateTopics (key 19): has the controller create topics.

use super::Handlers;
use super::config_changes::{OFFSETS_POLICY, check_offsets_policy};
use super::context::RequestContext;
use super::effective_configs;
use super::errors::{channel_code, controller_code};
use super::request::{bounded_timeout, find_duplicates, source_number};
use super::throttling::mutations::{EXCEEDED, MutationQuota};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfigs, CreatableTopicResult};
use rookery_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_reserved};
use rookery_raft::controller::{
    ControllerRequest, ControllerResponse, CreateTopicsRequest as Create, NewTopic, TopicCreated,
};
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::TOPIC_CONFIGS;
use rookery_raft::image::topic_configs::{ConfigSource, SourcedValue};
use std::collections::BTreeMap;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    // As in Kafka, a duplicate name is refused, and the request's other topics are created.
    let duplicate_names = find_duplicates(request.topics.iter().map(|topic| &topic.name));
    let mut results = Vec::with_capacity(request.topics.len());
    let mut accepted = Vec::with_capacity(request.topics.len());
    let mut quota = MutationQuota::new(context);
    let image = handlers.broker.image();
    // The mutation quota counts new partitions. A count of -1 selects the broker's default.
    let cost = |new: &NewTopic| match new.partitions {
        _ if request.validate_only || image.topics.by_name(&new.name).is_some() => 0,
        _ if !new.assignments.is_empty() => new.assignments.len(),
        -1 => usize::try_from(handlers.broker.config.topics.num_partitions).unwrap_or(1),
        count => usize::try_from(count).unwrap_or(0),
    };
    for topic in &request.topics {
        match new_topic(topic) {
            _ if is_reserved(&topic.name) && topic.name != GROUP_METADATA_TOPIC => {
                let message = "this name is reserved for an internal topic";
                results.push(refused(topic, ErrorCode::InvalidRequest, message));
            }
            _ if duplicate_names.contains(&topic.name) => {
                results.push(refused(topic, ErrorCode::InvalidRequest, "the topic is named twice in the request"));
            }
            Err((error, message)) => results.push(refused(topic, error, message)),
            Ok(new) if quota.admit(cost(&new)) => accepted.push((topic, new)),
            Ok(_) => results.push(refused(topic, EXCEEDED, EXCEEDED.message())),
        }
    }
    if !accepted.is_empty() {
        let create = Create {
            topics: accepted.iter().map(|(_, new)| new.clone()).collect(),
            validate_only: request.validate_only,
        };
        let timeout = bounded_timeout(request.timeout_ms);
        let reply = handlers.broker.call_controller(ControllerRequest::CreateTopics(create), timeout).await;
        match reply {
            Ok(ControllerResponse::CreateTopics(outcomes)) if outcomes.len() == accepted.len() => {
                for ((topic, new), outcome) in accepted.iter().zip(outcomes) {
                    results.push(match outcome {
                        Ok(registered) => created(handlers, topic, new, &registered),
                        Err(error) => refused(topic, controller_code(&error), &error.to_string()),
                    });
                }
            }
            Ok(_) => results.extend(
                accepted
                    .iter()
                    .map(|(t, _)| refused(t, ErrorCode::UnknownServerError, "unexpected response from the controller")),
            ),
            Err(error) => {
                let (code, message) = (channel_code(&error), error.to_string());
                results.extend(accepted.iter().map(|(t, _)| refused(t, code, &message)));
            }
        }
        quota.refund_failed(results[results.len() - accepted.len()..].iter().map(|result| result.error_code));
    }
    CreateTopicsResponse { topics: results, ..Default::default() }
}

fn new_topic(topic: &CreatableTopic) -> Result<NewTopic, (ErrorCode, &'static str)> {
    let mut assignments = BTreeMap::new();
    for assignment in &topic.assignments {
        let brokers = assignment.broker_ids.iter().map(|id| NodeId(*id)).collect();
        if assignments.insert(assignment.partition_index, brokers).is_some() {
            return Err((ErrorCode::InvalidReplicaAssignment, "a partition is assigned twice"));
        }
    }
    if !assignments.is_empty() && (topic.num_partitions != -1 || topic.replication_factor != -1) {
        let message = "with a manual assignment, the partition count and the replication factor must be -1";
        return Err((ErrorCode::InvalidRequest, message));
    }
    if topic.configs.iter().any(|config| config.value.is_none()) {
        return Err((ErrorCode::InvalidConfig, "an entry in configs has a null value: omit it to use the default"));
    }
    let mut configs: BTreeMap<String, Option<String>> =
        topic.configs.iter().map(|c| (c.name.to_string(), c.value.as_ref().map(ToString::to_string))).collect();
    if topic.name == GROUP_METADATA_TOPIC {
        let policy = configs.entry(OFFSETS_POLICY.0.to_owned()).or_insert_with(|| Some(OFFSETS_POLICY.1.to_owned()));
        check_offsets_policy(policy.as_deref())?;
    }
    Ok(NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments,
        configs,
    })
}

fn refused(topic: &CreatableTopic, error: ErrorCode, message: &str) -> CreatableTopicResult {
    CreatableTopicResult {
        name: topic.name.clone(),
        error_code: error.code(),
        error_message: Some(SmolStr::new(message)),
        ..Default::default()
    }
}

fn created(
    handlers: &Handlers,
    topic: &CreatableTopic,
    new: &NewTopic,
    registered: &TopicCreated,
) -> CreatableTopicResult {
    let image = handlers.broker.image();
    let effective = &handlers.broker.config.topic_configs;
    let replicas = usize::try_from(registered.replication_factor).unwrap_or(1);
    let configs = TOPIC_CONFIGS.iter().map(|def| {
        // This broker's image may not have the topic yet, so its configs come from the request.
        let own = new.configs.get(def.name).and_then(Option::as_deref);
        let own = own.map(|value| SourcedValue { source: ConfigSource::Topic, name: def.name, value });
        let found = own.or_else(|| effective.values(&image, &topic.name, def).next());
        let applied = found.and_then(|found| effective_configs::of_topic(&image, &topic.name, replicas, &found));
        CreatableTopicConfigs {
            name: def.name.into(),
            value: applied.or_else(|| found.map(|found| def.normalize(found.value))).map(SmolStr::new),
            config_source: found.map_or(-1, |found| source_number(found.source)),
            ..Default::default()
        }
    });
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id: registered.id.0,
        error_message: None,
        num_partitions: registered.partitions,
        replication_factor: registered.replication_factor,
        configs: Some(configs.collect()),
        ..Default::default()
    }
}
