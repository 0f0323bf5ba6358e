//! Rebalances a consumer group whose assignment omits a subscribed topic, or its last partitions.
//!
//! If librdkafka computes an assignment while a topic is deleted or recreated with fewer
//! partitions, and the topic regains its size, it sees no change and never reads what it omitted.
//!
//! # Invariants
//! - A valid heartbeat of the leader checks the assignment once the group has been Stable for one
//!   of [`DELAYS`], with the same generation and topics. That leaves clients time to refresh
//!   their metadata, and to start the second round of a cooperative rebalance.
//! - Each delay is used once, until an assignment is complete, the topics change or the group is
//!   loaded. So an assignor that omits a topic on purpose causes no loop.
//! - Clients find other added partitions by themselves, and Java would rejoin without fresh
//!   metadata. So an added partition causes no rebalance if it is in leader epoch 0, or if this
//!   coordinator had seen the same topic ids for [`REFRESH_MAX`]. Either rules out a recreation
//!   that the client has not noticed. Nothing stores when a topic was created.

use super::{ClassicGroup, Context, GroupState};
use crate::CoordinatorError;
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_raft::image::{TopicImage, TopicsImage};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

const DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];
/// librdkafka's highest `topic.metadata.refresh.interval.ms`.
const REFRESH_MAX: Duration = Duration::from_secs(3600);

/// When a group's assignment is next compared with its subscribed topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentCheck {
    topics: Topics,
    /// When the topic ids were first seen.
    ids_since: Duration,
    /// Whether the last change of the topics came within [`REFRESH_MAX`] of that time.
    may_be_recreated: bool,
    generation: i32,
    /// Consecutive rebalances that the check has started.
    rebalances: u8,
    due: Option<Duration>,
}

/// The subscribed topics that exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Topics {
    ids_hash: u64,
    partitions: usize,
}

impl AssignmentCheck {
    /// Whether a check is due. True at most once for each change of the generation or the topics.
    fn take_due(&mut self, now: Duration, generation: i32, topics: Topics) -> bool {
        if self.topics.ids_hash != topics.ids_hash {
            self.ids_since = now;
        }
        if self.topics != topics {
            self.rebalances = 0;
            self.may_be_recreated = now <= self.ids_since + REFRESH_MAX;
        }
        if (self.generation, self.topics) != (generation, topics) {
            (self.generation, self.topics) = (generation, topics);
            self.due = Some(now + *DELAYS.get(usize::from(self.rebalances)).unwrap_or(&DELAYS[0]));
        }
        self.due.take_if(|due| *due <= now).is_some()
    }

    /// A complete assignment has this partition of `topic`, or a higher one.
    fn expected_partition(&self, topic: &TopicImage) -> i32 {
        let last = topic.partitions.len() as i32 - 1;
        let is_expected = self.may_be_recreated && topic.partition(last).is_some_and(|p| p.leader_epoch.0 > 0);
        if is_expected { last } else { 0 }
    }
}

impl ClassicGroup {
    /// Checks the assignment after a valid heartbeat of `member_id`, and returns that heartbeat's
    /// result.
    pub fn check_assigned_topics(
        &mut self,
        cx: &mut Context<'_>,
        member_id: &str,
        topics: &TopicsImage,
    ) -> Result<(), CoordinatorError> {
        if self.state != GroupState::Stable || !self.is_leader(member_id) || cx.out.is_read_only() {
            return Ok(());
        }
        let (mut hasher, mut partitions) = (DefaultHasher::new(), 0);
        for topic in self.subscribed_topics.iter().flatten().filter_map(|name| topics.by_name(name)) {
            topic.id.hash(&mut hasher);
            partitions += topic.partitions.len();
        }
        let subscribed = Topics { ids_hash: hasher.finish(), partitions };
        if !self.assignment_check.take_due(cx.now.monotonic, self.generation, subscribed) {
            return Ok(());
        }
        match self.unassigned_topic(topics) {
            None => self.assignment_check.rebalances = 0,
            Some(topic) if usize::from(self.assignment_check.rebalances) == DELAYS.len() => {
                tracing::warn!(
                    group = &*self.group_id,
                    topic,
                    "the assignment still omits partitions; not rebalancing again"
                );
            }
            Some(topic) => {
                tracing::info!(group = &*self.group_id, topic, "rebalancing: the assignment omits partitions");
                self.assignment_check.rebalances += 1;
                self.prepare_rebalance(cx);
                return Err(CoordinatorError::RebalanceInProgress);
            }
        }
        Ok(())
    }

    /// A subscribed topic that the assignment omits, wholly or its last partitions. Also `None` if
    /// a subscription or an assignment is not in the consumer protocol's format.
    fn unassigned_topic(&self, topics: &TopicsImage) -> Option<&str> {
        let subscribed = self.subscribed_topics.as_ref()?.iter().map(|name| &**name);
        let mut unassigned: BTreeMap<&str, i32> = subscribed
            .filter_map(|name| Some((name, self.assignment_check.expected_partition(topics.by_name(name)?))))
            .collect();
        for member in self.members().filter(|member| !member.assignment.is_empty()) {
            let assignment = ConsumerProtocolAssignment::from_bytes(member.assignment.clone()).ok()?;
            for assigned in &assignment.assigned_partitions {
                // The topic is covered once a member has its expected partition, or a higher one.
                if assigned.partitions.iter().max() >= unassigned.get(&*assigned.topic) {
                    unassigned.remove(&*assigned.topic);
                }
            }
        }
        unassigned.into_keys().next()
    }
}

