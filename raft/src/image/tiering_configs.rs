//! The topic configs of tiered storage, and their effective values.

use crate::ids::{NodeId, TopicId};
use crate::image::MetadataImage;
use crate::image::topic_configs::TopicConfigs;
use std::sync::Arc;

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub(crate) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(crate) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The settings of a controller whose node has a bucket.
#[derive(Clone, Debug)]
pub struct BucketSettings {
    /// `remote.storage.tier.new.topics`.
    pub tiers_new_topics: bool,
    /// The node's defaults, against which topic configs are validated.
    pub topic_configs: Arc<TopicConfigs>,
}

/// The names of the total retention, local retention and copy lag configs, for bytes or for time.
pub(crate) struct LimitNames {
    pub(crate) total: &'static str,
    pub(crate) local: &'static str,
    pub(crate) lag: &'static str,
}

pub(crate) const SIZE_LIMITS: LimitNames =
    LimitNames { total: "retention.bytes", local: "local.retention.bytes", lag: "remote.copy.lag.bytes" };
pub(crate) const TIME_LIMITS: LimitNames =
    LimitNames { total: "retention.ms", local: "local.retention.ms", lag: "remote.copy.lag.ms" };

/// The effective configs of a tiered topic. In each number, -1 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringConfig {
    /// How long records stay on disk. Never above the total retention, and equal to it if
    /// `copy_disabled`.
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub copy_disabled: bool,
    /// Records are uploaded once they reach either lag (KIP-1241). Both are 0 without a delay.
    pub copy_lag_ms: i64,
    pub copy_lag_bytes: i64,
    /// The whole log stays on disk, whatever the local retention.
    pub compacted: bool,
}

impl TieringConfig {
    /// Whether uploads are delayed.
    pub fn has_copy_lag(&self) -> bool {
        self.copy_lag_ms != 0
    }
}

impl TopicConfigs {
    /// The topic's effective tiering configs. `None` unless it is tiered.
    pub fn tiering(&self, image: &MetadataImage, id: TopicId) -> Option<TieringConfig> {
        let topic: &str = &image.topics.by_id(id).filter(|_| image.is_tiered(id))?.name;
        // A backup in the bucket needs all schemas, so the registry's topic is never delayed.
        let may_lag = !image.topics.registry.owns(id);
        let copy_disabled = may_lag && self.text(image, topic, COPY_DISABLE) == "true";
        // Defaults differ between brokers and can change, so validation cannot rule out conflicts.
        let resolve = |names: LimitNames| {
            let total = self.number(image, topic, names.total).max(-1);
            let local = if copy_disabled { total } else { capped(self.number(image, topic, names.local), total) };
            (local, capped(self.number(image, topic, names.lag), local))
        };
        let (local_retention_ms, lag_ms) = resolve(TIME_LIMITS);
        let (local_retention_bytes, lag_bytes) = resolve(SIZE_LIMITS);
        // Either lag triggers an upload, so a lag of 0 means no delay. So do two without a limit.
        let lags = may_lag && !matches!((lag_ms, lag_bytes), (0, _) | (_, 0) | (-1, -1));
        Some(TieringConfig {
            local_retention_ms,
            local_retention_bytes,
            copy_disabled,
            copy_lag_ms: if lags { lag_ms } else { 0 },
            copy_lag_bytes: if lags { lag_bytes } else { 0 },
            compacted: image.is_compacted(topic),
        })
    }
}

/// Caps `value` at `limit`. A negative value stands for the limit, and a negative limit for none.
fn capped(value: i64, limit: i64) -> i64 {
    if value < 0 || (0..value).contains(&limit) { limit } else { value }
}

impl MetadataImage {
    /// [`TopicConfigs::tiering`] without any broker's own defaults for retention and copy lag.
    pub fn tiering_config(&self, id: TopicId) -> Option<TieringConfig> {
        TopicConfigs::new(NodeId::NONE, []).tiering(self, id)
    }
}
