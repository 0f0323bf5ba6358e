//! The conditions of a *promotion*, which makes mirrored topics writable here. Its *fence* stops
//! writes on the source, whose log ends must then stay the same for a *quiet period*. Each error
//! completes the phrase "waiting for".

use crate::fetcher::PartitionProgress;
use rookery_raft::mirror::SourceFence;
use std::time::Duration;
use tokio::time::Instant;

/// Bounds the time for which a fence stops producers before the copy is complete.
const LAG_SECONDS_MAX: f64 = 5.0;
pub(super) const QUIET_UNFENCED: Duration = Duration::from_secs(1);
/// The quiet period after a Deny ACL. It covers requests that were authorized before the ACL, and
/// super users.
const QUIET_AFTER_ACL: Duration = Duration::from_millis(500);
const QUIET_READ_ONLY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceEnd {
    pub log_end: i64,
    pub high_watermark: i64,
    pub last_stable: i64,
}

/// Since when a topic's log ends and its fence have not changed.
#[derive(Debug)]
pub(super) struct QuietPeriod {
    pub log_ends: Vec<i64>,
    fence: Option<SourceFence>,
    since: Instant,
}

impl QuietPeriod {
    pub fn observe(previous: Option<Self>, log_ends: Vec<i64>, fence: Option<SourceFence>, now: Instant) -> Self {
        let unchanged = previous.filter(|previous| previous.log_ends == log_ends && previous.fence == fence);
        unchanged.unwrap_or(Self { log_ends, fence, since: now })
    }

    pub fn check(&self, now: Instant) -> Result<(), String> {
        let period = match self.fence {
            None => QUIET_UNFENCED,
            Some(SourceFence::DenyAcl) => QUIET_AFTER_ACL,
            Some(SourceFence::ReadOnly) => QUIET_READ_ONLY,
        };
        if now.duration_since(self.since) >= period { Ok(()) } else { Err(self.waiting_for()) }
    }

    pub fn waiting_for(&self) -> String {
        still_written(self.fence)
    }
}

/// Passes if the partition's lag is small enough to fence the source.
pub(super) fn nearly_caught_up(partition: i32, local: Option<&PartitionProgress>) -> Result<(), String> {
    let local = validated(partition, local)?;
    let is_recent = local.caught_up_ms.is_some() && local.lag_seconds.is_some_and(|lag| lag <= LAG_SECONDS_MAX);
    if is_recent || local.lag_records == Some(0) { Ok(()) } else { Err(behind(partition, local)) }
}

/// Whether all of the source's records are committed in both clusters, in finished transactions.
pub(super) fn complete(partition: i32, source: SourceEnd, local: Option<&PartitionProgress>) -> Result<(), String> {
    let local = validated(partition, local)?;
    if source.high_watermark != source.log_end {
        Err(format!("the source to replicate partition {partition}; check its in-sync replicas"))
    } else if source.last_stable != source.log_end {
        Err(open_transaction(partition, source.last_stable))
    } else if local.log_end < source.log_end {
        Err(behind(partition, local))
    } else if local.log_end > source.log_end {
        Err(format!("partition {partition}, which has more records than the source; use `resync` or `failover`"))
    } else if local.high_watermark != source.log_end {
        Err(format!("this cluster to replicate partition {partition}; check its in-sync replicas"))
    } else if local.last_stable_offset != source.log_end || local.open_transactions > 0 {
        Err(format!("a transaction marker that partition {partition} lacks; if this lasts, `pause` and `resync`"))
    } else {
        Ok(())
    }
}

fn validated(partition: i32, local: Option<&PartitionProgress>) -> Result<&PartitionProgress, String> {
    let local = local.filter(|local| local.is_fetching);
    let local = local.ok_or_else(|| format!("a leader of partition {partition}; check this cluster's brokers"))?;
    if local.is_validated {
        return Ok(local);
    }
    let cause = local.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
    Err(format!("partition {partition} to reach the source{cause}; if the source is lost, use `failover`"))
}

fn behind(partition: i32, local: &PartitionProgress) -> String {
    let remedy = local.error.as_deref().unwrap_or("wait, or raise the mirror's throttle");
    format!("partition {partition} to catch up; {remedy}")
}

pub(super) fn still_written(fence: Option<SourceFence>) -> String {
    let remedy = match fence {
        None => "stop its producers",
        Some(SourceFence::DenyAcl) => "stop any producer that is a super user, which the fence does not affect",
        Some(SourceFence::ReadOnly) => "it is read-only, so no action is needed",
    };
    format!("writes to the source's topic to end; {remedy}")
}

pub(super) fn open_transaction(partition: i32, offset: i64) -> String {
    format!(
        "the source's open transaction at offset {offset} of partition {partition}; let it end or time out, or abort \
         it there"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};

    fn local() -> PartitionProgress {
        PartitionProgress {
            partition: TopicIdPartition { topic_id: TopicId::NONE, partition: 0 },
            leader_epoch: LeaderEpoch(1),
            is_fetching: true,
            is_read_only: false,
            log_start: 0,
            log_end: 9,
            high_watermark: 9,
            last_stable_offset: 9,
            open_transactions: 0,
            source_log_start: Some(0),
            source_high_watermark: Some(9),
            is_validated: true,
            lag_records: Some(0),
            lag_seconds: Some(0.0),
            caught_up_ms: Some(1),
            bytes_per_second: 0.0,
            records_per_second: 0.0,
            source_records_per_second: 0.0,
            error: None,
        }
    }

    #[test]
    fn a_partition_is_complete_only_if_all_ends_are_equal_and_validated() {
        let end = SourceEnd { log_end: 9, high_watermark: 9, last_stable: 9 };
        assert_eq!(complete(0, end, Some(&local())), Ok(()));
        for (source, local, blocker) in [
            (SourceEnd { log_end: 10, ..end }, local(), "the source to replicate"),
            (SourceEnd { last_stable: 4, ..end }, local(), "open transaction at offset 4"),
            (end, PartitionProgress { log_end: 8, ..local() }, "to catch up"),
            (end, PartitionProgress { log_end: 10, ..local() }, "more records"),
            (end, PartitionProgress { high_watermark: 8, ..local() }, "this cluster to replicate"),
            (end, PartitionProgress { open_transactions: 1, ..local() }, "marker"),
            (end, PartitionProgress { is_validated: false, ..local() }, "to reach the source"),
        ] {
            assert!(complete(0, source, Some(&local)).unwrap_err().contains(blocker), "{blocker}");
        }
    }

    #[test]
    fn a_first_copy_or_a_large_lag_delays_the_fence() {
        let busy = PartitionProgress { lag_records: Some(5000), lag_seconds: Some(0.2), ..local() };
        assert_eq!(nearly_caught_up(0, Some(&busy)), Ok(()));
        assert!(nearly_caught_up(0, Some(&PartitionProgress { caught_up_ms: None, ..busy.clone() })).is_err());
        assert!(nearly_caught_up(0, Some(&PartitionProgress { lag_seconds: Some(60.0), ..busy })).is_err());
    }

    #[test]
    fn a_write_or_a_new_fence_restarts_the_quiet_period() {
        let start = Instant::now();
        let later = start + QUIET_UNFENCED;
        for (end, fence, is_over) in [(9, None, true), (10, None, false), (9, Some(SourceFence::DenyAcl), false)] {
            let first = QuietPeriod::observe(None, vec![9], None, start);
            assert_eq!(QuietPeriod::observe(Some(first), vec![end], fence, later).check(later).is_ok(), is_over);
        }
    }
}
