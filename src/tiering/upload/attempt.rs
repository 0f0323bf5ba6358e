//! Runs one upload attempt for a partition that this broker leads: applies retention in the bucket,
//! uploads new segments, merges small ones, and writes a manifest (the list of segments). It
//! returns the *pointer* to that manifest, which the caller commits to the cluster metadata.
//!
//! The *local start* is the first offset on this broker's disk. A *checkpoint* holds the leader
//! epochs and producer state at the end of a segment.
//!
//! | damage | repair |
//! |---|---|
//! | the manifest, while the whole log is on the disk | upload the whole log again |
//! | the manifest otherwise, or a hole below the local start | adopt this log's records from another manifest |
//! | the last checkpoint | upload its segment again, or else take the producers from the log |
//! | a manifest page | none; retention waits until all of the page has expired |
//! | the input of a merge | none; uploads continue without the merge |
//!
//! # Invariants
//!
//! 1. The new pointer's log start and end are at least those of the old one.
//! 2. It ends at or above [`PartitionLog::cleaner_basis`], so the bucket has every tombstone that
//!    compaction has applied.
//! 3. The log start rises in the log before it does in the pointer, except in an adoption.
//! 4. Retention stops at the local start. From there on, the replica's own retention applies.
//! 5. The new pointer names no object that a running sweep of unused objects may delete: the old
//!    pointer names it too, or its *generation* (a number in its key that rises with each pointer)
//!    is higher. So an adopted manifest gets copies of its last segments. Without an old pointer,
//!    a sweep can have run only if the topic's tiering was switched off.

use super::adopt::Adoption;
use super::merge;
use super::schedule::Plan;
use super::survey::{SIZE_ERROR, Survey};
use super::transfer::{Put, Transfer};
use super::{on_disk, stopping};
use crate::error::TieringError;
use futures_util::future::BoxFuture;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::RemotePointer;
use rookery_remote::manifest::Manifest;
use rookery_remote::segment::{self, SegmentEntry};
use rookery_remote::{Bucket, RemoteError, intact};
use rookery_replica::GroupHold;
use rookery_storage::{CleanerPause, LogCheckpoint, PartitionLog};
use std::collections::VecDeque;
use std::sync::Arc;

/// The most PUT requests that stay in flight while the next segment is read from the disk.
const PUTS_MAX: usize = 2;
/// The size limit of the first segment after repeated failures ([`Plan::is_cautious`]).
const CAUTIOUS_BYTES: usize = 256 << 10;

/// What an attempt needs of the replica and the node.
pub trait Leadership: Send + Sync {
    /// Fails once the attempt must stop writing.
    fn check(&self) -> Result<(), TieringError>;
    /// The offset at which retention by time must stop, because a share group still needs it.
    fn age_retention_limit(&self) -> BoxFuture<'_, i64>;
    /// The retention *hold*, if the topic keeps expired records for consumer groups.
    fn group_hold(&self) -> BoxFuture<'_, Option<GroupHold>>;
    /// Advances the log start, unless the retention differs from that in `decided`. **Blocks.**
    fn expire(&self, offset: i64, decided: &Survey) -> Result<(), TieringError>;
}

pub struct Attempt<'a> {
    pub transfer: &'a Transfer,
    pub leadership: Arc<dyn Leadership>,
    pub log: &'a Arc<PartitionLog>,
    pub survey: Survey,
    pub plan: Plan,
}

pub struct AttemptOutcome {
    /// The pointer to commit. It equals the old one if nothing has changed.
    pub pointer: RemotePointer,
    /// The bytes that remain above `retention.bytes`. It is 0 during a retention hold, so that the
    /// schedule keeps retrying.
    pub excess_left: u64,
}

