//! Every log of one open of a store.
//!
//! The map changes only through [`LogDirectory::get_or_create`] and [`LogDirectory::delete`]; one lock guards it. When the
//! store has failed, the owner reopens it and opens a new directory: logs of the old one stay dead.

use super::error::StorageError;
use super::log_class::LogClass;
use super::log_store::{Durability, LogStore, Loss, StoreGeneration, StoredPartition};
use super::partition_log::{PartitionLog, ProducerTotal};
use super::stamp::StoreStamp;
use crate::state_budget::StateUsage;
use parking_lot::Mutex;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use super::log_config::LogConfig;

/// Threads that open logs side by side, because each log waits for a read.
const LOAD_THREADS_MAX: usize = 8;
const LOGS_PER_THREAD_MIN: usize = 1024;

/// Every log of one open of a store.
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

    /// The open it was loaded under.
    pub fn generation(&self) -> StoreGeneration {
        self.generation
    }

    pub(crate) fn stamp(&self) -> &StoreStamp {
        &self.stamp
    }

    /// One log.
    pub fn get(&self, partition: &TopicIdPartition) -> Option<Arc<PartitionLog>> {
        self.logs.lock().get(partition).cloned()
    }

    /// The log, made with this class if it is not there. Queues; does not block.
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

    /// Deletes a log, if it is there: it refuses everything from now on. Queues; does not block.
    pub fn delete(&self, partition: &TopicIdPartition) -> Result<(), StorageError> {
        let mut logs = self.logs.lock();
        if let Some(log) = logs.get(partition) {
            log.delete_from_store()?;
            log.count_producers_in(None);
            logs.remove(partition);
        }
        Ok(())
    }

    /// The logs that a crash of the machine may have shortened before this open: their appends counted before they were synced, and it is not
    /// known that nothing was lost.
    pub fn in_doubt(&self) -> Vec<TopicIdPartition> {
        if self.store.loss() == Loss::Nothing {
            return Vec::new();
        }
        let logs = self.logs.lock();
        let in_doubt = logs.iter().filter(|(_, log)| log.recovered_durability() == Durability::Os);
        in_doubt.map(|(id, _)| *id).collect()
    }

    /// The sum of [`PartitionLog::producer_usage`] over all logs, in constant time.
    pub(crate) fn producer_usage(&self) -> StateUsage {
        *self.producers.lock()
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
    let stored = store.partitions()?;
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
