//! Tests how a streams topology's partition counts and internal topics are derived.

use super::super::layout::Layout;
use super::super::topology::{Topology, to_record};
use super::*;

fn layout(topology: &wire::Topology, existing: &[(&str, i32)]) -> Layout {
    let topology = Topology::new(to_record(topology.clone())).unwrap();
    Layout::new(&topology, |name| existing.iter().find(|(other, _)| *other == name).map(|(_, count)| *count))
}

/// Joins the repartition topic, which has `partitions`, with these source topics.
fn joining(partitions: i32, sources: &[&str]) -> wire::Topology {
    let mut topology = topology();
    let join = &mut topology.subtopologies[1];
    join.repartition_source_topics[0].partitions = partitions;
    join.source_topics = sources.iter().copied().map(Into::into).collect();
    join.copartition_groups = vec![wire::CopartitionGroup {
        source_topics: (0..sources.len() as i16).collect(),
        repartition_source_topics: vec![0],
        ..Default::default()
    }];
    topology
}

#[test]
fn internal_topics_follow_their_writer_their_fixed_count_or_their_join_partner() {
    for (topology, expected) in [(joining(0, &[]), 3), (joining(5, &[]), 5), (joining(0, &["table"]), 2)] {
        let layout = layout(&topology, &[("input", 3), ("table", 2)]);
        assert!(layout.has_problem(StatusCode::MissingInternalTopics));
        assert_eq!(["app-repartition", "app-changelog"].map(|name| layout.partition_count(name)), [expected; 2]);
    }
}

#[test]
fn counts_flow_through_subtopologies_in_any_order() {
    let mut topology = joining(0, &[]);
    topology.subtopologies[0].subtopology_id = "10".into();
    topology.subtopologies[1].repartition_sink_topics = vec!["last".into()];
    let repartition_source_topics = vec![topic("last", 0)];
    topology.subtopologies.push(wire::Subtopology {
        subtopology_id: "0".into(),
        repartition_source_topics,
        ..Default::default()
    });
    assert_eq!(layout(&topology, &[("input", 7)]).partition_count("last"), 7);
}

#[test]
fn joined_repartition_topics_get_the_larger_count() {
    let mut topology = joining(0, &[]);
    topology.subtopologies[1].repartition_source_topics.push(topic("right", 0));
    topology.subtopologies[1].copartition_groups[0].repartition_source_topics.push(1);
    topology.subtopologies.push(wire::Subtopology {
        subtopology_id: "2".into(),
        source_topics: vec!["other".into()],
        repartition_sink_topics: vec!["right".into()],
        ..Default::default()
    });
    assert_eq!(layout(&topology, &[("input", 3), ("other", 8)]).partition_count("app-repartition"), 8);
}

#[test]
fn conflicting_or_excessive_partition_counts_are_reported() {
    let existing = [("input", 3), ("a", 2), ("b", 4), ("app-changelog", 2)];
    for (topology, detail) in [
        (joining(0, &["a", "b"]), "a and b must be co-partitioned"),
        (joining(3, &["a"]), "a and app-repartition must be co-partitioned"),
        (joining(0, &["b"]), "app-changelog has 2 partitions, but needs 4"),
        (joining(i32::MAX, &[]), "at most 100000"),
    ] {
        let layout = layout(&topology, &existing);
        assert!(layout.has_problem(StatusCode::IncorrectlyPartitionedTopics) && layout.subtopologies.is_empty());
        assert!(layout.problem.unwrap().status_detail.contains(detail), "{detail}");
    }
}

#[test]
fn missing_internal_topics_are_requested_with_their_configs_and_retried() {
    let mut f = Fixture::new(&[]);
    let mut client = Client::new(0, 0);
    let mut join = client.request();
    let changelog = &mut join.topology.as_mut().unwrap().subtopologies[1].state_changelog_topics[0];
    changelog.replication_factor = 3;
    changelog.topic_configs.push(wire::KeyValue { key: "cleanup.policy".into(), value: "compact".into() });
    let mut outcome = f.send_version(join, 1).unwrap();
    let topics: Vec<_> =
        outcome.topics_to_create.iter().map(|t| (&*t.name, t.partitions, t.replication_factor)).collect();
    assert_eq!(topics, [("app-changelog", 4, 3), ("app-repartition", 4, -1)]);
    assert_eq!(outcome.topics_to_create[0].configs["cleanup.policy"].as_deref(), Some("compact"));
    outcome.report_creation_errors(&["too few brokers".into()]);
    client.receive(&outcome.response);
    assert!(outcome.response.status.unwrap()[0].status_detail.ends_with("creation failed: too few brokers"));

    assert!(f.send_version(client.request(), 1).unwrap().topics_to_create.is_empty());
    f.bench.pass(Duration::from_secs(1));
    assert_eq!(f.send_version(client.request(), 1).unwrap().topics_to_create.len(), 2);
    assert_eq!(f.group().state_name(), "NotReady");
}

#[test]
fn a_group_has_no_tasks_while_a_source_topic_is_missing() {
    let mut f = Fixture::new(&[]);
    let mut clients = f.stable::<1>();
    f.delete_topic("input");
    let response = f.heartbeat(&mut clients[0]);
    assert!(has_status(&response, StatusCode::MissingSourceTopics) && clients[0].assigned.is_empty());
    assert_eq!((f.group().state_name(), response.heartbeat_interval_ms), ("NotReady", 5000));
    f.recreate_input(5);
    f.converge(&mut clients);
    assert_eq!(clients[0].owned.len(), 5 + 4);
}
