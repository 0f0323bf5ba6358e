//! Refused starts: the node prints one line with the problem, its cause and the remedy, exits with
//! an error code, and changes nothing.

use crate::harness::{Cluster, Role, expected, free_ports, refused, server_args};
use rookery_peer::{AddressBook, LocalIdentity, PeerConfig, PeerEvents, PeerIdentity, PeerServer, PeerServices};
use rookery_raft::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Every file below a directory with its content, and when it was written.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(snapshot(&path));
        } else {
            let written = path.metadata().unwrap().modified().unwrap();
            files.insert(path.clone(), (std::fs::read(&path).unwrap(), written));
        }
    }
    files
}

/// Asserts that the start fails with exit code `code`, and a message that contains `part`.
fn assert_refused(args: &[impl AsRef<str>], part: &str, code: i32) {
    let (message, status) = refused(args);
    assert!(message.contains(part), "expected {part:?}: {message}");
    assert_eq!(status, Some(code), "{message}");
}

#[test]
fn a_port_in_use_or_a_wrong_setting_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap().to_string();
    let data = dir.path().join("data");
    let free: [u16; 3] = free_ports();
    let [kafka, peer, http] = free.map(|port| format!("127.0.0.1:{port}"));
    let data = data.to_str().unwrap();
    let with = |kafka: &str, peer: &str, http: &str| {
        ["server", "--data-dir", data, "--listen", kafka, "--peer", peer, "--http", http].map(str::to_owned)
    };
    assert_refused(&with(&taken, &peer, &http), "the port is in use", 1);
    assert!(!Path::new(data).exists(), "nothing was made");
    assert_refused(&with(&kafka, &taken, &http), "the port is in use", 1);
    assert_refused(&with(&kafka, &peer, &taken), "the port is in use", 1);
    for (args, part) in [
        (vec!["--set", "num.partitions=none"], "num.partitions = `none` (from flag --set num.partitions)"),
        (vec!["--set", "num.partition=1"], "did you mean `num.partitions`?"),
        (vec!["--roles", "broker"], "to find its cluster"),
        (vec!["--roles", "broker", "--voters", "1@127.0.0.1:9192"], "process.roles has no `controller`"),
    ] {
        assert_refused(&[vec!["server"], args].concat(), part, 2);
    }
}

#[test]
fn a_locked_damaged_or_foreign_directory_is_refused() {
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..100);
    let node = &cluster.nodes[0];
    let voters = cluster.voters();
    let ports = [node.kafka, node.peer, node.http];
    let start = |id: usize, data: &Path, ports: [u16; 3]| server_args(id, Role::Both, data, ports, &voters);
    let data = cluster.data_dir(0);
    // A second process is refused while the node runs.
    let second_ports = free_ports();
    let sole_voter = format!("1@127.0.0.1:{}", second_ports[1]);
    assert_refused(&server_args(1, Role::Both, &data, second_ports, &sole_voter), "is in use by another process", 1);
    assert_eq!(cluster.consume("t"), expected(100));
    assert!(cluster.terminate(0).success());

    let properties = data.join("directory.json");
    let original = std::fs::read(&properties).unwrap();
    let refuse = |content: &[u8], part: &str| {
        std::fs::write(&properties, content).unwrap();
        let before = snapshot(&data);
        assert_refused(&start(1, &data, ports), part, 1);
        assert_eq!(before.keys().collect::<Vec<_>>(), snapshot(&data).keys().collect::<Vec<_>>());
        assert!(before == snapshot(&data), "something was changed");
    };
    refuse(b"\x00garbage", "is damaged");
    refuse(b"{\"format_version\": 99}", "format version 99");
    let other = String::from_utf8(original.clone()).unwrap().replace("\"node_id\": 1", "\"node_id\": 7");
    refuse(other.as_bytes(), "belongs to node 7");
    std::fs::write(&properties, &original).unwrap();

    let foreign = cluster.data_dir(8);
    std::fs::create_dir(&foreign).unwrap();
    std::fs::write(foreign.join("precious"), "data").unwrap();
    let before = snapshot(&foreign);
    assert_refused(&start(1, &foreign, ports), "not a Rookery data directory", 1);
    assert!(before == snapshot(&foreign));

    // With the original file back, the node starts with all its records.
    cluster.launch_all();
    assert_eq!(cluster.consume("t"), expected(100));
}

