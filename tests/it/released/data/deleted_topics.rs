//! What fixtures hold from `metadata.version` 6 on: the leader epochs of deleted topics.
//!
//! A fixture is a data directory of a release, which every later release must open.

use crate::harness::{Cluster, metadata};
use crate::released::command;

pub const METADATA_VERSION: i16 = 6;

/// Creates the run's topic, and returns its leader epoch.
fn create(cluster: &Cluster, run: i64) -> i32 {
    let name = format!("deleted-{run}");
    command(cluster, &format!("topic create {name} --partitions 1 --bootstrap"));
    cluster.until("the topic is listed", || {
        let topics = metadata(cluster.nodes[0].kafka).topics;
        Some(topics.iter().find(|topic| topic.name.as_deref() == Some(&name))?.partitions.first()?.leader_epoch)
    })
}

pub fn write(cluster: &Cluster, run: i64) {
    assert_eq!(create(cluster, run), 0);
    command(cluster, &format!("topic delete deleted-{run} --yes --bootstrap"));
}

/// A recreated topic starts above the last leader epoch of the deleted one.
pub fn check(cluster: &Cluster, run: i64) {
    assert_eq!(create(cluster, run), 1);
}
