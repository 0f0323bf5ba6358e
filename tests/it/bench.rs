//! `rookery bench` against a single node: its reports must match the topic's contents.

use crate::harness::{Cluster, rookery};
use serde_json::Value;
use std::process::{Child, Command, Output, Stdio};

/// JSON output. With one node, the replication factor defaults to 1.
fn arguments<'a>(command: &'a str, topic: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let mut all = vec!["bench", command, "--topic", topic, "--output", "json"];
    all.extend(more);
    all
}

/// Runs a `bench` command to completion, and returns its JSON report.
fn bench(cluster: &Cluster, command: &str, topic: &str, more: &[&str]) -> Value {
    report(&cluster.rookery(&arguments(command, topic, more), ""))
}

fn report(output: &Output) -> Value {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    serde_json::from_str(&text).unwrap()
}

fn start_in_background(cluster: &Cluster, command: &str, topic: &str, more: &[&str]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_rookery"))
        .args(arguments(command, topic, more))
        .args(["--bootstrap", &cluster.bootstrap()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Counts the records that `bench consume --verify` reads; 0 while the topic does not exist.
fn count(cluster: &Cluster, topic: &str) -> u64 {
    let output = cluster.rookery_fallible(&arguments("consume", topic, &["--verify"]), "");
    if output.status.success() { report(&output)["consumed"]["read"].as_u64().unwrap() } else { 0 }
}

#[test]
fn produced_records_are_consumed_once_and_intact() {
    let cluster = Cluster::start(1);
    let cases: [(&str, &[&str]); 5] = [
        ("none", &["--partitions", "4", "--record-bytes", "100"]),
        ("lz4", &["--partitions", "3", "--codec", "lz4", "--producers", "2", "--connections", "2"]),
        ("zstd", &["--partitions", "1", "--codec", "zstd", "--key-bytes", "10", "--threads", "2"]),
        ("one", &["--partitions", "2", "--acks", "1", "--linger", "2ms", "--in-flight", "7"]),
        ("nobody", &["--partitions", "2", "--acks", "0", "--broker-pids", &std::process::id().to_string()]),
    ];
    for (topic, more) in cases {
        let written = bench(&cluster, "produce", topic, &[more, &["--records", "3000"]].concat());
        let (produced, load) = (&written["produced"], &written["load"]);
        for (what, expected) in [("acknowledged", 3000), ("records", 3000), ("unacknowledged", 0), ("unsent", 0)] {
            assert_eq!(produced[what], expected, "{topic} {what}: {written}");
        }
        let record = load["record_bytes"].as_u64().unwrap() + load["key_bytes"].as_u64().unwrap();
        assert_eq!(produced["bytes"], 3000 * record);
        assert_eq!(produced["ack_ms"]["count"], 3000);
        assert_eq!(produced["ack_ms"]["curve"].as_array().unwrap().last().unwrap()[0], 100.0);
        let seconds = produced["seconds"].as_array().unwrap();
        assert_eq!(seconds.iter().map(|s| s["records"].as_u64().unwrap()).sum::<u64>(), 3000);
        assert_eq!(load["idempotent"], matches!(topic, "none" | "lz4" | "zstd"));
        assert_eq!(written["brokers"].is_object(), topic == "nobody");

        // Without acknowledgements, the producer cannot know when the records are readable.
        cluster.until("everything can be read", || (count(&cluster, topic) == 3000).then_some(()));
        let read = bench(&cluster, "consume", topic, &["--verify", "--connections", "2"]);
        let consumed = &read["consumed"];
        for (what, expected) in [("read", 3000), ("gaps", 0), ("damaged", 0), ("repeated", 0), ("bytes", 3000 * record)]
        {
            assert_eq!(consumed[what], expected, "{topic} {what}: {read}");
        }
        let some = bench(&cluster, "consume", topic, &["--records", "1"]);
        assert!(some["consumed"]["records"].as_u64().unwrap() >= 1 && some["interrupted"] == false, "{some}");
    }
}

#[test]
fn an_open_loop_is_received_in_the_same_process() {
    let cluster = Cluster::start(1);
    let more = ["--partitions", "3", "--rate", "500", "--records", "300", "--warm-up", "200ms", "--record-bytes", "64"];
    let report = bench(&cluster, "end-to-end", "t", &more);
    let (produced, consumed) = (&report["produced"], &report["consumed"]);
    assert_eq!((&produced["records"], &produced["acknowledged"]), (&300.into(), &400.into()), "{report}");
    assert_eq!((&produced["late_ms"]["count"], &produced["ack_ms"]["count"]), (&300.into(), &300.into()));
    assert_eq!((&consumed["read"], &consumed["expected"], &consumed["missing"]), (&400.into(), &400.into(), &0.into()));
    assert_eq!(consumed["end_to_end_ms"]["count"], 300);
    // Latencies count from a record's scheduled time, which precedes its send, ack and receipt.
    assert!(consumed["end_to_end_ms"]["p50"].as_f64().unwrap() > 0.0);
    assert!(produced["ack_ms"]["max"].as_f64() >= produced["late_ms"]["p50"].as_f64());
}

#[test]
fn every_reader_reads_everything() {
    let cluster = Cluster::start(1);
    let more = ["--partitions", "4", "--records", "2000", "--consumers", "3", "--producers", "2", "--codec", "snappy"];
    let consumed = bench(&cluster, "fan-out", "t", &more)["consumed"].clone();
    for (what, expected) in
        [("read", 6000), ("expected", 6000), ("missing", 0), ("gaps", 0), ("damaged", 0), ("repeated", 0)]
    {
        assert_eq!(consumed[what], expected, "{what}: {consumed}");
    }
    assert_eq!((&consumed["consumers"], &consumed["end_to_end_ms"]["count"]), (&3.into(), &6000.into()));
}

#[test]
fn a_leader_that_is_killed_loses_and_repeats_nothing() {
    let mut cluster = Cluster::start(1);
    let running =
        start_in_background(&cluster, "end-to-end", "t", &["--partitions", "3", "--rate", "400", "--records", "1600"]);
    cluster.until("records come", || (count(&cluster, "t") > 100).then_some(()));
    cluster.kill(0);
    cluster.launch(0);
    cluster.wait_ready(0);
    let output = running.wait_with_output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), cluster.tails());
    let report = report(&output);
    let (produced, consumed) = (&report["produced"], &report["consumed"]);
    assert_eq!(produced["acknowledged"], 1600, "{report}");
    for (what, expected) in [("read", 1600), ("missing", 0), ("gaps", 0), ("damaged", 0), ("repeated", 0)] {
        assert_eq!(consumed[what], expected, "{what}: {report}");
    }
    assert!(!produced["errors"].as_object().unwrap().is_empty() && !consumed["errors"].as_object().unwrap().is_empty());
    // Records that were due while the broker was not responding include that wait in their latency.
    let (p50, max) = (produced["ack_ms"]["p50"].as_f64().unwrap(), produced["ack_ms"]["max"].as_f64().unwrap());
    assert!(max > p50, "{report}");
}

#[test]
fn an_interrupted_run_reports_its_measurements() {
    let cluster = Cluster::start(1);
    let running = start_in_background(&cluster, "produce", "t", &["--partitions", "2", "--duration", "10m"]);
    cluster.until("records come", || (count(&cluster, "t") > 0).then_some(()));
    let signalled = Command::new("kill").args(["-INT", &running.id().to_string()]).status().unwrap();
    assert!(signalled.success());
    let output = running.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = report(&output);
    assert_eq!((&report["interrupted"], &report["produced"]["unacknowledged"]), (&true.into(), &0.into()), "{report}");
    assert_eq!(report["produced"]["acknowledged"], count(&cluster, "t"), "all that is acknowledged, and nothing else");
}

#[test]
fn invalid_bench_options_are_refused_with_a_one_line_error() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "2"], "");
    for (code, command, more, part) in [
        (1, "produce", &["--partitions", "3"] as &[&str], "topic t has 2 partitions, not 3"),
        (2, "produce", &["--acks", "1", "--idempotent=true"], "needs --acks all"),
        (2, "produce", &["--requests-in-flight", "6"], "use --idempotent=false"),
        (2, "end-to-end", &["--acks", "0"], "needs --acks all or 1"),
        (2, "consume", &["--tail"], "needs --records or --duration"),
        (1, "produce", &["--broker-pids", "4294967295", "--records", "1"], "process 4294967295"),
    ] {
        let output = cluster.rookery_fallible(&arguments(command, "t", more), "");
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), printed.lines().count()), (Some(code), 1), "{command} {more:?}: {printed}");
        assert!(printed.contains(part), "{command} {more:?}: {printed}");
    }
    for flag in ["--rate", "--record-bytes"] {
        assert_eq!(rookery(&["bench", "produce", flag, "0"], "").status.code(), Some(2), "{flag}");
    }
    let other =
        cluster.rookery_fallible(&arguments("produce", "t", &["--config", "durability=os", "--records", "1"]), "");
    assert!(String::from_utf8(other.stderr).unwrap().contains("already exists; using its replication factor"));
}
