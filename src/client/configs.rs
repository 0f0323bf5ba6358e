//! The configs of one resource: builds the requests and reads the responses.

use super::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use rookery_raft::ids::NodeId;
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use std::collections::BTreeMap;

/// An operation of IncrementalAlterConfigs on one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets the value.
    Set(SmolStr),
    /// Restores the default.
    Delete,
    /// Adds these comma-separated items to the current value of a list config.
    Append(SmolStr),
    /// Removes these comma-separated items from a list config.
    Subtract(SmolStr),
}

impl From<Option<SmolStr>> for Change {
    fn from(value: Option<SmolStr>) -> Self {
        value.map_or(Change::Delete, Change::Set)
    }
}

impl Change {
    /// Kafka's `AlterConfigOp.OpType`, and the value.
    fn into_wire(self) -> (i8, Option<SmolStr>) {
        match self {
            Change::Set(value) => (0, Some(value)),
            Change::Delete => (1, None),
            Change::Append(items) => (2, Some(items)),
            Change::Subtract(items) => (3, Some(items)),
        }
    }
}

/// The resource that holds the configs of a group.
pub fn of_group(id: &str) -> ConfigResource {
    ConfigResource { kind: ConfigResourceType::Group, name: id.to_owned() }
}

/// The broker that must get the request, if the configs are those of a single broker.
pub fn broker_of(resource: &ConfigResource) -> Option<NodeId> {
    let is_brokers = resource.kind == ConfigResourceType::Broker;
    resource.name.parse().ok().filter(|_| is_brokers).map(NodeId)
}

/// A request for all configs, or for one.
pub fn describe(resource: &ConfigResource, name: Option<&str>) -> DescribeConfigsRequest {
    describe_each(std::slice::from_ref(resource), name)
}

/// [`describe`] for several resources.
pub fn describe_each(resources: &[ConfigResource], name: Option<&str>) -> DescribeConfigsRequest {
    let resources = resources.iter().map(|resource| DescribeConfigsResource {
        resource_type: resource.kind as i8,
        resource_name: SmolStr::new(&resource.name),
        configuration_keys: name.map(|name| vec![SmolStr::new(name)]),
    });
    DescribeConfigsRequest { resources: resources.collect(), include_synonyms: true, include_documentation: true }
}

/// The configs by topic, without the topics that do not exist.
pub fn described_topics(
    response: DescribeConfigsResponse,
) -> Result<BTreeMap<String, Vec<DescribeConfigsResourceResult>>, ClientError> {
    let mut topics = BTreeMap::new();
    for result in response.results {
        if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            check(result.error_code, result.error_message.as_ref())?;
            topics.insert(result.resource_name.into(), result.configs);
        }
    }
    Ok(topics)
}

/// Reads the response to [`describe`].
pub fn described(response: DescribeConfigsResponse) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
    let result = response.results.into_iter().next();
    let result = result.ok_or_else(|| ClientError::omitted("the configs"))?;
    check(result.error_code, result.error_message.as_ref())?;
    Ok(result.configs)
}

/// Builds a request that applies all changes or none. Each name comes with a [`Change`], a value,
/// or `None` to restore the default.
pub fn alter<C: Into<Change>>(
    resource: &ConfigResource,
    changes: impl IntoIterator<Item = (SmolStr, C)>,
    validate_only: bool,
) -> IncrementalAlterConfigsRequest {
    let change = |(name, change): (SmolStr, C)| {
        let (config_operation, value) = change.into().into_wire();
        AlterableConfig { name, config_operation, value }
    };
    let resource = AlterConfigsResource {
        resource_type: resource.kind as i8,
        resource_name: SmolStr::new(&resource.name),
        configs: changes.into_iter().map(change).collect(),
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only }
}

/// Reads the response to [`alter`].
pub fn altered(response: &IncrementalAlterConfigsResponse) -> Result<(), ClientError> {
    let response = response.responses.first().ok_or_else(|| ClientError::omitted("the configs"))?;
    check(response.error_code, response.error_message.as_ref())
}
