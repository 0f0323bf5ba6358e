//! The command line as people and scripts use it: unreachable addresses, exit codes, JSON output,
//! and pipes that close early.

use crate::harness::{Cluster, Role, free_ports, rookery};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

#[test]
fn a_name_that_does_not_resolve_is_reported_promptly() {
    let commands: [&[&str]; 5] = [
        &["consume", "t"],
        &["produce", "t"],
        &["topic", "create", "t"],
        &["topic", "list"],
        &["topic", "describe", "t"],
    ];
    for command in commands {
        let output = rookery(&[command, &["--bootstrap", "no-such-host.invalid:9092"]].concat(), "");
        let text = String::from_utf8(output.stderr).unwrap();
        let lines: Vec<&str> = text.lines().filter(|l| !l.contains("waiting for a response")).collect();
        assert_eq!(output.status.code(), Some(4), "{command:?}: {text}");
        assert!(
            lines.len() == 1 && lines[0].starts_with("rookery: cannot resolve no-such-host.invalid:9092: "),
            "{command:?}: {text}"
        );
    }
}

#[test]
fn waiting_for_an_unresponsive_cluster_is_reported() {
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    for command in ["consume", "produce"] {
        let mut process = Command::new(env!("CARGO_BIN_EXE_rookery"))
            .args([command, "t", "--bootstrap", &address])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut text = String::new();
        BufReader::new(process.stderr.take().unwrap()).read_line(&mut text).unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
        let why = format!("rookery: cannot connect to {address}: Connection refused");
        assert!(text.starts_with(&why) && text.contains("; retrying for "), "{text}");
    }
    // These commands fail at once, without retries.
    for command in [&["topic", "list"] as &[&str], &["topic", "create", "t"], &["topic", "delete", "t"]] {
        let output = rookery(&[command, &["--bootstrap", &address]].concat(), "");
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.starts_with(&format!("rookery: cannot connect to {address}: Connection refused")), "{text}");
        assert_eq!((output.status.code(), text.lines().count()), (Some(4), 1), "{text}");
    }
}

#[test]
fn exit_codes_distinguish_refusals_usage_errors_unknown_names_and_unreachable_clusters() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t"], "");
    let [port] = free_ports();
    let (bootstrap, unreachable) = (cluster.bootstrap(), format!("127.0.0.1:{port}"));
    let http = format!("127.0.0.1:{}", cluster.nodes[0].http);
    let kafka = ["--bootstrap", bootstrap.as_str()];
    let admin = ["--http", http.as_str()];
    for (args, place, code) in [
        (&["topic", "describe", "t"] as &[&str], kafka, 0),
        (&["topic", "create", "t"], kafka, 1),
        (&["config", "set", "topic", "t", "retention.ms=soon"], kafka, 1),
        (&["config", "set", "topic", "t", "retention.ms"], kafka, 2),
        (&["topic", "create", "u", "--config", "retention.ms"], kafka, 2),
        (&["topic", "describe", "nothing"], kafka, 3),
        (&["topic", "delete", "nothing"], kafka, 3),
        (&["consume", "nothing"], kafka, 3),
        (&["produce", "nothing"], kafka, 3),
        (&["config", "get", "topic", "nothing"], kafka, 3),
        (&["config", "get", "broker", "9"], kafka, 3),
        (&["group", "reset", "g", "t", "--partition", "99", "--to", "latest"], kafka, 3),
        (&["why", "partition", "nothing", "0"], admin, 3),
        (&["topic", "list"], ["--bootstrap", unreachable.as_str()], 4),
        (&["health"], ["--http", unreachable.as_str()], 4),
    ] {
        let output = rookery(&[args, &place].concat(), "");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    }
}

