//! Tests nodes that start from copied data directories. A copy of a node or of a cluster stays
//! apart from its original, and one that has only moved to new addresses keeps working.

use crate::harness::{BINARY, Cluster, Role, expected, free_ports, metadata, refused, server_args};
use std::fs;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::process::Command;

const REMEDY: &str = "rookery restore --new-cluster";

/// Starts the nodes, and waits until each has stored its peer address.
fn launch(cluster: &mut Cluster, nodes: Range<usize>) {
    nodes.clone().for_each(|i| cluster.launch(i));
    for i in nodes {
        cluster.wait_ready(i);
        let address = format!("\"peer\": \"127.0.0.1:{}\"", cluster.nodes[i].peer);
        let file = cluster.data_dir(i).join("addresses.json");
        cluster
            .until("the address is stored", || fs::read_to_string(&file).ok().filter(|text| text.contains(&address)));
    }
}

/// A stopped cluster with 100 records in `t`, and a copy of it on other ports.
fn original_and_copy(roles: &[Role]) -> (Cluster, Cluster) {
    let mut original = Cluster::planned(roles);
    launch(&mut original, 0..roles.len());
    original.rookery(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "3"], "");
    original.produce("t", 0..100);
    (0..roles.len()).for_each(|i| original.kill(i));
    let copy = Cluster::planned(roles);
    for i in 0..roles.len() {
        assert!(
            Command::new("cp").arg("-a").args([original.data_dir(i), copy.data_dir(i)]).status().unwrap().success()
        );
    }
    (original, copy)
}

fn args(cluster: &Cluster, i: usize, voters: &str) -> Vec<String> {
    let node = &cluster.nodes[i];
    server_args(i + 1, node.role, &cluster.data_dir(i), [node.kafka, node.peer, node.http], voters)
}

fn wait_for_log(cluster: &Cluster, i: usize, text: &str) {
    cluster.until(text, || fs::read_to_string(cluster.log(i)).ok().filter(|log| log.contains(text)));
}

fn assert_only_own_brokers(cluster: &Cluster, i: usize) {
    for broker in metadata(cluster.nodes[i].kafka).brokers {
        assert!(cluster.nodes.iter().any(|node| i32::from(node.kafka) == broker.port), "{broker:?}");
    }
}

#[test]
fn a_copy_refuses_to_start_beside_its_original_and_stays_apart_from_a_later_one() {
    let (mut original, mut copy) = original_and_copy(&[Role::Both; 3]);
    launch(&mut original, 0..3);
    for voters in [copy.voters(), original.voters()] {
        let (error, _) = refused(&args(&copy, 2, &voters));
        assert!(error.contains(REMEDY) && error.contains(&original.nodes[2].peer.to_string()), "{error}");
    }

    // The copy's metadata keeps the original's address for node 3.
    (0..3).for_each(|i| original.kill(i));
    launch(&mut copy, 0..2);
    launch(&mut original, 0..3);
    (0..2).for_each(|i| copy.kill(i));
    launch(&mut copy, 0..2);
    assert!(original.terminate(0).success());
    copy.produce("t", 100..200);
    launch(&mut original, 0..1);
    assert_eq!(copy.consume("t"), expected(200));
    assert_eq!(original.consume("t"), expected(100));
    assert_only_own_brokers(&original, 0);
    assert_only_own_brokers(&copy, 0);
}

#[test]
fn a_copy_with_the_originals_voter_list_does_not_replace_its_stopped_original() {
    let (mut original, copy) = original_and_copy(&[Role::Both; 3]);
    launch(&mut original, 0..2);
    let mut settings = args(&copy, 2, &original.voters());
    settings.push(format!("--set=advertised.peer.listener=127.0.0.1:{}", copy.nodes[2].peer));
    let (error, _) = refused(&settings);
    assert!(error.contains(REMEDY) && error.contains("still lists node 3"), "{error}");
    assert_only_own_brokers(&original, 0);

    // Another name for the same port is no copy.
    let alias = format!("--set=advertised.peer.listener=localhost:{}", original.nodes[2].peer);
    original.launch_with(2, &[&alias]);
    original.wait_ready(2);
    assert_eq!(original.consume("t"), expected(100));
}

#[test]
fn a_broker_copy_counts_as_a_move_and_the_original_can_return_without_loss() {
    let (mut original, mut copy) = original_and_copy(&[Role::Both, Role::Broker, Role::Broker]);
    launch(&mut original, 0..2);
    let mut command = Command::new(BINARY);
    command.args(args(&copy, 2, &original.voters()));
    copy.spawn(2, command);
    copy.wait_ready(2);
    original.produce("t", 100..200);
    assert!(refused(&args(&original, 2, &original.voters())).0.contains(REMEDY));

    copy.kill(2);
    launch(&mut original, 2..3);
    original.wait_in_sync(0);
    assert_eq!(original.consume("t"), expected(200));
}

