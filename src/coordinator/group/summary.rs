//! Reads the state and the offsets of all groups of one `__consumer_offsets` partition at once.
//!
//! Kafka's APIs take several events for each group, which is too slow for a list of all groups.

use super::classic::ClassicGroup;
use super::mirrored::Origin;
use super::types::GroupId;
use super::{GroupCoordinator, GroupShard, GroupType};
use crate::{Access, CoordinatorError, CoordinatorLog};
use rookery_raft::ids::TopicName;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// A group of any type, without the details of its members.
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupSummary {
    pub id: GroupId,
    /// This and the next two fields are as in ListGroups, but the state can also be `Paused`.
    pub group_type: Cow<'static, str>,
    pub protocol_type: Arc<str>,
    pub state: Cow<'static, str>,
    pub members: usize,
    /// The existing topics in which the group has offsets, sorted by name.
    pub topics: Vec<(TopicName, Vec<PartitionProgress>)>,
    /// Not sent to other nodes.
    #[serde(skip)]
    pub subscription: Subscription,
}

/// What the members of a group that commits offsets read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscription {
    /// Empty if the group has no members, or if some of their topics are unknown.
    pub topics: Vec<TopicName>,
    /// When the group last rebalanced, in milliseconds since 1970. This is stored, so a failover
    /// keeps it. `None` if it is unknown, or an assignment is due.
    pub assigned_unix_ms: Option<i64>,
}

/// A group's progress in one partition.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PartitionProgress {
    pub partition: i32,
    /// The committed offset; for a share group, the end of the offsets that it tracks.
    pub next: i64,
    /// The number of offsets below `next` that a share group has not finished.
    pub(super) unfinished: i64,
    /// Whether a mirror has copied the committed offset, or will replace it. Not sent to other
    /// nodes.
    #[serde(skip)]
    pub is_copied: bool,
}

impl PartitionProgress {
    pub fn lag(&self, high_watermark: i64) -> i64 {
        self.unfinished.saturating_add(high_watermark.saturating_sub(self.next).max(0))
    }
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// The groups in one partition of `__consumer_offsets`. With `topic`, only those that subscribe
    /// to it or have offsets in it, and only those offsets. Below min ISR it does not wait, and
    /// reports the offsets at the high watermark, so a consumer's lag is never too low.
    pub async fn summaries(
        &self,
        partition: i32,
        topic: Option<TopicName>,
    ) -> Result<Vec<GroupSummary>, CoordinatorError> {
        let summaries = self.runtime.call(partition, Access::Read, move |shard, _, out| {
            if !out.is_read_only() {
                out.await_commit();
            }
            shard.summaries(topic.as_deref(), !out.is_read_only(), usize::MAX)
        });
        summaries.await
    }

    /// Like [`Self::summaries`], but only the first `count` groups by id, and the number of the
    /// others. Share groups whose id starts with `hidden_prefix` are neither listed nor counted.
    pub async fn first_summaries(
        &self,
        partition: i32,
        count: usize,
        hidden_prefix: &'static str,
    ) -> Result<(Vec<GroupSummary>, usize), CoordinatorError> {
        let summaries = self.runtime.call(partition, Access::Read, move |shard, _, out| {
            if !out.is_read_only() {
                out.await_commit();
            }
            let prefixed = shard.groups.iter_modern_from(hidden_prefix);
            let prefixed = prefixed.take_while(|group| group.id().starts_with(hidden_prefix));
            let hidden = prefixed.filter(|group| matches!(group.group_type(), GroupType::Share)).count();
            let mut groups = shard.summaries(None, !out.is_read_only(), count.saturating_add(hidden));
            groups.retain(|group| group.group_type != GroupType::Share.name() || !group.id.starts_with(hidden_prefix));
            groups.sort_unstable_by(|a, b| a.id.cmp(&b.id));
            groups.truncate(count);
            let others = shard.groups.len() - hidden - groups.len();
            (groups, others)
        });
        summaries.await
    }

    /// The subscription of one group; empty if the group does not exist.
    pub async fn subscription(&self, group_id: &str) -> Result<Subscription, CoordinatorError> {
        let id = GroupId::from(group_id);
        self.call(group_id, Access::Read, move |shard, _, _| shard.subscription(&id)).await
    }
}

impl ClassicGroup {
    fn subscription(&self) -> Subscription {
        let topics = self.subscribed_topics.iter().flatten().cloned().collect();
        Subscription { topics, assigned_unix_ms: self.state_unix_ms }
    }
}

