//! `rookery server --ephemeral`: it serves once it has printed its line, and leaves nothing behind.

use crate::harness::{BINARY, WAIT_TIMEOUT, agent, call, rookery};
use crate::small_disk::SmallDisk;
use rookery_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A running ephemeral node, or the shell that started it, with the JSON line that the node
/// printed. Dropping it kills that process.
struct Started {
    process: Child,
    line: Value,
}

impl Started {
    fn new(mut command: Command) -> Self {
        let process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut started = Self { process, line: Value::Null };
        let mut line = String::new();
        BufReader::new(started.process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "{}", started.log());
        started.line = serde_json::from_str(&line).unwrap();
        started
    }

    fn field(&self, name: &str) -> &str {
        self.line[name].as_str().unwrap()
    }

    fn run(&self, args: &[&str], input: &str) -> String {
        let output = rookery(&[args, &["--bootstrap", self.field("bootstrap")]].concat(), input);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until the node has closed its standard error.
    fn log(&mut self) -> String {
        std::io::read_to_string(self.process.stderr.take().unwrap()).unwrap()
    }

    fn terminate(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn ephemeral(temporary: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["server", "--ephemeral"]).args(args).env("TMPDIR", temporary);
    command
}

fn entries(directory: &Path) -> usize {
    std::fs::read_dir(directory).unwrap().count()
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < WAIT_TIMEOUT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn assert_refused(mut command: Command, cause: &str) {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && output.stdout.is_empty() && errors.contains(cause), "{cause}: {errors}");
}

#[test]
fn everything_serves_once_the_line_is_printed() {
    let temporary = tempfile::tempdir().unwrap();
    let mut node = Started::new(ephemeral(temporary.path(), &[]));
    let port = node.field("bootstrap").rsplit_once(':').unwrap().1.parse().unwrap();
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest { key: "first".into(), key_type, ..Default::default() };
        assert_eq!(call(port, 3, &request).error_code, 0, "the first request finds coordinator {key_type}");
    }
    let transactional_id = Some("first".into());
    let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
    assert_eq!(call(port, 4, &request).error_code, 0);
    let mut other = Started::new(ephemeral(temporary.path(), &["--set", "schema.registry.listener=127.0.0.1:0"]));
    assert_ne!(other.field("schema_registry"), other.field("http"));
    for node in [&node, &other] {
        let subjects = format!("{}/subjects", node.field("schema_registry"));
        for url in [node.field("console"), &subjects, &format!("{}/health/ready", node.field("http"))] {
            assert_eq!(agent().get(url).call().unwrap().status(), 200, "{url}");
        }
    }

    node.run(&["topic", "create", "orders"], "");
    node.run(&["produce", "orders"], "one\n");
    let consumed = node.run(&["consume", "orders", "--group", "g", "--from-beginning", "--max-messages", "1"], "");
    assert_eq!(consumed, "one\n");
    // These commands find the HTTP port through the Kafka port.
    node.run(&["queue", "create", "jobs", "--lock", "1s"], "");
    node.run(&["queue", "send", "jobs"], "job\n");
    assert!(node.run(&["queue", "receive", "jobs", "--lock", "1m", "--accept"], "").contains("job"));

    node.terminate();
    other.terminate();
    assert!(node.log().contains("its data is not kept"));
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn the_declared_resources_exist_once_the_line_is_printed_or_the_node_ends() {
    let temporary = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let schema = r#"{subject: s, type: avro, schema: '"int"'}"#;
    std::fs::write(path, format!("{{topics: [{{name: orders}}], queues: [{{name: jobs}}], schemas: [{schema}]}}"))
        .unwrap();
    let mut node = Started::new(ephemeral(temporary.path(), &["--apply", path]));
    assert_eq!(node.run(&["apply", path, "--dry-run"], ""), "no changes\n");
    node.terminate();
    for (text, cause) in
        [("schemas: {subject: a, type: avro, schema: '{'}", ":1: subject a: "), ("topics: [{}]", "`name` is missing")]
    {
        std::fs::write(path, text).unwrap();
        assert_refused(ephemeral(temporary.path(), &["--apply", path]), cause);
    }
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn it_ends_and_cleans_up_when_its_parent_is_killed() {
    let temporary = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", r#""$0" server --ephemeral & wait"#, BINARY]).env("TMPDIR", temporary.path());
    let parent = Started::new(shell);
    let (address, pid) = (parent.field("bootstrap").to_owned(), parent.line["pid"].as_u64().unwrap());
    assert!(Path::new(parent.field("data_dir")).starts_with(temporary.path()));
    // This also closes the node's standard error.
    drop(parent);
    until("the node has ended", || std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty());
    assert!(TcpStream::connect(address).is_err());
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn it_outlives_the_thread_that_started_it() {
    let temporary = tempfile::tempdir().unwrap();
    let command = ephemeral(temporary.path(), &[]);
    let mut node = std::thread::spawn(|| Started::new(command)).join().unwrap();
    node.run(&["topic", "create", "orders"], "");
    node.terminate();
}

#[test]
fn it_ignores_the_variables_of_the_application_and_cleans_up_after_two_signals() {
    let temporary = tempfile::tempdir().unwrap();
    let mut command = ephemeral(temporary.path(), &[]);
    command.env("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:9092").env("KAFKA_LOG_DIRS", temporary.path());
    let mut node = Started::new(command);
    assert!(node.field("bootstrap").starts_with("127.0.0.1:"));
    let pid = Pid::from_child(&node.process);
    kill_process(pid, Signal::INT).unwrap();
    node.terminate();
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn it_ends_if_its_line_has_no_reader() {
    let temporary = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    assert!(ephemeral(temporary.path(), &[]).stdout(writer).status().unwrap().success());
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn the_next_node_deletes_the_data_of_a_killed_one_unless_it_is_in_use() {
    let temporary = tempfile::tempdir().unwrap();
    let data = Path::new(Started::new(ephemeral(temporary.path(), &[])).field("data_dir")).to_owned();
    let lock = std::fs::File::open(data.join("directory.lock")).unwrap();
    lock.lock().unwrap();
    Started::new(ephemeral(temporary.path(), &[])).terminate();
    assert!(data.join("directory.json").exists());
    drop(lock);
    Started::new(ephemeral(temporary.path(), &[])).terminate();
    assert_eq!(entries(temporary.path()), 0);
}

#[test]
fn an_existing_data_directory_is_refused_and_kept() {
    let temporary = tempfile::tempdir().unwrap();
    let (new, existing) = (temporary.path().join("new"), temporary.path().join("existing"));
    std::fs::create_dir(&existing).unwrap();
    std::fs::write(existing.join("file"), "kept").unwrap();
    let both = format!("{},{}", new.display(), existing.display());
    assert_refused(ephemeral(temporary.path(), &["--data-dir", &both]), "existing exists");
    for variable in ["ROOKERY_LOG_DIRS", "ROOKERY_LOG_DIR"] {
        let mut command = ephemeral(temporary.path(), &[]);
        command.env(variable, &existing);
        assert_refused(command, "existing exists");
    }
    Started::new(ephemeral(temporary.path(), &["--data-dir", new.to_str().unwrap()])).terminate();

    // The container image's default directory belongs to a lasting node.
    let defaults = temporary.path().join("rookery.toml");
    std::fs::write(&defaults, format!("log.dirs = {:?}\n", existing.to_str().unwrap())).unwrap();
    let mut command = ephemeral(temporary.path(), &[]);
    command.env("ROOKERY_DEFAULT_CONFIG", defaults);
    Started::new(command).terminate();
    assert_eq!((entries(temporary.path()), entries(&existing)), (2, 1));
}

#[test]
fn bad_input_is_named_and_leaves_nothing() {
    let temporary = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for flag in ["--listen", "--http", "--peer"] {
        assert_refused(ephemeral(temporary.path(), &[flag, &address]), &address);
    }
    let voters = format!("1@{address},2@{address},3@{address}");
    assert_refused(ephemeral(temporary.path(), &["--voters", &voters]), "--ephemeral runs one node");
    assert_refused(ephemeral(temporary.path(), &["--set", "num.partitions=many"]), "num.partitions");
    assert_refused(ephemeral(&temporary.path().join("missing"), &[]), "cannot write to the temporary directory");
    assert_eq!(entries(temporary.path()), 0);
    let odd = temporary.path().join("a,b");
    std::fs::create_dir(&odd).unwrap();
    assert_refused(ephemeral(&odd, &[]), "has a comma");
    assert_eq!((entries(temporary.path()), entries(&odd)), (1, 0));
}

#[test]
fn a_full_or_read_only_temporary_directory_is_named() {
    let Some(disk) = SmallDisk::new(32) else { return };
    assert_refused(ephemeral(&disk.data(), &[]), "is full");
    assert_eq!(entries(&disk.data()), 0);
    let remount = Command::new("mount").args(["-o", "remount,ro"]).arg(disk.data().parent().unwrap()).status();
    assert!(remount.unwrap().success());
    assert_refused(ephemeral(&disk.data(), &[]), "Read-only file system");
}

#[test]
fn production_files_are_fitted_to_the_node_with_one_warning() {
    let temporary = tempfile::tempdir().unwrap();
    let file = temporary.path().join("shop.yaml");
    let text = "{cluster: {config: {topic.rules.min.replication.factor: 3}},
        topics: [{name: orders, replicas: 3, config: {min.insync.replicas: 2, remote.storage.enable: true}}],
        users: [{name: ann, password: {file: missing}}], acls: [{principal: ann, allow: read, topic: orders}]}";
    std::fs::write(&file, text).unwrap();
    let mut node = Started::new(ephemeral(temporary.path(), &["--apply", file.to_str().unwrap()]));
    node.run(&["produce", "orders"], "record\n");
    assert!(node.run(&["export", "--only", "topics"], "").contains("min.insync.replicas: 2"));
    node.terminate();
    let log = node.log();
    assert_eq!(log.matches("this ephemeral node skips ACLs, replicas beyond the first").count(), 1, "{log}");
}