#[test]
fn an_empty_directory_is_refused_unless_the_setting_allows_it() {
    const NOT_EMPTY: &str = "--set=log.dirs.allow.empty=false";
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..10);
    assert!(cluster.terminate(0).success());
    let node = &cluster.nodes[0];
    let data = cluster.data_dir(0);
    let mut args = server_args(1, Role::Both, &data, [node.kafka, node.peer, node.http], &cluster.voters());
    args.push(NOT_EMPTY.to_owned());
    let refusal = format!("{} is empty or missing, and log.dirs.allow.empty is false", data.display());

    let unmounted = cluster.data_dir(8);
    std::fs::rename(&data, &unmounted).unwrap();
    assert_refused(&args, &refusal, 1);
    assert!(!data.exists());
    std::fs::create_dir_all(data.join("lost+found")).unwrap();
    assert_refused(&args, &refusal, 1);
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1);

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&unmounted, &data).unwrap();
    cluster.launch_with(0, &[NOT_EMPTY]);
    cluster.wait_ready(0);
    assert_eq!(cluster.consume("t"), expected(10));
}

#[test]
fn an_empty_directory_is_refused_after_a_recorded_start() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let marker = cluster.data_dir(8);
    let setting = format!("--set=log.dirs.marker.file={}", marker.display());
    cluster.launch_with(0, &[&setting]);
    cluster.wait_ready(0);
    cluster.kill(0);
    let node = &cluster.nodes[0];
    let data = cluster.data_dir(0);
    let mut args = server_args(1, Role::Both, &data, [node.kafka, node.peer, node.http], &cluster.voters());
    args.push(setting.clone());

    std::fs::remove_dir_all(&data).unwrap();
    assert_refused(&args, &format!("the disk is new, delete {}", marker.display()), 1);
    assert!(!data.exists());
    std::fs::remove_file(&marker).unwrap();
    cluster.launch_with(0, &[&setting]);
    cluster.wait_ready(0);
    assert!(marker.exists());
}

#[test]
fn a_damaged_or_removed_metadata_log_is_refused() {
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t"], "");
    assert!(cluster.terminate(0).success());
    let node = &cluster.nodes[0];
    let data = cluster.data_dir(0);
    let args = server_args(1, Role::Both, &data, [node.kafka, node.peer, node.http], &cluster.voters());
    let log = data.join("quorum").join("log");
    let current = std::fs::read(log.join("CURRENT")).unwrap();
    std::fs::write(log.join("CURRENT"), "garbage").unwrap();
    assert_refused(&args, "metadata log is corrupt", 1);
    std::fs::write(log.join("CURRENT"), current).unwrap();
    // A directory that keeps its id but not its votes must never vote again under that id.
    let quorum = data.join("quorum");
    let aside = data.join("aside");
    std::fs::rename(&quorum, &aside).unwrap();
    assert_refused(&args, "metadata log lost synced data", 1);
    assert!(!quorum.exists(), "nothing was made");
    std::fs::rename(&aside, &quorum).unwrap();
    cluster.launch_all();
    cluster.describe("t", "0");
}

#[test]
fn a_store_that_lacks_a_file_is_refused() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let no_reserve = ["--set", "log.dirs.reserve.bytes=0"];
    cluster.launch_with(0, &no_reserve);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..100);
    cluster.kill(0);
    let (node, data) = (&cluster.nodes[0], cluster.data_dir(0));
    let mut args = server_args(1, Role::Both, &data, [node.kafka, node.peer, node.http], &cluster.voters());
    args.extend(no_reserve.map(str::to_owned));
    for name in ["log/CURRENT", "quorum/log/CURRENT", "quorum/sync.mark"] {
        let content = std::fs::read(data.join(name)).unwrap();
        std::fs::remove_file(data.join(name)).unwrap();
        let before = snapshot(&data);
        for _ in 0..2 {
            assert_refused(&args, &format!("{} is missing", data.join(name).display()), 1);
            assert!(snapshot(&data) == before, "the directory changed without {name}");
        }
        std::fs::write(data.join(name), content).unwrap();
    }
    cluster.launch_all();
    assert_eq!(cluster.consume("t"), expected(100));
}

