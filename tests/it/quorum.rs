//! The metadata quorum on real processes: how it forms, what it needs, and how a wiped voter
//! rejoins.
//!
//! Formation is the first start, which creates the cluster. A wiped voter heals when the controller
//! replaces its old identity (node id and directory id) with its new one.

mod repeated_add;
mod rollbacks;

use crate::harness::{Cluster, Role, agent, expected, free_ports};
use std::time::Duration;

/// The state of each voter, in the order of their ids.
fn states(quorum: &serde_json::Value) -> Vec<String> {
    let voters = quorum["voter_states"].as_array().unwrap();
    voters.iter().map(|v| v["state"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_first_formation_waits_for_every_voter_and_later_a_majority_is_enough() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.launch(0);
    cluster.launch(1);
    for i in [0, 1] {
        cluster.wait_for_reason(i, "forming a new cluster requires all listed voters; no response from node 3");
        assert_eq!(cluster.view(i).unwrap()["cluster_id"], serde_json::Value::Null);
    }
    cluster.launch(2);
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..100);
    (0..3).for_each(|i| cluster.kill(i));
    for i in [1, 2] {
        cluster.launch(i);
    }
    for i in [1, 2] {
        cluster.wait_ready(i);
    }
    cluster.produce("t", 100..200);
    assert_eq!(cluster.consume("t"), expected(200));
}

#[test]
fn a_wiped_voter_heals_once_the_others_have_a_majority_unless_it_was_removed() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..100);
    cluster.kill(1);
    cluster.kill(2);
    cluster.wipe(2);
    cluster.launch(2);
    cluster.until("it tries to rejoin", || {
        std::fs::read_to_string(cluster.log(2)).ok().filter(|log| log.contains("cannot rejoin the metadata quorum yet"))
    });
    assert_eq!(cluster.controller(0), None);
    cluster.launch(1);
    cluster.until("it passes the readiness probe", || agent().get(cluster.url(2, "/health/in-sync")).call().ok());
    let added = cluster.add_voter(2, 0);
    assert!(added.status.success(), "{added:?}");

    // The majority needs its vote.
    cluster.wait_in_sync(2);
    cluster.kill(0);
    cluster.produce("t", 100..200);
    assert_eq!(cluster.consume("t"), expected(200));
    let removed = cluster.quorum(&["remove", "1"], 2);
    assert!(removed.status.success(), "{removed:?}");
    cluster.wipe(0);
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.wait_in_sync(0);
    assert_eq!(cluster.view(2).unwrap()["quorum"]["voters"].as_array().unwrap().len(), 2);
}