#[test]
fn a_moved_cluster_sends_nothing_to_its_old_addresses() {
    let roles = [Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let (original, mut copy) = original_and_copy(&roles);
    let listen = |i: usize| {
        let address = ("127.0.0.1", original.nodes[i].peer);
        (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap())
    };
    // A node that knows its old address checks it once. An earlier release stored none.
    fs::remove_file(copy.data_dir(0).join("addresses.json")).unwrap();
    fs::write(copy.data_dir(1).join("addresses.json"), "{\"peer").unwrap();
    let mut old_ports = vec![listen(0), listen(1), listen(3)];
    launch(&mut copy, 0..3);
    old_ports.push(listen(2));
    copy.produce("t", 100..200);

    (0..3).for_each(|i| copy.kill(i));
    copy.wipe(3);
    launch(&mut copy, 0..4);
    copy.wait_in_sync(0);
    assert_eq!(copy.consume("t"), expected(200));
    for (tcp, udp) in old_ports {
        tcp.set_nonblocking(true).unwrap();
        udp.set_nonblocking(true).unwrap();
        assert_eq!(tcp.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(udp.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[test]
fn a_clone_with_unchanged_settings_has_no_vote_and_exits_when_the_original_starts() {
    let (mut original, mut copy) = original_and_copy(&[Role::Both; 3]);
    // As on another machine: it reaches the others, but its advertised address does not lead to it.
    let mut clone = args(&copy, 2, &original.voters());
    clone.push(format!("--set=advertised.peer.listener=127.0.0.1:{}", original.nodes[2].peer));
    let mut command = Command::new(BINARY);
    command.args(&clone);
    copy.spawn(2, command);
    original.launch(0);
    // A stall is shown after ten seconds, which is time for many elections.
    original.until("health reports the clone", || {
        assert_eq!((original.controller(0), copy.controller(2)), (None, None));
        original.get(0, "/admin/v1/health").filter(|health| health.to_string().contains("refuses a process as voter 3"))
    });

    launch(&mut original, 1..3);
    wait_for_log(&copy, 2, "rookery: node id 3 is used twice");
    assert!(refused(&clone).0.contains(REMEDY));
    assert_eq!(original.consume("t"), expected(100));
    assert_only_own_brokers(&original, 1);
}

#[test]
fn secured_controllers_move_one_at_a_time_or_together() {
    let mut cluster = Cluster::start_secured(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..100);
    // The other two still have the old voter list, and elect a controller that it does not know.
    assert!(cluster.terminate(2).success());
    cluster.until("the controller changes", || cluster.quorum(&["transfer"], 0).status.success().then_some(()));
    [cluster.nodes[2].peer] = free_ports();
    launch(&mut cluster, 2..3);
    cluster.wait_in_sync(2);
    cluster.produce("t", 100..200);

    for i in 0..3 {
        cluster.kill(i);
        [cluster.nodes[i].peer] = free_ports();
    }
    launch(&mut cluster, 0..3);
    cluster.wait_in_sync(0);
    // A wiped voter heals at its new address.
    cluster.kill(1);
    cluster.wipe(1);
    launch(&mut cluster, 1..2);
    cluster.produce("t", 200..300);
    assert_eq!(cluster.consume("t"), expected(300));
}

#[test]
fn a_moved_node_grows_into_a_cluster_whose_unlisted_voters_restart_without_it() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Controller]);
    cluster.listed = 1;
    cluster.fails_over_slowly = true;
    launch(&mut cluster, 0..1);
    cluster.kill(0);
    [cluster.nodes[0].peer] = free_ports();
    launch(&mut cluster, 0..3);
    let peers = [1, 2].map(|i| format!("127.0.0.1:{}", cluster.nodes[i].peer));
    for (id, peer) in ["2", "3"].into_iter().zip(&peers) {
        let added = cluster.quorum(&["add", id, "--peer", peer], 0);
        assert!(added.status.success(), "{added:?}");
    }
    for i in 0..3 {
        cluster.until("the new voters' addresses are stored", || {
            let stored = fs::read_to_string(cluster.data_dir(i).join("addresses.json")).ok();
            stored.filter(|stored| peers.iter().all(|peer| stored.contains(peer)))
        });
    }
    (0..3).for_each(|i| cluster.kill(i));
    launch(&mut cluster, 1..3);
}
