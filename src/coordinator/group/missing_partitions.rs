//! Decides when a commit to a missing partition gets REBALANCE_IN_PROGRESS.
//!
//! Java's classic consumer commits before it gives up a deleted partition. It would retry Kafka's
//! UNKNOWN_TOPIC_OR_PARTITION for `max.poll.interval.ms`, and read none of its topics meanwhile.
//! REBALANCE_IN_PROGRESS makes it rejoin instead. But a rejoin need not remove the cause: the
//! application may keep committing the offset, or the leader may assign the partition again.
//!
//! # Invariants
//! - A member that must rejoin in any case gets the substitute, which then causes no rebalance.
//! - Another member gets it only for a partition of its stored assignment, and for at most
//!   [`REJOINS_MAX`] rejoins until the subscribed topics change or the group is loaded.
//! - A member that does not rejoin within its rebalance timeout gets Kafka's error.

use super::classic::{ClassicGroup, GroupState, millis};
use super::modern::{ModernGroup, metadata_hash};
use super::types::{GroupId, MemberId};
use super::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_raft::ids::TopicName;
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most rejoins of one member. More than one, because the group's leader may not know of the
/// deletion yet.
const REJOINS_MAX: u8 = 3;

type MissingPartitions = BTreeMap<TopicName, BTreeSet<i32>>;

/// Counts the rejoins that one member was made to do. Not stored.
#[derive(Debug, Default)]
pub struct RejoinBudget {
    topics_hash: i64,
    used: u8,
    /// The deadline of the requested rejoin, on the monotonic clock. Any number of commits may
    /// precede the rejoin.
    deadline: Option<Duration>,
}

impl RejoinBudget {
    fn renew_if_changed(&mut self, topics_hash: i64) {
        if self.topics_hash != topics_hash {
            *self = Self { topics_hash, ..Self::default() };
        }
    }

    fn take(&mut self, topics_hash: i64, now: Duration, timeout: Duration) -> bool {
        self.renew_if_changed(topics_hash);
        if self.deadline.is_none() && self.used < REJOINS_MAX {
            self.used += 1;
            self.deadline = Some(now + timeout);
        }
        self.deadline.is_some_and(|deadline| now < deadline)
    }
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Whether a member that has committed to the `missing` partitions should rejoin. False if the
    /// coordinator is unavailable.
    pub async fn should_rejoin(&self, group_id: GroupId, member_id: MemberId, missing: MissingPartitions) -> bool {
        let key = group_id.clone();
        let decision = self.call(&key, Access::Write { bytes: 0 }, move |shard, now, out| {
            shard.should_rejoin(now, &group_id, &member_id, &missing, out)
        });
        decision.await.unwrap_or(false)
    }
}

impl GroupShard {
    fn should_rejoin(
        &mut self,
        now: Now,
        group_id: &str,
        member_id: &str,
        missing: &MissingPartitions,
        out: &mut ShardOutput<Self>,
    ) -> bool {
        let image = self.image.clone();
        let classic =
            self.with_group(now, group_id, out, |group, _| group.should_rejoin(now, &image, member_id, missing));
        let decision = classic.or_else(|| {
            self.with_consumer_group(now, group_id, out, |group, cx| {
                missing.keys().any(|topic| group.uses_topic(topic)) && group.awaits_classic_join(cx, member_id)
            })
        });
        decision.unwrap_or(false)
    }
}

impl ClassicGroup {
    /// Updates a member's rejoin budget at SyncGroup. A topic that is created and deleted again
    /// leaves the same hash, so the budget must see it while it exists.
    pub(super) fn update_rejoin_budget(&mut self, image: &MetadataImage, member_id: &str) {
        if self.member(member_id).is_some_and(|member| member.rejoin_budget.used > 0) {
            let topics_hash = metadata_hash(image, self.subscribed_topics.iter().flatten());
            self.update_member(member_id, |member| {
                member.rejoin_budget.deadline = None;
                member.rejoin_budget.renew_if_changed(topics_hash);
            });
        }
    }

