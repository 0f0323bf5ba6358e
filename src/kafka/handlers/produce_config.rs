//! The topic configs that Produce needs, parsed once per topic and metadata image.
//!
//! A config comes from the topic, this broker's or the cluster's dynamic defaults, the node's
//! settings or Kafka's default ([`TopicConfigs`]). The settings never change and the dynamic values
//! are all in the image. The cache returns a value only for the image that it was parsed from, so a
//! change applies to the first request that sees the new image, and a deleted topic leaves no entry
//! once that request has run.

use super::schema_validation::SchemaRules;
use parking_lot::RwLock;
use rookery_protocol::batch::TimestampType;
use rookery_protocol::compression::Compression;
use rookery_raft::ids::TopicId;
use rookery_raft::image::config_def::DURABILITY_OS;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::image::{MetadataImage, TopicImage};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The effective configs of one topic on this broker.
#[derive(Clone, Copy, Debug)]
pub struct ProduceConfig {
    /// `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// `max.decompressed.message.bytes`.
    pub record_bytes_max: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's codec.
    pub codec: Option<Compression>,
    /// The compression level of `codec`; `None` is the codec's default.
    pub level: Option<i32>,
    /// Whether `cleanup.policy` includes `compact`.
    pub is_compacted: bool,
    /// Whether `durability` is `fsync`.
    pub fsync: bool,
    /// `None` unless the topic validates schemas.
    pub schemas: Option<SchemaRules>,
}

impl ProduceConfig {
    fn parse(configs: &TopicConfigs, image: &MetadataImage, topic: &str) -> Self {
        let number = |name| configs.number(image, topic, name);
        let codec = match configs.text(image, topic, "compression.type") {
            "producer" => None,
            "uncompressed" => Some(Compression::None),
            name => Compression::ALL.into_iter().find(|codec| codec.name() == name),
        };
        let level = match codec {
            Some(Compression::Gzip) => i32::try_from(number("compression.gzip.level")).ok().filter(|level| *level >= 0),
            Some(Compression::Zstd) => i32::try_from(number("compression.zstd.level")).ok(),
            _ => None,
        };
        Self {
            batch_bytes_max: usize::try_from(number("max.message.bytes")).unwrap_or(0),
            record_bytes_max: usize::try_from(number("max.decompressed.message.bytes")).unwrap_or(0),
            timestamp_type: match configs.text(image, topic, "message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: number("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: number("message.timestamp.after.max.ms"),
            codec,
            level,
            is_compacted: image.is_compacted(topic),
            fsync: image.durability(topic) != DURABILITY_OS,
            schemas: SchemaRules::of(image, topic),
        }
    }
}

/// The configs of the topics that were produced to since the last metadata change.
pub struct ProduceConfigCache {
    configs: Arc<TopicConfigs>,
    parsed: RwLock<ParsedConfigs>,
}

#[derive(Default)]
struct ParsedConfigs {
    /// Compared by address. `Weak` prevents reuse of the address without keeping the contents
    /// alive.
    image: Weak<MetadataImage>,
    topics: BTreeMap<TopicId, ProduceConfig>,
}

impl ParsedConfigs {
    fn is_of(&self, image: &Arc<MetadataImage>) -> bool {
        self.image.as_ptr() == Arc::as_ptr(image)
    }

    fn get(&self, image: &Arc<MetadataImage>, topic: TopicId) -> Option<ProduceConfig> {
        self.topics.get(&topic).filter(|_| self.is_of(image)).copied()
    }

    fn insert(&mut self, image: &Arc<MetadataImage>, topic: TopicId, config: ProduceConfig) {
        if !self.is_of(image) {
            // A slow request with an old image must not evict what the other requests use.
            if self.image.upgrade().is_some_and(|cached| cached.offset > image.offset) {
                return;
            }
            *self = Self { image: Arc::downgrade(image), topics: BTreeMap::new() };
        }
        self.topics.insert(topic, config);
    }
}

impl ProduceConfigCache {
    pub fn new(configs: Arc<TopicConfigs>) -> Self {
        Self { configs, parsed: RwLock::default() }
    }

    /// The configs of `topic` as of `image`.
    pub fn get(&self, image: &Arc<MetadataImage>, topic: &TopicImage) -> ProduceConfig {
        if let Some(config) = self.parsed.read().get(image, topic.id) {
            return config;
        }
        let config = ProduceConfig::parse(&self.configs, image, &topic.name);
        self.parsed.write().insert(image, topic.id, config);
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::record::{ConfigResource, MetadataRecord};
    use rookery_replica::testing::{Log, ME, OTHER, OTHER_TOPIC, TOPIC, alone, registration};

    fn node_settings(limit: usize) -> Arc<TopicConfigs> {
        Arc::new(TopicConfigs::new(ME, [("message.max.bytes", limit.to_string())]))
    }

    fn two_topics() -> Log {
        let mut log = Log::new();
        log.entry(&[vec![registration(ME, 1)], alone("t", TOPIC), alone("u", OTHER_TOPIC)].concat());
        log
    }

    fn limits(cache: &ProduceConfigCache, image: &Arc<MetadataImage>) -> [usize; 2] {
        ["t", "u"].map(|name| cache.get(image, image.topics.by_name(name).unwrap()).batch_bytes_max)
    }

    #[test]
    fn each_image_yields_the_value_with_the_highest_precedence() {
        let cache = ProduceConfigCache::new(node_settings(4));
        let mut log = two_topics();
        let first = log.0.clone();
        for (resource, name, value, expected) in [
            (ConfigResource::broker(OTHER), "message.max.bytes", Some("9"), [4, 4]),
            (ConfigResource::cluster(), "message.max.bytes", Some("3"), [3, 3]),
            (ConfigResource::broker(ME), "message.max.bytes", Some("2"), [2, 2]),
            (ConfigResource::topic("t"), "max.message.bytes", Some("1"), [1, 2]),
            (ConfigResource::broker(ME), "message.max.bytes", None, [1, 3]),
            (ConfigResource::cluster(), "message.max.bytes", None, [1, 4]),
            (ConfigResource::topic("t"), "max.message.bytes", None, [4, 4]),
        ] {
            log.entry(&[MetadataRecord::Config { resource, name: name.into(), value: value.map(Into::into) }]);
            assert_eq!(limits(&cache, &log.0), expected);
            assert_eq!(limits(&cache, &first), [4, 4], "a request keeps the image that it began with");
            assert_eq!(limits(&cache, &log.0), expected);
        }
    }

    #[test]
    fn a_topic_is_parsed_once_for_the_newest_image() {
        let mut cache = ProduceConfigCache::new(node_settings(4));
        let mut log = two_topics();
        let old = log.0.clone();
        log.entry(&[registration(OTHER, 2)]);
        assert_eq!(limits(&cache, &log.0), [4, 4]);
        // From here on, a 5 shows that the topic was parsed again.
        cache.configs = node_settings(5);
        assert_eq!(limits(&cache, &old), [5, 5]);
        assert_eq!(limits(&cache, &log.0), [4, 4]);
    }
}