#[test]
fn a_program_reads_back_what_it_wrote() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let written = cluster.rookery(&["produce", "t", "--key-separator", "=", "--output", "json"], "k=v\nalone\n");
    let written: Value = serde_json::from_slice(&written.stdout).unwrap();
    assert_eq!(written, json!({ "topic": "t", "records": 2 }));
    let read = cluster.rookery(&["consume", "t", "--from-beginning", "--exit-at-end", "--output", "json"], "");
    let lines = String::from_utf8(read.stdout).unwrap();
    let records: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(records.iter().all(|record| record["timestamp"].as_i64() > Some(0)), "{lines}");
    let printed = |record: &Value| ["topic", "partition", "offset", "key", "value"].map(|field| record[field].clone());
    let printed: Vec<_> = records.iter().map(printed).collect();
    let expected = [
        [json!("t"), json!(0), json!(0), json!("k"), json!("v")],
        [json!("t"), json!(0), json!(1), Value::Null, json!("alone")],
    ];
    assert_eq!(printed, expected);
}

#[test]
fn changes_report_their_result_as_json() {
    let cluster = Cluster::start(1);
    let (bootstrap, http) = (cluster.bootstrap(), format!("127.0.0.1:{}", cluster.nodes[0].http));
    let kafka = ["--bootstrap", bootstrap.as_str()];
    let admin = ["--http", http.as_str()];
    let retention = |value: Value, dry_run: bool| {
        let configs = [json!({ "name": "retention.ms", "value": value })];
        json!({ "kind": "topic", "name": "t", "dry_run": dry_run, "configs": configs })
    };
    for (args, place, done) in [
        (
            &["topic", "create", "t", "--partitions", "1"] as &[&str],
            kafka,
            json!({ "topic": "t", "status": "created" }),
        ),
        (&["topic", "create", "t", "--if-not-exists"], kafka, json!({ "topic": "t", "status": "exists" })),
        (
            &["topic", "grow", "t", "--partitions", "2"],
            kafka,
            json!({ "topic": "t", "status": "grown", "partitions": 2 }),
        ),
        (&["topic", "elect", "t"], kafka, json!({ "topic": "t", "partitions": [] })),
        (&["config", "set", "topic", "t", "retention.ms=7000", "--dry-run"], kafka, retention(json!("7000"), true)),
        (&["config", "set", "topic", "t", "retention.ms=7000", "--yes"], kafka, retention(json!("7000"), false)),
        (&["config", "unset", "topic", "t", "retention.ms"], kafka, retention(Value::Null, false)),
        (&["quorum", "add", "1"], admin, json!({ "node_id": 1, "status": "nothing to do" })),
        (&["broker", "restore", "1"], admin, json!({ "node_id": 1, "status": "restored" })),
        (&["reassign", "throttle", "none"], admin, json!({ "bytes_per_second": null })),
        (&["reassign", "wait"], admin, json!({ "waited_for": 0 })),
        (&["reassign", "cancel"], admin, json!({ "moves": [] })),
        (&["topic", "delete", "t"], kafka, json!({ "topic": "t", "status": "deleted" })),
    ] {
        let output = rookery(&[args, &place, &["--output", "json"]].concat(), "");
        let text = String::from_utf8_lossy(&output.stderr);
        let printed = serde_json::from_slice::<Value>(&output.stdout);
        assert_eq!(printed.unwrap_or_else(|error| panic!("{args:?}: {error}: {text}")), done, "{args:?}: {text}");
    }
}

#[test]
fn records_with_a_key_are_partitioned_by_it() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "6"], "");
    for line in ["k=1\nalone\n", "k=2\n"] {
        cluster.rookery(&["produce", "t", "--key-separator", "="], line);
    }
    let read = cluster.rookery(&["consume", "t", "--from-beginning", "--exit-at-end", "--output", "json"], "");
    let records = String::from_utf8(read.stdout).unwrap();
    let records = records.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let keyed: Vec<Value> = records.filter(|r| r["key"] == "k").map(|mut r| r["partition"].take()).collect();
    assert_eq!(keyed, [2, 2], "where Kafka's own producer has it");
}

