//! Tests that a cluster mirror obeys the `topic.rules.*` configs and `deletion.protection.enable`.

use super::super::topic_rules::PROTECTED;
use super::*;
use crate::controller::topic_rules::{MAX_PARTITIONS, MAX_RETENTION_MS, NAME_PATTERN};

#[test]
fn a_mirror_cannot_create_grow_or_configure_a_topic_against_a_rule() {
    let (mut cluster, id) = Cluster::mirroring(1);
    tiering::set(&mut cluster, "", &format!("{NAME_PATTERN}=t|u {MAX_PARTITIONS}=2 {MAX_RETENTION_MS}=7d")).unwrap();
    let unlimited = TopicChange::Configs([("retention.ms".to_owned(), Some("-1".to_owned()))].into());
    for (command, rule) in [
        (cluster.coordinated(new_topic("v", 1)), NAME_PATTERN),
        (cluster.coordinated(new_topic("u", 3)), MAX_PARTITIONS),
        (cluster.topic_change(id, TopicChange::Grow { partitions: 3 }), MAX_PARTITIONS),
        (cluster.topic_change(id, unlimited), MAX_RETENTION_MS),
    ] {
        let refusal = cluster.send(command).unwrap_err();
        assert!(refusal.starts_with(rule), "{refusal}");
    }
    cluster.copy_topic("u", 2);
}

#[test]
fn a_resync_of_a_protected_topic_succeeds_only_if_it_keeps_every_record() {
    let (mut cluster, id) = Cluster::mirroring(1);
    tiering::set(&mut cluster, "t", PROTECTED).unwrap();
    cluster.send(cluster.topic_change(id, stop(StopCause::TopicRecreated))).unwrap();
    cluster.send(action(&["t"], Resync)).unwrap();
    assert!(cluster.send(cluster.topic_change(id, resynced(1, Some(0)))).unwrap_err().contains(PROTECTED));
    assert!(cluster.mirror_history(id).truncations.is_empty());
    cluster.send(cluster.topic_change(id, resynced(1, None))).unwrap();
}
