//! [`GroupHold`]: decides how many of a partition's expired records stay for the consumer groups
//! that its topic names, and reports that as findings. Records are *expired* if retention alone
//! would delete them.
//!
//! A *hold* delays their deletion, up to a *cap* in bytes. A *finding* is an entry of the health
//! report.
//!
//! # Invariants
//!
//! 1. A hold only keeps records: the log start never passes the expired ones.
//! 2. An expired record that a group may not have read is deleted only if newer expired records
//!    fill the cap, if it exceeds a topic rule's maximum, or if a replica has it on a
//!    [tight disk](super::tight_disks) and the bucket does not. Each such *override* is a finding.
//! 3. The findings take part in no decision, and contain no group's offset.

use crate::partition::Partition;
use parking_lot::Mutex;
use rookery_base::findings::{Code, Finding};
use rookery_base::text::escape;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::retention_hold::{HOLD_BYTES, HoldConfig};
use rookery_storage::StorageError;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an override remains a finding.
const OVERRIDE_REPORTED: Duration = Duration::from_hours(1);
/// The most topics with a finding of each code.
const TOPICS_MAX: usize = 20;

/// The named group that is furthest behind in a partition.
#[derive(Clone)]
pub(super) struct SlowestGroup {
    pub name: String,
    pub offset: Option<i64>,
    /// Whether its coordinator has responded.
    pub has_reported: bool,
}

/// The hold on one partition, for one pass or upload attempt.
pub struct GroupHold {
    pub(super) id: TopicIdPartition,
    pub(super) slowest: SlowestGroup,
    /// The most expired bytes that stay.
    pub cap_bytes: u64,
    /// The age beyond which no record is held; -1 for no limit.
    pub rule_ms: i64,
    /// The size of the partition beyond which no record is held; -1 for no limit.
    pub rule_bytes: i64,
    pub(super) tight_disk: Option<NodeId>,
    pub(super) findings: Arc<HoldFindings>,
}

/// The expired records of a partition.
pub struct ExpiredRecords {
    /// From the log start.
    pub offsets: Range<i64>,
    pub bytes: u64,
    /// The records below this offset exceed the cap or a rule.
    pub excess_end: i64,
    /// Whether some cannot leave the disks, because the bucket does not have them.
    pub needs_disk: bool,
}

impl GroupHold {
    /// The new log start.
    pub fn log_start(&self, expired: &ExpiredRecords) -> i64 {
        let Range { start, end } = expired.offsets;
        // Evidence: the coordinator of each group has just reported its committed offset.
        let read_end = self.slowest.offset.unwrap_or(start).max(start).min(end);
        // Evidence: a replica's own measurement of its disk, or the operator's limits.
        let (forced_end, cause) = match self.tight_disk.filter(|_| expired.needs_disk) {
            Some(broker) => (end, Cause::TightDisk(broker)),
            None => (expired.excess_end.min(end), Cause::Limit),
        };
        let log_start = read_end.max(forced_end);
        let mut state = self.findings.0.lock();
        if log_start > read_end {
            let group = self.slowest.clone();
            let latest = Override { group, cause, at: Instant::now() };
            if state.overrides.insert(self.id, latest).is_none() {
                let group = escape(&self.slowest.name);
                tracing::warn!(partition = %self.id, %group, ?cause, "deleting records that were held for a group");
            }
        }
        match log_start < end {
            true => state
                .held
                .insert(self.id, HeldPartition { group: self.slowest.clone(), bytes: expired.bytes, passes: 0 }),
            false => state.held.remove(&self.id),
        };
        log_start
    }

    /// Limits the log start that retention asks for in a log that is wholly on the disk. With
    /// `may_offload`, local retention moves uploaded records to the bucket. **Blocks.**
    pub(super) fn limit(
        &self,
        partition: &Partition,
        candidate: Option<i64>,
        now_ms: i64,
        may_offload: bool,
    ) -> Result<Option<i64>, StorageError> {
        let Some(end) = candidate else {
            self.findings.0.lock().held.remove(&self.id);
            return Ok(None);
        };
        let log = partition.log();
        let offsets = log.offsets();
        let retained_bytes = if end < offsets.log_end { log.bytes_from(end)? } else { 0 };
        let size_max = i64::try_from(retained_bytes.saturating_add(self.cap_bytes)).unwrap_or(i64::MAX);
        let size_max = if self.rule_bytes < 0 { size_max } else { size_max.min(self.rule_bytes) };
        let log_start = self.log_start(&ExpiredRecords {
            offsets: offsets.log_start..end,
            bytes: log.size_bytes().saturating_sub(retained_bytes),
            excess_end: log.retention_candidate(now_ms, self.rule_ms, size_max, end)?.unwrap_or(0),
            needs_disk: !may_offload || partition.local_start_limit() < Some(end),
        });
        Ok((log_start > offsets.log_start).then_some(log_start))
    }
}