    fn should_rejoin(&mut self, now: Now, image: &MetadataImage, member_id: &str, missing: &MissingPartitions) -> bool {
        let Some(member) = self.member(member_id) else { return false };
        if self.state != GroupState::Stable {
            return missing.keys().any(|topic| self.is_subscribed_to(topic));
        }
        let Ok(assignment) = ConsumerProtocolAssignment::from_bytes(member.assignment.clone()) else { return false };
        let is_assigned = assignment.assigned_partitions.iter().any(|assigned| {
            let missing = missing.get(&*assigned.topic);
            missing.is_some_and(|missing| assigned.partitions.iter().any(|partition| missing.contains(partition)))
        });
        if !is_assigned {
            return false;
        }
        let topics_hash = metadata_hash(image, self.subscribed_topics.iter().flatten());
        let timeout = millis(member.rebalance_timeout_ms);
        self.update_member(member_id, |member| member.rejoin_budget.take(topics_hash, now.monotonic, timeout))
            .unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::modern::Partitions;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use crate::group::{GroupRequest, bench};
    use bytes::Bytes;
    use rookery_protocol::messages::ConsumerGroupHeartbeatRequest;

    fn rebalance(f: &mut Fixture, member: &str, assignment: &Bytes) -> MemberId {
        let joined = f.complete_join(member);
        let assignments = vec![(joined.member_id.clone(), assignment.clone())];
        f.bench.request(GroupRequest::Sync(bench::sync(GROUP, &joined, assignments))).unwrap();
        joined.member_id
    }

    fn should_rejoin(f: &mut Fixture, member: &MemberId) -> bool {
        let member = member.clone();
        let missing = MissingPartitions::from([("a".into(), [0].into())]);
        f.bench.call(move |shard, now, out| shard.should_rejoin(now, GROUP, &member, &missing, out))
    }

    #[test]
    fn each_deletion_causes_one_rejoin_although_the_commits_continue() {
        let f = &mut Fixture::new(&[]);
        let nothing = f.classic_assignment(&Partitions::new(), None);
        let all = f.classic_assignment(&f.partitions(&["a"]), None);
        let member = rebalance(f, "", &all);
        for _ in 0..3 * REJOINS_MAX {
            f.delete_topic("a");
            assert!(should_rejoin(f, &member));
            rebalance(f, &member, &nothing);
            assert!(!should_rejoin(f, &member));
            f.grow("a", 4);
            rebalance(f, &member, &all);
        }
    }

    #[test]
    fn a_leader_that_keeps_assigning_a_deleted_partition_causes_no_loop() {
        let f = &mut Fixture::new(&[]);
        let all = f.classic_assignment(&f.partitions(&["a"]), None);
        let member = rebalance(f, "", &all);
        f.delete_topic("a");
        for attempt in 0..10 {
            assert_eq!([(); 20].map(|()| should_rejoin(f, &member)), [attempt < REJOINS_MAX; 20]);
            rebalance(f, &member, &all);
        }
        f.bench.send(GroupRequest::Join(f.classic_join("", &["a"], &Partitions::new())));
        assert!(should_rejoin(f, &member), "it would block the rebalance for the new member");
    }

    #[test]
    fn a_member_that_does_not_rejoin_gets_the_substitute_for_one_timeout() {
        let mut budget = RejoinBudget::default();
        let taken = [0, 9, 10, 99].map(|second| budget.take(1, Duration::from_secs(second), Duration::from_secs(10)));
        assert_eq!(taken, [true, true, false, false]);
    }

    #[test]
    fn a_classic_member_of_a_consumer_group_rejoins_once() {
        let f = &mut Fixture::new(&[]);
        let modern = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "modern".into(),
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec!["a".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        f.send(&modern).unwrap();
        let member = f.complete_join("").member_id;
        f.delete_topic("a");
        assert!(should_rejoin(f, &member) && !should_rejoin(f, &"modern".into()));
        f.complete_join(&member);
        assert!(!should_rejoin(f, &member));
    }
}