#[test]
fn a_wiped_voter_on_another_address_has_no_vote_until_it_is_added() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..1000);
    let formed = cluster.view(0).unwrap()["cluster_id"].clone();
    let voters = cluster.view(0).unwrap()["quorum"]["voters"].clone();
    let wiped = 2;
    cluster.kill(wiped);
    cluster.wipe(wiped);
    let listed = cluster.nodes[wiped].peer;
    let [moved] = free_ports();
    cluster.nodes[wiped].peer = moved;
    cluster.launch(wiped);
    // The other nodes keep their voter list.
    cluster.nodes[wiped].peer = listed;
    cluster.until("the controller refuses to heal it", || {
        std::fs::read_to_string(cluster.log(wiped)).ok().filter(|log| log.contains("the address of voter 3"))
    });
    cluster.wait_for_reason(wiped, "has no vote in the metadata quorum");
    cluster.wait_for_reason(wiped, "`rookery quorum add 3`");
    assert!(std::fs::read_to_string(cluster.log(wiped)).unwrap().contains("`rookery quorum add 3`"));
    assert_eq!(cluster.view(wiped).unwrap()["cluster_id"], formed);
    for via in [0, wiped] {
        let quorum = cluster.view(via).unwrap()["quorum"].clone();
        assert_eq!(states(&quorum), ["votes", "votes", "no vote"], "through node {}: {quorum}", via + 1);
        assert_eq!(quorum["has_majority"], true, "through node {}: {quorum}", via + 1);
    }

    // The other nodes continue, and the wiped node's broker fetches its replicas again. It lacks
    // only its vote.
    cluster.produce("t", 1000..2000);
    cluster.wait_in_sync(0);
    cluster.produce("t", 2000..3000);
    assert_eq!(cluster.consume("t"), expected(3000));
    assert_eq!(cluster.view(0).unwrap()["quorum"]["voters"], voters, "the wiped node did not replace its old identity");

    // With the controller down, one voter is left. The wiped node does not count towards a
    // majority.
    let controller = cluster.until("the two voters have a controller", || cluster.controller(0));
    let survivor = 1 - controller;
    cluster.kill(controller);
    let term = |cluster: &Cluster| cluster.view(survivor).unwrap()["quorum"]["term"].clone();
    let before = term(&cluster);
    cluster.wait_for_reason(survivor, "no controller answers");
    assert_eq!(
        (term(&cluster), cluster.controller(survivor)),
        (before, None),
        "no election took place, and the dead controller is not reported"
    );
    let quorum = cluster.view(survivor).unwrap()["quorum"].clone();
    assert_eq!(quorum["has_majority"], false, "{quorum}");
    assert_eq!(states(&quorum)[controller], "unreachable", "{quorum}");
    cluster.launch(controller);
    cluster.wait_ready(controller);
    cluster.wait_ready(survivor);

    let replaced = cluster.add_voter(wiped, survivor);
    let printed = String::from_utf8_lossy(&replaced.stdout).into_owned();
    assert!(replaced.status.success() && printed.contains("node 3 is a voter"), "{replaced:?}\n{}", cluster.tails());
    // Adding it again, through the controller or another node, reports that there is nothing to do.
    for via in [survivor, controller] {
        let again = cluster.add_voter(wiped, via);
        let printed = String::from_utf8_lossy(&again.stdout).into_owned();
        assert!(again.status.success() && printed.contains("nothing to do"), "{again:?}\n{}", cluster.tails());
    }
    cluster.wait_ready(wiped);
    let now = cluster.view(0).unwrap()["quorum"]["voters"].clone();
    assert!(now.as_array().unwrap().len() == 3 && now != voters, "{now}");
    cluster.wait_in_sync(0);

    // Its vote counts: the cluster survives the loss of another node. It also stays a voter after a
    // restart.
    cluster.kill(controller);
    cluster.produce("t", 3000..4000);
    assert_eq!(cluster.consume("t"), expected(4000));
    cluster.launch(controller);
    cluster.wait_ready(controller);
    cluster.kill(wiped);
    cluster.nodes[wiped].peer = moved;
    cluster.launch(wiped);
    cluster.wait_ready(wiped);
    cluster.wait_in_sync(wiped);
    assert_storage_is_reported(&cluster, wiped);
    elect_preferred_leaders(&cluster, wiped);
    cluster.kill(survivor);
    cluster.produce("t", 4000..5000);
    assert_eq!(cluster.consume("t"), expected(5000));
}

/// Checks `/admin/v1/storage` for three partitions with a replica on each of three brokers.
fn assert_storage_is_reported(cluster: &Cluster, via: usize) {
    let storage = cluster.get(via, "/admin/v1/storage?topic=t&limit=5").unwrap();
    let directories = storage["directories"].as_array().unwrap();
    assert_eq!(directories.len(), 3, "{storage}");
    for directory in directories {
        assert!(directory["error"].is_null() && directory["replicas"] == 3, "{storage}");
        assert!(directory["usable_bytes"].is_number() && directory["total_bytes"].as_i64() > Some(0), "{storage}");
        assert!(directory["replica_bytes"].as_i64() > Some(0), "{storage}");
    }
    let replicas = storage["replicas"].as_array().unwrap();
    let sizes: Vec<i64> = replicas.iter().map(|replica| replica["size_bytes"].as_i64().unwrap()).collect();
    assert!(sizes.len() == 5 && storage["more"] == 4, "{storage}");
    assert!(sizes[0] > 0 && sizes.is_sorted_by(|a, b| a >= b), "{storage}");
}