impl Attempt<'_> {
    pub async fn run(mut self) -> Result<AttemptOutcome, TieringError> {
        let old = self.survey.pointer;
        self.survey.log_start = self.survey.log_start.max(old.map_or(0, |old| old.log_start));
        let current = match old.filter(|_| !self.plan.replaces && !self.survey.has_hole()) {
            Some(old) => intact(Manifest::read(self.bucket(), self.id(), old.manifest).await)?,
            None => None,
        };
        let extends_old = current.is_some();
        let mut manifest = match current {
            Some(manifest) => manifest,
            None if self.survey.local_start > self.survey.log_start => self.adopt().await?,
            None => Manifest::new(self.id(), self.survey.log_start),
        };
        let damage = self.trim(&mut manifest, extends_old).await?;
        let excess_left = if self.survey.is_held { 0 } else { self.survey.excess_bytes(manifest.bytes()) };
        let unchanged =
            old.filter(|old| extends_old && self.plan.segments == 0 && old.log_start == self.survey.log_start);
        if let Some(pointer) = unchanged {
            return damage.map_or(Ok(AttemptOutcome { pointer, excess_left }), |error| Err(error.into()));
        }

        let pause = if self.survey.compacted && !extends_old { Some(self.pause_cleaner().await?) } else { None };
        self.append(&mut manifest, extends_old).await?;
        drop(pause);
        self.leadership.check()?;
        if let Err(error) = merge::rewrite_tail(self.transfer, self.id(), &self.survey, &mut manifest).await {
            tracing::debug!(partition = %self.id(), %error, "failed to merge remote segments");
        }
        self.leadership.check()?;
        let mut pointer = manifest.write(self.bucket(), self.survey.generation).await?;
        pointer.log_start = pointer.log_start.max(self.survey.log_start);
        Ok(AttemptOutcome { pointer, excess_left })
    }

    fn id(&self) -> TopicIdPartition {
        self.log.topic_id_partition()
    }

    fn bucket(&self) -> &Bucket {
        &self.transfer.bucket
    }

    /// Replaces a lost or incomplete manifest with one that has the records below the local start.
    async fn adopt(&mut self) -> Result<Manifest, TieringError> {
        let adoption = Adoption::begin(self.transfer, self.log, self.survey).await?;
        let choice = adoption.choose(self.survey.local_start).await?;
        // Fail now rather than after `apply`, whose copies every retry would repeat.
        self.required_end(choice.end)?;
        self.leadership.check()?;
        self.survey.generation = adoption.generation();
        self.survey.log_start = choice.log_start;
        adoption.apply(choice).await
    }

    /// Drops the segments below the log start from the manifest, and optionally the expired ones.
    /// Returns `Some` if a missing or damaged object has prevented that.
    async fn trim(
        &mut self,
        manifest: &mut Manifest,
        applies_retention: bool,
    ) -> Result<Option<RemoteError>, TieringError> {
        let survey = self.survey;
        let mut result = manifest.trim(self.bucket(), survey.log_start).await;
        // Continue after a damaged page: retention can drop a whole page without reading it.
        intact(result.clone())?;
        let excess = survey.excess_bytes(manifest.bytes());
        let oldest_ms = survey.pointer.map_or(i64::MAX, |pointer| pointer.oldest_segment_ms);
        let before_ms = survey.expired_before_ms().filter(|before_ms| oldest_ms < *before_ms);
        if applies_retention && (excess > 0 || before_ms.is_some()) {
            let mut start = self.retention_start(manifest, before_ms, excess).await;
            if let Ok(expired_end) = start
                && let Some(hold) = self.leadership.group_hold().await
            {
                start = self.held_start(&hold, manifest, expired_end).await;
                self.survey.is_held = start.as_ref().is_ok_and(|start| *start < expired_end);
            }
            result = match start.map(|start| start.min(survey.local_start)) {
                Ok(start) if start > survey.log_start => {
                    // Evidence: whole segments exceed the topic's retention, which `expire` reads
                    // again.
                    let leadership = self.leadership.clone();
                    on_disk(move || leadership.expire(start, &survey)).await??;
                    self.survey.log_start = start;
                    manifest.trim(self.bucket(), start).await
                }
                other => other.and(result),
            };
        }
        intact(result.clone())?;
        Ok(result.err())
    }

    /// The log start that retention by time (`before_ms`) and by size (`excess` bytes) calls for.
    async fn retention_start(
        &self,
        manifest: &Manifest,
        before_ms: Option<i64>,
        excess: u64,
    ) -> Result<i64, RemoteError> {
        let limit = if before_ms.is_some() { self.leadership.age_retention_limit().await } else { i64::MAX };
        let before_ms = before_ms.filter(|_| limit > self.survey.log_start);
        let start = manifest.retention_start(self.bucket(), before_ms, excess).await?;
        if start <= limit {
            return Ok(start);
        }
        // Only retention by size may delete records that a share group has not finished.
        Ok(limit.max(manifest.retention_start(self.bucket(), None, excess).await?))
    }

    async fn pause_cleaner(&self) -> Result<CleanerPause, TieringError> {
        let log = self.log.clone();
        let pause = on_disk(move || log.pause_cleaner()).await?;
        self.log.when_written().await.map_err(|_| stopping())??;
        Ok(pause)
    }

    /// The offset that invariants 1 and 2 require an upload from `start` to reach. `None` if
    /// there is nothing to upload. Fails if the records up to that offset are not stable yet.
    fn required_end(&self, start: i64) -> Result<Option<i64>, TieringError> {
        let mut required = self.survey.pointer.map_or(0, |pointer| pointer.end);
        if self.plan.segments == 0 && !self.plan.replaces && start >= required {
            return Ok(None);
        }
        if self.survey.compacted {
            required = required.max(self.log.cleaner_basis());
        }
        if required > self.survey.ready_end.max(start) {
            return Err(TieringError::Unavailable(format!("the records before offset {required} are not stable yet")));
        }
        Ok(Some(required))
    }

    /// Uploads the planned segments, and as many more as invariants 1 and 2 need.
    async fn append(&self, manifest: &mut Manifest, extends_old: bool) -> Result<(), TieringError> {
        let survey = &self.survey;
        let start = manifest.end().max(survey.log_start);
        let Some(required) = self.required_end(start)? else { return Ok(()) };
        let expected =
            if extends_old { survey.bytes_above.min(survey.ready_bytes + SIZE_ERROR) } else { survey.local_bytes };
        let full_bytes = self.transfer.segment_bytes.min((expected as usize).max(CAUTIOUS_BYTES));
        let mut previous = if start > survey.log_start { self.checkpoint(manifest).await? } else { None };
        let mut puts: VecDeque<Put> = VecDeque::new();
        let mut from = start;
        let mut count = 0;
        while from < survey.ready_end && (count < self.plan.segments || from < required) {
            let is_cautious = self.plan.is_cautious && count == 0;
            let max_bytes = if is_cautious { full_bytes.min(CAUTIOUS_BYTES) } else { full_bytes };
            let memory = self.transfer.reserve(max_bytes).await;
            self.leadership.check()?;
            let range = self.transfer.read(self.log, from..survey.ready_end, max_bytes, previous).await?;
            self.leadership.check()?;
            from = range.offsets.end;
            previous = Some(range.checkpoint.clone());
            puts.push_back(self.transfer.put(self.id(), survey.generation, range, memory));
            count += 1;
            if (is_cautious || puts.len() > PUTS_MAX)
                && let Some(put) = puts.pop_front()
            {
                manifest.append(self.finish(put).await?)?;
            }
        }
        for put in puts {
            manifest.append(self.finish(put).await?)?;
        }
        // Invariant 2: the cleaner must not have used records that the bucket may lack.
        let basis_max = if extends_old { start } else { from };
        if survey.compacted && self.log.cleaner_basis() > basis_max {
            return Err(TieringError::Unavailable("the log was compacted during the upload".to_owned()));
        }
        Ok(())
    }

    /// Waits for an upload. A segment without timestamps gets the current time, because it would
    /// otherwise expire at once.
    async fn finish(&self, put: Put) -> Result<SegmentEntry, TieringError> {
        let mut entry = put.finish().await?;
        if entry.max_timestamp < 0 {
            entry.max_timestamp = self.survey.now_ms;
        }
        Ok(entry)
    }

    /// Reads the checkpoint at the manifest's end. If it is damaged, uploads the last segment again
    /// from the disk. `None` if the disk no longer has that segment unchanged.
    async fn checkpoint(&self, manifest: &mut Manifest) -> Result<Option<LogCheckpoint>, TieringError> {
        if let Some(checkpoint) = intact(self.checkpoint_at(manifest, manifest.end()).await)? {
            return Ok(Some(checkpoint));
        }
        tracing::warn!(partition = %self.id(), end = manifest.end(), "the last remote segment is missing or damaged");
        // Without a checkpoint, an export lacks only the producers that write again after its end.
        let unchanged_from = self.survey.local_start.max(self.log.cleaner_basis());
        let Some(last) = manifest.recent().last().copied().filter(|last| last.start >= unchanged_from) else {
            return Ok(None);
        };
        let has_previous = last.start > self.survey.log_start;
        let previous = if has_previous { intact(self.checkpoint_at(manifest, last.start).await)? } else { None };
        let memory = self.transfer.reserve(last.bytes as usize).await;
        let range = self.transfer.read(self.log, last.start..last.end, last.bytes as usize, previous).await?;
        if range.offsets.end != last.end {
            return Ok(None);
        }
        self.leadership.check()?;
        let checkpoint = range.checkpoint.clone();
        let put = self.transfer.put(self.id(), self.survey.generation, range, memory);
        manifest.replace_tail(self.finish(put).await?)?;
        Ok(Some(checkpoint))
    }

    async fn checkpoint_at(&self, manifest: &Manifest, end: i64) -> Result<LogCheckpoint, RemoteError> {
        let entry = manifest.segment_at(self.bucket(), end - 1).await?;
        segment::read_checkpoint(self.bucket(), self.id(), &entry).await
    }
}
