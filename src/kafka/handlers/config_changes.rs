//! Shared by AlterConfigs and IncrementalAlterConfigs: validates the resources, sends their changes
//! to the controller, and returns a result for each.
//!
//! Each resource succeeds or fails on its own.

use super::Handlers;
use super::context::RequestContext;
use super::errors::{channel_code, controller_code};
use super::request::bounded_timeout;
use super::tiering_switch::{self, ConfigEdit};
use rookery_base::config::{ServerConfig, definitions};
use rookery_broker::ChannelError;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_legal_topic_name};
use rookery_raft::controller::{
    CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
};
use rookery_raft::image::config_def::CORDONED_LOG_DIRS;
use rookery_raft::record::{ConfigResource, ConfigResourceType, DeadLetterOwner, FeatureLevel};
use std::collections::BTreeMap;

// The requests have no timeout of their own; clients wait 30 s or more.
const TIMEOUT_MS: i32 = 15_000;

pub type Refusal = (ErrorCode, String);

/// The offsets topic always has this policy. The handlers enforce it.
pub const OFFSETS_POLICY: (&str, &str) = ("cleanup.policy", "compact");

pub fn is_offsets_topic(resource_type: i8, name: &str) -> bool {
    let kind = u8::try_from(resource_type).ok().and_then(ConfigResourceType::from_id);
    kind == Some(ConfigResourceType::Topic) && name == GROUP_METADATA_TOPIC
}

/// Refuses a value that contradicts [`OFFSETS_POLICY`].
pub fn check_offsets_policy(value: Option<&str>) -> Result<(), (ErrorCode, &'static str)> {
    match value.map(str::trim) == Some(OFFSETS_POLICY.1) {
        true => Ok(()),
        false => Err((ErrorCode::InvalidConfig, "cleanup.policy of __consumer_offsets must stay `compact`")),
    }
}

/// The checks that need this broker's settings; the controller makes the others. `None` deletes a
/// value. A value that is already stored passes, because AlterConfigs has to repeat it.
pub fn check_on_broker<'c>(
    handlers: &Handlers,
    resource_type: i8,
    name: &str,
    changes: impl Iterator<Item = (&'c str, Option<&'c str>)>,
) -> Result<(), Refusal> {
    let Some(kind) = u8::try_from(resource_type).ok().and_then(ConfigResourceType::from_id) else { return Ok(()) };
    let image = handlers.broker.image();
    let stored = image.configs.of(&ConfigResource { kind, name: name.to_owned() });
    let mut changes =
        changes.filter(|(config, value)| stored.and_then(|set| set.get(*config)).map(String::as_str) != *value);
    match kind {
        ConfigResourceType::Group => {
            let checked =
                handlers.groups.protocol_configs().validate_changes(&image, name, &changes.collect::<Vec<_>>());
            checked.map_err(|why| (ErrorCode::InvalidConfig, why))
        }
        ConfigResourceType::Broker => changes.try_for_each(|(config, value)| {
            value.map_or(Ok(()), |value| check_broker_config(&handlers.broker.config, config, value.trim()))
        }),
        ConfigResourceType::Topic | ConfigResourceType::ClientMetrics => Ok(()),
    }
}

fn check_broker_config(config: &ServerConfig, name: &str, value: &str) -> Result<(), Refusal> {
    if name == CORDONED_LOG_DIRS && !value.is_empty() {
        let directories = config.log_dirs();
        let is_own =
            |item: &str| item == "*" || std::path::absolute(item).is_ok_and(|path| directories.contains(&path));
        if !value.split(',').map(str::trim).all(is_own) {
            return invalid(&format!("Invalid value for configuration {name}: must be `*` or entries of log.dirs"));
        }
    }
    let of_listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let plain = of_listener.map_or(name, |(_, plain)| plain);
    if definitions::find(plain).is_none_or(|def| def.is_dynamic) {
        return Ok(());
    }
    let remedy = if ["ssl.keystore.", "ssl.truststore.", "ssl.key."].iter().any(|prefix| plain.starts_with(prefix)) {
        "To renew a certificate, replace the file: the broker reloads it without a config change"
    } else {
        "Change the node's settings and restart it"
    };
    invalid(&format!("Cannot update these configs dynamically: [{name}]. {remedy}."))
}

/// One resource of a request.
pub struct ResourceEdit<'r, C> {
    /// Kafka's `ConfigResource.Type`.
    pub resource_type: i8,
    pub name: &'r SmolStr,
    /// The requested changes, or why they are invalid.
    pub changes: Result<C, Refusal>,
}

