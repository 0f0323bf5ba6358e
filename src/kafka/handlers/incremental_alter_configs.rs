//! IncrementalAlterConfigs (key 44, KIP-339): changes individual dynamic configs.

use super::Handlers;
use super::broker_loggers::{self, BROKER_LOGGER};
use super::config_changes::{
    OFFSETS_POLICY, Refusal, ResourceEdit, change, check_offsets_policy, check_on_broker, code_and_message, invalid,
    is_offsets_topic, no_value, repeated,
};
use super::context::RequestContext;
use super::request::find_duplicates;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse};
use rookery_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use rookery_raft::controller::{ConfigChange, ConfigOp, ControllerRequest, IncrementalAlterConfigsRequest as Alter};

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let validate_only = request.validate_only;
    // Log levels belong to this node; all other configs go to the controller.
    let (loggers, stored): (Vec<_>, Vec<_>) =
        request.resources.iter().partition(|resource| resource.resource_type == BROKER_LOGGER);
    let edits = stored.iter().map(|resource| ResourceEdit {
        resource_type: resource.resource_type,
        name: &resource.resource_name,
        changes: bounded_changes(handlers, resource),
    });
    let outcomes = change(handlers, context, edits.collect(), |resources| {
        ControllerRequest::IncrementalAlterConfigs(Alter { resources, validate_only })
    });
    let mut outcomes: Vec<_> = stored.iter().copied().zip(outcomes.await).collect();
    let duplicate_names = find_duplicates(loggers.iter().map(|resource| &resource.resource_name));
    for resource in loggers {
        let broker = &resource.resource_name;
        let changes = if duplicate_names.contains(broker) { repeated() } else { changes(resource) };
        let outcome = changes.and_then(|changes| broker_loggers::alter(handlers, broker, &changes, validate_only));
        outcomes.push((resource, code_and_message(outcome)));
    }
    let responses = outcomes.into_iter().map(|(resource, (error_code, error_message))| {
        let AlterConfigsResource { resource_type, resource_name, .. } = resource.clone();
        AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn bounded_changes(handlers: &Handlers, resource: &AlterConfigsResource) -> Result<Vec<ConfigChange>, Refusal> {
    let changes = changes(resource)?;
    let values = changes.iter().filter_map(|change| match &change.op {
        ConfigOp::Set(value) | ConfigOp::Append(value) => Some((change.name.as_str(), Some(value.as_str()))),
        ConfigOp::Delete => Some((change.name.as_str(), None)),
        ConfigOp::Subtract(_) => None,
    });
    check_on_broker(handlers, resource.resource_type, &resource.resource_name, values)?;
    Ok(changes)
}

fn changes(resource: &AlterConfigsResource) -> Result<Vec<ConfigChange>, Refusal> {
    let changes = resource.configs.iter().map(|config| {
        let value = || config.value.as_ref().map_or_else(|| no_value(&config.name), |value| Ok(value.to_string()));
        // Kafka's `AlterConfigOp.OpType`.
        let op = match config.config_operation {
            0 => ConfigOp::Set(value()?),
            1 => ConfigOp::Delete,
            2 => ConfigOp::Append(value()?),
            3 => ConfigOp::Subtract(value()?),
            other => return invalid(&format!("Unknown operations type {other}")),
        };
        if config.name == OFFSETS_POLICY.0 && is_offsets_topic(resource.resource_type, &resource.resource_name) {
            let added = config.value.as_deref().filter(|_| matches!(op, ConfigOp::Set(_) | ConfigOp::Append(_)));
            check_offsets_policy(added).map_err(|(code, why)| (code, why.to_owned()))?;
        }
        Ok(ConfigChange { name: config.name.to_string(), op })
    });
    changes.collect()
}
