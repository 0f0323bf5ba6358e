//! Translates a [`ServerConfig`] into the configuration of each component that a role starts.

use super::error::StartError;
use rookery_base::config::ServerConfig;
use rookery_base::config::listeners::HostPort;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_broker::LifecycleConfig;
use rookery_coordinator::group::{GroupConfig, ProtocolConfigs};
use rookery_raft::controller::capped_topics::DEFAULT_REPLICATION_FACTOR;
use rookery_raft::controller::{ControllerConfig, RegisterBrokerRequest};
use rookery_raft::ids::{BrokerEpoch, ClusterId, IncarnationId, NodeId, QuorumNodeId};
use rookery_raft::image::config_def::words::counted;
use rookery_raft::image::{MetadataImage, config_def, retention_defaults, supported_features};
use rookery_raft::quorum::{QuorumConfig, QuorumNode};
use rookery_raft::record::{Address, ConfigResourceType, FeatureLevel, Listener};
use rookery_raft::shell;
use rookery_replica::follower::fetcher::FetcherConfig;
use rookery_replica::{Decompressors, ReplicaConfig, ReplicaManagerConfig, ResponseBudget, ScrubConfig};
use rookery_storage::LogConfig;
use rookery_storage::tail_cache::TailCache;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// `controller.quorum.voters`.
pub fn listed_voters(config: &ServerConfig) -> BTreeMap<NodeId, QuorumNode> {
    config.voters.iter().map(|v| (v.node_id, QuorumNode { address: v.address.to_string() })).collect()
}

/// The Raft settings. `new_cluster_id` is used only if this node forms the cluster.
pub fn quorum(config: &ServerConfig, me: QuorumNodeId, new_cluster_id: ClusterId) -> QuorumConfig {
    let timing = &config.timing;
    QuorumConfig {
        heartbeat: timing.quorum_heartbeat,
        election_min: timing.quorum_election_min,
        election_max: timing.quorum_election_max,
        ..QuorumConfig::new(me, listed_voters(config), new_cluster_id)
    }
}

pub fn controller(config: &ServerConfig) -> ControllerConfig {
    let ServerConfig { topics, timing, .. } = config;
    ControllerConfig {
        default_partitions: topics.num_partitions,
        default_replication_factor: topics.replication_factor,
        session_timeout: timing.broker_session,
        leader_rebalance: timing.leader_rebalance,
        leader_rebalance_interval: timing.leader_rebalance_interval,
        leader_imbalance_percent: timing.leader_imbalance_percent,
        first_configs: config.first_cluster_configs.clone(),
        is_dedicated: !config.is_broker,
        ..ControllerConfig::default()
    }
}

pub fn lifecycle(config: &ServerConfig) -> LifecycleConfig {
    LifecycleConfig {
        heartbeat: config.timing.broker_heartbeat,
        session: config.timing.broker_session,
        leave_max: config.timing.controlled_shutdown,
    }
}

pub fn logs(config: &ServerConfig) -> LogConfig {
    LogConfig { tail_cache: Arc::new(TailCache::new(config.limits.memory.log_cache)), ..LogConfig::default() }
}

pub fn replicas(
    config: &ServerConfig,
    decompressors: Decompressors,
    scrub_progress: Option<PathBuf>,
) -> ReplicaManagerConfig {
    let ServerConfig { timing, limits, .. } = config;
    let bytes = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let replica = ReplicaConfig {
        lag_max: timing.replica_lag_max,
        lease: timing.broker_session,
        response_budget: ResponseBudget::new(limits.memory.responses),
        decompressors,
        ..ReplicaConfig::default()
    };
    ReplicaManagerConfig {
        node: config.node_id,
        replica,
        fetcher: FetcherConfig {
            max_wait: timing.replica_fetch_wait,
            max_bytes: bytes(limits.replica_fetch_bytes),
            memory_bytes: limits.memory.replication,
            partition_max_bytes: bytes(limits.replica_fetch_partition_bytes),
            ..FetcherConfig::default()
        },
        topic_configs: config.topic_configs.clone(),
        retention_interval: timing.retention_check,
        broker_configs: config.broker_configs.clone(),
        scrub: ScrubConfig {
            bytes_per_second: limits.scrub_bytes_per_second,
            interval: timing.scrub_interval,
            progress: scrub_progress,
        },
    }
}

pub fn state_budget(config: &ServerConfig, kind: StateKind) -> Result<StateBudget, StartError> {
    let limit = config.limits.memory.state_limit(&config.settings, kind);
    Ok(StateBudget::new(kind, limit.map_err(|error| StartError::Refused(error.to_string()))?))
}

pub fn groups(config: &ServerConfig) -> GroupConfig {
    let groups = &config.groups;
    GroupConfig {
        session_timeout_min: groups.session_timeout_min,
        session_timeout_max: groups.session_timeout_max,
        initial_rebalance_delay: groups.initial_rebalance_delay,
        size_max: groups.size_max,
        offset_metadata_bytes_max: groups.metadata_bytes_max,
        offsets_retention: groups.offsets_retention,
        offsets_retention_check_interval: groups.offsets_retention_check,
        offset_commit_timeout: groups.commit_timeout,
        memory_bytes: config.limits.memory.coordinators,
        ..GroupConfig::default()
    }
}

pub(crate) fn group_protocols(config: &ServerConfig) -> ProtocolConfigs {
    ProtocolConfigs::new(config.node_id, config.settings.iter().map(|(name, value, _)| (name, value)))
}

