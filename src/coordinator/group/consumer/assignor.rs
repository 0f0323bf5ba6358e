//! The assignors: pure functions from subscriptions and topics to a target assignment.
//!
//! Both give each partition of a subscribed topic to exactly one of its subscribers. They work on
//! *pools*: sets of topics with the same subscribers. If all members subscribe to the same topics,
//! there is one pool.

use super::member::{Partitions, TopicNames};
use crate::group::types::MemberId;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::TopicsImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most balancing passes. It bounds the work for long chains of overlapping subscriptions. One
/// pool needs one pass.
const BALANCING_PASSES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Assignor {
    /// No member keeps a partition that a subscriber with at least two fewer could take. With one
    /// pool, it moves the fewest partitions that achieve this.
    Uniform,
    /// Divides each topic into consecutive ranges, so that topics of one pool with equal partition
    /// counts are co-partitioned. Static members keep their position across restarts.
    Range,
}

/// A member, as an assignor sees it.
#[derive(Debug, Clone)]
pub(super) struct Subscriber {
    pub member_id: MemberId,
    pub instance_id: Option<Arc<str>>,
    pub topics: Arc<TopicNames>,
    /// The topics that its pattern matches.
    pub matches: Option<Arc<TopicNames>>,
    /// Its last target.
    pub previous: Arc<Partitions>,
}

struct Pool {
    /// Indexes of subscribers; never empty.
    members: Vec<usize>,
    /// With their partition counts.
    topics: Vec<(TopicId, usize)>,
}

impl Assignor {
    pub const SETTING: &'static str = "group.consumer.assignors";

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignors in a value of [`SETTING`](Self::SETTING).
    pub fn enabled(setting: &str) -> Vec<Self> {
        let by_name = |name: &str| [Self::Uniform, Self::Range].into_iter().find(|known| known.name() == name.trim());
        setting.split(',').filter_map(by_name).collect()
    }

    /// The partitions of each subscriber, in the order of `subscribers`.
    pub fn assign(self, subscribers: &[Subscriber], topics: &TopicsImage) -> Vec<Partitions> {
        let pools = pools(subscribers, topics);
        match self {
            Self::Uniform => uniform(subscribers, &pools),
            Self::Range => range(subscribers, pools),
        }
    }
}

/// The pools, those with the fewest subscribers first.
fn pools(subscribers: &[Subscriber], topics: &TopicsImage) -> Vec<Pool> {
    // Members with equal subscriptions form a class, whose topics are looked up once.
    let mut classes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (member, subscriber) in subscribers.iter().enumerate() {
        classes.entry((&*subscriber.topics, subscriber.matches.as_deref())).or_default().push(member);
    }
    let mut classes_of_topic: BTreeMap<(TopicId, usize), BTreeSet<usize>> = BTreeMap::new();
    for (class, &(named, matched)) in classes.keys().enumerate() {
        for topic in named.iter().chain(matched.into_iter().flatten()).filter_map(|name| topics.by_name(name)) {
            classes_of_topic.entry((topic.id, topic.partitions.len())).or_default().insert(class);
        }
    }
    let classes: Vec<Vec<usize>> = classes.into_values().collect();
    let mut pools: BTreeMap<BTreeSet<usize>, Pool> = BTreeMap::new();
    for (topic, subscribed) in classes_of_topic {
        let pool = pools.entry(subscribed).or_insert_with_key(|subscribed| Pool {
            members: subscribed.iter().flat_map(|class| &classes[*class]).copied().collect(),
            topics: Vec::new(),
        });
        pool.topics.push(topic);
    }
    let mut pools: Vec<Pool> = pools.into_values().collect();
    pools.sort_by_key(|pool| pool.members.len());
    pools
}

fn partitions_of(topic_id: TopicId, count: usize) -> impl Iterator<Item = TopicIdPartition> {
    (0..).take(count).map(move |partition| TopicIdPartition { topic_id, partition })
}