#[cfg(test)]
mod tests {
    use crate::CoordinatorError;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use crate::group::{GroupRequest, JoinGroupResponse, bench};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rookery_raft::ids::LeaderEpoch;
    use rookery_raft::record::MetadataRecord;
    use std::time::Duration;

    fn assign(f: &mut Fixture, leader: &JoinGroupResponse, topics: &[&str]) {
        let assignment = (leader.member_id.clone(), f.classic_assignment(&f.partitions(topics), None));
        f.bench.request(GroupRequest::Sync(bench::sync(GROUP, leader, vec![assignment]))).unwrap();
    }

    /// Sends heartbeats for a minute, which is longer than any delay.
    fn must_rejoin(f: &mut Fixture, member: &JoinGroupResponse) -> bool {
        (0..20).any(|_| {
            f.bench.pass(Duration::from_secs(3));
            is_rebalancing(f, member)
        })
    }

    fn is_rebalancing(f: &mut Fixture, member: &JoinGroupResponse) -> bool {
        let error = f.bench.request(bench::beat(GROUP, member.generation, &member.member_id)).err();
        assert!(matches!(error, None | Some(CoordinatorError::RebalanceInProgress)), "{error:?}");
        error.is_some()
    }

    /// The member never notices a change of the topic by itself.
    #[test]
    fn a_member_rejoins_exactly_when_its_topic_exists_and_is_not_assigned() {
        let (f, mut random) = (&mut Fixture::new(&[]), StdRng::seed_from_u64(1));
        let mut member = f.complete_join("");
        assign(f, &member, &["a"]);
        let (mut exists, mut is_assigned, mut repairs) = (true, true, 0);
        for _ in 0..500 {
            match random.random_range(0..4) {
                0 => {
                    if exists {
                        f.delete_topic("a")
                    } else {
                        f.grow("a", 1)
                    }
                    exists = !exists;
                }
                1 => f.bench.fail_over(false),
                step => {
                    if step == 2 {
                        let is_omitted = exists && !is_assigned;
                        assert_eq!(must_rejoin(f, &member), is_omitted);
                        if !is_omitted {
                            continue;
                        }
                        repairs += 1;
                    }
                    member = f.complete_join(&member.member_id);
                    is_assigned = exists;
                    if !exists && random.random() {
                        f.grow("a", 1);
                        exists = true;
                        assert!(!is_rebalancing(f, &member), "the assignment is not known yet");
                    }
                    assign(f, &member, if is_assigned { &["a"] } else { &[] });
                }
            }
        }
        assert!(repairs > 3, "{repairs}");
    }

    #[test]
    fn an_assignor_that_omits_a_topic_is_asked_twice_until_it_assigns_it() {
        let f = &mut Fixture::new(&[]);
        let mut member = f.complete_join("");
        let rounds: [(&[&str], _); 5] = [(&[], true), (&[], true), (&[], false), (&["a"], false), (&[], true)];
        for (round, (topics, is_asked)) in rounds.into_iter().enumerate() {
            assign(f, &member, topics);
            f.grow(&format!("unrelated-{round}"), 1);
            assert_eq!(must_rejoin(f, &member), is_asked, "round {round}");
            member = f.complete_join(&member.member_id);
        }
    }

    #[test]
    fn an_added_partition_causes_a_rebalance_only_if_its_topic_may_have_been_recreated() {
        let none: fn(&mut Fixture) = |_| {};
        let fail_over: fn(&mut Fixture) = |f| f.bench.fail_over(false);
        let recreate: fn(&mut Fixture) = |f| {
            let partitions = f.cluster.image.topics.by_name("a").unwrap().partitions.len();
            f.delete_topic("a");
            f.grow("a", partitions as _);
        };
        let cases = [
            (0, 1, none, false),
            (3, 59, none, true),
            (3, 61, none, false),
            (3, 61, fail_over, true),
            (3, 61, recreate, true),
        ];
        for (case, (epoch, minutes, change, is_asked)) in cases.into_iter().enumerate() {
            let f = &mut Fixture::new(&[]);
            let member = f.complete_join("");
            assign(f, &member, &["a"]);
            assert!((0..minutes).all(|_| !must_rejoin(f, &member)));
            change(f);
            let topic = f.cluster.image.topics.by_name("a").unwrap().clone();
            let mut registration = (**topic.partition(0).unwrap()).clone();
            registration.leader_epoch = LeaderEpoch(epoch);
            let partition = topic.partitions.len() as i32;
            f.publish(&[MetadataRecord::Partition { topic_id: topic.id, partition, registration }]);
            assert_eq!(must_rejoin(f, &member), is_asked, "case {case}");
            let member = f.complete_join(&member.member_id);
            assign(f, &member, &["a"]);
            assert!(!must_rejoin(f, &member));
        }
    }

    #[test]
    fn only_a_valid_heartbeat_after_the_delay_acts_on_an_assignment_of_no_bytes() {
        let f = &mut Fixture::new(&[]);
        let member = f.complete_join("");
        f.bench.request(GroupRequest::Sync(bench::sync(GROUP, &member, vec![]))).unwrap();
        assert!(!is_rebalancing(f, &member));
        f.bench.pass(super::DELAYS[0]);
        let stale = f.bench.request(bench::beat(GROUP, member.generation - 1, &member.member_id));
        assert!(matches!(stale, Err(CoordinatorError::IllegalGeneration)));
        f.bench.request(GroupRequest::Sync(bench::sync(GROUP, &member, vec![]))).expect("the group is still Stable");
        assert!(is_rebalancing(f, &member));
    }
}
