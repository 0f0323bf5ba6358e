//! Which topics may receive dead letters.
//!
//! KIP-1191 requires a name prefix and a topic config, so that a group config cannot make the
//! broker write to any topic. A topic that could lose a dead letter is refused too.

use crate::rpc::RpcError;
use rookery_broker::Broker;
use rookery_protocol::batch::TimestampType;
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::controller::capped_topics::default_factor;
use rookery_raft::controller::{ControllerError, ControllerRequest, ControllerResponse, CreateTopicsRequest, NewTopic};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::config_def::{DURABILITY, DURABILITY_OS, MESSAGE_BYTES_MAX};
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::record::FeatureLevel;
use std::time::Duration;

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// Asks the controller for its default replication factor.
const DEFAULT_FACTOR: i16 = -1;
const CREATE_TIMEOUT: Duration = Duration::from_secs(5);
/// A topic that the broker creates accepts this much more than the source, for the added headers.
const HEADROOM_BYTES: i64 = 64 << 10;

/// A topic that accepts dead letters, with its configs.
#[derive(Debug, Clone)]
pub(super) struct DeadLetterTopic {
    pub id: TopicId,
    pub partitions: i32,
    pub batch_bytes_max: usize,
    pub record_bytes_max: usize,
    pub timestamp_type: TimestampType,
    /// `None` keeps the codec of the source batch.
    pub codec: Option<Compression>,
}

impl DeadLetterTopic {
    /// Finds the topic `name` for dead letters from `source`, or creates it if that is enabled.
    pub async fn prepare(broker: &Broker, name: &str, source: &str) -> Result<Self, RpcError> {
        let configs = &broker.config.broker_configs;
        let mut image = broker.image();
        if !image.features.is_finalized(FeatureLevel::SHARE_2) {
            let message = "it needs share.version 2; run `rookery cluster finalize-upgrade`";
            return Err(RpcError::new(ErrorCode::UnsupportedVersion, message));
        }
        check_name(name, configs.text(&image, PREFIX), source)?;
        if image.topics.by_name(name).is_none() && is_true(configs.text(&image, AUTO_CREATE)) {
            create(broker, &image, name, source).await?;
            image = broker.image();
        }
        let topic = image.topics.by_name(name).ok_or_else(|| {
            RpcError::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("it does not exist; create it with {ENABLE}=true"),
            )
        })?;
        if image.durability(name) == DURABILITY_OS && image.durability(source) != DURABILITY_OS {
            return Err(invalid_config(format!("it is less durable than the source topic; set {DURABILITY}=fsync")));
        }
        Self::check(&broker.config.topic_configs, &image, topic)
    }

    /// The checks that the topic's leader repeats.
    pub fn check(configs: &TopicConfigs, image: &MetadataImage, topic: &TopicImage) -> Result<Self, RpcError> {
        let text = |config| configs.text(image, &topic.name, config);
        let bytes = |config| usize::try_from(configs.number(image, &topic.name, config)).unwrap_or(0);
        if topic.name.starts_with("__") || !is_true(text(ENABLE)) {
            return Err(invalid_config(format!("it does not accept dead letters; set {ENABLE}=true on it")));
        }
        if image.is_compacted(&topic.name) {
            return Err(invalid_config("compaction would remove dead letters; set cleanup.policy=delete"));
        }
        Ok(Self {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            batch_bytes_max: bytes(MAX_MESSAGE_BYTES).min(MESSAGE_BYTES_MAX as usize),
            record_bytes_max: bytes("max.decompressed.message.bytes"),
            timestamp_type: match text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            codec: match text("compression.type") {
                "uncompressed" => Some(Compression::None),
                name => Compression::ALL.into_iter().find(|codec| codec.name() == name),
            },
        })
    }

    pub fn partition_for(&self, source_partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.id, partition: source_partition % self.partitions.max(1) }
    }
}

pub(super) fn check_name(name: &str, prefix: &str, source: &str) -> Result<(), RpcError> {
    let problem = if !is_legal_topic_name(name) {
        "that is not a legal topic name".to_owned()
    } else if name.starts_with("__") {
        "names that start with `__` are reserved".to_owned()
    } else if !name.starts_with(prefix) {
        format!("its name must start with `{prefix}` ({PREFIX})")
    } else if name == source {
        "the group consumes it, so its dead letters would loop".to_owned()
    } else {
        return Ok(());
    };
    Err(RpcError::new(ErrorCode::InvalidTopicException, problem))
}

async fn create(broker: &Broker, image: &MetadataImage, name: &str, source: &str) -> Result<(), RpcError> {
    let source_bytes = broker.config.topic_configs.number(image, source, MAX_MESSAGE_BYTES);
    let batch_bytes = source_bytes.saturating_add(HEADROOM_BYTES).min(MESSAGE_BYTES_MAX.into()).to_string();
    let configs = [
        (ENABLE, "true"),
        ("cleanup.policy", "delete"),
        (DURABILITY, image.durability(source)),
        (MAX_MESSAGE_BYTES, batch_bytes.as_str()),
    ];
    let partitions = image.topics.by_name(source).into_iter().flat_map(|topic| topic.iter());
    let replicas = partitions.map(|(_, partition)| partition.replication_factor()).max().unwrap_or(0);
    // Only a topic with the default factor grows as brokers join.
    let default = default_factor(image, broker.config.topics.replication_factor);
    let above_default = (default + 1..=replicas).rev().filter_map(|factor| i16::try_from(factor).ok());
    let failed =
        |cause: String| RpcError::new(ErrorCode::UnknownTopicOrPartition, format!("cannot create it: {cause}"));
    // Too few brokers may take new partitions for the source's factor.
    for replication_factor in above_default.chain([DEFAULT_FACTOR]) {
        let topics = vec![NewTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor,
            configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
            ..Default::default()
        }];
        let request = ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only: false });
        let response = broker.call_controller(request, CREATE_TIMEOUT).await;
        let ControllerResponse::CreateTopics(results) = response.map_err(|error| failed(error.to_string()))? else {
            break;
        };
        match results.first() {
            Some(Err(ControllerError::InvalidReplicationFactor(_))) if replication_factor != DEFAULT_FACTOR => {}
            Some(Err(ControllerError::TopicAlreadyExists(_)) | Ok(_)) | None => break,
            Some(Err(error)) => return Err(failed(error.to_string())),
        }
    }
    let mut images = broker.images();
    let _ = tokio::time::timeout(CREATE_TIMEOUT, images.wait_for(|image| image.topics.by_name(name).is_some())).await;
    Ok(())
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

fn invalid_config(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::InvalidConfig, message)
}