fn range(subscribers: &[Subscriber], pools: Vec<Pool>) -> Vec<Partitions> {
    let mut result = vec![Partitions::new(); subscribers.len()];
    for Pool { mut members, topics } in pools {
        members.sort_by_key(|member| {
            let Subscriber { instance_id, member_id, .. } = &subscribers[*member];
            (instance_id.is_none(), instance_id, member_id)
        });
        for (topic_id, count) in topics {
            let mut partitions = partitions_of(topic_id, count);
            for (position, member) in members.iter().enumerate().take(count) {
                let share = count / members.len() + usize::from(position < count % members.len());
                result[*member].extend(partitions.by_ref().take(share));
            }
        }
    }
    result
}

fn uniform(subscribers: &[Subscriber], pools: &[Pool]) -> Vec<Partitions> {
    let mut previous_owners = BTreeMap::new();
    for (member, subscriber) in subscribers.iter().enumerate() {
        previous_owners.extend(subscriber.previous.iter().map(|partition| (*partition, member)));
    }
    // The number of partitions of each member, over all pools.
    let mut loads = vec![0; subscribers.len()];
    let mut shares: Vec<_> = pools.iter().map(|pool| Shares::keep(pool, &previous_owners, &mut loads)).collect();
    for pool in &mut shares {
        pool.place_unassigned(&mut loads);
    }
    for _ in 0..BALANCING_PASSES_MAX {
        if shares.iter_mut().map(|pool| pool.balance(&mut loads)).sum::<usize>() == 0 {
            break;
        }
    }
    let mut result = vec![Partitions::new(); subscribers.len()];
    for (member, partitions) in shares.into_iter().flat_map(|pool| pool.by_member) {
        result[member].extend(partitions);
    }
    result
}

/// How the uniform assignor has divided one pool so far.
struct Shares {
    /// Each member's partitions. A member loses its last partition first: one that it was just
    /// given, if there is one.
    by_member: BTreeMap<usize, Vec<TopicIdPartition>>,
    unassigned: Vec<TopicIdPartition>,
}

impl Shares {
    /// Leaves each partition with its previous owner, if that still subscribes to it.
    fn keep(pool: &Pool, previous_owners: &BTreeMap<TopicIdPartition, usize>, loads: &mut [usize]) -> Self {
        let mut by_member: BTreeMap<usize, Vec<_>> = pool.members.iter().map(|member| (*member, Vec::new())).collect();
        let mut unassigned = Vec::new();
        for partition in pool.topics.iter().flat_map(|&(topic_id, count)| partitions_of(topic_id, count)) {
            let owner = previous_owners.get(&partition).and_then(|owner| by_member.get_mut(owner));
            owner.unwrap_or(&mut unassigned).push(partition);
        }
        for (member, partitions) in &mut by_member {
            // A member then loses a part of each topic, not all of one.
            partitions.sort_by_key(|partition| partition.partition);
            loads[*member] += partitions.len();
        }
        Self { by_member, unassigned }
    }

    fn by_load(&self, loads: &[usize]) -> BTreeSet<(usize, usize)> {
        self.by_member.keys().map(|&member| (loads[member], member)).collect()
    }

    fn give_to_least_loaded(
        &mut self,
        partition: TopicIdPartition,
        by_load: &mut BTreeSet<(usize, usize)>,
        loads: &mut [usize],
    ) {
        let (load, member) = by_load.pop_first().expect("a pool has a subscriber");
        self.by_member.entry(member).or_default().push(partition);
        loads[member] += 1;
        by_load.insert((load + 1, member));
    }

    fn place_unassigned(&mut self, loads: &mut [usize]) {
        let mut by_load = self.by_load(loads);
        for partition in std::mem::take(&mut self.unassigned) {
            self.give_to_least_loaded(partition, &mut by_load, loads);
        }
    }

    /// Moves partitions from the most to the least loaded member, and returns how many. Each move
    /// lowers the sum of the squared loads, so repeated passes converge.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let mut by_load = self.by_load(loads);
        let mut moves = 0;
        while let Some((load, member)) = by_load.pop_last()
            && by_load.first().is_some_and(|(least, _)| least + 1 < load)
        {
            let Some(partition) = self.by_member.get_mut(&member).and_then(Vec::pop) else { continue };
            self.give_to_least_loaded(partition, &mut by_load, loads);
            loads[member] -= 1;
            by_load.insert((load - 1, member));
            moves += 1;
        }
        moves
    }
}
