//! `rookery produce` takes ordinary files, and a failure names the line.

use crate::harness::Cluster;
use crate::terminal::on_terminal;
use serde_json::{Value, json};
use std::io::{Seek, Write};
use std::process::Command;

/// Produces from a file. Returns the exit code, the JSON result and standard error.
fn produce(cluster: &Cluster, arguments: &[&str], input: &[u8]) -> (i32, Value, String) {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input).unwrap();
    file.rewind().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
    command.args(["produce", "--output", "json", "--bootstrap", &cluster.bootstrap()]).args(arguments);
    let output = command.stdin(file).output().unwrap();
    let result = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), result, String::from_utf8(output.stderr).unwrap())
}

#[test]
fn any_bytes_are_written_and_are_escaped_only_on_a_terminal() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let (code, _, errors) = produce(&cluster, &["t"], b"\xff\xfex\0\n\0");
    assert!(code == 1 && errors.contains("UTF-16"), "{errors}");
    assert_eq!(produce(&cluster, &["t", "--key-separator", r"\n"], b"x").0, 2);
    assert_eq!(produce(&cluster, &["t", "--line-separator", ""], b"x").0, 2);

    let input = b"\xef\xbb\xbfk\xfc\tgr\xfcn\r\nno key\n\t\x1b[2J\tz";
    let (code, _, errors) = produce(&cluster, &["t", "--key-separator", r"\t"], input);
    assert!(code == 0 && errors.contains("line 2 has no key separator"), "{errors}");
    let piped = cluster.rookery(&["consume", "t", "--from-beginning", "--exit-at-end", "--details"], "").stdout;
    let lines = piped.split_inclusive(|byte| *byte == b'\n');
    let records: Vec<&[u8]> = lines.map(|line| line.splitn(4, |byte| *byte == b'\t').last().unwrap()).collect();
    assert_eq!(records, [&b"k\xfc\tgr\xfcn\n"[..], b"null\tno key\n", b"\t\x1b[2J\tz\n"]);

    let consume = format!("consume t --from-beginning --exit-at-end --bootstrap {} 2>/dev/null", cluster.bootstrap());
    assert_eq!(on_terminal(&consume, None), (0, "gr\\xfcn\nno key\n\\u001b[2J\\tz\n".to_owned()));
}

#[test]
fn batches_fit_the_topic_and_a_failure_names_the_line() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3", "--config", "max.message.bytes=1000"], "");
    let mut values: Vec<String> = (0..100).map(|i| format!("{i:050}")).collect();
    // With a key of 3 bytes and 70 bytes of framing, this is exactly the limit.
    values.push("x".repeat(927));
    let fitting: String = values.iter().enumerate().map(|(i, value)| format!("{i:03}={value}\n")).collect();
    let input = format!("{fitting}key={}\nkey=later\n", "x".repeat(928));
    let (code, result, errors) = produce(&cluster, &["t", "--key-separator", "="], input.as_bytes());
    assert!(errors.contains("101 records written (up to line 101): line 102: MESSAGE_TOO_LARGE"), "{errors}");
    assert_eq!((code, result), (1, json!({ "topic": "t", "records": 101, "first_unacknowledged_line": 102 })));
    assert_eq!(cluster.consume("t"), values);

    // Here the broker rejects the batch, for the record without a key.
    cluster.rookery(&["topic", "create", "c", "--partitions", "1", "--config", "cleanup.policy=compact"], "");
    let (code, _, errors) = produce(&cluster, &["c", "--key-separator", "="], b"a=1\nb=2\nc=3\n4\ne=5\n");
    assert!(code == 1 && errors.contains("3 records written (up to line 3): line 4: "), "{errors}");
    assert_eq!(cluster.consume("c"), ["1", "2", "3"]);
}
