//! Repairs a log directory's damaged index without an operator, where other replicas make that
//! safe. A *salvage* rebuilds the index, and keeps the damaged store as an *old store*. *Reclaim*
//! is the background work that frees deleted records, and the *reconciler* deletes the logs that
//! the metadata no longer assigns to this broker.
//!
//! | the directory has | the node | when |
//! |---|---|---|
//! | a damaged table that reclaim cannot clear | reopens it with a salvage | after [`REBUILD_AFTER`], if every log has another replica in sync |
//! | the old store of an automatic salvage | deletes it | each of its logs is complete and replicated, or was deleted by the reconciler |
//! | any other old store | keeps it, and reports a stall | until an operator discards it |
//! | a salvaged log | forgets its loss | the bucket has replaced it, or it is accepted, online, and no old store is left |
//! | a loss that keeps a partition offline | reports a stall | until an operator accepts it |
//!
//! It also records the topics' names for a later salvage, and whether the logs are replicated.

use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::shell;
use rookery_replica::{LocalStore, ReplicaManager};
use rookery_storage::salvage::topic_names::{self, NamedTopic, TopicNames};
use rookery_storage::salvage::{self, OldStore};
use rookery_storage::{LogDirectory, Loss, blocking};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(2);
/// Reclaim needs no outage, so it gets this long to clear a damaged table.
const REBUILD_AFTER: Duration = Duration::from_secs(600);

/// The task that applies the table above to one log directory.
pub struct IndexRepair {
    pub me: NodeId,
    pub path: PathBuf,
    pub store: Arc<LocalStore>,
    pub replicas: Arc<ReplicaManager>,
    pub images: watch::Receiver<Arc<MetadataImage>>,
}

impl IndexRepair {
    /// Runs until the future is dropped.
    pub async fn run(self, stalls: Stalls) {
        let mut stall =
            stalls.guard(Work::new(Kind::Storage, format!("delete an old store in {}", self.path.display())));
        let mut offline = stalls.guard(Work::new(Kind::Storage, format!("serve the logs in {}", self.path.display())));
        // The store generation that was checked last, and whether a log then had a salvage loss.
        let mut salvage_check = None;
        let mut intact_at = Instant::now();
        let mut rebuild_after = REBUILD_AFTER;
        // Only opening the store can create an old store.
        let mut generation_without_old_store = None;
        let mut last_recorded = None;
        let mut names = TopicNames::new();
        loop {
            sleep(INTERVAL).await;
            // Earlier metadata may show this broker in ISRs that it has left.
            if !self.store.is_online() || !self.replicas.has_own_registration() {
                continue;
            }
            let logs = self.store.logs();
            let image = self.images.borrow().clone();
            if last_recorded != Some((image.offset, logs.log_count())) {
                let is_recorded = self.record_replication(&logs, &image).await
                    && self.record_topic_names(&logs, &image, &mut names).await;
                last_recorded = is_recorded.then(|| (image.offset, logs.log_count()));
            }
            if logs.store().damaged_tables() == 0 {
                intact_at = Instant::now();
            } else if intact_at.elapsed() >= rebuild_after && self.has_other_in_sync_replicas(&logs, &image) {
                intact_at = Instant::now();
                // Each attempt takes the directory offline, and may fail.
                rebuild_after = rebuild_after.saturating_mul(4);
                let store = logs.store().clone();
                if let Some(Err(error)) = blocking(move || store.request_salvage()).await {
                    tracing::warn!(path = %self.path.display(), %error, "cannot rebuild the damaged index");
                }
            }
            match self.unaccepted_loss(&logs, &image).await {
                Some(cause) => offline.failed(cause),
                None => offline.succeeded(),
            }
            if salvage_check != Some((logs.generation(), false)) {
                self.replicas.reconsider_salvaged(&logs, generation_without_old_store != Some(logs.generation()));
                salvage_check = Some((logs.generation(), logs.logs().iter().any(|log| log.salvage_loss().is_some())));
            }
            if generation_without_old_store == Some(logs.generation()) {
                continue;
            }
            match self.delete_old_stores(&logs, &image).await {
                Ok(()) => {
                    generation_without_old_store = Some(logs.generation());
                    stall.succeeded();
                }
                Err(cause) => stall.failed(cause),
            }
        }
    }

