//! The open log directory, and how a topic's configs apply to its logs.

use arc_swap::ArcSwap;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::DURABILITY_OS;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_storage::{Durability, LogClass, LogDirectory, PartitionLog, StorageError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct Logs {
    /// Replaced when the store is reopened.
    directory: ArcSwap<LogDirectory>,
    topic_configs: Arc<TopicConfigs>,
    reclaim_requested: AtomicBool,
}

impl Logs {
    pub fn new(directory: LogDirectory, topic_configs: Arc<TopicConfigs>) -> Self {
        Self { directory: ArcSwap::from_pointee(directory), topic_configs, reclaim_requested: AtomicBool::new(false) }
    }

    pub fn directory(&self) -> Arc<LogDirectory> {
        self.directory.load_full()
    }

    pub fn set_directory(&self, directory: LogDirectory) {
        self.directory.store(Arc::new(directory));
    }

    /// Has the next maintenance tick reclaim the space of deleted logs.
    pub fn request_reclaim(&self) {
        self.reclaim_requested.store(true, Ordering::Release);
    }

    pub fn take_reclaim_request(&self) -> bool {
        self.reclaim_requested.swap(false, Ordering::AcqRel)
    }

    /// Gets or creates a replica's log in `directory`, and configures it.
    pub fn open_in(
        &self,
        directory: &LogDirectory,
        image: &MetadataImage,
        id: TopicIdPartition,
    ) -> Result<Arc<PartitionLog>, StorageError> {
        let log = directory.get_or_create(id, log_class(&self.topic_configs, image, id))?;
        self.configure(&log, image)?;
        Ok(log)
    }

    /// Applies the topic's configs to a log. A corrupt log is skipped: repair replaces it.
    pub fn configure(&self, log: &Arc<PartitionLog>, image: &MetadataImage) -> Result<(), StorageError> {
        let id = log.topic_id_partition();
        let class = log_class(&self.topic_configs, image, id);
        match log.set_class(class).and_then(|()| log.set_durability(durability(image, id))) {
            Err(StorageError::Corrupt(_)) => Ok(()),
            other => other,
        }
    }
}

/// Whether retention deletes the topic's records. Invariant: only its coordinator trims an internal
/// topic, whatever `cleanup.policy` says, because an old record can hold a group's current offset.
pub(super) fn has_retention(image: &MetadataImage, topic: &str) -> bool {
    image.is_retention_bound(topic) && !is_internal(topic)
}

fn log_class(configs: &TopicConfigs, image: &MetadataImage, id: TopicIdPartition) -> LogClass {
    let Some(topic) = image.topics.by_id(id.topic_id) else { return LogClass::of(false, -1, -1) };
    let number = |name| configs.number(image, &topic.name, name);
    LogClass::of(!has_retention(image, &topic.name), number("retention.ms"), number("retention.bytes"))
}

fn durability(image: &MetadataImage, id: TopicIdPartition) -> Durability {
    let is_os = image.topics.by_id(id.topic_id).is_some_and(|topic| image.durability(&topic.name) == DURABILITY_OS);
    if is_os { Durability::Os } else { Durability::Fsync }
}