#[derive(Clone, Copy, Debug)]
enum Cause {
    /// The cap or a topic rule.
    Limit,
    TightDisk(NodeId),
}

struct HeldPartition {
    group: SlowestGroup,
    bytes: u64,
    /// Retention passes since the decision.
    passes: usize,
}

struct Override {
    group: SlowestGroup,
    cause: Cause,
    at: Instant,
}

#[derive(Default)]
struct Decisions {
    held: BTreeMap<TopicIdPartition, HeldPartition>,
    overrides: BTreeMap<TopicIdPartition, Override>,
}

/// This broker's latest decisions about holds.
#[derive(Default)]
pub(super) struct HoldFindings(Mutex<Decisions>);

impl HoldFindings {
    /// Begins a retention pass: forgets the decisions that no longer apply. The uploader makes none
    /// while nothing has expired, so its last one lapses.
    pub fn begin_pass(&self, image: &MetadataImage, node: NodeId, configs: &BTreeMap<TopicId, HoldConfig<'_>>) {
        let mut state = self.0.lock();
        state.held.retain(|id, held| {
            held.passes += 1;
            let is_led = image.partition(*id).is_some_and(|partition| partition.leader == node);
            is_led && configs.contains_key(&id.topic_id) && held.passes <= super::rotation::PASSES_MAX
        });
        state.overrides.retain(|id, it| configs.contains_key(&id.topic_id) && it.at.elapsed() < OVERRIDE_REPORTED);
    }

    pub fn list(&self, image: &MetadataImage) -> Vec<Finding> {
        let state = self.0.lock();
        let overridden = by_topic(
            image,
            Code::RetentionHoldOverridden,
            &state.overrides,
            |it| it.at,
            |it| &it.group,
            |partition, it| {
                let cause = match it.cause {
                    Cause::Limit => format!("they exceeded {HOLD_BYTES} or a topic rule"),
                    Cause::TightDisk(broker) => format!("broker {broker} was short of disk space"),
                };
                let seconds = it.at.elapsed().as_secs();
                format!("{seconds} s ago, retention deleted records of {partition} that {}, because {cause}", it.group)
            },
        );
        let held = by_topic(
            image,
            Code::RetentionHeld,
            &state.held,
            |held| held.bytes,
            |held| &held.group,
            |partition, held| {
                format!(
                    "{partition} keeps up to {} MiB of expired records that {}",
                    held.bytes.div_ceil(1 << 20),
                    held.group
                )
            },
        );
        [overridden, held].concat()
    }
}

/// One finding per topic, about its partition of the highest `rank`.
fn by_topic<T, R: Ord>(
    image: &MetadataImage,
    code: Code,
    decisions: &BTreeMap<TopicIdPartition, T>,
    rank: impl Fn(&T) -> R,
    slowest: impl Fn(&T) -> &SlowestGroup,
    describe: impl Fn(&str, &T) -> String,
) -> Vec<Finding> {
    let decisions = Vec::from_iter(decisions);
    let topics = decisions.chunk_by(|(a, _), (b, _)| a.topic_id == b.topic_id);
    let mut worst =
        Vec::from_iter(topics.filter_map(|all| Some((*all.iter().max_by_key(|(_, it)| rank(it))?, all.len()))));
    worst.sort_by_key(|((_, it), _)| Reverse(rank(it)));
    let findings = worst.into_iter().take(TOPICS_MAX).filter_map(|((id, it), count)| {
        let topic = &image.topics.by_id(id.topic_id)?.name;
        let others = if count > 1 { format!("; other such partitions: {}", count - 1) } else { String::new() };
        let cause = describe(&format!("{topic}-{}", id.partition), it) + &others;
        let finding = Finding::new(code, cause).about(format_args!("topic {topic}"));
        Some(Finding { group: Some(slowest(it).name.clone()), topic: Some(topic.to_string()), ..finding })
    });
    findings.collect()
}

/// Follows "records that" in a sentence.
impl std::fmt::Display for SlowestGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = escape(&self.name);
        match (self.offset, self.has_reported) {
            (Some(_), _) => write!(f, "group {name} has not read"),
            (None, true) => write!(f, "group {name} has not read (it has no committed offset there)"),
            (None, false) => write!(f, "group {name} may not have read (its coordinator has not responded)"),
        }
    }
}