pub fn registration(config: &ServerConfig, cluster_id: ClusterId, incarnation: IncarnationId) -> RegisterBrokerRequest {
    let address = |a: &HostPort| Address { host: a.host.clone(), port: a.port };
    let listener = |l: &rookery_base::config::Listener| Listener {
        name: l.name.clone(),
        host: l.advertised.host.clone(),
        port: l.advertised.port,
        security_protocol: config.settings.security_protocol(&l.name),
    };
    let peer_address = address(&config.peer_advertised);
    let mut features = supported_features();
    // Older controllers cannot assign directories, and older releases open only one.
    if let Some(range) = features.get_mut(FeatureLevel::METADATA_7.name).filter(|_| config.log_dirs().len() > 1) {
        range.min = FeatureLevel::METADATA_7.level;
    }
    // The registration declares this broker's static defaults as features (`setting:NAME=VALUE`),
    // so that the other nodes know them. See `retention_defaults`.
    for def in retention_defaults::OF_RECORDS.into_iter().filter_map(config_def::topic_config_of_broker_config) {
        let value = config.topic_configs.number(&MetadataImage::empty(), "", def.name);
        features.extend([retention_defaults::declare(def.broker_name, value)]);
    }
    let minutes = i64::try_from(config.groups.offsets_retention.as_secs() / 60).unwrap_or(i64::MAX);
    features.extend([retention_defaults::declare(retention_defaults::OF_OFFSETS, minutes)]);
    for name in config_def::CLUSTER_WIDE {
        let value = config.first_cluster_configs.get(*name).map_or("", String::as_str);
        features.extend([retention_defaults::declare(
            name,
            config_def::normalize(ConfigResourceType::Broker, name, value),
        )]);
    }
    let factor = config.topics.replication_factor;
    features.extend(factor.map(|factor| retention_defaults::declare(DEFAULT_REPLICATION_FACTOR, factor)));
    RegisterBrokerRequest {
        cluster_id,
        id: config.node_id,
        incarnation,
        previous_epoch: BrokerEpoch::UNKNOWN,
        listeners: config.listeners.iter().map(listener).collect(),
        gossip_address: config.timing.gossip.then(|| peer_address.clone()),
        peer_address,
        rack: config.rack.clone(),
        features,
        directories: Vec::new(),
        in_doubt: Vec::new(),
        is_controller: config.is_controller,
    }
}

/// Describes each durability setting of this node that does not act as it would in Kafka.
pub fn durability_warnings(config: &ServerConfig, image: &MetadataImage) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, setting) in &config.first_cluster_configs {
        let default = config_def::definition(ConfigResourceType::Broker, name).map_or("", |config| config.default);
        let current = image.configs.cluster(name).unwrap_or(default);
        if !current.eq_ignore_ascii_case(setting) {
            warnings.push(format!(
                "{name} = {setting} in the settings of node {} has no effect: the cluster has {current}, from \
                 `broker all` or from another node's settings. To change it for all nodes, run `{}`",
                config.node_id,
                shell::command("rookery config set broker all {}={}", &[&name, &setting])
            ));
        }
    }
    let internal = ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"];
    let brokers = image.cluster.expected_brokers();
    for name in internal.into_iter().chain([DEFAULT_REPLICATION_FACTOR]).filter(|name| config.settings.is_set(name)) {
        let Ok(factor) = config.settings.number::<usize>(name) else { continue };
        let has_own_minimum = name == "transaction.state.log.replication.factor"
            && config.settings.is_set("transaction.state.log.min.isr");
        let has_minimum = has_own_minimum
            || config.settings.is_set(config_def::MIN_INSYNC_REPLICAS)
            || image.configs.cluster(config_def::MIN_INSYNC_REPLICAS).is_some();
        if factor > 1 && !has_minimum && factor == image.min_isr("", factor) {
            warnings.push(format!(
                "{name} = {factor} tolerates no stopped broker, because min.insync.replicas defaults to {factor} \
                 (Kafka: 1): use three replicas, or set min.insync.replicas=1"
            ));
        }
        if factor > brokers {
            let result =
                if internal.contains(&name) { "its topic has fewer replicas" } else { "new topics are refused" };
            warnings.push(format!(
                "{name} = {factor}, but the cluster has {}: {result} until more join",
                counted(brokers, "broker")
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_base::config::{Settings, Source};
    use rookery_coordinator::RuntimeConfig;

    #[test]
    fn two_replicas_with_the_default_min_isr_get_a_warning() {
        for (settings, is_warned) in [
            (&[("default.replication.factor", "2")][..], true),
            (&[("offsets.topic.replication.factor", "2")], true),
            (&[("transaction.state.log.replication.factor", "2"), ("transaction.state.log.min.isr", "1")], false),
            (&[("default.replication.factor", "2"), ("min.insync.replicas", "2")], false),
            (&[("default.replication.factor", "1"), ("offsets.topic.replication.factor", "3")], false),
        ] {
            let mut all = Settings::default();
            for (name, value) in settings {
                all.set(name, *value, Source::Flag("--set".into())).unwrap();
            }
            let warnings = durability_warnings(&ServerConfig::new(all).unwrap(), &MetadataImage::empty());
            assert_eq!(warnings.iter().any(|it| it.contains("tolerates no stopped broker")), is_warned, "{settings:?}");
        }
    }

    #[test]
    fn the_largest_offset_commit_is_that_of_the_first_release() {
        let mut settings = Settings::default();
        settings.set("memory.budget", "1280MiB", Source::Flag("--set".into())).unwrap();
        let groups = groups(&ServerConfig::new(settings).unwrap());
        assert_eq!(RuntimeConfig::new("offsets", groups.memory_bytes).limits.memory.total(), 16 << 20);
    }
}
