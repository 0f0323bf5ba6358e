//! [`Survey`]: all that an upload decision needs to know of a led partition.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.

use super::Uploader;
use rookery_protocol::topics::is_internal;
use rookery_raft::tiering::RemotePointer;
use rookery_replica::TieredLeader;
use rookery_storage::StorageError;
use tokio::time::Instant;

/// Sizes come from the time index, and may be wrong by one of its chunks.
pub const SIZE_ERROR: u64 = rookery_storage::time_index::CHUNK_BYTES;
/// A merged segment spans at most one of this many parts of `retention.ms`.
const RETENTION_PARTS: i64 = 10;

/// A pair of retention configs. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RetentionLimits {
    pub ms: Option<u64>,
    pub bytes: Option<u64>,
}

impl RetentionLimits {
    pub fn new(ms: i64, bytes: i64) -> Self {
        Self { ms: ms.try_into().ok(), bytes: bytes.try_into().ok() }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Survey {
    pub now_ms: i64,
    /// The offset of the image that `pointer` and `generation` come from.
    pub read_at: i64,
    pub pointer: Option<RemotePointer>,
    /// The number in the keys of new objects. It rises with each pointer.
    pub generation: u64,
    pub log_start: i64,
    /// The first offset on this broker's disk.
    pub local_start: i64,
    pub high_watermark: i64,
    pub log_end: i64,
    /// The end of the records that are stable, and whose upload the topic's configs allow.
    pub ready_end: i64,
    /// Since when an open transaction has kept `ready_end` where it is.
    pub blocked_since: Option<Instant>,
    /// When `remote.copy.lag.*` was last applied to `ready_end`.
    pub lag_applied: Option<Instant>,
    /// Compaction may have relied on the records below this offset.
    pub cleaner_basis: i64,
    pub local_bytes: u64,
    /// Bytes from [`Self::next_offset`] to `log_end`. Never too low, unless it is an estimate.
    pub bytes_above: u64,
    /// The time index is damaged, so `bytes_above` is no evidence for a deletion.
    pub is_estimate: bool,
    /// Bytes from [`Self::next_offset`] to `ready_end`.
    pub ready_bytes: u64,
    pub compacted: bool,
    /// A salvage (the rebuild of a damaged index) has lost records that the bucket has, so this log
    /// must not replace the bucket's.
    pub lacks_uploaded: bool,
    pub copy_disabled: bool,
    pub local_retention: RetentionLimits,
    /// Total retention. It has no limits while retention is suspended, or the whole log is on the
    /// disk.
    pub retention: RetentionLimits,
    /// The attempt has kept expired records for a consumer group.
    pub is_held: bool,
    /// The longest time that a merged segment may span.
    pub merge_span_ms: i64,
}

impl Survey {
    /// The first offset that needs an upload.
    pub fn next_offset(&self) -> i64 {
        self.pointer.map_or(0, |pointer| pointer.end.max(pointer.log_start)).max(self.log_start)
    }

    /// Whether records are neither on the disk nor under the pointer, as after a metadata rollback.
    pub fn has_hole(&self) -> bool {
        self.next_offset() < self.local_start
    }

    pub fn expired_before_ms(&self) -> Option<i64> {
        self.retention.ms.map(|ms| self.now_ms.saturating_sub_unsigned(ms))
    }

    /// The bytes by which the local log alone exceeds `retention.bytes`. Never too high.
    pub fn local_excess_bytes(&self) -> u64 {
        self.retention.bytes.map_or(0, |limit| self.local_bytes.saturating_sub(SIZE_ERROR).saturating_sub(limit))
    }

    /// The bytes above `retention.bytes`. Never too high, or retention would delete live records.
    pub fn excess_bytes(&self, remote_bytes: u64) -> u64 {
        let local_bytes = if self.is_estimate { 0 } else { self.bytes_above.saturating_sub(SIZE_ERROR) };
        let total = remote_bytes.saturating_add(local_bytes);
        self.retention.bytes.map_or(0, |limit| total.saturating_sub(limit))
    }
}

/// Reads the disk only if the partition has changed since `previous`. **Blocks.**
pub fn take(uploader: &Uploader, leader: &TieredLeader, previous: &Survey) -> Result<Survey, StorageError> {
    let TieredLeader { partition, log, config, .. } = leader;
    let id = partition.id();
    let high_watermark = partition.high_watermark();
    // Before the log start and the pointer, or a concurrent deletion could look like a hole.
    let local_start = log.local_start();
    let offsets = log.offsets();
    let image = uploader.image();
    let topic: &str = image.topics.by_id(id.topic_id).map_or("", |topic| &topic.name);
    let number = |name: &str| uploader.replicas.topic_configs().number(&image, topic, name);
    let mut survey = Survey {
        now_ms: uploader.tiering.clock.wall_ms(),
        read_at: image.offset.0,
        pointer: image.remote_pointer(id).copied(),
        generation: image.next_generation(id),
        log_start: offsets.log_start,
        local_start,
        high_watermark,
        log_end: offsets.log_end,
        ready_end: log.last_stable_offset(high_watermark.min(offsets.synced_end)),
        cleaner_basis: log.cleaner_basis(),
        local_bytes: log.size_bytes(),
        compacted: config.compacted,
        lacks_uploaded: partition.has_lost_uploaded(),
        copy_disabled: config.copy_disabled,
        merge_span_ms: number("segment.ms"),
        ..Survey::default()
    };
    if image.is_tiered(id.topic_id) && !config.compacted && image.is_retention_bound(topic) && !is_internal(topic) {
        let retention_ms = number("retention.ms");
        if retention_ms >= 0 {
            survey.merge_span_ms = survey.merge_span_ms.min(retention_ms / RETENTION_PARTS);
        }
        survey.local_retention = RetentionLimits::new(config.local_retention_ms, config.local_retention_bytes);
        let is_suspended = image.cluster.history().is_recovering() || partition.follows_source_retention();
        if local_start > offsets.log_start && !is_suspended && !survey.has_hole() {
            survey.retention = RetentionLimits::new(retention_ms, number("retention.bytes"));
            // Evidence: an age counts only by a time that the clock guard confirms.
            if !uploader.replicas.stalls().clock().trusts(survey.now_ms) {
                survey.retention.ms = None;
            }
        }
    }

    let next = survey.next_offset();
    if config.copy_disabled {
        survey.ready_end = survey.ready_end.min(next);
    } else if config.has_copy_lag() && !config.compacted && survey.ready_end > next {
        // The records that have reached the lag are those that a retention of that size would drop.
        survey.lag_applied = previous.lag_applied.filter(|at| at.elapsed() < uploader.limits.retention_check);
        let end = match survey.lag_applied {
            Some(_) => Some(previous.ready_end),
            None => {
                log.retention_candidate(survey.now_ms, config.copy_lag_ms, config.copy_lag_bytes, survey.ready_end)?
            }
        };
        let requested_end = uploader.with_led(leader, |led| led.schedule.requested_end);
        survey.ready_end = end.unwrap_or(next).max(requested_end).clamp(next, survey.ready_end);
        survey.lag_applied.get_or_insert_with(Instant::now);
    } else if !config.has_copy_lag() && survey.ready_end < high_watermark.min(offsets.synced_end) {
        let since = previous.blocked_since.filter(|_| previous.ready_end == survey.ready_end);
        survey.blocked_since = Some(since.unwrap_or_else(Instant::now));
    }

    let position = |it: &Survey| (it.next_offset(), it.ready_end, it.log_end, it.local_bytes);
    if position(&survey) == position(previous) {
        let Survey { bytes_above, ready_bytes, is_estimate, .. } = *previous;
        return Ok(Survey { bytes_above, ready_bytes, is_estimate, ..survey });
    }
    let bytes_from = |offset: i64| if offset < offsets.log_end { log.bytes_from(offset) } else { Ok(0) };
    survey.bytes_above = bytes_from(next)?;
    survey.is_estimate = log.has_damaged_time_index();
    if survey.ready_end > next {
        survey.ready_bytes = survey.bytes_above.saturating_sub(bytes_from(survey.ready_end)?).max(1);
    }
    Ok(survey)
}