    /// Describes a loss that only an operator can accept, because no other replica is known to
    /// have the records.
    async fn unaccepted_loss(&self, logs: &LogDirectory, image: &MetadataImage) -> Option<String> {
        let path = self.path.clone();
        if !blocking(move || salvage::has_unaccepted_loss(&path)).await? {
            return None;
        }
        let is_stranded = |id| image.partition(id).is_some_and(|state| !state.has_leader() && state.elr.is_empty());
        logs.logs().iter().any(|log| is_stranded(log.topic_id_partition())).then(|| {
            let command = shell::command("rookery salvage --data-dir {}", &[&self.path.display()]);
            format!(
                "the directory has lost recent changes, so its partitions stay offline; start any stopped replica, or \
                 stop this node and accept the loss with `{command}`"
            )
        })
    }

    /// Records whether all logs have another replica in sync. Returns whether that was done.
    async fn record_replication(&self, logs: &LogDirectory, image: &MetadataImage) -> bool {
        let is_replicated = logs.log_count() > 0 && self.has_other_in_sync_replicas(logs, image);
        let path = self.path.clone();
        blocking(move || salvage::note_replicated(&path, is_replicated).is_ok()).await == Some(true)
    }

    /// Writes the names of the logs' topics to the directory if they differ from `stored`, and
    /// updates `stored`. Returns false after a failure.
    async fn record_topic_names(&self, logs: &LogDirectory, image: &MetadataImage, stored: &mut TopicNames) -> bool {
        let ids: BTreeSet<_> = logs.logs().iter().map(|log| log.topic_id_partition().topic_id).collect();
        let names: TopicNames = ids.into_iter().filter_map(|id| Some((id, NamedTopic::of(id, image)?))).collect();
        if names == *stored {
            return true;
        }
        let path = self.path.clone();
        let written = blocking(move || topic_names::write(&path, &names).ok().map(|()| names)).await;
        written.flatten().map(|names| *stored = names).is_some()
    }

    /// Whether other brokers can lead all partitions of the directory.
    fn has_other_in_sync_replicas(&self, logs: &LogDirectory, image: &MetadataImage) -> bool {
        let has_peer = |id| image.partition(id).is_some_and(|state| state.isr.iter().any(|node| *node != self.me));
        logs.logs().iter().all(|log| has_peer(log.topic_id_partition()))
    }

    async fn delete_old_stores(&self, logs: &LogDirectory, image: &MetadataImage) -> Result<(), String> {
        let path = self.path.clone();
        let found = blocking(move || salvage::old_stores(&path)).await.ok_or("the node is stopping")?;
        for old in found.map_err(|error| error.to_string())? {
            if let Some(reason) = self.reason_to_keep(&old, logs, image) {
                let command = shell::command("rookery salvage --data-dir {}", &[&self.path.display()]);
                let remedy = match old.report.as_ref().is_some_and(|report| !report.is_automatic) {
                    true => format!("`{command} --discard` deletes"),
                    false => {
                        format!("`{command}` accepts any loss while the node is stopped, and with --discard deletes")
                    }
                };
                return Err(format!(
                    "the index was rebuilt after damage, and {reason}; {remedy} the old store, whose records retention \
                     cannot free"
                ));
            }
            let path = old.path.clone();
            let deleted = blocking(move || salvage::discard(&old)).await.ok_or("the node is stopping")?;
            deleted.map_err(|error| format!("{}: {error}", path.display()))?;
            tracing::info!(path = %path.display(), "deleted an old store, because all its logs are replicated");
        }
        Ok(())
    }

    fn reason_to_keep(&self, old: &OldStore, logs: &LogDirectory, image: &MetadataImage) -> Option<String> {
        let Some(report) = old.report.as_ref().filter(|report| report.is_automatic) else {
            return Some("only an operator can tell whether the old store is still needed".to_owned());
        };
        if report.may_lack_logs {
            return Some("the old store may have logs that could not be identified".to_owned());
        }
        if logs.store().loss() != Loss::Nothing {
            return Some("the controller does not know of the loss yet".to_owned());
        }
        let id = report.logs.iter().map(|log| log.partition).find(|id| !self.is_replaced(*id, logs, image))?;
        let name = image.topics.by_id(id.topic_id).map(|topic| format!("{}-{}", topic.name, id.partition));
        Some(format!("{} is not complete here and in sync on another broker", name.unwrap_or_else(|| id.to_string())))
    }

    /// Evidence that the old store has nothing of a partition that is still needed.
    fn is_replaced(&self, id: TopicIdPartition, logs: &LogDirectory, image: &MetadataImage) -> bool {
        let state = image.partition(id).filter(|state| state.replicas.contains(&self.me));
        let log = logs.get(&id);
        // The reconciler deletes a log only after its topic, or after a comparison with the leader.
        let Some(state) = state else { return log.is_none() };
        let is_complete = log.is_none_or(|log| log.failure().is_none() && log.unreadable().is_none());
        is_complete && state.isr.contains(&self.me) && state.isr.len() > 1
    }
}