/// Sends the valid changes to the controller. Returns the error code and message of each resource,
/// in request order.
pub async fn change<C: ConfigEdit>(
    handlers: &Handlers,
    context: &RequestContext,
    edits: Vec<ResourceEdit<'_, C>>,
    request: impl FnOnce(Vec<(ConfigResource, C)>) -> ControllerRequest,
) -> Vec<(i16, Option<SmolStr>)> {
    let mut occurrences: BTreeMap<(i8, &str), u32> = BTreeMap::new();
    edits.iter().for_each(|edit| *occurrences.entry((edit.resource_type, edit.name)).or_default() += 1);
    let mut outcomes: Vec<Result<(), Refusal>> = Vec::with_capacity(edits.len());
    let (mut positions, mut valid) = (Vec::new(), Vec::new());
    for (position, edit) in edits.into_iter().enumerate() {
        let resource = match occurrences[&(edit.resource_type, edit.name.as_str())] {
            1 => resource(handlers, edit.resource_type, edit.name),
            _ => repeated(),
        };
        let tiering_check = match (&resource, &edit.changes) {
            (Ok(resource), Ok(changes)) => Box::pin(tiering_switch::check(handlers, resource, changes)).await,
            _ => Ok(()),
        };
        outcomes.push(tiering_check.and(resource).and_then(|resource| {
            valid.push((resource, edit.changes?));
            positions.push(position);
            Ok(())
        }));
    }
    if !valid.is_empty() {
        let reply = send(handlers, context, request(valid)).await;
        let results = match reply {
            Ok(ControllerResponse::AlterConfigs(results)) if results.len() == positions.len() => {
                results.into_iter().map(|r| r.map_err(|error| (controller_code(&error), error.to_string()))).collect()
            }
            Ok(_) => vec![
                Err((ErrorCode::UnknownServerError, "unexpected response from the controller".to_owned()));
                positions.len()
            ],
            Err(error) => vec![Err((channel_code(&error), error.to_string())); positions.len()],
        };
        positions.into_iter().zip(results).for_each(|(position, result)| outcomes[position] = result);
    }
    outcomes.into_iter().map(code_and_message).collect()
}

/// Sends the request to the controller. It includes the client's identity if ACLs apply to it,
/// because brokers copy dead letters with that client's permissions.
async fn send(
    handlers: &Handlers,
    context: &RequestContext,
    request: ControllerRequest,
) -> Result<ControllerResponse, ChannelError> {
    let timeout = bounded_timeout(TIMEOUT_MS);
    let principal = &context.session.principal;
    let is_enforced = context.session.access.as_ref().is_some_and(|access| access.authorizer().is_enforcing());
    let is_supported = handlers.broker.image().features.is_finalized(FeatureLevel::METADATA_7);
    if !is_enforced || !is_supported || principal.is_node() {
        return handlers.broker.call_controller(request, timeout).await;
    }
    let mut client = DeadLetterOwner::new(principal.to_string(), context.connection.peer.ip().to_string());
    if handlers.broker.image().features.is_finalized(FeatureLevel::METADATA_8) {
        client = client.in_groups(principal.claimed_groups().lasting());
    }
    match handlers.broker.command(ControllerCommand::Configs { client, request: Box::new(request) }, timeout).await? {
        CommandResponse::Configs(response) => Ok(*response),
        _ => Err(ControllerError::Internal("unexpected response".to_owned()).into()),
    }
}

/// The error fields of one resource in a response.
pub fn code_and_message(outcome: Result<(), Refusal>) -> (i16, Option<SmolStr>) {
    match outcome {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((code, why)) => (code.code(), Some(SmolStr::new(why))),
    }
}

fn resource(handlers: &Handlers, resource_type: i8, name: &str) -> Result<ConfigResource, Refusal> {
    let Some(kind) = u8::try_from(resource_type).ok().and_then(ConfigResourceType::from_id) else {
        return invalid(&format!("Unknown resource type {resource_type}"));
    };
    let me = handlers.broker.config.node_id;
    match kind {
        ConfigResourceType::Topic if name.is_empty() => {
            invalid("a topic name is required: topics have no default resource")
        }
        ConfigResourceType::Topic if !is_legal_topic_name(name) => {
            Err((ErrorCode::InvalidTopicException, "invalid topic name".to_owned()))
        }
        // Kafka's clients send a broker's config changes to that broker.
        ConfigResourceType::Broker if !name.is_empty() && name != me.to_string() => {
            invalid(&format!("Unexpected broker id, expected {me}, but received {name}"))
        }
        _ => Ok(ConfigResource { kind, name: name.to_owned() }),
    }
}

/// INVALID_REQUEST.
pub fn invalid<T>(why: &str) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidRequest, why.to_owned()))
}

/// INVALID_REQUEST for a resource that a request names more than once.
pub fn repeated<T>() -> Result<T, Refusal> {
    invalid("Each resource must appear at most once.")
}

/// INVALID_REQUEST for a config with a null value.
pub fn no_value<T>(name: &str) -> Result<T, Refusal> {
    invalid(&format!("Null value not supported for : {name}"))
}