#[test]
fn a_malformed_address_is_a_usage_error() {
    for (args, part) in [
        (["topic", "list", "--bootstrap", "localhost"], "`localhost` is not HOST:PORT"),
        (["topic", "list", "--bootstrap", "a:1,http://b:2"], "`http://b:2` is not HOST:PORT"),
        (["topic", "list", "--bootstrap", "a:70000"], "`a:70000` is not HOST:PORT"),
        (["topic", "list", "--bootstrap", ","], "expected HOST:PORT"),
    ] {
        let output = rookery(&args, "");
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && text.contains(part), "{args:?}: {text}");
    }
}

#[test]
fn a_closed_stdout_is_not_an_error() {
    let cluster = Cluster::start(1);
    let bootstrap = cluster.bootstrap();
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..10);
    let start = |args: &[&str], output: Stdio| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        command.args(args).stdin(Stdio::null()).stdout(output).stderr(Stdio::piped()).spawn().unwrap()
    };
    let ends_quietly = |mut process: std::process::Child, what: &str| {
        let status = cluster.until(&format!("{what} ends"), || process.try_wait().unwrap());
        let text = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
        assert!(status.success() && text.is_empty(), "{what}: {status}: {text}");
    };
    let http = format!("http://127.0.0.1:{}", cluster.nodes[0].http);
    for args in [
        &["topic", "list", "--bootstrap", &bootstrap] as &[&str],
        &["topic", "describe", "t", "--bootstrap", &bootstrap],
        &["consume", "t", "--from-beginning", "--exit-at-end", "--bootstrap", &bootstrap],
        &["consume", "t", "--bootstrap", &bootstrap],
        &["cluster", "--http", &http],
        &["cluster", "--output", "json", "--http", &http],
        &["server", "--help-settings"],
        &["--help"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        ends_quietly(start(args, writer.into()), &args.join(" "));
    }
    // An idle consumer has nothing to write, but still exits when its stdout is closed.
    let mut waiting = start(&["consume", "t", "--from-beginning", "--bootstrap", &bootstrap], Stdio::piped());
    let mut reader = BufReader::new(waiting.stdout.take().unwrap());
    let mut line = String::new();
    for _ in 0..10 {
        reader.read_line(&mut line).unwrap();
    }
    drop(reader);
    ends_quietly(waiting, "consume");
}

#[test]
fn the_log_has_typed_numbers_and_no_warning_about_cli_variables() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let names = ["ROOKERY_BOOTSTRAP", "ROOKERY_HTTP", "ROOKERY_SERVICE_HOST"];
    cluster.launch_in(0, &["--set", "log.format=json"], &names.map(|name| (name, "http://127.0.0.1:1")));
    cluster.wait_ready(0);
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let warned: Vec<&str> = lines.iter().filter_map(|line| line["variable"].as_str()).collect();
    assert_eq!(warned, ["ROOKERY_SERVICE_HOST"]);
    for field in ["node", "broker", "epoch"] {
        let text: Vec<_> = lines.iter().map(|line| &line[field]).filter(|value| !value.is_null()).collect();
        assert!(!text.is_empty() && text.iter().all(|value| value.is_number()), "{field}: {text:?}");
    }
}

