//! The metadata image: everything the log says up to one offset.
//!
//! Immutable and shared by `Arc`: a reader keeps the image it began with, however long it takes. A
//! new image comes from an older one and a [`crate::delta::MetadataDelta`]; the maps are
//! persistent, so it costs what changed. Iteration is in key order everywhere, so that two nodes do
//! the same in the same order.
//!
//! Images are built from deltas or read from a snapshot ([`read_snapshot`], [`write_snapshot`]).
//! This module makes no decisions, and has no state outside the log, and no clock.

mod acl_filter;
mod acls;
pub mod broker_configs;
mod cluster;
pub mod config_def;
mod configs;
mod epoch_floors;
pub mod events;
mod features;
mod logouts;
pub(crate) mod mirrors;
pub mod queue_topics;
mod replica_index;
mod reserved_epochs;
pub mod retention_defaults;
pub mod retention_hold;
pub(crate) mod schema_configs;
pub(crate) mod schemas;
mod security;
mod snapshot;
mod state_table;
pub(crate) mod tiering;
pub(crate) mod tiering_configs;
pub mod topic_configs;
mod topics;

pub use crate::record::{LeaderRecoveryState, PartitionRegistration};
pub use acl_filter::{AclFilter, PatternFilter};
pub use acls::{AclPosition, AclsImage, AclsRevision};
pub use cluster::{BrokerRegistration, ClusterImage};
pub use configs::ConfigsImage;
pub(crate) use epoch_floors::EpochFloors;
pub use events::EventsImage;
#[cfg(test)]
pub(crate) use features::first_release_features;
pub use features::{FeaturesImage, supported_features};
pub(crate) use features::{SupportedFeatures, supports};
pub use logouts::Logouts;
pub use security::{ClientQuotasImage, ScramImage};
pub use snapshot::{SnapshotError, read_snapshot, write_snapshot};
pub use state_table::TableImage;
pub use topics::{TopicImage, TopicsImage};

use crate::ids::{MetadataOffset, NodeId, TopicIdPartition};
use crate::record::{ConfigResource, FeatureLevel};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// The internal topics that brokers create.
pub(crate) const COORDINATOR_TOPICS: [&str; 2] = ["__consumer_offsets", TRANSACTION_STATE_TOPIC];

/// Everything the metadata log says up to [`MetadataImage::offset`].
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataImage {
    /// The log index of the last entry in it; −1 before the first.
    pub offset: MetadataOffset,
    /// The cluster's id, its voters and its brokers.
    pub cluster: ClusterImage,
    /// Topics and partitions.
    pub topics: TopicsImage,
    /// Dynamic configs.
    pub configs: ConfigsImage,
    /// Finalized features, `metadata.version` among them.
    pub features: FeaturesImage,
    /// The first producer id that is not allocated yet.
    pub next_producer_id: i64,
    /// Client quotas.
    pub quotas: ClientQuotasImage,
    /// ACLs.
    pub acls: AclsImage,
    /// SCRAM credentials.
    pub scram: ScramImage,
    /// Recent events, for operators. No decision reads them.
    pub events: EventsImage,
}

impl Default for MetadataImage {
    fn default() -> Self {
        Self {
            offset: MetadataOffset(-1),
            cluster: ClusterImage::default(),
            topics: TopicsImage::default(),
            configs: ConfigsImage::default(),
            features: FeaturesImage::default(),
            next_producer_id: 0,
            quotas: ClientQuotasImage::default(),
            acls: AclsImage::default(),
            scram: ScramImage::default(),
            events: EventsImage::default(),
        }
    }
}

impl MetadataImage {
    /// The image before the first record.
    pub fn empty() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// A partition's registration.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&Arc<PartitionRegistration>> {
        self.topics.partition(id)
    }

    /// A topic config by the metadata alone: the topic's value, else the cluster's, else the
    /// default. `None` for an unknown name. The controller uses this; brokers use
    /// [`topic_configs::TopicConfigs`], which agrees with it on cluster-wide configs.
    pub fn topic_config(&self, topic: &str, name: &str) -> Option<&str> {
        let definition = config_def::topic_config(name)?;
        self.configs
            .topic(topic, name)
            .or_else(|| self.configs.cluster(definition.broker_name))
            .or(Some(definition.default))
    }

    /// The topic's [`DURABILITY`](config_def::DURABILITY). Once transactions or share groups are
    /// enabled, internal topics are always fsynced, or a power loss could drop a committed
    /// transaction's offsets or a confirmed acknowledgement.
    pub fn durability(&self, topic: &str) -> &'static str {
        let needs_fsync = [FeatureLevel::TRANSACTION_1, FeatureLevel::SHARE_1];
        if COORDINATOR_TOPICS.contains(&topic) && needs_fsync.iter().any(|level| self.features.is_finalized(*level)) {
            return config_def::DURABILITY_FSYNC;
        }
        match self.topic_config(topic, config_def::DURABILITY) {
            Some(config_def::DURABILITY_OS) => config_def::DURABILITY_OS,
            _ => config_def::DURABILITY_FSYNC,
        }
    }

    /// A copy in which `resource` has exactly these configs, to preview a change. It is never
    /// published, and the configs are not validated.
    pub fn with_configs(&self, resource: &ConfigResource, configs: BTreeMap<String, String>) -> Self {
        let mut image = self.clone();
        image.configs.replace(resource, configs);
        image
    }

    /// Whether the topic's `cleanup.policy` includes `compact`.
    pub fn is_compacted(&self, topic: &str) -> bool {
        self.topic_config(topic, "cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    /// Whether only compaction may remove the topic's records.
    pub fn is_only_compacted(&self, topic: &str) -> bool {
        self.is_compacted(topic) && !self.is_retention_bound(topic)
    }

    /// Whether the topic's `cleanup.policy` includes `delete`.
    pub fn is_retention_bound(&self, topic: &str) -> bool {
        self.topic_config(topic, "cleanup.policy").is_some_and(|policy| policy.contains("delete"))
    }

    /// Whether `cordoned.log.dirs` (KIP-1066) excludes the broker from new partitions.
    pub fn is_cordoned(&self, broker: NodeId) -> bool {
        let set =
            self.configs.of(&ConfigResource::broker(broker)).and_then(|set| set.get(config_def::CORDONED_LOG_DIRS));
        let directories = set.map(String::as_str).or_else(|| self.configs.cluster(config_def::CORDONED_LOG_DIRS));
        directories.is_some_and(|directories| !directories.trim().is_empty())
    }

    /// Whether the broker is cordoned and has no replicas, so that no partition needs it.
    pub fn is_drained(&self, broker: NodeId) -> bool {
        self.is_cordoned(broker) && self.topics.hosted_by(&[broker]).is_empty()
    }

    /// How many replicas must be in sync for a partition of `replicas` replicas before anything
    /// commits: min(`min.insync.replicas`, replicas), so that a one-node cluster works without
    /// configuration.
    pub fn min_isr(&self, topic: &str, replicas: usize) -> usize {
        let configured = self.topic_config(topic, config_def::MIN_INSYNC_REPLICAS).and_then(|n| n.trim().parse().ok());
        configured.unwrap_or(config_def::MIN_INSYNC_REPLICAS_DEFAULT).clamp(1, replicas.max(1))
    }
}
