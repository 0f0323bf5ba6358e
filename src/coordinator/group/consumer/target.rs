//! Raises the group epoch, and keeps the target assignment up to date with it.
//!
//! A small group is assigned within the event that changed it. A large one is assigned off the
//! event loop, at most once per `consumer.assignment.interval.ms`. A result is stored under the
//! epoch that it was computed for, even if that is outdated: otherwise a group that keeps changing
//! would never get an assignment.

use super::assignor::{Assignor, Subscriber};
use super::group::ConsumerGroup;
use super::member::Partitions;
use super::roster::Roster;
use crate::coordinator::group::modern::{GroupContext, GroupTimer, ModernGroup, metadata_hash};
use crate::planted::planted;
use rookery_raft::ids::{MetadataOffset, TopicName};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A group is small if its partitions plus its members times its topics do not exceed this.
const SMALL_GROUP_SIZE: usize = 4096;
/// A small group skips an assignment interval up to this length, which is the default.
const SKIPPED_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// State that is not stored. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The current event changed members or subscriptions.
    pub needs_new_epoch: bool,
    /// When the group epoch or a member's assignment last changed.
    pub changed_at: Option<Duration>,
    /// The image with which the metadata hash was last compared.
    hashed_image: Option<MetadataOffset>,
    assigned_at: Option<Duration>,
    is_assigning: bool,
}

struct Target {
    epoch: i32,
    members: Vec<(Subscriber, Partitions)>,
}

impl ConsumerGroup {
    /// Applies changes of members, subscriptions and topics. Cheap if there are none.
    pub(super) fn advance(&mut self, cx: &mut GroupContext<'_>) {
        self.update_epoch(cx);
        self.check_next_pattern(cx);
        if self.assignment_epoch < self.epoch && !self.progress.is_assigning {
            self.assign(cx);
        }
    }

    fn update_epoch(&mut self, cx: &mut GroupContext<'_>) {
        let needs_new_epoch = std::mem::take(&mut self.progress.needs_new_epoch);
        let is_new_image = self.progress.hashed_image.replace(cx.image.offset) != Some(cx.image.offset);
        if !needs_new_epoch && (!is_new_image || planted!(IgnoreTopicChanges)) {
            return;
        }
        self.drop_unused_patterns(cx);
        let hash = metadata_hash(cx.image, self.roster.topics());
        if !needs_new_epoch && hash == self.metadata_hash {
            return;
        }
        if self.is_empty() {
            // An emptied map keeps its first node.
            self.roster = Roster::new(&self.id);
        }
        self.store_epoch(cx, self.epoch.saturating_add(1), hash);
        self.progress.changed_at = Some(cx.now.monotonic);
        let members = self.roster.members().len();
        tracing::info!(group = &*self.id, epoch = self.epoch, members, "consumer group is rebalancing");
        metrics::counter!("rookery_coordinator_rebalances_total", "type" => "consumer").increment(1);
    }

    fn assign(&mut self, cx: &mut GroupContext<'_>) {
        let interval = cx.group_millis("consumer.assignment.interval.ms");
        let subscriptions = self.roster.members().len() * self.roster.topics().len();
        let is_immediate = interval <= SKIPPED_INTERVAL_MAX
            && subscriptions <= SMALL_GROUP_SIZE
            && subscriptions + partition_count(cx.image, self.roster.topics()) <= SMALL_GROUP_SIZE;
        let due = self.progress.assigned_at.map_or(Duration::ZERO, |at| at + interval);
        if !is_immediate && due > cx.now.monotonic {
            return cx.schedule(GroupTimer::Assignment, due - cx.now.monotonic);
        }
        let assignor = self.assignor(cx.broker_text(Assignor::SETTING));
        let subscribers = self.subscribers();
        let epoch = self.epoch;
        let image = cx.image.clone();
        let compute = move || {
            let partitions = assignor.assign(&subscribers, &image.topics);
            Target { epoch, members: subscribers.into_iter().zip(partitions).collect() }
        };
        if is_immediate {
            return self.install(cx, compute());
        }
        self.progress.is_assigning = true;
        cx.offload(compute, |group: &mut Self, cx, target| {
            group.progress.is_assigning = false;
            group.install(cx, target);
            group.advance(cx);
        });
    }

    /// The enabled assignor that most members select; of equals, the first in `setting`.
    pub(super) fn assignor(&self, setting: &str) -> Assignor {
        let votes = |assignor: &Assignor| {
            let members = self.roster.members().values();
            members.filter(|member| member.metadata.assignor.as_deref() == Some(assignor.name())).count()
        };
        Assignor::enabled(setting).into_iter().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    fn subscribers(&self) -> Vec<Subscriber> {
        let members = self.roster.members().iter().map(|(id, member)| Subscriber {
            member_id: id.clone(),
            instance_id: member.metadata.instance_id.clone(),
            topics: member.metadata.topics.clone(),
            matches: self.roster.matches_of(member).cloned(),
            previous: member.target.clone(),
        });
        members.collect()
    }

    fn install(&mut self, cx: &mut GroupContext<'_>, target: Target) {
        let mut by_member = BTreeMap::new();
        for (subscriber, partitions) in target.members {
            // A static member may have returned under a new id, which starts no new epoch.
            let successor = subscriber.instance_id.and_then(|instance_id| self.roster.static_member(&instance_id));
            by_member.insert(successor.cloned().unwrap_or(subscriber.member_id), partitions);
        }
        for id in self.roster.members().keys().cloned().collect::<Vec<_>>() {
            let partitions = by_member.remove(&id).unwrap_or_default();
            if partitions != *self.member(&id).target {
                self.store_target(cx, &id, Arc::new(partitions));
            }
        }
        self.store_assignment_epoch(cx, target.epoch);
        self.progress.assigned_at = Some(cx.now.monotonic);
    }
}

pub(super) fn partition_count<'a>(image: &MetadataImage, topics: impl Iterator<Item = &'a TopicName>) -> usize {
    topics.filter_map(|name| image.topics.by_name(name)).map(|topic| topic.partitions.len()).sum()
}
