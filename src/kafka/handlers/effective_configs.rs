//! The config values that responses report where the value in effect differs from the *resolved*
//! one, which the configs and their defaults give.
//!
//! A default that the cluster's size caps is described as capped. A replication factor or a minimum
//! that the operator has set is described as set: it applies once the cluster or the topic grows,
//! and tools such as Terraform compare it with their own. Each function returns `None` if the
//! resolved value stands.

use rookery_base::config::ServerConfig;
use rookery_coordinator::group::ProtocolConfigs;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::controller::capped_topics::{DEFAULT_REPLICATION_FACTOR, default_factor};
use rookery_raft::image::config_def::{ConfigDef, ConfigType, DURABILITY, MIN_INSYNC_REPLICAS};
use rookery_raft::image::topic_configs::{ConfigSource, SourcedValue};
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_share::policy::{OFFSET_RESET, OffsetReset, SharePolicy};

/// The largest replication factor among the topic's partitions.
pub fn replication_factor(topic: &TopicImage) -> usize {
    topic.partitions.iter().map(|partition| partition.replication_factor()).max().unwrap_or(1)
}

/// The effective value of a topic config, or `None` if the resolved one applies. The topic need not
/// be in the image yet.
pub fn of_topic(image: &MetadataImage, topic: &str, replicas: usize, resolved: &SourcedValue<'_>) -> Option<String> {
    match resolved.name {
        MIN_INSYNC_REPLICAS if resolved.source == ConfigSource::Default => {
            Some(image.min_isr(topic, replicas).to_string())
        }
        DURABILITY if topic == GROUP_METADATA_TOPIC => Some(image.durability(topic).to_owned()),
        _ => None,
    }
}

/// The same for a broker config. An internal topic that exists is described with its actual size.
pub fn of_broker(config: &ServerConfig, image: &MetadataImage, resolved: &SourcedValue<'_>) -> Option<String> {
    let capped = |configured: &str| Some(configured.parse::<usize>().ok()?.min(image.cluster.expected_brokers()));
    let partitions = |topic: &str| Some(image.topics.by_name(topic)?.partitions.len());
    let replicas = |topic: &str, setting: &str| match image.topics.by_name(topic) {
        Some(topic) => Some(replication_factor(topic)),
        None => capped(config.settings.text(setting)),
    };
    let transaction_replicas = || replicas(TRANSACTION_STATE_TOPIC, "transaction.state.log.replication.factor");
    let number = match resolved.name {
        "broker.id" => return Some(config.node_id.to_string()),
        "socket.request.max.bytes" => config.limits.request_bytes,
        "offsets.topic.num.partitions" => partitions(GROUP_METADATA_TOPIC)?,
        "transaction.state.log.num.partitions" => partitions(TRANSACTION_STATE_TOPIC)?,
        _ if resolved.source != ConfigSource::Default => return None,
        DEFAULT_REPLICATION_FACTOR => default_factor(image, None),
        MIN_INSYNC_REPLICAS => capped(resolved.value)?,
        "offsets.topic.replication.factor" => replicas(GROUP_METADATA_TOPIC, resolved.name)?,
        "transaction.state.log.replication.factor" => transaction_replicas()?,
        "transaction.state.log.min.isr" => image.min_isr(TRANSACTION_STATE_TOPIC, transaction_replicas()?),
        _ => return None,
    };
    Some(number.to_string())
}

/// The same for a group config, which the broker may clamp or replace if it is invalid.
pub fn of_group(configs: &ProtocolConfigs, image: &MetadataImage, group: &str, def: &ConfigDef) -> Option<String> {
    match def.name {
        OFFSET_RESET => {
            let is_invalid = OffsetReset::parse(configs.group_text(image, group, def.name)).is_none();
            is_invalid.then(|| "earliest".to_owned())
        }
        "rookery.share.max.waiting.records" => {
            Some(SharePolicy::resolve(configs, image, group).max_waiting.to_string())
        }
        name => matches!(def.kind, ConfigType::Int(..)).then(|| configs.group_number(image, group, name).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_base::config::Settings;
    use rookery_raft::image::config_def::definition;
    use rookery_raft::record::{ConfigResource, ConfigResourceType, MetadataRecord};
    use rookery_testing::scenario::Scenario;

    #[test]
    fn a_stored_invalid_offset_reset_is_described_as_it_acts() {
        let mut cluster = Scenario::with_brokers(1);
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: "g".into() };
        let def = definition(resource.kind, OFFSET_RESET).unwrap();
        cluster.replay(&[MetadataRecord::Config { resource, name: def.name.into(), value: Some("oldest".into()) }]);
        assert_eq!(of_group(&ProtocolConfigs::default(), &cluster.image, "g", def).unwrap(), "earliest");
    }

    #[test]
    fn the_default_replication_factor_grows_with_the_cluster() {
        let config = ServerConfig::new(Settings::default()).unwrap();
        let resolved = SourcedValue { source: ConfigSource::Default, name: "default.replication.factor", value: "3" };
        for (brokers, factor) in [(1, "1"), (2, "2"), (4, "3")] {
            assert_eq!(of_broker(&config, &Scenario::with_brokers(brokers).image, &resolved).unwrap(), factor);
        }
    }
}
