//! Helpers for request and response fields that several APIs share.

use super::Handlers;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::ConfigSource;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Partitions may take a moment; clients send 30 s or more. A time-out of 0 is answered as fast as the controller can.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// How long a client's `timeout_ms` lets a change take.
pub fn bounded_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
}

/// What a request names more than once.
pub fn named_twice<T: Ord>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    named.filter_map(|one| seen.replace(one)).collect()
}

/// Whether a client means another cluster than this one; it need not name any.
pub fn is_other_cluster(handlers: &Handlers, asked: Option<&str>) -> bool {
    let ours = handlers.broker.image().cluster.cluster_id().map(|id| id.to_string());
    asked.is_some_and(|asked| Some(asked) != ours.as_deref())
}

/// A node that clients may ask for changes: the active controller if it is a broker too, else any (all forward).
pub fn controller(handlers: &Handlers, image: &MetadataImage) -> i32 {
    let alive = |id: &_| image.cluster.broker(*id).is_some_and(|b| !b.fenced);
    let active = handlers.broker.controller().filter(alive);
    active.or_else(|| image.cluster.brokers().find(|b| !b.fenced).map(|b| b.id())).map_or(-1, |id| id.0)
}

/// The path by which clients know this broker's one log directory.
pub fn log_dir(handlers: &Handlers) -> PathBuf {
    let data_dir = &handlers.broker.config.data_dir;
    std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.clone())
}

/// Kafka's number of a `ConfigEntry.ConfigSource`.
pub fn source_number(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::DynamicBroker => 2,
        ConfigSource::DynamicCluster => 3,
        ConfigSource::StaticBroker => 4,
        ConfigSource::Default => 5,
    }
}
