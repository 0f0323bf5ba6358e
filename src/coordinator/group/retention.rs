//! Deletes unused offsets (KIP-211), and empty groups that have none left.
//!
//! An offset expires once it is older than `offsets.retention.minutes` and its group allows it:
//!
//! | group | the offset stays |
//! |---|---|
//! | a member subscribes to the topic, or the group is rebalancing or paused | always |
//! | its members subscribe to other topics | for [`RESTART_GRACE_MS`] after the last rebalance |
//! | empty | for the retention time after the last member left |
//!
//! # Invariants
//! - These times are in the group's records, so a failover neither shortens nor extends them.
//! - No offset expires while the node's clock guard distrusts the wall clock.
//! - An open transaction keeps its offsets and their group (KAFKA-19163).
//! - The retention of an offset that a mirror has copied starts after its topic's switch, which
//!   ends the mirroring.
//! - An offset stays while its topic's retention waits for the group. Without it, the group could
//!   skip the records that were kept for it.
//! - One step of a pass visits [`STEP_ENTRIES`] groups and offsets, and finishes its last group.

use super::classic::GroupState;
use super::deleted_topics::has_metadata;
use super::mirrored::{Origin, is_mirrored};
use super::records::OffsetAndMetadata;
use super::shard::GroupShard;
use super::timer_key::TimerKey;
use super::types::GroupId;
use crate::{Now, ShardOutput};
use rookery_raft::image::retention_defaults::{self, OF_OFFSETS};
use rookery_raft::image::retention_hold;
use std::time::Duration;

/// The time that the only subscriber of a topic has for a restart, if the retention is longer. A
/// whole retention time would keep abandoned offsets forever in a group that is deployed weekly.
const RESTART_GRACE_MS: i64 = 60 * 60 * 1000;
pub(super) const STEP_ENTRIES: usize = 1024;
/// Lets requests run between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(10);

/// The progress of the current pass over a shard's groups.
#[derive(Debug, Default)]
pub(super) struct RetentionPass {
    last_group: Option<GroupId>,
    removed_offsets: usize,
    removed_groups: usize,
}

impl GroupShard {
    pub(super) fn schedule_retention(&mut self, now: Now) {
        self.timers.schedule(TimerKey::Retention, now.monotonic + self.config().offsets_retention_check_interval);
    }

    /// Runs one step, and schedules the next step or pass.
    pub(super) fn expire(&mut self, now: Now, out: &mut ShardOutput<Self>) {
        let mut pass = std::mem::take(&mut self.retention_pass);
        // Evidence: the retention has passed, by a time that the clock guard confirms.
        let may_expire = self.clock_guard.trusts(now.unix_ms);
        let retention = self.retention_ms();
        let mut visited = 0;
        while visited < STEP_ENTRIES {
            let removed = pass.removed_offsets + pass.removed_groups;
            let allowed = self.config().expirations_per_pass_max.saturating_sub(removed);
            let Some(id) = self.groups.id_after(pass.last_group.as_deref()).filter(|_| allowed > 0) else {
                if removed > 0 {
                    tracing::info!(
                        offsets = pass.removed_offsets,
                        groups = pass.removed_groups,
                        "removed expired offsets"
                    );
                }
                metrics::counter!("rookery_coordinator_expired_offsets_total").increment(pass.removed_offsets as u64);
                return self.schedule_retention(now);
            };
            let mut expired = Vec::new();
            let mut no_longer_mirrored = Vec::new();
            let stable = true;
            for (topic, partition, value) in self.offsets.of_group(&id, stable) {
                visited += 1;
                let is_pending = || self.offsets.is_pending(&id, topic, partition);
                if Origin::of(value) != Origin::Local {
                    if has_metadata(&self.image) && !is_mirrored(&self.image, value.topic_id) && !is_pending() {
                        no_longer_mirrored.push((topic.clone(), partition, value.clone()));
                    }
                } else if may_expire && self.is_expired(now, retention, &id, topic, value) && !is_pending() {
                    expired.push((topic.clone(), partition));
                }
            }
            for (topic, partition, value) in no_longer_mirrored {
                let value = OffsetAndMetadata { commit_unix_ms: now.unix_ms, ..value };
                self.write_offset(&id, &topic, partition, Some(value), out);
                out.allow_split();
            }
            for (topic, partition) in expired.into_iter().take(allowed) {
                self.delete_offset(&id, &topic, partition, out);
                pass.removed_offsets += 1;
            }
            if self.is_unused(&id) && self.offsets.of_group(&id, true).next().is_none() {
                self.remove_group(now, &id, out);
                out.allow_split();
                pass.removed_groups += 1;
            }
            visited += 1;
            pass.last_group = Some(id);
        }
        self.retention_pass = pass;
        self.timers.schedule(TimerKey::Retention, now.monotonic + STEP_PAUSE);
    }

    /// The longest `offsets.retention.minutes` of any registered broker.
    fn retention_ms(&self) -> i64 {
        let declared =
            retention_defaults::limits(&self.image, OF_OFFSETS).map(|(_, minutes)| u128::from(minutes) * 60_000);
        i64::try_from(declared.fold(self.config().offsets_retention.as_millis(), u128::max)).unwrap_or(i64::MAX)
    }

    fn is_expired(&self, now: Now, retention: i64, group_id: &str, topic: &str, value: &OffsetAndMetadata) -> bool {
        if self.controls.is_held(group_id) {
            return false;
        }
        if now.unix_ms < value.expire_unix_ms.unwrap_or(value.commit_unix_ms.saturating_add(retention)) {
            return false;
        }
        if retention_hold::waits_for(&self.image, topic, group_id) {
            return false;
        }
        let (since, is_empty) = match (self.groups.modern(group_id), self.groups.get(group_id)) {
            (Some(group), _) => (group.rebalanced_unix_ms().filter(|_| !group.uses_topic(topic)), group.is_empty()),
            (_, Some(group)) => (group.topic_unused_since(topic), group.state == GroupState::Empty),
            _ => return false,
        };
        let kept_ms = if is_empty { retention } else { retention.min(RESTART_GRACE_MS) };
        // A commit with its own retention gets no extra time once the topic is unused.
        since.is_some_and(|since| value.expire_unix_ms.is_some() || now.unix_ms.saturating_sub(since) >= kept_ms)
    }

    /// Whether the group exists, and has no state worth keeping apart from committed offsets.
    pub(super) fn is_unused(&self, id: &GroupId) -> bool {
        let is_empty = match self.groups.modern(id) {
            Some(group) => group.is_empty() && group.group_type().commits_offsets(),
            None => self.groups.is_idle(id),
        };
        is_empty && !self.offsets.has_pending(id) && !self.controls.contains(id)
    }
}
