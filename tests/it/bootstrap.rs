//! `--bootstrap`, ROOKERY_BOOTSTRAP or a client properties file is enough for every command.

use crate::harness::{Cluster, Role, free_ports, rookery};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

/// Forwards one connection to a Kafka port, and replaces the port `from` in responses with `to`.
fn rewriting_proxy(kafka: u16, from: u16, to: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let [from, to] = [from, to].map(|port| format!(":{port}").into_bytes());
    let forward = move |mut source: &TcpStream, mut target: &TcpStream| {
        let mut length = [0; 4];
        source.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        source.read_exact(&mut frame)?;
        if let Some(position) = memchr::memmem::find(&frame, &from) {
            frame[position..][..from.len()].copy_from_slice(&to);
        }
        target.write_all(&[&length, &frame[..]].concat())
    };
    std::thread::spawn(move || {
        let client = listener.accept().unwrap().0;
        let broker = TcpStream::connect(("127.0.0.1", kafka)).unwrap();
        while forward(&client, &broker).and_then(|()| forward(&broker, &client)).is_ok() {}
    });
    address
}

#[test]
fn admin_commands_find_the_bootstrap_broker_and_no_other_node() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch_all();
    for command in ["health --cluster", "cluster", "broker list", "quorum status", "group list", "events"] {
        cluster.rookery(&command.split(' ').collect::<Vec<_>>(), "");
    }
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    assert_eq!(cluster.rookery_fallible(&["health"], "").status.code(), Some(2), "two addresses name no one node");
    assert!(rookery(&["health", "-b", &format!("127.0.0.1:{}", second.kafka)], "").status.success());
    let [closed] = free_ports();
    let bootstrap = format!("127.0.0.1:{closed},127.0.0.1:{}", second.kafka);
    let http = format!("127.0.0.1:{}", first.http);
    let responder = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        command.env("ROOKERY_HTTP", &http).args(["cluster", "--output", "json", "-b", &bootstrap]).args(more);
        serde_json::from_slice::<serde_json::Value>(&command.output().unwrap().stdout).unwrap()["node_id"].take()
    };
    assert_eq!(responder(&[]), 2);
    assert_eq!(responder(&["--http", &http]), 1);

    let other_cluster = Cluster::start(1);
    for (port, reason) in
        [(closed, "refused"), (second.http, "different node"), (other_cluster.nodes[0].http, "different node")]
    {
        let output = rookery(&["health", "-b", &rewriting_proxy(first.kafka, first.http, port)], "");
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(4) && error.contains(reason) && error.contains("--http"), "{error}");
    }
}

#[test]
fn a_properties_file_applies_and_flags_override_it() {
    let cluster = Cluster::start(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    let run = |settings: &str, command: &str, input: &str| {
        std::fs::write(&file, format!("\u{feff}bootstrap.servers={}\r\n{settings}", cluster.bootstrap())).unwrap();
        let arguments: Vec<&str> =
            command.split(' ').chain(["--command-config", file.path().to_str().unwrap()]).collect();
        let output = rookery(&arguments, input);
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    assert_eq!(run("client.id=my_app 1", "topic create t --config max.message.bytes=1000", "").0, 0);
    assert_eq!(run("", "health", "").0, 0);
    assert_eq!(run("", &format!("topic list -b 127.0.0.1:{}", free_ports::<1>()[0]), "").0, 4);

    // The record fits the topic only when it is compressed.
    let large = "x".repeat(5000);
    let (code, text) = run("compression.type=gzip\nacks=1", "produce t", &large);
    assert!(code == 0 && text.contains("acknowledged by the leader"), "{text}");
    assert!(run("compression.type=gzip", "produce t -z none", &large).1.contains("MESSAGE_TOO_LARGE"));
    let (_, text) = run("group.id=app", "consume t --last 1 -e -f %V", "");
    assert!(text.starts_with("5000") && !text.contains("assigned"), "{text}");

    let (code, text) = run("sasl.jaas.config=M password=hunter2;\nsecurity.protocol=SASL_TLS", "topic list", "");
    assert!(code == 2 && text.contains("line 3 (security.protocol)") && !text.contains("hunter2"), "{text}");
}

#[test]
fn admin_commands_follow_the_bootstrap_variable_instead_of_the_local_node() {
    let local = Cluster::start(1);
    let named = Cluster::start_secured(1);
    let local_http = format!("127.0.0.1:{}", local.nodes[0].http);
    let run = |command: &str, variables: &[(&str, &str)]| {
        // ROOKERY_HTTP_LISTENER replaces the default port.
        let mut process = Command::new(env!("CARGO_BIN_EXE_rookery"));
        process.env("ROOKERY_HTTP_LISTENER", &local_http).envs(variables.iter().copied());
        let output = process.args(command.split(' ')).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let closed = format!("127.0.0.1:{}", free_ports::<1>()[0]);
    let unreachable = ("ROOKERY_BOOTSTRAP", closed.as_str());
    let commands = "health,cluster,broker list,quorum status,group list,events,transaction list,balancer status,doctor";
    for command in commands.split(',') {
        let (code, text) = run(command, &[unreachable]);
        assert!(code == 4 && text.contains(&closed), "{command}: {text}");
    }
    assert_eq!(run("health", &[unreachable, ("ROOKERY_HTTP", &local_http)]).0, 0);
    assert_eq!(run(&format!("health --http {local_http}"), &[unreachable]).0, 0);
    assert_eq!(run("health --local", &[unreachable]).0, 0);
    let list = format!("{closed},127.0.0.1:{}", free_ports::<1>()[0]);
    let (code, text) = run("health", &[("ROOKERY_BOOTSTRAP", &list)]);
    assert!(code == 0 && text.contains(&local_http), "{text}");
    assert_eq!(run("health --cluster", &[("ROOKERY_BOOTSTRAP", &list)]).0, 4);
    assert_eq!(run("health", &[("ROOKERY_BOOTSTRAP", "")]).0, 0);
    let settings = local.data_dir(0).with_extension("doctor.properties");
    let ports = free_ports::<2>();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{}\npeer.listener=127.0.0.1:{}", ports[0], ports[1]);
    std::fs::write(&settings, format!("log.dirs={}\n{listeners}\n", local.data_dir(0).display())).unwrap();
    let (_, text) = run(&format!("doctor --config {}", settings.display()), &[unreachable]);
    assert!(text.contains("open files"), "{text}");

    // The variable overrides the addresses of a file from the environment, but not from a flag.
    let config = named.client_config("admin", &named.admin_password());
    let login = std::fs::read_to_string(&config).unwrap();
    let login: Vec<_> = login.lines().filter(|line| !line.starts_with("bootstrap.servers")).collect();
    let file = config.with_extension("other");
    std::fs::write(&file, format!("{}\nbootstrap.servers={closed}\n", login.join("\n"))).unwrap();
    let bootstrap = named.bootstrap();
    let variables = [("ROOKERY_BOOTSTRAP", bootstrap.as_str()), ("ROOKERY_COMMAND_CONFIG", file.to_str().unwrap())];
    let view = named.until("the admin can log in", || named.view(0));
    let (code, text) = run("cluster --output json", &variables);
    assert!(code == 0 && text.contains(view["cluster_id"].as_str().unwrap()), "{text}");
    assert_eq!(run(&format!("cluster --command-config {}", file.display()), &variables).0, 4);
}
