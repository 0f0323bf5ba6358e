//! `rookery reassign replication-factor` checks its plan again after waiting and after a prompt.
//!
//! A scripted admin API lets the cluster change between exactly two requests of the command.

use crate::harness::rookery;
use crate::terminal::on_terminal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    DryRun,
    Start,
    List,
    RemoveThrottle,
}

fn read_call(stream: &TcpStream) -> Call {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let body: Value = serde_json::from_reader(reader.take(length.unwrap_or(0))).unwrap_or_default();
    match head[0].trim_end_matches(" HTTP/1.1") {
        "POST /admin/v1/reassignments/replication-factor" if body["dry_run"] == true => Call::DryRun,
        "POST /admin/v1/reassignments/replication-factor" => Call::Start,
        "GET /admin/v1/reassignments" => Call::List,
        "DELETE /admin/v1/reassignments/throttle" => Call::RemoveThrottle,
        other => panic!("unexpected request: {other}"),
    }
}

/// Runs the command, on a terminal if there is a `reply` to type. It must make exactly the calls
/// of `script`, each of which returns the move beside it. Returns the exit code and the messages.
fn run(arguments: &str, reply: Option<&str>, script: &[(Call, Option<Value>)]) -> (i32, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let arguments = format!("reassign replication-factor {arguments} --http {}", listener.local_addr().unwrap());
    let (expected, responses): (Vec<_>, Vec<_>) = script.iter().cloned().unzip();
    let (record, calls) = mpsc::channel();
    std::thread::spawn(move || {
        for moves in responses {
            let (mut stream, _) = listener.accept().unwrap();
            record.send(read_call(&stream)).unwrap();
            let body = json!({ "moves": moves.as_slice() }).to_string();
            write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    let (code, printed) = if reply.is_some() {
        on_terminal(&arguments, reply)
    } else {
        let output = rookery(&arguments.split(' ').collect::<Vec<_>>(), "");
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(calls.try_iter().collect::<Vec<_>>(), expected, "{printed}");
    (code, printed)
}

/// A move that adds a replica on broker 2.
fn raising(topic: &str) -> Option<Value> {
    Some(json!({ "topic": topic, "partition": 0, "to": [1, 2], "adding": [2], "in_sync": [], "removing": [] }))
}

/// A move that removes the replica on `broker`.
fn removing(broker: i32) -> Option<Value> {
    Some(json!({ "topic": "t", "partition": 0, "to": [1], "adding": [], "in_sync": [], "removing": [broker] }))
}

#[test]
fn the_command_succeeds_only_if_nothing_is_left_to_do_after_waiting() {
    for (case, started, left, expected) in [
        ("completed", raising("t"), None, 0),
        ("cancelled", raising("t"), raising("t"), 1),
        ("started earlier, then cancelled", None, raising("t"), 1),
        ("a topic was created meanwhile", raising("t"), raising("new"), 1),
    ] {
        let script = [
            (Call::Start, started),
            (Call::List, raising("t")),
            (Call::List, None),
            (Call::RemoveThrottle, None),
            (Call::DryRun, left),
        ];
        let (code, printed) = run("2 --throttle 1MB", None, &script);
        assert_eq!(code, expected, "{case}: {printed}");
        assert_eq!(printed.contains("some partitions lack the replication factor"), expected == 1, "{case}: {printed}");
    }
}

#[test]
fn a_confirmed_plan_starts_only_if_it_still_loses_the_same_replicas() {
    // Like a node of 0.4.0, the mock reports no losses.
    let (code, printed) = run("1 --topic t --no-wait", None, &[(Call::DryRun, removing(2))]);
    assert!(code == 1 && printed.contains("t-0 loses replicas on 2") && printed.contains("--yes"), "{printed}");

    let changed = [(Call::DryRun, removing(2)), (Call::DryRun, removing(3))];
    let (code, printed) = run("1 --topic t --no-wait", Some("y\n"), &changed);
    assert!(code == 1 && printed.contains("the cluster changed during the prompt"), "{code}: {printed}");

    let unchanged = [Call::DryRun, Call::DryRun, Call::Start].map(|call| (call, removing(2)));
    let (code, printed) = run("1 --topic t --no-wait", Some("y\n"), &unchanged);
    assert_eq!(code, 0, "{printed}");
}