impl GroupShard {
    pub(super) fn subscription(&self, id: &str) -> Subscription {
        match self.groups.modern(id) {
            Some(group) => group.subscription(),
            None => self.groups.get(id).map(|group| group.subscription()).unwrap_or_default(),
        }
    }

    /// The first `count` classic groups, and the first `count` others. `only` selects a topic. With
    /// `stable`, the offsets include those that the log has not committed yet.
    fn summaries(&self, only: Option<&str>, stable: bool, count: usize) -> Vec<GroupSummary> {
        let topics = |id: &GroupId, commits_offsets: bool, is_subscribed: bool| {
            let mut topics =
                if commits_offsets { self.committed_progress(id, stable) } else { self.share_progress(id) };
            topics.retain(|(name, _)| only.is_none_or(|only| only == &**name));
            (is_subscribed || !topics.is_empty()).then_some(topics)
        };
        let classic = self.groups.iter().filter_map(|group| {
            let is_subscribed = only.is_none_or(|topic| group.subscribed_topics.iter().any(|all| all.contains(topic)));
            Some(GroupSummary {
                topics: topics(&group.group_id, true, is_subscribed)?,
                id: group.group_id.clone(),
                group_type: "classic".into(),
                protocol_type: group.protocol_type.clone().unwrap_or_default(),
                state: self.controls.state_name(&group.group_id, group.state.name()).into(),
                members: group.size(),
                subscription: group.subscription(),
            })
        });
        let modern = self.groups.iter_modern().filter_map(|group| {
            let is_subscribed = only.is_none_or(|topic| group.uses_topic(topic));
            Some(GroupSummary {
                topics: topics(group.id(), group.group_type().commits_offsets(), is_subscribed)?,
                id: group.id().clone(),
                group_type: group.group_type().name().into(),
                protocol_type: group.group_type().name().into(),
                state: self.controls.state_name(group.id(), group.state_name()).into(),
                members: group.member_count(),
                subscription: group.subscription(),
            })
        });
        classic.take(count).chain(modern.take(count)).collect()
    }

    pub(super) fn committed_progress(&self, id: &GroupId, stable: bool) -> Vec<(TopicName, Vec<PartitionProgress>)> {
        let mut topics: Vec<(TopicName, Vec<PartitionProgress>)> = Vec::new();
        let offsets = self.offsets.of_group(id, stable).filter(|(_, _, value)| value.offset >= 0);
        for (name, partition, value) in offsets.filter(|(name, _, value)| !self.is_deleted_topic(name, value.topic_id))
        {
            let is_copied = Origin::of(value) != Origin::Local;
            let progress = PartitionProgress { partition, next: value.offset, unfinished: 0, is_copied };
            match topics.last_mut() {
                Some((last, partitions)) if *last == *name => partitions.push(progress),
                _ => topics.push((name.clone(), vec![progress])),
            }
        }
        topics.retain(|(name, _)| self.image.topics.by_name(name).is_some());
        topics
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use crate::group::{GroupRequest, bench};
    use std::time::Duration;

    fn subscription(f: &mut Fixture) -> Subscription {
        f.bench.call(|shard, _, _| shard.subscription(GROUP))
    }

    #[test]
    fn a_failover_keeps_the_topics_of_a_classic_group_and_the_time_of_their_assignment() {
        let f = &mut Fixture::new(&[]);
        assert_eq!(subscription(f), Subscription::default());
        let member = f.complete_join("");
        let assignment = (member.member_id.clone(), f.classic_assignment(&f.partitions(&["a"]), None));
        f.bench.request(GroupRequest::Sync(bench::sync(GROUP, &member, vec![assignment]))).unwrap();
        let before = subscription(f);
        assert_eq!(before.topics, [TopicName::from("a")]);
        f.bench.pass(Duration::from_secs(1));
        f.bench.fail_over(false);
        let after = subscription(f);
        assert_eq!(after.topics, before.topics);
        // The record has the end of the join phase, and the sync came less than a second later.
        let earlier_ms = before.assigned_unix_ms.unwrap() - after.assigned_unix_ms.unwrap();
        assert!((0..1000).contains(&earlier_ms), "{earlier_ms}");
        f.bench.pass(Duration::from_secs(600));
        assert!(subscription(f).topics.is_empty(), "the member's session has expired");
    }
}