/// Brokers that were down have lost their leaderships, and get them back.
fn elect_preferred_leaders(cluster: &Cluster, via: usize) {
    let url = format!("http://127.0.0.1:{}/admin/v1/leaders/elect", cluster.nodes[via].http);
    let outcome = cluster.until("no first replica refuses to lead", || {
        let response = agent().post(&url).header("content-type", "application/json").send(r#"{"topic":"t"}"#);
        let outcome: serde_json::Value = response.ok()?.body_mut().read_json().ok()?;
        outcome["refused"].as_array()?.is_empty().then_some(outcome)
    });
    assert!(outcome["elected"].as_array().unwrap().iter().all(|p| p["leader"].is_number()), "{outcome}");
    for partition in ["0", "1", "2"] {
        cluster.until("the first replica leads", || {
            let row = cluster.describe("t", partition);
            row[2].split(',').next().is_some_and(|first| first == row[0]).then_some(())
        });
    }
}

#[test]
fn two_wiped_voters_of_three_form_no_quorum() {
    // Ten of the real election timeouts pass below.
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    cluster.launch_all();
    let formed = cluster.view(2).unwrap()["cluster_id"].clone();
    (0..3).for_each(|i| cluster.kill(i));
    for i in [0, 1] {
        cluster.wipe(i);
        cluster.launch(i);
    }
    for i in [0, 1] {
        cluster.wait_for_reason(i, "no response from node 3");
    }
    cluster.launch(2);
    for i in [0, 1] {
        cluster.wait_for_reason(i, "has no vote in the metadata quorum");
        assert_eq!(cluster.view(i).unwrap()["cluster_id"], formed);
    }
    let term = || cluster.view(2).unwrap()["quorum"]["term"].clone();
    let before = term();
    std::thread::sleep(Duration::from_secs(3));
    let (now, controller) = (term(), cluster.controller(2));
    assert!(now == before && controller != Some(2), "one voter of three is no quorum: {controller:?}");
    for (i, node) in cluster.nodes.iter().enumerate() {
        assert!(cluster.not_ready(i).is_some());
        // The Kafka port stays closed, so that a client tries another node instead of getting
        // metadata without brokers.
        assert!(std::net::TcpStream::connect(("127.0.0.1", node.kafka)).is_err(), "node {} takes clients", i + 1);
    }
    let refused = cluster.add_voter(0, 2);
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && printed.contains("no active controller"), "{printed}");
}

#[test]
fn a_controller_transfer_under_load_loses_no_record_and_moves_no_partition_leader() {
    let cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.wait_in_sync(0);
    let leaders = || ["0", "1", "2"].map(|p| cluster.leader("t", p));
    let (before, stream) = (leaders(), cluster.stream("t"));
    // The request goes first to the controller, and then to a node that must forward it.
    for is_via_controller in [true, false] {
        let old_controller = cluster.until("a controller", || cluster.controller(0));
        let via = if is_via_controller { old_controller } else { (old_controller + 1) % 3 };
        let done = cluster.quorum(&["transfer"], via);
        let printed = String::from_utf8_lossy(&done.stdout).into_owned();
        assert!(done.status.success(), "{done:?}\n{}", cluster.tails());
        let now = (0..3).find(|i| printed.contains(&format!("node {} is the active controller", i + 1)));
        let now = now.unwrap_or_else(|| panic!("{printed}"));
        assert_ne!(now, old_controller, "{printed}");
        for i in 0..3 {
            cluster.until("every node knows it", || (cluster.controller(i) == Some(now)).then_some(()));
        }
        // The new controller works: it creates a topic.
        cluster.rookery(&["topic", "create", if is_via_controller { "u" } else { "v" }], "");
    }
    let written = stream.finish();
    assert_eq!(cluster.consume("t"), expected(written));
    assert_eq!(leaders(), before);
    let fenced = cluster.get(0, "/admin/v1/events?kind=broker_fenced").unwrap();
    assert_eq!(fenced["events"].as_array().unwrap().len(), 0, "{fenced}");
}

