//! Nodes that start from settings written for Kafka, in the places where Kafka runs.

use crate::harness::{Cluster, Role, call_on, expected, metadata};
use crate::skip::skip;
use rookery_protocol::messages::MetadataRequest;
use std::ffi::OsStr;
use std::fs;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

const ROOKERY: &str = env!("CARGO_BIN_EXE_rookery");

/// Starts a node from a properties file that names the controllers as bootstrap servers.
fn launch_by(cluster: &mut Cluster, i: usize, host: &str, mut command: Command) {
    let controllers = cluster.nodes.iter().filter(|node| node.role != Role::Broker);
    let servers: Vec<String> = controllers.map(|node| format!("{host}:{}", node.peer)).collect();
    let node = &cluster.nodes[i];
    let (roles, listeners) = match node.role {
        Role::Both => ("broker,controller", format!("PLAINTEXT://:{},CONTROLLER://:{}", node.kafka, node.peer)),
        Role::Broker => ("broker", format!("PLAINTEXT://:{}", node.kafka)),
        Role::Controller => ("controller", format!("CONTROLLER://:{}", node.peer)),
    };
    let file = cluster.data_dir(i).with_extension("cfg");
    let lines = [
        format!("process.roles={roles}"),
        format!("listeners={listeners}"),
        format!("advertised.listeners={}", listeners.replace("//", &format!("//{host}"))),
        format!("controller.quorum.bootstrap.servers={}", servers.join(",")),
        format!("log.dirs={}", cluster.data_dir(i).display()),
        format!("http.listener=127.0.0.1:{}", node.http),
        "controller.listener.names=CONTROLLER".to_owned(),
        "connections.max.idle.ms=-1".to_owned(),
    ];
    fs::write(&file, lines.join("\r\n")).unwrap();
    command.args(["server", "--config"]).arg(file).env("KAFKA_NODE_ID", (i + 1).to_string());
    command.env("NOT_UTF8", OsStr::from_bytes(b"\xFF"));
    cluster.spawn(i, command);
}

fn launch(cluster: &mut Cluster, i: usize) {
    launch_by(cluster, i, "127.0.0.1", Command::new(ROOKERY));
}

#[test]
fn bootstrap_servers_form_one_cluster_that_restarts_with_a_majority() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Controller, Role::Both, Role::Broker, Role::Broker]);
    for i in [0, 2, 3, 4] {
        launch(&mut cluster, i);
    }
    cluster.wait_for_reason(0, &format!("responds at 127.0.0.1:{} (", cluster.nodes[1].peer));
    launch(&mut cluster, 1);
    (0..5).for_each(|i| cluster.wait_ready(i));
    assert_eq!(cluster.view(4).unwrap()["quorum"]["voters"].as_array().unwrap().len(), 3);
    cluster.rookery(&["topic", "create", "t", "--replication-factor", "3", "--config", "retention.ms=2d"], "");
    cluster.produce("t", 0..50);

    (0..5).for_each(|i| cluster.kill(i));
    (1..5).for_each(|i| launch(&mut cluster, i));
    (1..5).for_each(|i| cluster.wait_ready(i));
    cluster.produce("t", 50..100);
    assert_eq!(cluster.consume("t"), expected(100));

    // The node that formed the cluster joins it again on an empty disk.
    cluster.wipe(0);
    launch(&mut cluster, 0);
    let id = cluster.view(1).unwrap()["cluster_id"].clone();
    cluster.until("the wiped node has joined", || (cluster.view(0)?["cluster_id"] == id).then_some(()));
}

#[test]
fn a_node_starts_among_hidden_files_and_listens_on_ipv4_and_ipv6_once_it_is_ready() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    fs::create_dir_all(cluster.data_dir(0).join(".snapshot")).unwrap();
    fs::write(cluster.data_dir(0).join(".keep"), "").unwrap();
    launch(&mut cluster, 0);
    // Polls without a pause, to hit the moment at which the node turns ready.
    cluster.until("it is ready", || (0..200).any(|_| cluster.not_ready(0).is_none()).then_some(()));
    for host in ["127.0.0.2", "::1"].into_iter().filter(|host| TcpListener::bind((*host, 0)).is_ok()) {
        for port in [cluster.nodes[0].kafka, cluster.nodes[0].peer] {
            assert!(TcpStream::connect((host, port)).is_ok(), "{host} {port}");
        }
    }
}

#[test]
fn a_node_waits_until_its_own_name_resolves() {
    if !Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|output| output.status.success()) {
        return skip("root (a mount namespace with its own /etc/hosts)");
    }
    let mut cluster = Cluster::planned(&[Role::Both]);
    let [hosts, sources] = ["hosts", "nsswitch"].map(|name| cluster.data_dir(0).with_extension(name));
    fs::write(&hosts, "").unwrap();
    fs::write(&sources, "hosts: files\n").unwrap();
    let script = r#"mount --bind "$0" /etc/hosts && mount --bind "$1" /etc/nsswitch.conf && shift && exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).args([&hosts, &sources]).arg(ROOKERY);
    launch_by(&mut cluster, 0, "late.test", command);
    cluster.until("it waits", || cluster.tail(0).contains("does not resolve").then_some(()));
    fs::write(&hosts, "127.0.0.1 late.test\n").unwrap();
    cluster.wait_ready(0);
    assert_eq!(metadata(cluster.nodes[0].kafka).brokers[0].host, "late.test");
}

