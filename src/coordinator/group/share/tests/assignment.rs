//! Tests that the `simple` assignor of share groups is balanced and stable.

use super::*;
use crate::group::share::assignor::{Subscriber, assign};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

/// Assigns to members with these subscriptions, which own `previous`.
fn assign_all(f: &Fixture, subscriptions: &[&[&str]], previous: &[Partitions]) -> Vec<Partitions> {
    let subscribers = subscriptions.iter().enumerate().map(|(index, topics)| Subscriber {
        member_id: index.to_string().into(),
        topics: Arc::new(topics.iter().map(|name| (*name).into()).collect()),
        previous: Arc::new(previous.get(index).cloned().unwrap_or_default()),
    });
    assign(&subscribers.collect::<Vec<_>>(), &f.cluster.image.topics)
}

#[test]
fn any_previous_assignment_becomes_balanced_and_then_stays() {
    let mut random = StdRng::seed_from_u64(1);
    let mut f = Fixture::new(&[]);
    for partitions in 1..=9 {
        f.grow("b", partitions);
        let all = f.partitions(&["b"]);
        for members in (1..=20usize).flat_map(|members| [members; 4]) {
            let subscriptions = vec![&["b", "missing"][..]; members];
            let density = random.random_range(0.0..1.0);
            let previous: Vec<Partitions> =
                (0..members).map(|_| all.iter().copied().filter(|_| random.random_bool(density)).collect()).collect();
            let result = assign_all(&f, &subscriptions, &previous);
            for partition in &all {
                assert_eq!(result.iter().filter(|held| held.contains(partition)).count(), members.div_ceil(partitions));
            }
            let fewest = result.iter().map(Partitions::len).min().unwrap();
            assert!(fewest > 0 && result.iter().all(|held| held.len() <= fewest + 1), "{result:?}");
            assert_eq!(assign_all(&f, &subscriptions, &result), result);
        }
    }
}

#[test]
fn a_new_member_moves_no_partition_between_the_others() {
    let mut f = Fixture::new(&[]);
    f.grow("b", 8);
    let before = assign_all(&f, &[&["a", "b"][..]; 3], &[]);
    let after = assign_all(&f, &[&["a", "b"][..]; 4], &before);
    assert!(after.iter().all(|held| held.len() == 3));
    assert!(after.iter().zip(&before).all(|(after, before)| after.is_subset(before)));
}

#[test]
fn a_topic_is_divided_among_its_own_subscribers() {
    let mut f = Fixture::new(&[]);
    f.grow("b", 1);
    let result = assign_all(&f, &[&["a"], &["a", "b"], &["b"], &["missing"]], &[]);
    assert_eq!(result.iter().map(Partitions::len).collect::<Vec<_>>(), [2, 3, 1, 0]);
    assert_eq!(&result[0] | &result[1], f.partitions(&["a", "b"]));
    assert_eq!(result[2], f.partitions(&["b"]));
}
