//! The open log directories: finds, creates, configures and deletes their logs.

use super::local_store::LocalStore;
use super::retired::Proof;
use crate::table::PartitionTable;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::{DirectoryId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::DURABILITY_OS;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_storage::{Durability, LogClass, LogDirectory, PartitionLog, StorageError, UnavailableDirectory};
use std::sync::Arc;

pub(super) struct Logs {
    /// In the order of `log.dirs`.
    pub configured: Vec<Result<Arc<LocalStore>, UnavailableDirectory>>,
    /// The directories that have opened. The first of `log.dirs` is always among them.
    pub stores: Vec<Arc<LocalStore>>,
    table: Arc<PartitionTable>,
    topic_configs: Arc<TopicConfigs>,
}

impl Logs {
    pub fn new(
        first: LogDirectory,
        others: Vec<Result<LogDirectory, UnavailableDirectory>>,
        table: Arc<PartitionTable>,
        topic_configs: Arc<TopicConfigs>,
    ) -> Self {
        let configured: Vec<_> =
            std::iter::once(Ok(first)).chain(others).map(|logs| logs.map(LocalStore::new)).collect();
        Self { stores: configured.iter().flatten().cloned().collect(), configured, table, topic_configs }
    }

    pub fn has_several(&self) -> bool {
        self.configured.len() > 1
    }

    pub fn first(&self) -> &LocalStore {
        &self.stores[0]
    }

    pub fn store(&self, id: DirectoryId) -> Option<&Arc<LocalStore>> {
        self.stores.iter().find(|store| store.id == id)
    }

    /// The directories in use. A broker with several runs on without the failed ones, so they are
    /// skipped.
    pub fn in_use(&self) -> impl Iterator<Item = &Arc<LocalStore>> {
        self.stores.iter().filter(|store| !self.has_several() || store.is_online())
    }

    pub fn directories(&self) -> Vec<Arc<LogDirectory>> {
        self.in_use().map(|store| store.logs()).collect()
    }

    /// A partition's log. If several directories have one, returns the one that its replica uses,
    /// or else the newest.
    pub fn get(&self, id: &TopicIdPartition) -> Option<Arc<PartitionLog>> {
        let used = self.table.get(*id).filter(|_| self.has_several()).map(|partition| partition.log().directory_id());
        let rank = |log: &PartitionLog| (Some(log.directory_id()) == used, log.end().epoch, log.end().offset);
        self.in_use().filter_map(|store| store.logs().get(id)).max_by(|a, b| rank(a).cmp(&rank(b)))
    }

    /// The logs of all directories, in order of topic id and partition.
    pub fn all(&self) -> Vec<Arc<PartitionLog>> {
        let mut logs: Vec<_> = self.in_use().flat_map(|store| store.logs().logs()).collect();
        logs.sort_by_key(|log| log.topic_id_partition());
        logs
    }

    /// A partition's logs in all directories.
    pub fn copies(&self, id: TopicIdPartition) -> Vec<Arc<PartitionLog>> {
        self.in_use().filter_map(|store| store.logs().get(&id)).collect()
    }

    /// False once the log is deleted, or its store is reopened.
    pub fn contains(&self, log: &Arc<PartitionLog>) -> bool {
        let current = self.store(log.directory_id()).and_then(|store| store.logs().get(&log.topic_id_partition()));
        current.is_some_and(|current| Arc::ptr_eq(&current, log))
    }

    /// Queues the deletion of a log. **No other function deletes one** (invariant 16). Fails if the
    /// log was reopened, replaced or changed after `proof` was obtained. The caller holds the
    /// reconciler's `publishing` lock.
    pub fn delete(&self, log: &Arc<PartitionLog>, proof: Proof) -> Result<(), StorageError> {
        let id = log.topic_id_partition();
        let store = self.store(log.directory_id()).filter(|_| self.contains(log)).ok_or(StorageError::Deleted)?;
        let end = log.end();
        if let Some(expected) = proof.end().filter(|expected| *expected != end) {
            return Err(StorageError::EndMoved { expected, end });
        }
        let bytes = log.size_bytes();
        // Evidence: `proof`.
        store.logs().delete(&id)?;
        store.request_reclaim();
        let kind = if self.table.get(id).is_none() { "stray" } else { "superseded" };
        tracing::info!(partition = %id, directory = %store.id, bytes, why = proof.as_str(), "deleted a {kind} log");
        Ok(())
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
    if let Some(tiering) = configs.tiering(image, id.topic_id).filter(|tiering| !tiering.compacted) {
        return LogClass::of(false, tiering.local_retention_ms, tiering.local_retention_bytes);
    }
    let number = |name| configs.number(image, &topic.name, name);
    LogClass::of(!has_retention(image, &topic.name), number("retention.ms"), number("retention.bytes"))
}

fn durability(image: &MetadataImage, id: TopicIdPartition) -> Durability {
    let is_os = image.topics.by_id(id.topic_id).is_some_and(|topic| image.durability(&topic.name) == DURABILITY_OS);
    if is_os { Durability::Os } else { Durability::Fsync }
}