#[test]
fn sigterm_during_the_start_ends_a_node_cleanly() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    for part in ["directory.json", "quorum"].repeat(10).into_iter().chain(["log"]) {
        let _ = fs::remove_dir_all(cluster.data_dir(0));
        cluster.launch(0);
        let path = cluster.data_dir(0).join(part);
        cluster.until("the start has come that far", || (0..50_000).any(|_| path.exists()).then_some(()));
        assert!(cluster.terminate(0).success(), "{}", cluster.tail(0));
    }
    cluster.launch_all();
}

#[test]
fn a_node_and_a_command_take_their_logins_from_a_jaas_file() {
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let mut cluster = Cluster::planned(&[Role::Both]);
    let [jaas, client] = ["jaas", "client"].map(|name| cluster.data_dir(0).with_extension(name));
    let server_entry = format!("KafkaServer {{ {MODULE} user_alice=\"hunter2\"; }};");
    let client_entry = format!("KafkaClient {{ {MODULE} username=alice password=\"${{password}}\"; }};");
    fs::write(&jaas, server_entry + &client_entry).unwrap();
    fs::write(&client, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN").unwrap();
    let options = format!("-Xmx1G -Djava.security.auth.login.config={}", jaas.display());
    let environment = [
        ("KAFKA_OPTS", options.as_str()),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:SASL_PLAINTEXT"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
    ];
    cluster.launch_in(0, &[], &environment);
    cluster.wait_ready(0);
    let run = |password: &str, arguments: &[&str]| {
        let mut command = Command::new(ROOKERY);
        command.args(arguments).args(["--bootstrap", &cluster.bootstrap(), "--command-config"]).arg(&client);
        command.env("KAFKA_OPTS", format!("{options} -Dpassword={password}")).output().unwrap()
    };
    for (password, is_valid) in [("hunter3", false), ("hunter2", true)] {
        let output = run(password, &["user", "create", "alice", "--generate"]);
        assert_eq!(output.status.success(), is_valid, "{output:?}");
    }
    cluster.until("health warns that the fixed password stays valid", || {
        let report = run("hunter2", &["health", "--cluster"]).stdout;
        String::from_utf8_lossy(&report).contains("also exist as SCRAM users").then_some(())
    });
    assert!(!fs::read_to_string(cluster.log(0)).unwrap().contains("hunter"));
    fs::write(&jaas, "").unwrap();
    let refusal = String::from_utf8(run("hunter2", &["topic", "list"]).stderr).unwrap();
    assert!(refusal.contains("has no entry KafkaClient"), "{refusal}");
}

#[test]
fn a_node_with_bitnamis_variables_requires_certificates_and_renews_its_own() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.security(&["init"], "", &[]);
    let mounted = cluster.security_file("");
    let mount = || {
        let node = fs::read_to_string(mounted.join("node.pem")).unwrap();
        let (key, chain) = node.split_at(node.find("-----BEGIN CERTIFICATE").unwrap());
        fs::create_dir_all(mounted.join("certs")).unwrap();
        fs::write(mounted.join("certs/kafka.keystore.key"), key).unwrap();
        fs::write(mounted.join("certs/kafka.keystore.pem"), chain).unwrap();
        fs::copy(mounted.join("ca.pem"), mounted.join("certs/kafka.truststore.pem")).unwrap();
    };
    mount();
    let environment = [
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:SSL"),
        ("KAFKA_MOUNTED_CONF_DIR", mounted.to_str().unwrap()),
        ("KAFKA_TLS_TYPE", "PEM"),
    ];
    cluster.launch_in(0, &["--set=http.ssl.enable=false", "--set=http.authentication=none"], &environment);
    cluster.wait_ready(0);
    let port = cluster.nodes[0].kafka;
    let error = cluster.connect_tls(port, None).read(&mut [0]).unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");

    let served = || {
        let mut client = cluster.connect_tls(port, Some("ops"));
        assert_eq!(call_on(&mut client, 12, &MetadataRequest::default()).brokers.len(), 1);
        client.conn.peer_certificates().unwrap()[0].to_vec()
    };
    let first = served();
    cluster.security(&["certificate"], "", &["node", "--host=localhost", "--host=127.0.0.1", "--replace"]);
    mount();
    cluster.signal(0, "HUP");
    cluster.until("it serves the new certificate", || (served() != first).then_some(()));
}

#[test]
fn a_node_that_names_its_keystore_keeps_bitnamis_default_of_required_certificates() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.security(&["init"], "", &[]);
    let [keystore, truststore] = ["node.pem", "ca.pem"].map(|name| cluster.security_file(name));
    let environment = [
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:SSL"),
        ("KAFKA_CFG_SSL_KEYSTORE_LOCATION", keystore.to_str().unwrap()),
        ("KAFKA_CFG_SSL_TRUSTSTORE_LOCATION", truststore.to_str().unwrap()),
    ];
    cluster.launch_in(0, &[], &environment);
    cluster.wait_ready(0);
    let mut client = cluster.connect_tls(cluster.nodes[0].kafka, Some("billing"));
    assert_eq!(call_on(&mut client, 12, &MetadataRequest::default()).brokers.len(), 1);
    let mut anonymous = cluster.connect_tls(cluster.nodes[0].kafka, None);
    let refusal = std::io::Read::read(&mut anonymous, &mut [0]).unwrap_err().to_string();
    assert!(refusal.contains("CertificateRequired"), "{refusal}");
}
