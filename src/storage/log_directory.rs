//! All logs of one data directory, for one *store generation*: from an open of its store until that
//! store closes or fails.
//!
//! One lock guards the map. Only creating or deleting a log, or adopting a copy from another store,
//! changes it. After a store fails, its owner reopens it and loads a new `LogDirectory`. The logs
//! of the old one stay failed.

use super::error::StorageError;
use super::log_class::LogClass;
use super::log_store::{Durability, LogStore, Loss, StoreGeneration, StoredPartition};
use super::partition_log::{LogCopy, PartitionLog, ProducerTotal, discard_copy};
use super::partition_meta::PartitionMeta;
use super::stamp::StoreStamp;
use parking_lot::Mutex;
use rookery_base::state_budget::StateUsage;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

pub use super::log_config::LogConfig;

/// Threads that open logs side by side, because each log waits for a read.
const LOAD_THREADS_MAX: usize = 8;
const LOGS_PER_THREAD_MIN: usize = 1024;

/// All logs of one store generation.
pub struct LogDirectory {
    store: Arc<dyn LogStore>,
    generation: StoreGeneration,
    config: LogConfig,
    producers: ProducerTotal,
    stamp: StoreStamp,
    logs: Mutex<BTreeMap<TopicIdPartition, Arc<PartitionLog>>>,
}

impl LogDirectory {
    /// Loads every log; reads a bounded tail of each. **Blocks.**
    pub fn open(store: Arc<dyn LogStore>, config: LogConfig, now_ms: i64) -> Result<Self, StorageError> {
        let generation = store.generation();
        let mut logs = BTreeMap::new();
        let producers = ProducerTotal::default();
        for log in load_logs(&store, &config, now_ms)? {
            log.count_producers_in(Some(producers.clone()));
            let partition = log.topic_id_partition();
            if logs.insert(partition, log).is_some() {
                return Err(StorageError::corrupt(format!("found two logs for {partition}")));
            }
        }
        let stamp = StoreStamp::load(store.clone(), generation)?;
        Ok(Self { store, generation, config, producers, stamp, logs: Mutex::new(logs) })
    }

    /// The store.
    pub fn store(&self) -> &Arc<dyn LogStore> {
        &self.store
    }

    /// The store generation that the logs were loaded under.
    pub fn generation(&self) -> StoreGeneration {
        self.generation
    }

    /// The store's *stamp*: the last controller decision that its logs depend on (`stamp.rs`).
    pub fn stamp(&self) -> &StoreStamp {
        &self.stamp
    }

    /// The partition's log, if it exists.
    pub fn get(&self, partition: &TopicIdPartition) -> Option<Arc<PartitionLog>> {
        self.logs.lock().get(partition).cloned()
    }

    /// Returns the partition's log, or queues its creation with `class`. Does not block.
    pub fn get_or_create(
        &self,
        partition: TopicIdPartition,
        class: LogClass,
    ) -> Result<Arc<PartitionLog>, StorageError> {
        let mut logs = self.logs.lock();
        if let Some(log) = logs.get(&partition) {
            return Ok(log.clone());
        }
        let current = self.store.generation();
        if current != self.generation {
            return Err(StorageError::StaleGeneration { held: self.generation, current });
        }
        let log = PartitionLog::fresh(self.store.clone(), partition, class, self.config.clone());
        log.create_in_store()?;
        log.count_producers_in(Some(self.producers.clone()));
        logs.insert(partition, log.clone());
        Ok(log)
    }

    /// Adds a log that was copied from another store, and finished by `LogCopy::seal`. The caller
    /// ensures that the partition gets no other log here from before the seal until this returns.
    /// **Blocks.**
    pub fn adopt(&self, copy: &mut LogCopy, now_ms: i64) -> Result<Arc<PartitionLog>, StorageError> {
        let log = copy.load(self.generation, now_ms)?;
        log.count_producers_in(Some(self.producers.clone()));
        self.logs.lock().insert(log.topic_id_partition(), log.clone());
        Ok(log)
    }

    pub fn log_count(&self) -> usize {
        self.logs.lock().len()
    }

    /// Queues the deletion of a log, if it exists. Later operations on it fail. Does not block.
    pub fn delete(&self, partition: &TopicIdPartition) -> Result<(), StorageError> {
        let mut logs = self.logs.lock();
        if let Some(log) = logs.get(partition) {
            log.delete_from_store()?;
            log.count_producers_in(None);
            logs.remove(partition);
        }
        Ok(())
    }

    /// The logs that may have lost acknowledged records before this generation: those that used
    /// [`Durability::Os`], if the store reports any [`Loss`], and those of [`Loss::Salvaged`].
    pub fn in_doubt(&self) -> Vec<TopicIdPartition> {
        if self.store.loss() == Loss::Nothing {
            return Vec::new();
        }
        let logs = self.logs.lock();
        let is_salvaged = self.store.loss() == Loss::Salvaged;
        let in_doubt = logs.iter().filter(|(_, log)| {
            log.recovered_durability() == Durability::Os
                || (is_salvaged && log.salvage_loss().is_some_and(|loss| loss.may_lack_records()))
        });
        in_doubt.map(|(id, _)| *id).collect()
    }

    /// The sum of [`PartitionLog::producer_usage`] over all logs, in constant time.
    pub fn producer_usage(&self) -> StateUsage {
        self.producers.lock().usage
    }

    /// Each topic's bytes in [`producer_usage`](Self::producer_usage).
    pub fn producer_bytes_by_topic(&self) -> BTreeMap<TopicId, usize> {
        self.producers.lock().bytes_by_topic.clone()
    }

    /// All logs, in order of topic id and partition.
    pub fn logs(&self) -> Vec<Arc<PartitionLog>> {
        self.logs.lock().values().cloned().collect()
    }
}

fn load_logs(
    store: &Arc<dyn LogStore>,
    config: &LogConfig,
    now_ms: i64,
) -> Result<Vec<Arc<PartitionLog>>, StorageError> {
    let mut stored = store.partitions()?;
    for copy in stored.extract_if(.., |log| PartitionMeta::is_unfinished_copy(&log.meta)) {
        discard_copy(&**store, store.generation(), copy.id)?;
    }
    let summary = store.index_summary();
    let load = |part: &[StoredPartition]| -> Result<Vec<_>, StorageError> {
        part.iter()
            .map(|log| PartitionLog::load(store.clone(), log, summary.as_ref(), config.clone(), now_ms))
            .collect()
    };
    let mut parts = stored.chunks(stored.len().div_ceil(LOAD_THREADS_MAX).max(LOGS_PER_THREAD_MIN));
    let first = parts.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || load(part))).collect();
        let mut logs = load(first)?;
        for thread in threads {
            logs.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(logs)
    })
}
