//! Applies a *hold* to a partition whose oldest records are only in the bucket: expired records
//! stay for the consumer groups that the topic names. This file measures for [`GroupHold`].
//!
//! An upload attempt measures with the manifest. While uploads fail, [`run`] measures without it.

use super::attempt::Attempt;
use super::survey::{RetentionLimits, Survey};
use super::{Uploader, on_disk};
use futures_util::{StreamExt, stream};
use rookery_raft::ids::TopicIdPartition;
use rookery_remote::RemoteError;
use rookery_remote::manifest::Manifest;
use rookery_replica::{ExpiredRecords, GroupHold, ReplicaError};
use rookery_storage::{PartitionLog, StorageError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Each check of a partition sends requests to its groups' coordinators and to its replicas.
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const OUTAGE_CHECKS_MAX: usize = 32;

/// Applies `retention.bytes` to the partitions with a hold while their uploads are impossible or
/// failing. Never returns.
pub(super) async fn run(uploader: &Arc<Uploader>) {
    loop {
        sleep(OUTAGE_CHECK_INTERVAL).await;
        let mut checks = Vec::new();
        for id in oversized(uploader) {
            checks.push(check(uploader.clone(), id));
        }
        stream::iter(checks).buffer_unordered(OUTAGE_CHECKS_MAX).collect::<Vec<()>>().await;
    }
}

/// The partitions that cannot upload, and whose local log alone exceeds `retention.bytes`.
fn oversized(uploader: &Uploader) -> Vec<TopicIdPartition> {
    let may_write = uploader.may_write();
    let all = uploader.led.lock();
    let found = all.iter().filter(|(_, led)| led.survey.local_excess_bytes() > 0);
    found.filter(|(_, led)| !may_write || led.failure.is_some()).map(|(id, _)| *id).collect()
}

async fn check(uploader: Arc<Uploader>, id: TopicIdPartition) {
    let Some(hold) = uploader.replicas.group_hold(id).await else { return };
    if let Ok(Err(error)) = on_disk(move || expire_held(&uploader, id, &hold)).await {
        tracing::debug!(partition = %id, %error, "failed to apply retention.bytes");
    }
}

/// Advances the log start as far as `hold` allows, and at most to the local start. **Blocks.**
fn expire_held(uploader: &Uploader, id: TopicIdPartition, hold: &GroupHold) -> Result<(), ReplicaError> {
    let Some(leader) = uploader.leader(id) else { return Ok(()) };
    let survey = uploader.survey(&leader)?;
    let Some(limit) = survey.retention.bytes.filter(|_| survey.local_excess_bytes() > 0) else { return Ok(()) };
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let disk_end = leader.log.retention_candidate(survey.now_ms, -1, limit, survey.high_watermark)?;
    let start = hold.log_start(&expired_in_bucket(&survey, hold.cap_bytes, hold.rule_bytes, disk_end));
    if start <= survey.log_start {
        return Ok(());
    }
    // Evidence: the later records on this disk alone exceed the operator's limit.
    leader.partition.expire_remote(leader.leader_epoch, start)
}

/// The records that only the bucket has, given that the local log alone exceeds `retention.bytes`.
/// The expired records on the disk end at `disk_end`, and can be deleted only after these.
fn expired_in_bucket(survey: &Survey, cap_bytes: u64, rule_bytes: i64, disk_end: Option<i64>) -> ExpiredRecords {
    // A hold ends at its own cap, and at the retention limit of the cluster's rules for topics.
    let by_topic_rules = Survey { retention: RetentionLimits::new(-1, rule_bytes), ..*survey };
    let is_excess = survey.local_excess_bytes() > cap_bytes || by_topic_rules.local_excess_bytes() > 0;
    ExpiredRecords {
        offsets: survey.log_start..survey.local_start,
        bytes: survey.excess_bytes(survey.pointer.map_or(0, |pointer| pointer.bytes)),
        excess_end: if is_excess { survey.local_start } else { survey.log_start },
        needs_disk: disk_end > Some(survey.next_offset()),
    }
}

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
        let by_topic_rules = Survey { retention: RetentionLimits::new(hold.rule_ms, hold.rule_bytes), ..survey };
        let excess = bytes.saturating_sub(hold.cap_bytes).max(by_topic_rules.excess_bytes(manifest.bytes()));
        let excess_end = manifest.retention_start(bucket, by_topic_rules.expired_before_ms(), excess).await?;
        let offsets = survey.log_start..expired_end;
        Ok(hold.log_start(&ExpiredRecords { offsets, bytes, excess_end, needs_disk: disk_bytes > 0 }))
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

#[cfg(test)]
mod tests {
    use super::super::survey::SIZE_ERROR;
    use super::*;

    #[test]
    fn without_the_bucket_a_hold_ends_only_at_a_limit_or_to_free_the_disk() {
        let retention = RetentionLimits::new(-1, 100);
        let survey =
            Survey { log_start: 5, local_start: 20, local_bytes: 300 + SIZE_ERROR, retention, ..Survey::default() };
        for (cap_bytes, rule_bytes, excess_end) in [(200, -1, 5), (199, -1, 20), (200, 300, 5), (200, 299, 20)] {
            let expired = expired_in_bucket(&survey, cap_bytes, rule_bytes, None);
            assert_eq!((expired.offsets, expired.excess_end, expired.needs_disk), (5..20, excess_end, false));
        }
        let needs_disk = |end: i64| expired_in_bucket(&survey, 200, -1, Some(survey.next_offset() + end)).needs_disk;
        assert_eq!([0, 1].map(needs_disk), [false, true]);
    }
}