#[test]
fn a_single_node_refuses_a_controller_transfer() {
    let cluster = Cluster::start(1);
    let refused = cluster.quorum(&["transfer"], 0);
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && printed.contains("there is no other voter"), "{printed}");
    assert_eq!(cluster.controller(0), Some(0));
}

#[test]
fn a_cluster_of_one_grows_to_three_voters_and_moves_to_others_under_load() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Both, Role::Controller]);
    cluster.listed = 1;
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    let stream = cluster.stream("t");
    // The quorum does not need their votes, so they become ready without being voters.
    for i in [1, 2, 3] {
        cluster.launch(i);
        cluster.wait_ready(i);
    }
    let outcome_of = |output: std::process::Output| {
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), printed)
    };
    for i in [1, 2] {
        let (is_done, printed) = outcome_of(cluster.add_voter(i, i));
        assert!(is_done && printed.contains("is a voter"), "{printed}\n{}", cluster.tails());
    }
    let voters = |cluster: &Cluster, i: usize| states(&cluster.view(i).unwrap()["quorum"]);
    for i in 0..4 {
        cluster.until("every node knows them", || (voters(&cluster, i) == ["votes"; 3]).then_some(()));
    }

    // Remove the first voter, which has been the leader so far. Then add a controller-only node,
    // whose address must be given.
    let (is_done, printed) = outcome_of(cluster.quorum(&["remove", "1"], 2));
    assert!(is_done && printed.contains("is no longer a voter"), "{printed}\n{}", cluster.tails());
    let (is_done, printed) = outcome_of(cluster.add_voter(3, 1));
    assert!(!is_done && printed.contains("--peer"), "{printed}");
    let peer = format!("127.0.0.1:{}", cluster.nodes[3].peer);
    let (is_done, printed) = outcome_of(cluster.quorum(&["add", "4", "--peer", &peer], 0));
    assert!(is_done, "{printed}\n{}", cluster.tails());
    let (is_done, printed) = outcome_of(cluster.quorum(&["remove", "1"], 0));
    assert!(!is_done && printed.contains("node 1 is not a voter"), "{printed}");
    cluster.rookery(&["topic", "create", "u"], "");

    // The removed node keeps serving, even after a restart with settings that still list it as the
    // only voter.
    assert_eq!(cluster.not_ready(0), None);
    assert!(cluster.terminate(0).success());
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.until("it knows who votes", || (cluster.controller(0)? != 0).then_some(()));
    let written = stream.finish();
    assert_eq!(cluster.consume("t"), expected(written));
    // Every node reports the same quorum, including the observer and the controller-only node.
    for i in 0..4 {
        let quorum = cluster.until("every voter has the whole metadata log", || {
            let quorum = cluster.get(i, "/admin/v1/quorum")?;
            let lags = quorum["voters"].as_array()?.iter().any(|voter| voter["lag"] != 0);
            (!lags && !quorum["observers"].as_array()?.is_empty()).then_some(quorum)
        });
        let ids = |role: &str| {
            let replicas = quorum[role].as_array().unwrap();
            let mut ids: Vec<i64> = replicas.iter().map(|replica| replica["node_id"].as_i64().unwrap()).collect();
            ids.sort_unstable();
            ids
        };
        assert_eq!((ids("voters"), ids("observers")), (vec![2, 3, 4], vec![1]), "through node {}: {quorum}", i + 1);
        assert!(ids("voters").contains(&quorum["leader"].as_i64().unwrap()), "{quorum}");
    }
    let (is_done, printed) = outcome_of(cluster.quorum(&["status"], 0));
    let lists_role = |role: &str| printed.lines().any(|line| line.split_whitespace().nth(1) == Some(role));
    assert!(is_done && ["leader", "voter", "observer"].into_iter().all(lists_role), "{printed}");
    // Two of three are a majority.
    cluster.kill(3);
    cluster.rookery(&["topic", "create", "v"], "");
}
