//! DescribeConfigs (key 32): the configs of topics, brokers, groups and client metrics
//! subscriptions, with the source of each value.

use super::Handlers;
use super::broker_loggers::{self, BROKER_LOGGER};
use super::config_changes::{Refusal, invalid};
use super::context::RequestContext;
use super::effective_configs;
use super::request::source_number;
use rookery_base::config::{Source, definitions};
use rookery_base::secret::without_url_credentials;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use rookery_protocol::messages::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{
    CORDONED_LOG_DIRS, ConfigDef, ConfigType, FOLLOWER_THROTTLED_RATE, GROUP_CONFIGS, TOPIC_CONFIGS,
    topic_config_of_broker_config,
};
use rookery_raft::image::topic_configs::{ConfigSource, SourcedValue, TopicConfigs};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use std::collections::BTreeMap;

// Kafka's `ConfigEntry.ConfigSource` ids that only these resource types use.
const BROKER_LOGGER_CONFIG: i8 = 6;
const CLIENT_METRICS_CONFIG: i8 = 7;
const GROUP_CONFIG: i8 = 8;

/// Kafka describes these only while they are set, and tools wait for them to disappear.
const THROTTLES: [&str; 3] =
    [FOLLOWER_THROTTLED_RATE, "leader.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"];

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = handlers.broker.image();
    // Bounds the response: all configs of every topic, plus the entry limit of a request.
    let configs_max = image.topics.len() * TOPIC_CONFIGS.len() + handlers.memory.entries_max(ApiKey::DescribeConfigs);
    let mut described_so_far = 0;
    let results = request.resources.iter().map(|resource| {
        let kind = u8::try_from(resource.resource_type).ok().and_then(ConfigResourceType::from_id);
        let described = match kind {
            _ if described_so_far > configs_max => {
                invalid("Too many resources in one request: describe fewer at a time.")
            }
            Some(ConfigResourceType::Topic) => topic(&handlers.broker.config.topic_configs, &image, resource),
            Some(ConfigResourceType::Broker) => broker(handlers, &image, resource),
            Some(ConfigResourceType::Group) => group(handlers, &image, resource),
            Some(ConfigResourceType::ClientMetrics) => client_metrics(&image, resource),
            None if resource.resource_type == BROKER_LOGGER => loggers(handlers, resource),
            None => invalid(&format!("Unsupported resource type: {}", resource.resource_type)),
        };
        let mut result = DescribeConfigsResult {
            error_message: None,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        match described {
            Ok(configs) => {
                described_so_far += configs.len();
                result.configs = configs
                    .into_iter()
                    // A client that requests documentation lists what can be set.
                    .filter(|described| request.include_documentation || !described.is_unset_throttle())
                    .map(|DescribedConfig { def, mut config }| {
                        if !request.include_synonyms {
                            config.synonyms.clear();
                        }
                        config.documentation =
                            def.filter(|_| request.include_documentation).map(|def| def.documentation().into());
                        config
                    })
                    .collect();
            }
            Err((error, message)) => {
                result.error_code = error.code();
                result.error_message = Some(SmolStr::new(message));
            }
        }
        result
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

/// One config of the response, before the optional documentation is added.
struct DescribedConfig {
    def: Option<&'static ConfigDef>,
    config: DescribeConfigsResourceResult,
}

impl DescribedConfig {
    fn is_unset_throttle(&self) -> bool {
        self.config.config_source == source_number(ConfigSource::Default)
            && THROTTLES.contains(&self.config.name.as_str())
    }

    /// Replaces the value with the effective one. The synonyms keep the configured values.
    fn with_effective(mut self, value: Option<String>) -> Self {
        if let Some(value) = value {
            self.config.value = Some(value.into());
        }
        self
    }
}

type Outcome = Result<Vec<DescribedConfig>, Refusal>;

/// Whether the request selects this config. A null or empty list of keys selects all.
fn is_requested(resource: &DescribeConfigsResource, name: &str) -> bool {
    resource.configuration_keys.as_ref().is_none_or(|keys| keys.is_empty() || keys.iter().any(|k| k == name))
}

fn topic(configs: &TopicConfigs, image: &MetadataImage, resource: &DescribeConfigsResource) -> Outcome {
    let name = resource.resource_name.as_str();
    let Some(topic) = image.topics.by_name(name) else {
        let is_legal = is_legal_topic_name(name);
        let error = if is_legal { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
        return Err((error, error.message().to_owned()));
    };
    let replicas = effective_configs::replication_factor(topic);
    let described = TOPIC_CONFIGS.iter().filter(|def| is_requested(resource, def.name)).map(|def| {
        let values: Vec<_> = configs.values(image, name, def).collect();
        let effective = values.first().and_then(|first| effective_configs::of_topic(image, name, replicas, first));
        entry(def, def.name, &values).with_effective(effective)
    });
    Ok(described.collect())
}

fn broker(handlers: &Handlers, image: &MetadataImage, resource: &DescribeConfigsResource) -> Outcome {
    let name = resource.resource_name.as_str();
    let config = &handlers.broker.config;
    let me = config.node_id;
    if !name.is_empty() && name.parse() != Ok(me.0) {
        return invalid(&match name.parse::<i32>() {
            Ok(_) => format!("Unexpected broker id, expected {me} or empty string, but received {name}"),
            Err(_) => format!("Broker id must be an integer, but it is: {name}"),
        });
    }
    // The values of each config, in order of precedence: the first one applies.
    let mut values: BTreeMap<&str, Vec<SourcedValue<'_>>> = BTreeMap::new();
    let mut put = |name, value, source| values.entry(name).or_default().push(SourcedValue { source, name, value });
    let mut dynamic = |resource: ConfigResource, source| {
        image.configs.of(&resource).into_iter().flatten().for_each(|(name, value)| put(name, value, source));
    };
    if name.is_empty() {
        // The cluster-wide defaults: only what was set.
        dynamic(ConfigResource::cluster(), ConfigSource::DynamicCluster);
    } else {
        dynamic(ConfigResource::broker(me), ConfigSource::DynamicBroker);
        dynamic(ConfigResource::cluster(), ConfigSource::DynamicCluster);
        for (name, value, source) in config.settings.iter() {
            match topic_config_of_broker_config(name) {
                // Report the value that a topic inherits: `log.retention.hours` applies, but a
                // node's own value of a cluster-wide config does not.
                Some(def) => {
                    let inherited = config.topic_configs.own_values(image, "", def);
                    for found in inherited.filter(|found| found.source >= ConfigSource::StaticBroker) {
                        put(name, found.value, found.source);
                    }
                }
                // It has no effect as a static setting.
                _ if name == CORDONED_LOG_DIRS => put(name, "", ConfigSource::Default),
                _ if *source == Source::Default => put(name, value, ConfigSource::Default),
                _ => put(name, value, ConfigSource::StaticBroker),
            }
        }
    }
    let configs = values.into_iter().filter(|(name, _)| is_requested(resource, name)).filter_map(|(name, values)| {
        let def = definitions::find(name)?;
        let mut described =
            entry(def, name, &values).with_effective(effective_configs::of_broker(config, image, values.first()?));
        described.config.read_only = !def.is_dynamic;
        Some(described)
    });
    Ok(configs.collect())
}

fn loggers(handlers: &Handlers, resource: &DescribeConfigsResource) -> Outcome {
    let levels = broker_loggers::describe(handlers, &resource.resource_name)?;
    let configs = levels.into_iter().filter(|(name, _)| is_requested(resource, name)).map(|(name, level)| {
        DescribeConfigsResourceResult {
            name: name.into(),
            value: Some(level.into()),
            config_source: BROKER_LOGGER_CONFIG,
            ..Default::default()
        }
    });
    Ok(configs.map(|config| DescribedConfig { def: None, config }).collect())
}

/// All configs of a group. The group need not exist.
fn group(handlers: &Handlers, image: &MetadataImage, resource: &DescribeConfigsResource) -> Outcome {
    let name = resource.resource_name.to_string();
    if name.is_empty() {
        return invalid("Group name must not be empty");
    }
    let set = image.configs.of(&ConfigResource { kind: ConfigResourceType::Group, name });
    let configs = GROUP_CONFIGS.iter().filter(|def| is_requested(resource, def.name)).map(|def| {
        let value = handlers.groups.protocol_configs().group_default(image, def.name);
        let default = SourcedValue { source: ConfigSource::Default, name: def.name, value };
        let mut described = entry(def, def.name, &[default]);
        if let Some(own) = set.and_then(|set| set.get(def.name)) {
            let config = &mut described.config;
            (config.value, config.config_source) = (Some(own.into()), GROUP_CONFIG);
            let synonym =
                DescribeConfigsSynonym { name: def.name.into(), value: Some(own.into()), source: GROUP_CONFIG };
            config.synonyms = vec![synonym];
        }
        let group = resource.resource_name.as_str();
        described.with_effective(effective_configs::of_group(handlers.groups.protocol_configs(), image, group, def))
    });
    Ok(configs.collect())
}

/// The configs that are set on a subscription. As in Kafka, they have no types.
fn client_metrics(image: &MetadataImage, resource: &DescribeConfigsResource) -> Outcome {
    let name = resource.resource_name.to_string();
    if name.is_empty() {
        return invalid("Client metrics subscription name must not be empty");
    }
    let set = image.configs.of(&ConfigResource { kind: ConfigResourceType::ClientMetrics, name });
    let config = |(name, value): (&String, &String)| DescribeConfigsResourceResult {
        name: name.into(),
        value: Some(value.into()),
        config_source: CLIENT_METRICS_CONFIG,
        ..Default::default()
    };
    Ok(set.into_iter().flatten().map(|set| DescribedConfig { def: None, config: config(set) }).collect())
}

fn entry(def: &'static ConfigDef, name: &str, values: &[SourcedValue<'_>]) -> DescribedConfig {
    // An empty value is reported as null, unless it is a list. So is every password.
    let shown = |value: &str| {
        (def.kind != ConfigType::Password && (def.kind.is_list() || !value.is_empty()))
            .then(|| without_url_credentials(name, value).into())
    };
    let first = values.first();
    let synonym = |found: &SourcedValue<'_>| DescribeConfigsSynonym {
        name: SmolStr::new(found.name),
        value: shown(found.value),
        source: source_number(found.source),
    };
    let config = DescribeConfigsResourceResult {
        name: SmolStr::new(name),
        value: first.and_then(|first| shown(first.value)),
        config_source: first.map_or(source_number(ConfigSource::Default), |first| source_number(first.source)),
        is_sensitive: def.kind == ConfigType::Password,
        synonyms: values.iter().map(synonym).collect(),
        config_type: type_number(def.kind),
        ..Default::default()
    };
    DescribedConfig { def: Some(def), config }
}

/// Kafka's `ConfigEntry.ConfigType`.
fn type_number(kind: ConfigType) -> i8 {
    match kind {
        ConfigType::Boolean | ConfigType::Disabled => 1,
        ConfigType::OneOf(_) | ConfigType::AddressCounts | ConfigType::Text => 2,
        ConfigType::Int(..) | ConfigType::GzipLevel => 3,
        ConfigType::Short(..) => 4,
        ConfigType::Long(..) => 5,
        ConfigType::Double(..) => 6,
        ConfigType::ListOf(_) | ConfigType::List | ConfigType::ThrottledReplicas | ConfigType::ClientMatch => 7,
        ConfigType::Class => 8,
        ConfigType::Password => 9,
    }
}
