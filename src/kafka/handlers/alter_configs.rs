//! AlterConfigs (key 33): replaces all dynamic configs of a resource. IncrementalAlterConfigs
//! supersedes it, but old tools still send it.

use super::Handlers;
use super::config_changes::{
    OFFSETS_POLICY, Refusal, ResourceEdit, change, check_offsets_policy, check_on_broker, invalid, is_offsets_topic,
    no_value,
};
use super::context::RequestContext;
use rookery_protocol::messages::alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse};
use rookery_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use rookery_raft::controller::{AlterConfigsRequest as Alter, ControllerRequest};
use rookery_raft::image::config_def::GROUP_CONFIGS;
use std::collections::BTreeMap;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let validate_only = request.validate_only;
    let edits = request.resources.iter().map(|resource| ResourceEdit {
        resource_type: resource.resource_type,
        name: &resource.resource_name,
        changes: configs(handlers, resource),
    });
    let outcomes = change(handlers, context, edits.collect(), |resources| {
        ControllerRequest::AlterConfigs(Alter { resources, validate_only })
    })
    .await;
    let responses = request.resources.iter().zip(outcomes).map(|(resource, (error_code, error_message))| {
        let AlterConfigsResource { resource_type, resource_name, .. } = resource.clone();
        AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn configs(handlers: &Handlers, resource: &AlterConfigsResource) -> Result<BTreeMap<String, String>, Refusal> {
    let mut configs = BTreeMap::new();
    for config in &resource.configs {
        let Some(value) = &config.value else { return no_value(&config.name) };
        if configs.insert(config.name.to_string(), value.to_string()).is_some() {
            return invalid("Error due to duplicate config keys");
        }
    }
    if is_offsets_topic(resource.resource_type, &resource.resource_name) {
        let policy = configs.entry(OFFSETS_POLICY.0.to_owned()).or_insert_with(|| OFFSETS_POLICY.1.to_owned());
        check_offsets_policy(Some(policy)).map_err(|(code, why)| (code, why.to_owned()))?;
    }
    let set = configs.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
    let deleted = GROUP_CONFIGS.iter().filter(|def| !configs.contains_key(def.name)).map(|def| (def.name, None));
    check_on_broker(handlers, resource.resource_type, &resource.resource_name, set.chain(deleted))?;
    Ok(configs)
}
