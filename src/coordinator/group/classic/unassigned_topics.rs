//! Rebalances a consumer group whose assignment omits a subscribed topic.
//!
//! If librdkafka computes an assignment while a topic is deleted, and the topic returns with as
//! many partitions, it sees no change and never reads that topic again.
//!
//! # Invariants
//! - After the ids of the subscribed topics change, and after a load, the leader's first heartbeat
//!   in state Stable checks the assignment.
//! - There is no other check. So an assignor that omits a topic on purpose causes no loop.

use super::{ClassicGroup, Context, GroupState};
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_raft::image::TopicsImage;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

impl ClassicGroup {
    /// Runs before the heartbeat of `member_id`, which then reports the rebalance.
    pub fn check_assigned_topics(&mut self, cx: &mut Context<'_>, member_id: &str, topics: &TopicsImage) {
        if self.state != GroupState::Stable || !self.is_leader(member_id) {
            return;
        }
        let mut hasher = DefaultHasher::new();
        self.subscribed_topics.iter().flatten().for_each(|name| topics.id_of(name).hash(&mut hasher));
        let hash = hasher.finish();
        if self.checked_topics_hash.replace(hash) != Some(hash)
            && let Some(topic) = self.unassigned_topic(topics)
        {
            tracing::info!(group = &*self.group_id, topic, "rebalancing: no member is assigned a subscribed topic");
            self.prepare_rebalance(cx);
        }
    }

    /// Also `None` if a subscription or an assignment is not in the consumer protocol's format.
    fn unassigned_topic(&self, topics: &TopicsImage) -> Option<&str> {
        let subscribed = self.subscribed_topics.as_ref()?.iter().map(|name| &**name);
        let mut unassigned: BTreeSet<&str> = subscribed.filter(|name| topics.id_of(name).is_some()).collect();
        for member in self.members() {
            let assignment = ConsumerProtocolAssignment::from_bytes(member.assignment.clone()).ok()?;
            for assigned in assignment.assigned_partitions.iter().filter(|topic| !topic.partitions.is_empty()) {
                unassigned.remove(&*assigned.topic);
            }
        }
        unassigned.pop_first()
    }
}

#[cfg(test)]
mod tests {
    use crate::CoordinatorError;
    use crate::group::modern::Partitions;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use crate::group::{GroupRequest, JoinGroupResponse, bench};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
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

    fn must_rejoin(f: &mut Fixture, member: &JoinGroupResponse) -> bool {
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
                        assert!(!must_rejoin(f, &member), "the assignment is not known yet");
                    }
                    assign(f, &member, if is_assigned { &["a"] } else { &[] });
                }
            }
        }
        assert!(repairs > 3, "{repairs}");
    }

    #[test]
    fn an_assignor_that_omits_a_topic_on_purpose_is_asked_once() {
        let f = &mut Fixture::new(&[]);
        let member = join(f, "");
        assign(f, &member, &[]);
        assert!(must_rejoin(f, &member));
        let member = join(f, &member.member_id);
        assign(f, &member, &[]);
        f.grow("unrelated", 1);
        assert!(!must_rejoin(f, &member));
    }
}
