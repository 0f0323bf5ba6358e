//! Translates the settings for each component.

use super::error::StartError;
use super::node::Node;
use crate::admin::HostNames;
use crate::config::ServerConfig;
use crate::config::listeners::HostPort;
use crate::coordinator::group::GroupConfig;
use crate::replica::fetcher::FetcherConfig;
use crate::replica::{AnswerBudget, ReplicaConfig, ReplicaManagerConfig, ScrubConfig};
use crate::state_budget::{StateBudget, StateKind};
use rookery_raft::controller::RegisterBrokerRequest;
use rookery_raft::ids::{BrokerEpoch, ClusterId, NodeId};
use rookery_raft::image::supported_features;
use rookery_raft::quorum::QuorumNode;
use rookery_raft::record::{Address, Listener, SecurityProtocol};
use std::collections::BTreeMap;

impl Node {
    pub(super) fn replica_config(&self) -> ReplicaManagerConfig {
        let (timing, limits) = (&self.config.timing, &self.config.limits);
        let bytes = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let mut replica = ReplicaConfig::default();
        (replica.lag_max, replica.lease) = (timing.replica_lag_max, timing.broker_session);
        replica.answer_budget = AnswerBudget::new(limits.memory.answers);
        replica.unpackers = self.unpackers.clone();
        ReplicaManagerConfig {
            node: self.config.node_id,
            replica,
            fetcher: FetcherConfig {
                max_wait: timing.replica_fetch_wait,
                max_bytes: bytes(limits.replica_fetch_bytes),
                memory_bytes: limits.memory.replication,
                partition_max_bytes: bytes(limits.replica_fetch_partition_bytes),
                ..FetcherConfig::default()
            },
            topic_configs: self.config.topic_configs.clone(),
            retention_interval: timing.retention_check,
            broker_configs: self.config.broker_configs.clone(),
            scrub: ScrubConfig {
                bytes_per_second: limits.scrub_bytes_per_second,
                interval: timing.scrub_interval,
                progress: Some(self.config.data_dir.join("scrub.json")),
            },
        }
    }

    pub(super) fn state_budget(&self, kind: StateKind) -> Result<StateBudget, StartError> {
        let limit = self.config.limits.memory.state_limit(&self.config.settings, kind);
        Ok(StateBudget::new(kind, limit.map_err(|error| StartError::Refused(error.to_string()))?))
    }

    pub(super) fn group_config(&self) -> GroupConfig {
        let groups = &self.config.groups;
        GroupConfig {
            session_timeout_min: groups.session_timeout_min,
            session_timeout_max: groups.session_timeout_max,
            initial_rebalance_delay: groups.initial_rebalance_delay,
            size_max: groups.size_max,
            offset_metadata_bytes_max: groups.metadata_bytes_max,
            offsets_retention: groups.offsets_retention,
            offsets_retention_check_interval: groups.offsets_retention_check,
            offset_commit_timeout: groups.commit_timeout,
            memory_bytes: self.config.limits.memory.coordinators,
            ..GroupConfig::default()
        }
    }

    pub(super) fn registration(&self, cluster_id: ClusterId) -> RegisterBrokerRequest {
        let address = |a: &HostPort| Address { host: a.host.clone(), port: a.port };
        let listener = |l: &crate::config::Listener| Listener {
            name: l.name.clone(),
            host: l.advertised.host.clone(),
            port: l.advertised.port,
            security_protocol: SecurityProtocol::Plaintext,
        };
        let peer_address = address(&self.config.peer_advertised);
        RegisterBrokerRequest {
            cluster_id,
            id: self.config.node_id,
            incarnation: self.incarnation,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: self.config.listeners.iter().map(listener).collect(),
            gossip_address: self.config.timing.gossip.then(|| peer_address.clone()),
            peer_address,
            rack: self.config.rack.clone(),
            features: supported_features(),
            directories: Vec::new(),
            in_doubt: Vec::new(),
            is_controller: self.config.is_controller,
        }
    }
}

/// By which names web clients may call this node: those of all its listeners, and what is allowed beside them.
pub(super) fn names(config: &ServerConfig) -> HostNames {
    let listeners = config.listeners.iter().flat_map(|l| [&l.bind, &l.advertised]);
    let places = listeners.chain([&config.peer_bind, &config.peer_advertised]).chain(&config.http);
    places.map(|place| &place.host).chain(&config.http_names).collect()
}

/// `controller.quorum.voters`.
pub(super) fn listed_voters(config: &ServerConfig) -> BTreeMap<NodeId, QuorumNode> {
    config.voters.iter().map(|v| (v.node_id, QuorumNode { address: v.address.to_string() })).collect()
}
