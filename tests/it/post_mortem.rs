//! What each node reports about a dead node, over HTTP and on the command line, and what its
//! metrics show before any node dies.

use crate::harness::{Cluster, agent, rookery};
use serde_json::Value;

/// `GET` of a path of a node's admin API: the status and the body.
fn get(cluster: &Cluster, i: usize, path: &str) -> (u16, Value) {
    let url = format!("http://127.0.0.1:{}{path}", cluster.nodes[i].http);
    let mut response = agent().get(&url).config().http_status_as_error(false).build().call().unwrap();
    (response.status().as_u16(), response.body_mut().read_json().unwrap())
}

/// Runs a command against a node's admin API, and returns its output. It must succeed.
fn output_of(cluster: &Cluster, i: usize, args: &[&str]) -> String {
    let http = format!("http://127.0.0.1:{}", cluster.nodes[i].http);
    let output = rookery(&[args, &["--http", &http]].concat(), "");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn events(cluster: &Cluster, i: usize) -> Vec<Value> {
    let (status, page) = get(cluster, i, "/admin/v1/events?limit=1000");
    assert_eq!(status, 200, "{page}");
    page["events"].as_array().unwrap().clone()
}

#[test]
fn another_node_explains_why_a_partition_whose_only_replica_was_killed_has_no_leader() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    cluster.rookery(&["topic", "create", "lonely", "--replication-factor", "1"], "");
    cluster.rookery(&["topic", "create", "shared"], "");
    cluster.wait_in_sync(0);
    let victim = cluster.leader("lonely", "0");
    let id = victim + 1;
    let other = (0..3).find(|i| *i != victim).unwrap();
    let path = "/admin/v1/why/partitions/lonely/0";
    let (_, before) = get(&cluster, other, path);
    assert_eq!((&before["healthy"], &before["last_event"]["kind"]), (&true.into(), &"topics_created".into()));

    // Gossip only declares a node down that it has seen before.
    cluster.until("the other nodes know the victim through gossip", || {
        let is_victim = |node: &Value| node["node_id"] == id;
        let knows_victim =
            |i| get(&cluster, i, "/admin/v1/cluster").1["gossip"].as_array().unwrap().iter().any(is_victim);
        (0..3).filter(|i| *i != victim).all(knows_victim).then_some(())
    });
    cluster.kill(victim);
    let why = cluster.until("another node says that the partition has no leader", || {
        let (status, why) = get(&cluster, other, path);
        assert_eq!(status, 200, "{why}");
        (why["healthy"] == false && why["summary"].as_str().unwrap().starts_with("leader none")).then_some(why)
    });
    let summary = why["summary"].as_str().unwrap();
    assert!(summary.contains(&format!("ISR was {{{id}}}; broker {id} fenced")), "{summary}");
    assert!(summary.contains(" because "), "{summary}");
    assert_eq!(why["waiting_for"], format!("broker {id}"));
    let links = why["because"].as_array().unwrap();
    let fence = links.iter().find(|link| link["text"].as_str().unwrap().starts_with(&format!("broker {id} fenced")));
    let fence = fence.expect("the fence is a link of the chain");
    assert!(fence["time"].as_str().unwrap().starts_with("20") && fence["event"].is_u64(), "{fence}");

    let (_, of_broker) = get(&cluster, other, &format!("/admin/v1/why/brokers/{id}"));
    assert_eq!(of_broker["healthy"], false);
    assert!(of_broker["summary"].as_str().unwrap().starts_with(&format!("broker {id} fenced")), "{of_broker}");

    // The command line prints the same explanation.
    let printed = output_of(&cluster, other, &["why", "partition", "lonely", "0"]);
    assert!(printed.starts_with("partition lonely-0: leader none: ISR was"), "{printed}");
    assert!(printed.contains(&format!("waiting for: broker {id}\n")), "{printed}");
    let printed = output_of(&cluster, other, &["why", "broker", &id.to_string()]);
    assert!(printed.starts_with(&format!("broker {id}: broker {id} fenced")), "{printed}");
    let printed = output_of(&cluster, other, &["events", "--broker", &id.to_string(), "--kind", "broker_fenced"]);
    assert!(printed.lines().count() == 1 && printed.contains(" because "), "{printed}");
    let missing = format!("http://127.0.0.1:{}", cluster.nodes[other].http);
    let output = rookery(&["why", "broker", "77", "--http", &missing], "");
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stderr).contains("broker 77 is not registered"));

    // The fencing decision did not wait for gossip. Gossip reaches the same conclusion a moment
    // later, unless the node returns first.
    let down = "rookery_gossip_changes_total{liveness=\"down\"}";
    cluster.until("gossip declares the victim down", || cluster.metrics(other).contains(down).then_some(()));

    // After the restart the partition is healthy, and every node has the same event log.
    cluster.launch(victim);
    cluster.wait_ready(victim);
    cluster
        .until("the partition is healthy again", || (get(&cluster, victim, path).1["healthy"] == true).then_some(()));
    let all = cluster.until("three nodes with one event log", || {
        let logs: Vec<Vec<Value>> = (0..3).map(|i| events(&cluster, i)).collect();
        (logs[0] == logs[1] && logs[1] == logs[2]).then(|| logs[0].clone())
    });
    for kind in
        ["cluster_formed", "broker_registered", "topics_created", "broker_fenced", "leader_lost", "leader_elected"]
    {
        assert!(all.iter().any(|event| event["kind"] == kind), "no {kind} in {all:#?}");
    }

    // The suspicion that preceded the fencing is an event too. The controller that fenced the
    // broker counts both in its metrics.
    let fence = all.iter().find(|event| event["kind"] == "broker_fenced" && event["broker"]["id"] == id).unwrap();
    let suspicion_kinds = ["connection_closed", "silent", "suspected_by_gossip"];
    let suspicion = all.iter().find(|event| {
        suspicion_kinds.iter().any(|kind| event["kind"] == *kind)
            && event["broker"]["id"] == id
            && event["number"].as_u64() < fence["number"].as_u64()
    });
    assert!(suspicion.is_some(), "no suspicion of {id} in {all:#?}");
    assert!(all.iter().any(|event| event["kind"] == "controller_activated"), "{all:#?}");
    let fencing_controller = usize::try_from(fence["controller"].as_u64().unwrap()).unwrap() - 1;
    let metrics = cluster.metrics(fencing_controller);
    assert!(!metrics.contains("rookery_cluster_events_total{kind=\"broker_fenced\"} 0\n"), "{metrics}");
    for name in ["rookery_broker_failure_findings_total{finding=", "rookery_broker_failure_verdicts_total{why="] {
        assert!(metrics.contains(name), "no {name} in\n{metrics}");
    }

    // The event log survives a restart of all nodes.
    (0..3).for_each(|i| cluster.kill(i));
    cluster.launch_all();
    assert_eq!(events(&cluster, 0)[..all.len()], all[..]);
}

