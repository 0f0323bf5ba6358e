//! Raises the group epoch, and keeps the target assignment up to date with it.

use super::assignor::{Assignor, Subscriber};
use super::group::ConsumerGroup;
use super::member::Partitions;
use super::roster::Roster;
use crate::group::modern::{Computation, GroupContext, ModernGroup, metadata_hash};
use std::collections::BTreeMap;
use std::sync::Arc;

struct Target {
    epoch: i32,
    members: Vec<(Subscriber, Partitions)>,
}

impl ConsumerGroup {
    /// Applies changes of members, subscriptions and topics. Cheap if there are none.
    pub(super) fn advance(&mut self, cx: &mut GroupContext<'_>) {
        self.update_epoch(cx);
        self.check_next_pattern(cx);
        if self.assignment_epoch < self.epoch {
            self.assign(cx);
        }
    }

    fn update_epoch(&mut self, cx: &mut GroupContext<'_>) {
        if !self.progress.has_changes(cx) {
            return;
        }
        self.drop_unused_patterns(cx);
        let hash = metadata_hash(cx.image, self.roster.topics());
        if !self.progress.starts_epoch(cx, hash != self.metadata_hash) {
            return;
        }
        if self.is_empty() {
            // Frees the maps' memory: an emptied `BTreeMap` keeps its first node.
            self.roster = Roster::new(&self.id);
            // Starts the retention of the offsets, even if the next assignment is delayed.
            self.store_assignment_epoch(cx, self.assignment_epoch);
        }
        self.store_epoch(cx, self.epoch.saturating_add(1), hash);
        let members = self.roster.members().len();
        tracing::info!(group = &*self.id, epoch = self.epoch, members, "consumer group is rebalancing");
        cx.count_rebalance(self.group_type());
    }

    fn assign(&mut self, cx: &mut GroupContext<'_>) {
        if cx.is_held {
            return self.assign_nothing(cx);
        }
        let members = self.roster.members().len();
        let computation =
            self.progress.start_assignment(cx, "consumer.assignment.interval.ms", members, self.roster.topics());
        if matches!(computation, Computation::Later) {
            return;
        }
        let assignor = self.assignor(cx.broker_text(Assignor::SETTING));
        let subscribers = self.subscribers();
        let epoch = self.epoch;
        let image = cx.image.clone();
        let compute = move || {
            let partitions = assignor.assign(&subscribers, &image.topics);
            Target { epoch, members: subscribers.into_iter().zip(partitions).collect() }
        };
        if matches!(computation, Computation::Inline) {
            return self.install(cx, compute());
        }
        cx.offload(compute, |group: &mut Self, cx, target| {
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
        if target.epoch <= self.assignment_epoch {
            // The group was paused meanwhile, which stored a newer, empty target (`hold.rs`).
            return self.progress.assigned(cx);
        }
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
        self.progress.assigned(cx);
    }
}
