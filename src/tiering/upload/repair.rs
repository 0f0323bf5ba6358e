//! Repairs the differences ([`Findings`]) that a check has found between a partition's folder in
//! the bucket and its pointer, and writes a new pointer. It uploads no new records.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket. An object's *generation* is a number in its key that rises with each
//! new pointer.
//!
//! | finding | repair |
//! |---|---|
//! | a lost segment or page whose records are on the disk | upload them again, in its place |
//! | objects above the pointer's generation | write the manifest again, above theirs |
//!
//! Objects above the pointer come from a failed attempt, or from a history that a restore has left.
//! The sweep, which deletes unused objects, must keep them for as long as they could be committed,
//! which the new pointer ends.
//!
//! An ordinary attempt replaces a lost manifest. It also replaces a compacted log as a whole,
//! because a part from the disk could lack a tombstone that the older objects need.

use super::attempt::Leadership;
use super::check::Findings;
use super::schedule::SEGMENTS_MAX;
use super::survey::Survey;
use super::transfer::{SMALL_BYTES, Transfer};
use crate::error::TieringError;
use rookery_raft::tiering::RemotePointer;
use rookery_remote::RemoteError;
use rookery_remote::manifest::Manifest;
use rookery_remote::segment::{self, SegmentEntry};
use rookery_storage::{LogCheckpoint, PartitionLog};
use std::ops::Range;
use std::sync::Arc;

pub struct Repair {
    pub lost: Vec<SegmentEntry>,
    survey: Survey,
}

/// Whether a compacted log has lost an object, and can be uploaded as a whole.
pub fn needs_replacement(findings: &Findings, survey: &Survey) -> bool {
    survey.compacted
        && !survey.lacks_uploaded
        && findings.lost.last().is_some_and(|entry| entry.end > survey.log_start)
        && survey.pointer.is_some_and(|pointer| survey.ready_end >= survey.cleaner_basis.max(pointer.end))
}

/// The offsets of `entry` that have not expired, if the disk has them all.
fn local_offsets(entry: &SegmentEntry, survey: &Survey) -> Option<Range<i64>> {
    let start = entry.start.max(survey.log_start);
    let is_local = (survey.local_start..entry.end).contains(&start) && entry.end <= survey.ready_end;
    (is_local && !survey.compacted).then_some(start..entry.end)
}

impl Repair {
    pub fn due(findings: &Findings, survey: &Survey) -> Option<Self> {
        let old = survey.pointer.unwrap_or_default();
        if survey.has_hole() {
            return None;
        }
        let survey = Survey {
            log_start: survey.log_start.max(old.log_start),
            generation: survey.generation.max(findings.generation + 1),
            ..*survey
        };
        let local = findings.lost.iter().filter(|entry| local_offsets(entry, &survey).is_some());
        let lost: Vec<SegmentEntry> = local.take(SEGMENTS_MAX as usize).copied().collect();
        (!lost.is_empty() || findings.generation > old.manifest.generation).then_some(Self { lost, survey })
    }

    pub fn bytes(&self) -> u64 {
        self.lost.iter().map(|entry| entry.bytes).sum()
    }

    pub async fn run(
        &self,
        transfer: &Transfer,
        leadership: &dyn Leadership,
        log: &Arc<PartitionLog>,
    ) -> Result<RemotePointer, TieringError> {
        let survey = &self.survey;
        let id = log.topic_id_partition();
        let bucket = &transfer.bucket;
        let mut manifest = match survey.pointer {
            Some(old) => Manifest::read(bucket, id, old.manifest).await?,
            None => Manifest::new(id, survey.log_start),
        };
        for lost in &self.lost {
            let Some(offsets) = local_offsets(lost, survey) else { continue };
            // Evidence: the manifest still names the object, and a second request confirms its
            // loss. The replacement must end at the same offset and leader epoch.
            if manifest.confirm(bucket, offsets.clone()).await?.lost != Some(*lost) {
                continue;
            }
            tracing::warn!(partition = %id, ?offsets, "uploading the records of a lost object again");
            let max_bytes = transfer.segment_bytes.min((lost.bytes as usize).max(SMALL_BYTES));
            let mut previous = self.checkpoint_before(transfer, log, &manifest, offsets.start).await?;
            let mut segments = Vec::new();
            let mut from = offsets.start;
            while from < offsets.end {
                let memory = transfer.reserve(max_bytes).await;
                let mut range = transfer.read(log, from..offsets.end, max_bytes, previous).await?;
                leadership.check()?;
                from = range.offsets.end;
                previous = Some(range.checkpoint.clone());
                if from < manifest.end() {
                    range.checkpoint.forget_idle_producers();
                }
                let mut entry = transfer.put(id, survey.generation, range, memory).finish().await?;
                if entry.max_timestamp < 0 {
                    entry.max_timestamp = lost.max_timestamp;
                }
                segments.push(entry);
            }
            manifest.replace(bucket, survey.generation, lost, segments).await?;
        }
        leadership.check()?;
        let mut pointer = manifest.write(bucket, survey.generation).await?;
        pointer.log_start = pointer.log_start.max(survey.pointer.map_or(0, |old| old.log_start));
        Ok(pointer)
    }

    async fn checkpoint_before(
        &self,
        transfer: &Transfer,
        log: &PartitionLog,
        manifest: &Manifest,
        offset: i64,
    ) -> Result<Option<LogCheckpoint>, RemoteError> {
        if offset <= self.survey.log_start {
            return Ok(None);
        }
        let read = match manifest.segment_at(&transfer.bucket, offset - 1).await {
            Ok(entry) => segment::read_checkpoint(&transfer.bucket, log.topic_id_partition(), &entry).await,
            Err(error) => Err(error),
        };
        rookery_remote::intact(read)
    }
}