#[test]
fn every_node_explains_a_group_as_its_coordinator_does() {
    let cluster = Cluster::start(3);
    assert_eq!(get(&cluster, 0, "/admin/v1/why/groups/g").0, 404, "no group exists yet");
    cluster.rookery(&["topic", "create", "t"], "");
    cluster
        .until("an offset is committed", || (0..3).any(|i| cluster.commit_offset(i, "t", 5) == "NONE").then_some(()));
    for i in 0..3 {
        let (status, why) = get(&cluster, i, "/admin/v1/why/groups/g");
        assert_eq!((status, &why["healthy"]), (200, &true.into()), "{why}");
        assert!(why["summary"].as_str().unwrap().starts_with("healthy: it has no members"), "{why}");
        assert!(output_of(&cluster, i, &["why", "group", "g"]).starts_with("group g: healthy: it has no members"));
        let (status, problem) = get(&cluster, i, "/admin/v1/why/groups/other");
        assert_eq!(status, 404, "{problem}");
    }
}

/// The value of a series, if it is there.
fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn group_lag_is_known_without_a_replica_on_the_coordinator() {
    let cluster = Cluster::start(3);
    let topics = ["a", "b", "c"];
    for topic in topics {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1", "--replication-factor", "1"], "");
        cluster.produce(topic, 0..10);
        let commits = || (0..3).any(|i| cluster.commit_offset(i, topic, 4) == "NONE").then_some(());
        cluster.until("an offset is committed", commits);
        assert_eq!(cluster.consume(topic).len(), 10);
    }
    let metrics = |i: usize| {
        let url = format!("http://127.0.0.1:{}/metrics?partitions=true", cluster.nodes[i].http);
        agent().get(&url).call().unwrap().body_mut().read_to_string().unwrap()
    };
    for topic in topics {
        for (series, least) in [
            (
                format!("rookery_partition_high_watermark{{topic=\"{topic}\",partition=\"0\",durability=\"fsync\"}}"),
                10.0,
            ),
            (format!("rookery_group_committed_offset{{topic=\"{topic}\",partition=\"0\",group=\"g\"}}"), 4.0),
            (format!("rookery_topic_received_records_total{{topic=\"{topic}\",durability=\"fsync\"}}"), 10.0),
            (format!("rookery_topic_sent_records_total{{topic=\"{topic}\",durability=\"fsync\"}}"), 10.0),
        ] {
            cluster.until(&format!("one broker exports {series}"), || {
                let reported: Vec<f64> = (0..3).filter_map(|i| value(&metrics(i), &series)).collect();
                (reported.len() == 1 && reported[0] >= least).then_some(())
            });
        }
    }
    let all = [0, 1, 2].map(metrics);
    for stage in [
        "rookery_fetch_read_seconds_count",
        "rookery_fetch_wait_seconds_count",
        "rookery_net_queue_seconds_count",
        "rookery_net_send_seconds_count{api=\"Fetch\"}",
        "rookery_net_send_seconds_count{api=\"Produce\"}",
        "rookery_produce_append_seconds_count{durability=\"fsync\"}",
        "rookery_quorum_write_seconds_count",
        "rookery_storage_commit_seconds_count{durability=\"fsync\"}",
    ] {
        let counted = all.iter().any(|metrics| value(metrics, stage).is_some_and(|count| count > 0.0));
        assert!(counted, "{stage} is nowhere in\n{}", all[0]);
    }
    for store in ["log", "quorum"] {
        let series = format!("rookery_storage_writes_stopped{{store=\"{store}\"}}");
        cluster.until("RocksDB takes writes", || (value(&metrics(0), &series) == Some(0.0)).then_some(()));
    }
}

#[test]
fn the_quorum_leader_reports_the_lag_of_a_stopped_voter() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.until("a controller", || cluster.controller(0));
    let stopped_voter = (leader + 1) % 3;
    cluster.kill(stopped_voter);
    let series = format!("rookery_quorum_voter_lag_entries{{node=\"{}\"}}", stopped_voter + 1);
    // Fencing the stopped broker appends an entry that it lacks.
    cluster.until("it lacks entries", || value(&cluster.metrics(leader), &series).filter(|lag| *lag > 0.0));
    cluster.launch(stopped_voter);
    cluster.wait_ready(stopped_voter);
    cluster.until("it has them all", || value(&cluster.metrics(leader), &series).filter(|lag| *lag == 0.0));
}
