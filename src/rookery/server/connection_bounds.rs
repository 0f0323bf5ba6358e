//! Applies the connection limits of the broker configs to the listeners whenever they change. The
//! limit on open files caps those settings.

use rookery_base::config::ServerConfig;
use rookery_kafka::net::{Admission, ConnectionBounds};
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::address_counts;
use rookery_storage::open_files::ListenerShares;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Publishes the connection limits from the metadata log to the listeners.
pub struct ConnectionLimitPublisher {
    configs: Arc<BrokerConfigs>,
    admission: Arc<Admission>,
    shares: ListenerShares,
    /// The last value of `max.connections`, to warn once per value.
    configured: AtomicUsize,
}

impl ConnectionLimitPublisher {
    pub fn new(config: &ServerConfig, admission: Arc<Admission>) -> Self {
        let mut shares = ListenerShares::current();
        if config.schema_registry_listener().is_some() {
            shares.kafka -= shares.schema_registry();
        }
        Self { configs: config.broker_configs.clone(), admission, shares, configured: AtomicUsize::new(0) }
    }

    /// Caps `max.connections` at the Kafka listeners' share of the open file limit.
    fn connections_max(&self, configured: usize) -> usize {
        let ListenerShares { limit, kafka, .. } = self.shares;
        if self.configured.swap(configured, Ordering::Relaxed) != configured && configured > kafka {
            tracing::warn!(
                "the limit of {limit} open files allows {kafka} client connections, fewer than max.connections \
                 ({configured}); further clients wait. Raise the hard limit (`ulimit -Hn`, or LimitNOFILE in systemd)"
            );
        }
        configured.min(kafka)
    }
}

impl MetadataPublisher for ConnectionLimitPublisher {
    fn name(&self) -> &str {
        "connection bounds"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        let number = |name| self.configs.number(image, name);
        let count = |name| usize::try_from(number(name)).unwrap_or(0);
        let overrides = self.configs.text(image, "max.connections.per.ip.overrides");
        self.admission.bound(ConnectionBounds {
            connections: self.connections_max(count("max.connections")),
            per_address: count("max.connections.per.ip"),
            overrides: address_counts(overrides).flatten().collect(),
            per_second: u32::try_from(number("max.connection.creation.rate")).unwrap_or(u32::MAX),
        });
    }
}
