//! Decides when a streams group needs a new target assignment, and computes and stores it.
//!
//! Heartbeats drive this, without a timer: members could not learn of a new target any sooner.

use super::assignor::{self, MemberSpec};
use super::group::StreamsGroup;
use super::layout::Layout;
use super::records;
use super::task::Tasks;
use super::validation::CLIENT_TAGS_MAX;
use crate::group::modern::{GroupContext, metadata_hash};
use rookery_base::mutation::mutation;
use rookery_protocol::messages::data::StreamsGroupMetadataValue;
use rookery_protocol::messages::data::streams_group_metadata_value::LastAssignmentConfig;
use rookery_raft::image::MetadataImage;
use std::time::Duration;

/// Up to this product of tasks and members, the assignor runs at once, on the event loop. Tests use
/// a low limit, so that small groups take both paths.
const INLINE_WORK_MAX: usize = if cfg!(test) { 64 } else { 8192 };
const STANDBYS: &str = "streams.num.standby.replicas";
const TAGS: &str = "streams.rack.aware.assignment.tags";

/// Why the target assignment is behind the group epoch.
#[derive(Debug, Clone, Copy)]
pub(super) enum Delay {
    Initial { remaining: Duration },
    LargeGroup,
    Memory,
}

struct ComputedTargets {
    group_epoch: i32,
    /// In order of the member ids.
    targets: Vec<Tasks>,
}

impl StreamsGroup {
    /// Catches up with the cluster's topics and configs. Returns whether the group epoch must rise.
    pub fn refresh(&mut self, cx: &GroupContext<'_>) -> bool {
        let checked = self.checked_image.replace(cx.image.offset);
        if checked == self.checked_image {
            return false;
        }
        let metadata_hash = metadata_hash(cx.image, self.topology.required_topics());
        if checked.is_none() || metadata_hash != self.metadata.metadata_hash {
            self.layout = Layout::new(&self.topology, partition_counts(cx.image));
            self.endpoints_changed();
        }
        let config = |name: &str, value: String| LastAssignmentConfig {
            key: name.trim_start_matches("streams.").into(),
            // 8,000 characters always fit into a string of a record.
            value: format!("{value:.8000}").into(),
        };
        let metadata = StreamsGroupMetadataValue {
            metadata_hash,
            validated_topology_epoch: if self.layout.problem.is_none() { self.topology.epoch() } else { -1 },
            last_assignment_configs: Some(vec![
                config(STANDBYS, standbys(cx).to_string()),
                config(TAGS, cx.group_text(TAGS).to_owned()),
            ]),
            ..self.metadata
        };
        let previous = std::mem::replace(&mut self.metadata, metadata);
        previous != self.metadata && !(checked.is_none() && mutation!(TrustLoadedTasks))
    }

    /// Brings the target assignment up to the group epoch, or returns why it cannot yet.
    pub fn update_target(&mut self, cx: &mut GroupContext<'_>) -> Option<Delay> {
        let now = cx.now.monotonic;
        if self.assignment_epoch >= self.metadata.epoch {
            return None;
        }
        if now < self.initial_delay_end {
            return Some(Delay::Initial { remaining: self.initial_delay_end - now });
        }
        let standbys = standbys(cx).min(self.members.len().saturating_sub(1));
        let tasks = self.layout.task_copies(standbys);
        let is_large = tasks.saturating_mul(self.members.len()) > INLINE_WORK_MAX;
        let interval = cx.group_millis("streams.assignment.interval.ms");
        let is_too_soon = self.schedule.remaining(interval, now).is_some();
        if is_large && (is_too_soon || self.schedule.is_computing) {
            return Some(Delay::LargeGroup);
        }
        let reserved_tasks = self.reserved_tasks.max(tasks);
        if cx.admit(self.members.memory_bytes(reserved_tasks) - self.members.memory_bytes(self.reserved_tasks)).is_err()
        {
            return Some(Delay::Memory);
        }
        self.reserved_tasks = reserved_tasks;

        let group_epoch = self.metadata.epoch;
        let subtopologies = self.layout.subtopologies.clone();
        let members = self.member_specs(cx);
        let compute =
            move || ComputedTargets { group_epoch, targets: assignor::assign(&subtopologies, &members, standbys) };
        if !is_large {
            self.store_target(cx, compute());
            return None;
        }
        self.schedule.is_computing = true;
        cx.offload(compute, |group: &mut Self, cx, computed| {
            group.schedule.is_computing = false;
            if computed.group_epoch == group.metadata.epoch || mutation!(StoreOutdatedTasks) {
                group.store_target(cx, computed);
            }
        });
        Some(Delay::LargeGroup)
    }

    fn member_specs(&self, cx: &GroupContext<'_>) -> Vec<MemberSpec> {
        let keys: Vec<_> = tag_keys(cx).collect();
        let specs = self.members.iter().map(|(_, member)| MemberSpec {
            process_id: member.metadata.process_id.clone(),
            tags: keys.iter().map(|key| member.tag(key).cloned()).collect(),
            previous: member.target.clone(),
            offsets: member.offsets.clone(),
        });
        specs.collect()
    }

    fn store_target(&mut self, cx: &mut GroupContext<'_>, computed: ComputedTargets) {
        for ((id, target), new) in self.members.targets_mut().zip(computed.targets) {
            if *target != new {
                records::put_target(cx, &self.id, &self.topology, id, &new);
                *target = new;
            }
        }
        self.assignment_epoch = self.metadata.epoch;
        self.schedule.assigned_at = Some(cx.now.monotonic);
        self.changed_at = Some(cx.now.monotonic);
        records::put_assignment_epoch(cx, self);
    }
}

/// The client tags over which the copies of a task are spread.
pub(super) fn tag_keys<'a>(cx: &GroupContext<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    cx.group_text(TAGS).split(',').map(str::trim).filter(|key| !key.is_empty()).take(CLIENT_TAGS_MAX)
}

pub(super) fn partition_counts(image: &MetadataImage) -> impl Fn(&str) -> Option<i32> {
    move |name| image.topics.by_name(name).map(|topic| topic.partitions.len() as i32)
}

fn standbys(cx: &GroupContext<'_>) -> usize {
    cx.group_number(STANDBYS).try_into().unwrap_or(0)
}
