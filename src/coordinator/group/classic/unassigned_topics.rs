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
//! - An added partition in leader epoch 0 causes no rebalance. Its topic was not recreated, so
//!   clients find it by themselves, and Java would rejoin without fresh metadata.

use super::{ClassicGroup, Context, GroupState};
use crate::CoordinatorError;
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_raft::image::{TopicImage, TopicsImage};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

const DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];

/// When a group's assignment is next compared with its subscribed topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentCheck {
    topics_hash: u64,
    generation: i32,
    /// Consecutive rebalances that the check has started.
    rebalances: u8,
    due: Option<Duration>,
}

impl AssignmentCheck {
    /// True at most once for each change of the generation or the topics.
    fn take_due(&mut self, now: Duration, generation: i32, topics_hash: u64) -> bool {
        if (self.generation, self.topics_hash) != (generation, topics_hash) {
            let rebalances = if self.topics_hash == topics_hash { self.rebalances } else { 0 };
            let delay = DELAYS.get(usize::from(rebalances)).unwrap_or(&DELAYS[0]);
            *self = Self { topics_hash, generation, rebalances, due: Some(now + *delay) };
        }
        self.due.take_if(|due| *due <= now).is_some()
    }
}

impl ClassicGroup {
    /// Runs after a valid heartbeat of `member_id`, and returns that heartbeat's result.
    pub fn check_assigned_topics(
        &mut self,
        cx: &mut Context<'_>,
        member_id: &str,
        topics: &TopicsImage,
    ) -> Result<(), CoordinatorError> {
        if self.state != GroupState::Stable || !self.is_leader(member_id) {
            return Ok(());
        }
        let mut hasher = DefaultHasher::new();
        for name in self.subscribed_topics.iter().flatten() {
            topics.by_name(name).map(|topic| (topic.id, topic.partitions.len())).hash(&mut hasher);
        }
        if !self.assignment_check.take_due(cx.now.monotonic, self.generation, hasher.finish()) {
            return Ok(());
        }
        match self.unassigned_topic(topics) {
            None => self.assignment_check.rebalances = 0,
            Some(_) if usize::from(self.assignment_check.rebalances) == DELAYS.len() => {}
            Some(topic) => {
                tracing::info!(group = &*self.group_id, topic, "rebalancing: the assignment omits partitions");
                self.assignment_check.rebalances += 1;
                self.prepare_rebalance(cx);
                return Err(CoordinatorError::RebalanceInProgress);
            }
        }
        Ok(())
    }

    /// Also `None` if a subscription or an assignment is not in the consumer protocol's format.
    fn unassigned_topic(&self, topics: &TopicsImage) -> Option<&str> {
        let subscribed = self.subscribed_topics.as_ref()?.iter().map(|name| &**name);
        let mut unassigned: BTreeMap<&str, i32> =
            subscribed.filter_map(|name| Some((name, expected_partition(topics.by_name(name)?)))).collect();
        for member in self.members().filter(|member| !member.assignment.is_empty()) {
            let assignment = ConsumerProtocolAssignment::from_bytes(member.assignment.clone()).ok()?;
            for assigned in &assignment.assigned_partitions {
                if assigned.partitions.iter().max() >= unassigned.get(&*assigned.topic) {
                    unassigned.remove(&*assigned.topic);
                }
            }
        }
        unassigned.into_keys().next()
    }
}

/// A complete assignment has this partition of `topic`, or a higher one.
fn expected_partition(topic: &TopicImage) -> i32 {
    topic.iter().last().filter(|(_, partition)| partition.leader_epoch.0 > 0).map_or(0, |(index, _)| index)
}

#[cfg(test)]
mod tests {
    use crate::CoordinatorError;
    use crate::group::modern::Partitions;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use crate::group::{GroupRequest, JoinGroupResponse, bench};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rookery_raft::ids::LeaderEpoch;
    use rookery_raft::record::MetadataRecord;
    use std::time::Duration;

    fn join(f: &mut Fixture, member: &str) -> JoinGroupResponse {
        let request = f.bench.send(GroupRequest::Join(f.classic_join(member, &["a"], &Partitions::new())));
        f.bench.pass(Duration::from_secs(1));
        f.bench.joined(request)
    }

    fn assign(f: &mut Fixture, leader: &JoinGroupResponse, topics: &[&str]) {
        let assignment = (leader.member_id.clone(), f.classic_assignment(&f.partitions(topics), None));
        f.bench.ask(GroupRequest::Sync(bench::sync(GROUP, leader, vec![assignment]))).unwrap();
    }

    /// Sends heartbeats for longer than any delay.
    fn must_rejoin(f: &mut Fixture, member: &JoinGroupResponse) -> bool {
        (0..20).any(|_| {
            f.bench.pass(Duration::from_secs(3));
            is_rebalancing(f, member)
        })
    }

    fn is_rebalancing(f: &mut Fixture, member: &JoinGroupResponse) -> bool {
        let error = f.bench.ask(bench::beat(GROUP, member.generation, &member.member_id)).err();
        assert!(matches!(error, None | Some(CoordinatorError::RebalanceInProgress)), "{error:?}");
        error.is_some()
    }

    /// The member never notices a change of the topic by itself.
    #[test]
    fn a_member_rejoins_exactly_when_its_topic_exists_and_is_not_assigned() {
        let (f, mut random) = (&mut Fixture::new(&[]), StdRng::seed_from_u64(1));
        let mut member = join(f, "");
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
                    member = join(f, &member.member_id);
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
        let mut member = join(f, "");
        let rounds: [(&[&str], _); 5] = [(&[], true), (&[], true), (&[], false), (&["a"], false), (&[], true)];
        for (round, (topics, is_asked)) in rounds.into_iter().enumerate() {
            assign(f, &member, topics);
            f.grow(&format!("unrelated-{round}"), 1);
            assert_eq!(must_rejoin(f, &member), is_asked, "round {round}");
            member = join(f, &member.member_id);
        }
    }

    #[test]
    fn an_added_partition_causes_a_rebalance_only_with_the_epoch_of_a_recreated_topic() {
        for epoch in [0, 3] {
            let f = &mut Fixture::new(&[]);
            let member = join(f, "");
            assign(f, &member, &["a"]);
            assert!(!must_rejoin(f, &member));
            let topic = f.cluster.image.topics.by_name("a").unwrap().clone();
            let mut registration = (**topic.partition(0).unwrap()).clone();
            registration.leader_epoch = LeaderEpoch(epoch);
            let partition = topic.partitions.len() as i32;
            f.publish(&[MetadataRecord::Partition { topic_id: topic.id, partition, registration }]);
            assert_eq!(must_rejoin(f, &member), epoch > 0);
            let member = join(f, &member.member_id);
            assign(f, &member, &["a"]);
            assert!(!must_rejoin(f, &member));
        }
    }

    #[test]
    fn only_a_valid_heartbeat_after_the_delay_acts_on_an_assignment_of_no_bytes() {
        let f = &mut Fixture::new(&[]);
        let member = join(f, "");
        f.bench.ask(GroupRequest::Sync(bench::sync(GROUP, &member, vec![]))).unwrap();
        assert!(!is_rebalancing(f, &member));
        f.bench.pass(super::DELAYS[0]);
        let stale = f.bench.ask(bench::beat(GROUP, member.generation - 1, &member.member_id));
        assert!(matches!(stale, Err(CoordinatorError::IllegalGeneration)));
        f.bench.ask(GroupRequest::Sync(bench::sync(GROUP, &member, vec![]))).expect("the group is still Stable");
        assert!(is_rebalancing(f, &member));
    }
}
