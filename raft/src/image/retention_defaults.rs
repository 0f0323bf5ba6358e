//! The retention defaults of all registered brokers, of which the longest applies.
//!
//! A leader or coordinator deletes for all replicas, so its own settings alone must not decide that
//! (invariant 16 in `docs/internals/architecture.md`). Each broker therefore declares its static
//! defaults in its registration, as features named `setting:NAME=VALUE` that have only level 0.
//! Every release stores and ignores unknown features, so this needs no feature level. The values
//! are known before the broker can lead, and count until it is unregistered. An older broker
//! declares none. The controller reads the durability settings from the same declarations.

use super::configs::ResourceConfigs;
use super::topic_configs::{ConfigSource, SourcedValue};
use super::{BrokerRegistration, MetadataImage};
use crate::ids::NodeId;
use crate::record::{ConfigResource, FeatureRange};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

/// The defaults of `retention.ms` and `retention.bytes`.
pub const OF_RECORDS: [&str; 2] = ["log.retention.ms", "log.retention.bytes"];
/// The retention of group offsets, which has no cluster-wide value.
pub const OF_OFFSETS: &str = "offsets.retention.minutes";
const PREFIX: &str = "setting:";

/// The entry of a registration's features that declares a static default.
pub fn declare(name: &str, value: impl Display) -> (String, FeatureRange) {
    (format!("{PREFIX}{name}={value}"), FeatureRange { min: 0, max: 0 })
}

/// The static default that a registration's features declare.
pub(crate) fn declared<'a>(features: &'a BTreeMap<String, FeatureRange>, name: &str) -> Option<&'a str> {
    features.keys().find_map(|feature| feature.strip_prefix(PREFIX)?.strip_prefix(name)?.strip_prefix('='))
}

/// The default of each registered broker, with `u64::MAX` for no limit. Empty if a cluster-wide
/// value is set.
pub fn limits<'a>(image: &'a MetadataImage, name: &'a str) -> impl Iterator<Item = (NodeId, u64)> {
    let brokers = image.configs.cluster(name).is_none().then(|| image.cluster.brokers());
    brokers
        .into_iter()
        .flatten()
        .filter_map(move |broker| Some((broker.id(), limit(of_broker(image, broker.id(), name)?.value)?)))
}

/// Parses a retention, with `u64::MAX` for no limit.
pub fn limit(value: &str) -> Option<u64> {
    value.trim().parse::<i64>().ok().map(|number| u64::try_from(number).unwrap_or(u64::MAX))
}

fn of_broker<'a>(image: &'a MetadataImage, id: NodeId, name: &'a str) -> Option<SourcedValue<'a>> {
    if let Some(value) = image.configs.of(&ConfigResource::broker(id)).and_then(|set| set.get(name)) {
        return Some(SourcedValue { source: ConfigSource::DynamicBroker, name, value });
    }
    let value = declared(&image.cluster.broker(id)?.record.features, name)?;
    Some(SourcedValue { source: ConfigSource::StaticBroker, name, value })
}

/// Caches which brokers have the longest defaults, so that a lookup does not visit every broker.
#[derive(Clone, Debug, Default)]
pub(super) struct LongestDefaults(Arc<Mutex<CachedRetention>>);

#[derive(Debug, Default)]
struct CachedRetention {
    brokers: RedBlackTreeMapSync<NodeId, Arc<BrokerRegistration>>,
    configs: RedBlackTreeMapSync<ConfigResource, ResourceConfigs>,
    longest: [Option<NodeId>; OF_RECORDS.len()],
}

impl LongestDefaults {
    /// Another broker's default, if `own` is a retention default and that one keeps more.
    pub fn above<'a>(&self, image: &'a MetadataImage, own: SourcedValue<'a>) -> Option<SourcedValue<'a>> {
        let index = OF_RECORDS.iter().position(|name| *name == own.name)?;
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !cached.brokers.ptr_eq(&image.cluster.brokers) || !cached.configs.ptr_eq(&image.configs.others) {
            *cached = CachedRetention {
                brokers: image.cluster.brokers.clone(),
                configs: image.configs.others.clone(),
                longest: OF_RECORDS.map(|name| limits(image, name).max_by_key(|(_, limit)| *limit).map(|(id, _)| id)),
            };
        }
        let id = cached.longest[index]?;
        drop(cached);
        of_broker(image, id, own.name).filter(|longest| limit(longest.value) > limit(own.value))
    }
}
