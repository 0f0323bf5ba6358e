//! Tests the `uniform` and `range` assignors of consumer groups (KIP-848), on random subscriptions
//! and previous assignments.

use super::*;
use crate::group::consumer::assignor::{Assignor, Subscriber};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

const TOPICS: [&str; 5] = ["a", "b", "c", "d", "missing"];

fn fixture() -> Fixture {
    let mut f = Fixture::new(&[]);
    for (name, partitions) in [("b", 4), ("c", 1), ("d", 22)] {
        f.grow(name, partitions);
    }
    f
}

fn subscriber(id: usize, topics: &[&str]) -> Subscriber {
    Subscriber {
        member_id: id.to_string().into(),
        instance_id: None,
        topics: Arc::new(topics.iter().map(|name| (*name).into()).collect()),
        matches: None,
        previous: Arc::default(),
    }
}

/// Members that subscribe to each topic with `probability`, and a skewed previous assignment.
fn random_group(f: &Fixture, seed: u64, probability: f64) -> Vec<Subscriber> {
    let mut random = StdRng::seed_from_u64(seed);
    let count = random.random_range(1..12);
    let mut topics = || TOPICS.into_iter().filter(|_| random.random_bool(probability)).collect::<Vec<_>>();
    let mut members: Vec<_> = (0..count).map(|id| subscriber(id, &topics())).collect();
    let owners = random.random_range(1..15);
    for partition in f.partitions(&TOPICS) {
        if let Some(owner) = members.get_mut(random.random_range(0..owners)) {
            Arc::make_mut(&mut owner.previous).insert(partition);
        }
    }
    members
}

fn subscribed(f: &Fixture, member: &Subscriber) -> Partitions {
    f.partitions(&member.topics.iter().map(|name| &**name).collect::<Vec<_>>())
}

#[test]
fn every_subscribed_partition_goes_to_exactly_one_subscriber() {
    let f = fixture();
    for seed in 0..200 {
        let assignor = if seed % 2 == 0 { Assignor::Uniform } else { Assignor::Range };
        let members = random_group(&f, seed, 0.5);
        let shares = assignor.assign(&members, &f.bench.image.topics);
        assert!(members.iter().zip(&shares).all(|(member, share)| share.is_subset(&subscribed(&f, member))));
        let mut assigned: Vec<_> = shares.into_iter().flatten().collect();
        assigned.sort();
        let subscription: Partitions = members.iter().flat_map(|member| subscribed(&f, member)).collect();
        assert!(assigned.iter().eq(&subscription), "seed {seed}");
    }
}

#[test]
fn uniform_balances_equal_subscriptions_with_the_fewest_moves() {
    let f = fixture();
    let total = f.partitions(&TOPICS).len();
    for seed in 0..200 {
        let members = random_group(&f, seed, 1.0);
        let shares = Assignor::Uniform.assign(&members, &f.bench.image.topics);
        let quota = total / members.len();
        assert!(shares.iter().all(|share| (quota..=quota + 1).contains(&share.len())), "seed {seed}");
        let within_quota: usize = members.iter().map(|member| member.previous.len().min(quota)).sum();
        let extras = members.iter().filter(|member| member.previous.len() > quota).count().min(total % members.len());
        let kept = members.iter().zip(&shares).map(|(member, share)| share.intersection(&member.previous).count());
        assert_eq!(kept.sum::<usize>(), within_quota + extras, "seed {seed}");
    }
}

#[test]
fn uniform_balances_different_subscriptions_and_then_moves_nothing() {
    let f = fixture();
    for seed in 0..200 {
        let mut members = random_group(&f, seed, 0.5);
        let shares = Assignor::Uniform.assign(&members, &f.bench.image.topics);
        for (member, share) in members.iter_mut().zip(&shares) {
            let subscription = subscribed(&f, member);
            let mut larger = shares.iter().filter(|other| other.len() > share.len() + 1);
            assert!(larger.all(|other| other.is_disjoint(&subscription)), "seed {seed}");
            member.previous = Arc::new(share.clone());
        }
        assert_eq!(Assignor::Uniform.assign(&members, &f.bench.image.topics), shares, "seed {seed}");
    }
}

#[test]
fn range_copartitions_topics_and_orders_static_members_by_instance_id() {
    let f = fixture();
    let mut members = [0, 1, 2].map(|id| subscriber(id, &["a", "b"]));
    members[1].instance_id = Some("second".into());
    members[2].instance_id = Some("first".into());
    let shares = Assignor::Range.assign(&members, &f.bench.image.topics);
    let numbers = shares.iter().map(|share| share.iter().map(|id| id.partition).collect::<Vec<_>>());
    assert_eq!(numbers.collect::<Vec<_>>(), [vec![3, 3], vec![2, 2], vec![0, 1, 0, 1]]);
}