#[test]
fn config_group_and_health_commands_show_and_change_the_state() {
    let cluster = Cluster::start(1);
    let http = format!("http://127.0.0.1:{}", cluster.nodes[0].http);
    let send = |args: &[&str], place: &[&str]| {
        let output = rookery(&[args, place].concat(), "");
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let bootstrap = cluster.bootstrap();
    let kafka = |args: &[&str]| send(args, &["--bootstrap", &bootstrap]);
    let admin = |args: &[&str]| send(args, &["--http", &http]);
    cluster.rookery(&["topic", "create", "t", "--partitions", "2"], "");
    cluster.produce("t", 0..100);

    assert!(kafka(&["config", "get", "topic", "t"]).1.contains("no configs are set"));
    let loss = "rookery: retention.ms=3600000 means 1 hour\n\
                rookery: changing retention.ms from 604800000 to 3600000 deletes records older than 1 hour\n";
    let (is_set, text) =
        kafka(&["config", "set", "topic", "t", "retention.ms=3600000", "cleanup.policy=delete", "--yes"]);
    assert!(is_set && text.starts_with(loss), "{text}");
    let (_, set) = kafka(&["config", "get", "topic", "t", "--output", "json"]);
    let set: Value = serde_json::from_str(&set).unwrap();
    assert_eq!((&set[0]["name"], &set[1]["value"]), (&"cleanup.policy".into(), &"3600000".into()));
    let (is_set, text) = kafka(&["config", "set", "topic", "t", "retention.ms=soon"]);
    assert!(!is_set && text.contains("INVALID_CONFIG"), "{text}");
    assert!(kafka(&["config", "unset", "topic", "t", "retention.ms", "cleanup.policy"]).0);
    assert!(kafka(&["config", "get", "topic", "t"]).1.contains("no configs are set"));
    assert!(kafka(&["topic", "describe", "t"]).1.contains("durability fsync"));
    assert!(kafka(&["config", "set", "topic", "t", "durability=os"]).0);
    assert!(kafka(&["topic", "describe", "t"]).1.contains("durability os"));
    assert!(kafka(&["config", "set", "broker", "all", "log.retention.ms=1000000", "--yes"]).0);
    assert!(kafka(&["config", "get", "broker", "1"]).1.contains("1000000"));

    cluster.until("an offset is committed", || (cluster.commit_offset(0, "t", 9) == "NONE").then_some(()));
    assert!(admin(&["group", "list"]).1.contains("EMPTY"));
    let (is_set, text) = kafka(&["group", "reset", "g", "t", "--to", "latest", "--dry-run"]);
    assert!(is_set && text.contains("nothing was changed"), "{text}");
    assert!(admin(&["group", "describe", "g"]).1.lines().any(|line| line.contains("t-0") && line.contains(" 9 ")));
    let reset = cluster.rookery(&["group", "reset", "g", "t", "--to", "earliest", "--output", "json"], "");
    let reset: Value = serde_json::from_slice(&reset.stdout).unwrap();
    let places = [
        json!({ "partition": 0, "offset": 0, "old_offset": 9 }),
        json!({ "partition": 1, "offset": 0, "old_offset": null }),
    ];
    assert_eq!(
        reset,
        json!({ "group": "g", "group_existed": true, "topic": "t", "dry_run": false, "partitions": places })
    );
    let (_, group) = admin(&["group", "describe", "g", "--output", "json"]);
    let group: Value = serde_json::from_str(&group).unwrap();
    let offsets: Vec<_> = group["lags"].as_array().unwrap().iter().map(|lag| lag["current_offset"].clone()).collect();
    assert_eq!(offsets, [0, 0]);
    let deleted = cluster.rookery(&["group", "delete", "g", "--output", "json"], "");
    let deleted: Value = serde_json::from_slice(&deleted.stdout).unwrap();
    assert_eq!(deleted, json!({ "group": "g", "status": "deleted" }));
    assert!(!admin(&["group", "describe", "g"]).0, "it is gone");

    assert_eq!(admin(&["health"]), (true, "ready\n".to_owned()));
    assert!(kafka(&["topic", "grow", "t", "--partitions", "3"]).0);
    let data = tempfile::tempdir().unwrap();
    let data = data.path().to_str().unwrap();
    let listener = http.trim_start_matches("http://");
    let (is_fit, text) = send(&["doctor", "--data-dir", data, "--http", listener], &[]);
    assert!(is_fit && text.contains("all voters are up") && text.contains("are in sync"), "{text}");
    assert!(text.contains(&format!("in sync with {http}")), "{text}");
    assert!(send(&["completions", "bash"], &[]).1.contains("_rookery()"));
}