#[test]
fn a_node_of_another_cluster_is_refused() {
    let mut other = Cluster::start(1);
    assert!(other.terminate(0).success());
    let mut others = Cluster::planned(&[Role::Controller, Role::Controller, Role::Controller, Role::Broker]);
    others.launch_all();
    (0..4).for_each(|i| others.kill(i));

    let cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t"], "");
    let stream = cluster.stream("t");
    let before = cluster.view(0).unwrap();
    // The disk of a single-node cluster, which needs no other node to start.
    let mut ports = [other.nodes[0].kafka, other.nodes[0].peer, other.nodes[0].http];
    let voters = cluster.voters().replace(&format!(":{}", cluster.nodes[0].peer), &format!(":{}", ports[1]));
    assert_refused(&server_args(1, Role::Both, &other.data_dir(0), ports, &voters), "belongs to cluster", 1);
    // A voter of three.
    ports[1] = others.nodes[1].peer;
    let voters = cluster.voters().replace(&format!(":{}", cluster.nodes[1].peer), &format!(":{}", ports[1]));
    assert_refused(&server_args(2, Role::Both, &others.data_dir(1), ports, &voters), "belongs to cluster", 1);
    // A broker.
    ports[1] = others.nodes[3].peer;
    assert_refused(
        &server_args(4, Role::Broker, &others.data_dir(3), ports, &cluster.voters()),
        "belongs to cluster",
        1,
    );
    let written = stream.finish();
    assert_eq!(cluster.consume("t"), expected(written));
    let after = cluster.view(0).unwrap();
    for unchanged in ["cluster_id", "brokers"] {
        let epochs = |view: &serde_json::Value| match unchanged {
            "brokers" => view["brokers"].as_array().unwrap().iter().map(|b| b["epoch"].clone()).collect(),
            name => view[name].clone(),
        };
        assert_eq!(epochs(&before), epochs(&after));
    }
}

#[test]
fn a_duplicate_node_id_is_refused() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Both, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "4"], "");
    let stream = cluster.stream("t");
    let epochs = || {
        let view = cluster.view(0).unwrap();
        let brokers = view["brokers"].as_array().unwrap().clone();
        brokers.iter().map(|b| (b["node_id"].clone(), b["epoch"].clone(), b["fenced"].clone())).collect::<Vec<_>>()
    };
    let before = epochs();
    // As a voter: another process responds at the address in the voter list.
    for role in [Role::Both, Role::Controller] {
        let args = server_args(3, role, &cluster.data_dir(8), free_ports(), &cluster.voters());
        assert_refused(&args, "node id 3 is used twice", 1);
    }
    // As a broker.
    let args = server_args(4, Role::Broker, &cluster.data_dir(9), free_ports(), &cluster.voters());
    assert_refused(&args, "node id 4 is used twice", 1);

    let written = stream.finish();
    assert_eq!(cluster.consume("t"), expected(written));
    assert_eq!(epochs(), before, "no broker registered again or was fenced");
    for i in 0..3 {
        let log = std::fs::read_to_string(cluster.log(i)).unwrap();
        let incarnations =
            log.lines().filter_map(|l| l.split_once("gossip state changed node=4 incarnation=")?.1.split(' ').next());
        assert_eq!(incarnations.collect::<BTreeSet<_>>().len(), 1, "node {} heard of the second process: {log}", i + 1);
    }
    let broker_log = std::fs::read_to_string(cluster.log(3)).unwrap();
    assert!(!broker_log.contains("registering again"), "{broker_log}");
}

/// Like a node of 0.3.0, it has version 1 of the handshake and lacks the requests of 0.4.0.
fn older_node(id: i32) -> PeerServer {
    let identity = LocalIdentity::new(PeerIdentity {
        cluster_id: None,
        node_id: NodeId(id),
        directory_id: DirectoryId::random(),
        incarnation: IncarnationId::random(),
        broker_epoch: BrokerEpoch::UNKNOWN,
    });
    let address = "127.0.0.1:0".parse().unwrap();
    let config = PeerConfig { version_max: 1, ..PeerConfig::default() };
    PeerServer::bind(address, identity, AddressBook::new(), PeerServices::new(), config, PeerEvents::new(), None)
        .unwrap()
}

#[test]
fn a_node_refuses_to_start_beside_voters_older_than_0_4_0() {
    let mut cluster = Cluster::start(1);
    cluster.kill(0);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let older = [older_node(2), older_node(3)];
    let [second, third] = older.each_ref().map(PeerServer::local_addr);
    let node = &cluster.nodes[0];
    let voters = format!("{},2@{second},3@{third}", cluster.voters());
    let data = cluster.data_dir(0);
    let before = snapshot(&data);
    let args = server_args(1, Role::Both, &data, [node.kafka, node.peer, node.http], &voters);
    let remedy = "upgrade every node to 0.4.0 first, or stop all nodes";
    assert_refused(&args, &format!("the voters at {second}, {third} run a release before 0.4.0: {remedy}"), 1);
    assert!(snapshot(&data) == before, "the data directory has changed");
}
