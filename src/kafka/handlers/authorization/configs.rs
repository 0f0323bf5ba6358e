//! Authorizes the requests that describe and change configs.

use super::caller::Caller;
use super::{Ruling, TOPIC_DENIED, message, take_denied};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_configs::DescribeConfigsResult;
use rookery_protocol::messages::*;
use rookery_raft::image::config_def::normalize;
use rookery_raft::image::retention_hold::{HOLD_GROUPS, groups};
use rookery_raft::record::AclOperation::{self, AlterConfigs, Describe, DescribeConfigs, Write};
use rookery_raft::record::{ConfigResourceType, DeadLetterOwner};
use rookery_security::acl::Action;

/// Kafka's `AlterConfigOp.OpType.DELETE`.
const DELETE: i8 = 1;

pub(super) fn describe_configs(
    caller: &Caller<'_>,
    request: &mut DescribeConfigsRequest,
) -> Ruling<DescribeConfigsResponse> {
    let denied = take_denied(&mut request.resources, |resource| {
        let error_code = caller.denial(action(DescribeConfigs, resource.resource_type, &resource.resource_name))?;
        Some(DescribeConfigsResult {
            error_code,
            error_message: message(error_code),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs: Vec::new(),
        })
    });
    Ruling::append(denied, |response| &mut response.results)
}

pub(super) fn alter_configs(caller: &Caller<'_>, request: &mut AlterConfigsRequest) -> Ruling<AlterConfigsResponse> {
    let denied = take_denied(&mut request.resources, |resource| {
        let values = resource.configs.iter().map(|config| (&config.name, config.value.as_deref()));
        let (error_code, error_message) =
            change_denial(caller, resource.resource_type, &resource.resource_name, values)?;
        Some(alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        })
    });
    Ruling::append(denied, |response| &mut response.responses)
}

pub(super) fn incremental_alter_configs(
    caller: &Caller<'_>,
    request: &mut IncrementalAlterConfigsRequest,
) -> Ruling<IncrementalAlterConfigsResponse> {
    let denied = take_denied(&mut request.resources, |resource| {
        let values = resource
            .configs
            .iter()
            .filter(|config| config.config_operation != DELETE)
            .map(|config| (&config.name, config.value.as_deref()));
        let (error_code, error_message) =
            change_denial(caller, resource.resource_type, &resource.resource_name, values)?;
        Some(incremental_alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        })
    });
    Ruling::append(denied, |response| &mut response.responses)
}

fn action(operation: AclOperation, config_resource_type: i8, name: &str) -> Action<'_> {
    Action::configs(operation, u8::try_from(config_resource_type).ok().and_then(ConfigResourceType::from_id), name)
}

/// The error code and message if the caller may not set these values.
fn change_denial<'a>(
    caller: &Caller<'_>,
    config_resource_type: i8,
    name: &str,
    values: impl Iterator<Item = (&'a SmolStr, Option<&'a str>)> + Clone,
) -> Option<(i16, Option<SmolStr>)> {
    if let Some(error_code) = caller.denial(action(AlterConfigs, config_resource_type, name)) {
        return Some((error_code, message(error_code)));
    }
    if let Some(reason) = hold_denial(caller, Some(name), values.clone()) {
        return Some((TOPIC_DENIED, Some(reason)));
    }
    // The group's topics can change, so their leaders check Read when they copy a record.
    let may_use = |topic: &str| {
        caller.may(Action::topic(Write, topic))
            && (caller.image.topics.by_name(topic).is_some() || caller.may_create_topic(topic))
    };
    let topics = values.filter_map(|(config, value)| value.filter(|_| config == DeadLetterOwner::TOPIC_CONFIG));
    let mut stored = topics.map(|topic| normalize(ConfigResourceType::Group, DeadLetterOwner::TOPIC_CONFIG, topic));
    let is_allowed = stored.all(|topic| topic.is_empty() || may_use(&topic));
    let reason = "setting a dead-letter topic needs Write on it, and Create if it does not exist";
    (!is_allowed).then(|| (TOPIC_DENIED, Some(SmolStr::new_static(reason))))
}

/// Why the caller may not make a topic's retention wait for the groups in these values. The
/// log start would show their offsets, so a group that the topic does not name yet needs Describe.
pub(super) fn hold_denial<'a>(
    caller: &Caller<'_>,
    existing_topic: Option<&str>,
    values: impl Iterator<Item = (&'a SmolStr, Option<&'a str>)>,
) -> Option<SmolStr> {
    let lists = values.filter_map(|(config, value)| value.filter(|_| config == HOLD_GROUPS));
    let present = existing_topic.and_then(|topic| caller.image.configs.topic(topic, HOLD_GROUPS)).unwrap_or_default();
    let mut added = lists.flat_map(groups).filter(|group| !groups(present).any(|named| named == *group));
    let reason = "adding a group to rookery.retention.hold.groups needs Describe on that group";
    added.any(|group| !caller.may(Action::group(Describe, group))).then(|| SmolStr::new_static(reason))
}
