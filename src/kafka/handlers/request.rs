//! Helpers for request and response fields that several APIs share.

use super::Handlers;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::ConfigSource;
use std::collections::BTreeSet;
use std::time::Duration;

/// The shortest wait for the controller, even if `timeout_ms` is 0. Clients send 30 s or more.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// A request's `timeout_ms`, limited to between [`TIMEOUT_MIN`] and [`TIMEOUT_MAX`].
pub fn bounded_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
}

/// The items that a request names more than once.
pub fn find_duplicates<T: Ord>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    named.filter_map(|one| seen.replace(one)).collect()
}

/// Whether a request names a cluster id that differs from this cluster's.
pub fn is_other_cluster(handlers: &Handlers, requested: Option<&str>) -> bool {
    let ours = handlers.broker.image().cluster.cluster_id().map(|id| id.to_string());
    requested.is_some_and(|requested| Some(requested) != ours.as_deref())
}

/// The controller id for clients: the active controller if it is also a broker, otherwise any
/// unfenced broker, because every broker forwards admin requests.
pub fn controller(handlers: &Handlers, image: &MetadataImage) -> i32 {
    let alive = |id: &_| image.cluster.broker(*id).is_some_and(|b| !b.fenced);
    let active = handlers.broker.controller().filter(alive);
    active.or_else(|| image.cluster.brokers().find(|b| !b.fenced).map(|b| b.id())).map_or(-1, |id| id.0)
}

/// Kafka's id of a `ConfigEntry.ConfigSource`.
pub fn source_number(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::DynamicBroker => 2,
        ConfigSource::DynamicCluster => 3,
        ConfigSource::StaticBroker => 4,
        ConfigSource::Default => 5,
    }
}
