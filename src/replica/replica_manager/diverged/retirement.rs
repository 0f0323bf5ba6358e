//! Obtains the *proof* that a *retired* log, which no replica uses any more, may be deleted
//! (`retired.rs`). If a comparison finds records that the other log lacks, the log is kept (*held*)
//! or those records (its *tail*) are saved to a file.

use super::super::leader_epochs::LeaderEpochs;
use super::super::new_copies::has_new_copy;
use super::super::retired::{Proof, RetireReason, first_missing_in};
use super::super::reused_epochs::ComparisonError;
use super::super::uploaded::{confirm_uploaded, uploaded_offsets};
use super::{DivergedLogs, PAUSE, retry_pause};
use crate::partition::hold::{awaits_election, is_loss_accepted, tail_header};
use rookery_base::backoff::Backoff;
use rookery_base::mutation::mutation;
use rookery_base::stalls::StallGuard;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_storage::{self as storage, PartitionLog, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The pauses between attempts. The first request often reaches the leader before the metadata
/// does.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), PAUSE);
const BUCKET_PAUSE: Duration = Duration::from_secs(5);
/// The lowest `log.saved.tail.retention.ms`. Such a file would expire before it could be read.
const WAIVING_RETENTION_MS: i64 = 1000;

/// The state of the attempts for one partition.
pub(super) struct Retirement {
    stall: StallGuard,
    backoff: Backoff,
    /// For each leader so far, the offset below which it has found its own copy intact.
    scrubbed: BTreeMap<NodeId, i64>,
}

impl Retirement {
    pub fn new(stall: StallGuard) -> Self {
        Self { stall, backoff: BACKOFF, scrubbed: BTreeMap::new() }
    }
}

impl DivergedLogs {
    /// Makes one attempt for each retired log of the partition. If there is none, returns false
    /// without waiting.
    pub(super) async fn retire_logs(
        &self,
        id: TopicIdPartition,
        state: &mut Retirement,
        unsaved: &mut StallGuard,
    ) -> bool {
        let mut has_retired = false;
        let mut is_failing = false;
        for log in self.logs.copies(id) {
            let Some(why) = self.reconciler.retired(&self.table.image.load(), &log) else { continue };
            has_retired = true;
            let started = Instant::now();
            match (self.retire(&log, &why, state).await, log.held_from()) {
                // Other held logs can be elected, and are reported with that choice.
                (Ok(false), Some(from)) if matches!(why, RetireReason::Duplicate { .. }) => {
                    state.stall.failed(format_args!(
                        "an earlier log in another directory has committed records from offset {from} that the leader \
                     lacks; to save them to a file, name the leader in `rookery topic elect --unclean --broker`"
                    ))
                }
                (Ok(_), _) => continue,
                (Err(ComparisonError::Save(error)), _) => {
                    state.stall.succeeded();
                    unsaved.failed(format_args!("{error}; the broker keeps the log (docs/operate/divergence.md)"));
                    self.pause(id, retry_pause(started)).await;
                }
                (Err(error @ ComparisonError::Upload(_)), _) => {
                    state.stall.failed(format_args!("{error}; the broker keeps the log"));
                    self.pause(id, BUCKET_PAUSE).await;
                }
                (Err(error), _) => state.stall.failed(format_args!("{error}; the broker keeps the log")),
            }
            is_failing = true;
        }
        if !is_failing {
            state.stall.succeeded();
            unsaved.succeeded();
        }
        if has_retired {
            state.backoff.wait().await;
        }
        has_retired
    }

    /// One attempt, for tests that do not run the background task.
    #[cfg(test)]
    pub async fn retire_once(&self, id: TopicIdPartition) {
        use rookery_base::stalls::{Kind, Work};
        let guard = |action: &'static str| self.context.stalls.guard(Work::new(Kind::Storage, action).on(id));
        self.retire_logs(id, &mut Retirement::new(guard("check")), &mut guard("save")).await;
    }

    /// Deletes one log if it can get a proof, and returns whether it did.
    async fn retire(
        &self,
        log: &Arc<PartitionLog>,
        why: &RetireReason,
        state: &mut Retirement,
    ) -> Result<bool, ComparisonError> {
        let Some(proof) = self.prove(log, why, state).await? else { return Ok(false) };
        let reconciler = self.reconciler.clone();
        let log = log.clone();
        Ok(storage::blocking(move || reconciler.delete_retired(&log, proof)).await.ok_or(StorageError::Closed)??)
    }

    /// The proof for one log, or `None` if the log is held, is in use again, or needs another
    /// attempt.
    async fn prove(
        &self,
        log: &Arc<PartitionLog>,
        why: &RetireReason,
        state: &mut Retirement,
    ) -> Result<Option<Proof>, ComparisonError> {
        let id = log.topic_id_partition();
        let removal = self.reconciler.unfinished.lock().removed_in_sync.remove(&id);
        if why.needs_bucket(log)
            && uploaded_offsets(&self.context, log).is_some()
            && !awaits_election(&self.table.image.load(), log)
        {
            let _turn = self.listings.acquire().await;
            confirm_uploaded(&self.context, log).await?;
        }
        let partition_epoch = self.table.image.load().partition(id).map(|state| state.partition_epoch);
        if let Some(removal) = removal
            && partition_epoch == Some(removal.partition_epoch)
            && self.logs.copies(id).len() == 1
            && log.held_from().is_none()
        {
            let end = log.end();
            let _turn = self.requests.acquire().await;
            // Evidence: the leader was in one ISR with this log, and a replica has just copied it.
            if has_new_copy(&self.reconciler.streams.task_context.pool, id, &removal.added).await {
                return Ok(Some(Proof::RemovedInSync(end)));
            }
        }
        let turns = if matches!(why, RetireReason::Unassigned) { &self.removals } else { &self.requests };
        let turn = turns.acquire().await;
        let image = self.table.image.load_full();
        if awaits_election(&image, log) {
            return Ok(None);
        }
        if let Some(proof) = why.local_proof(&image, log) {
            return Ok(Some(proof));
        }
        let end = log.end();
        let missing = match why {
            RetireReason::Duplicate { used } => first_missing_in(used, log),
            RetireReason::Unassigned | RetireReason::Failed { .. } => {
                let leader = self.leader_of(log, &image);
                let scrub_from = state.scrubbed.get(&leader.leader).copied().unwrap_or(0);
                match leader.first_missing(log, (!mutation!(TrustUnreadLeader)).then_some(scrub_from)).await {
                    Err(ComparisonError::Unscrubbed(from)) => {
                        drop(turn);
                        drop(image);
                        // This can take hours, so the next attempt repeats the other checks.
                        self.await_scrub(log, &leader, from, turns, state).await?;
                        return Ok(None);
                    }
                    missing => missing?,
                }
            }
        };
        drop(turn);
        if log.end() != end || self.reconciler.retired(&self.table.image.load(), log).is_none() {
            return Ok(None);
        }
        // Evidence: by its leader epochs, the other log has every record below `from`. A leader
        // has also read them.
        let Some(from) = missing.into_iter().chain(log.held_from()).min() else {
            return Ok(Some(Proof::Replicated(end)));
        };
        let high_watermark = match why {
            RetireReason::Failed { high_watermark } => log.stored_high_watermark().max(*high_watermark),
            RetireReason::Unassigned | RetireReason::Duplicate { .. } => log.stored_high_watermark(),
        };
        if from < high_watermark && !is_loss_accepted(&image, log, high_watermark) {
            log.hold(from, high_watermark)?;
            return Ok(None);
        }
        if self.tail_retention_ms() <= WAIVING_RETENTION_MS {
            return Ok(Some(Proof::TailWaived(end)));
        }
        self.save(log, &tail_header(&image, log, from, high_watermark)).await?;
        Ok(Some(Proof::TailSaved(end)))
    }

    /// Has the leader scrub the rest of what it shares with `log`, while that is retired. Logs take
    /// turns step by step, so a long one does not delay short ones.
    async fn await_scrub(
        &self,
        log: &Arc<PartitionLog>,
        leader: &LeaderEpochs<'_>,
        mut from: i64,
        turns: &Semaphore,
        state: &mut Retirement,
    ) -> Result<(), ComparisonError> {
        state.stall.succeeded();
        tracing::info!(partition = %log.topic_id_partition(), from, "keeping a log until the leader has read its copy");
        while self.reconciler.retired(&self.table.image.load(), log).is_some() {
            state.scrubbed.insert(leader.leader, from);
            let _turn = turns.acquire().await;
            match leader.first_missing(log, Some(from)).await {
                Err(ComparisonError::Unscrubbed(next)) => from = next,
                result => return result.map(drop),
            }
        }
        Ok(())
    }
}
