//! Applies a *hold* to a partition whose oldest records are only in the bucket: expired records
//! stay for the consumer groups that the topic names. This file measures for [`GroupHold`].

use super::attempt::Attempt;
use super::on_disk;
use super::survey::{RetentionLimits, Survey};
use rookery_remote::RemoteError;
use rookery_remote::manifest::Manifest;
use rookery_replica::{Expired, GroupHold};
use rookery_storage::{PartitionLog, StorageError};

impl Attempt<'_> {
    /// The new log start, given that retention alone would choose `expired_end`.
    pub(super) async fn held_start(
        &self,
        hold: &GroupHold,
        manifest: &Manifest,
        expired_end: i64,
    ) -> Result<i64, RemoteError> {
        let bucket = &self.transfer.bucket;
        let survey = self.survey;
        let mut retained = manifest.clone();
        retained.trim(bucket, expired_end).await?;
        // Held segments also keep the later records on the disk, if those are not uploaded.
        let mut disk_bytes = 0;
        if expired_end >= manifest.end() {
            let log = self.log.clone();
            let measured = on_disk(move || expired_bytes_from(&log, &survey, expired_end)).await;
            // A failed read is no evidence for a deletion.
            disk_bytes = measured.ok().and_then(Result::ok).unwrap_or(0);
        }
        let bytes = manifest.bytes().saturating_sub(retained.bytes()) + disk_bytes;
        let by_rules = Survey { retention: RetentionLimits::new(hold.rule_ms, hold.rule_bytes), ..survey };
        let excess = bytes.saturating_sub(hold.cap_bytes).max(by_rules.excess_bytes(manifest.bytes()));
        let excess_end = manifest.retention_start(bucket, by_rules.expired_before_ms(), excess).await?;
        let offsets = survey.log_start..expired_end;
        Ok(hold.log_start(&Expired { offsets, bytes, excess_end, needs_disk: disk_bytes > 0 }))
    }
}

/// The size of the expired records on the disk from `start` on. **Blocks.**
fn expired_bytes_from(log: &PartitionLog, survey: &Survey, start: i64) -> Result<u64, StorageError> {
    let limit = |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(-1);
    let RetentionLimits { ms, bytes } = survey.retention;
    let end = log.retention_candidate(survey.now_ms, limit(ms), limit(bytes), survey.high_watermark)?;
    let Some(end) = end.filter(|end| *end > start) else { return Ok(0) };
    let retained = if end < survey.log_end { log.bytes_from(end)? } else { 0 };
    Ok(log.bytes_from(start)?.saturating_sub(retained))
}
