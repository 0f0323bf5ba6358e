//! Clusters of real processes on real disks, driven through the command line and the HTTP API.

mod ports;
pub mod secured;
mod shifted_clock;

pub use ports::free_ports;

use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataResponse, OffsetCommitRequest, ProduceRequest, Request,
    request_frame,
};
use rookery_raft::image::config_def::words::counted;
use serde_json::Value;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The timeout of every wait. It is long enough that only a broken cluster exceeds it.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The binary under test.
pub const BINARY: &str = env!("CARGO_BIN_EXE_rookery");

const COMMAND_CONFIG: &str = "ROOKERY_COMMAND_CONFIG";

/// Voters must respond within the minimum election timeout. Debug builds on an overloaded machine
/// can miss that for minutes, and the cluster then has no controller.
const SLOW_FAILOVER: [&str; 5] = [
    "--set=quorum.heartbeat.interval.ms=250",
    "--set=quorum.election.timeout.min.ms=2000",
    "--set=quorum.election.timeout.max.ms=2500",
    "--set=broker.heartbeat.interval.ms=500",
    "--set=broker.session.timeout.ms=15000",
];

/// The defaults of `--ephemeral` that spare a test disk space and waiting. Internal topics have
/// three partitions, so that each of three brokers coordinates something. Heartbeats are less
/// frequent: at the real rate, six idle clusters of a debug build occupy two cores.
const LIGHT_DEFAULTS: [&str; 11] = [
    "--set=quorum.heartbeat.interval.ms=150",
    "--set=quorum.election.timeout.min.ms=700",
    "--set=quorum.election.timeout.max.ms=850",
    "--set=broker.heartbeat.interval.ms=250",
    "--set=log.dirs.reserve.bytes=0",
    "--set=log.dirs.free.bytes.soft=16777216",
    "--set=log.dirs.free.bytes.hard=8388608",
    "--set=group.initial.rebalance.delay.ms=0",
    "--set=group.streams.initial.rebalance.delay.ms=0",
    "--set=offsets.topic.num.partitions=3",
    "--set=transaction.state.log.num.partitions=3",
];

/// A node's `process.roles`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Both,
    Broker,
    Controller,
}

impl Role {
    fn setting(self) -> &'static str {
        match self {
            Role::Both => "broker,controller",
            Role::Broker => "broker",
            Role::Controller => "controller",
        }
    }
}

/// One node: its role, its ports, and its process while it runs.
pub struct Node {
    pub role: Role,
    pub kafka: u16,
    pub peer: u16,
    pub http: u16,
    process: Option<Server>,
}

/// A node's process. Dropping it kills the process, also when a test panics while waiting for it.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The nodes of one cluster. Methods take a node's index, which is its node id minus 1. Dropping
/// the cluster kills its nodes.
pub struct Cluster {
    pub nodes: Vec<Node>,
    /// How many nodes, counting from the first, are listed as voters. Broker-only nodes among them
    /// are skipped.
    pub listed: usize,
    /// The binary that subsequent launches and client commands run.
    pub binary: PathBuf,
    /// Whether subsequent launches and clients use the files of [`Cluster::secure`].
    pub is_secured: bool,
    /// Whether subsequent launches use [`SLOW_FAILOVER`].
    pub fails_over_slowly: bool,
    /// Whether subsequent launches omit [`LIGHT_DEFAULTS`], which override a config file.
    pub has_real_defaults: bool,
    /// The `NAME=VALUE` settings of subsequent launches.
    pub settings: Vec<String>,
    /// Declared last, so that it is deleted after the nodes have been killed.
    dir: tempfile::TempDir,
}

impl Drop for Cluster {
    /// Fails the test if a node has sent an error code that `src/kafka/net/error_codes.rs` lacks.
    fn drop(&mut self) {
        for i in 0..self.nodes.len() {
            let log = std::fs::read(self.log(i)).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let unlisted = log.lines().find(|line| line.contains("response has an unlisted error code"));
            assert!(unlisted.is_none() || std::thread::panicking(), "node {}: {unlisted:?}", i + 1);
        }
    }
}

impl Cluster {
    /// Starts `count` nodes with both roles, and waits until they are ready.
    pub fn start(count: usize) -> Cluster {
        let mut cluster = Cluster::planned(&vec![Role::Both; count]);
        cluster.launch_all();
        cluster
    }

    /// Like [`Cluster::start`], for a test that needs a controller while only two voters run.
    pub fn start_with_slow_failover(count: usize) -> Cluster {
        let mut cluster = Cluster::planned(&vec![Role::Both; count]);
        cluster.fails_over_slowly = true;
        cluster.launch_all();
        cluster
    }

    /// Allocates ports and a temporary directory for the nodes, and launches none of them.
    pub fn planned(roles: &[Role]) -> Cluster {
        let node = |role: &Role| {
            let [kafka, peer, http] = free_ports();
            Node { role: *role, kafka, peer, http, process: None }
        };
        let nodes = roles.iter().map(node).collect();
        Cluster {
            dir: tempfile::tempdir().unwrap(),
            nodes,
            listed: roles.len(),
            binary: BINARY.into(),
            is_secured: false,
            fails_over_slowly: false,
            has_real_defaults: false,
            settings: Vec::new(),
        }
    }

    /// Gives the nodes of a planned cluster the defaults that users get.
    pub fn with_real_defaults(mut self) -> Cluster {
        self.has_real_defaults = true;
        self
    }

    /// Launches every node and waits until all are ready.
    pub fn launch_all(&mut self) {
        (0..self.nodes.len()).for_each(|i| self.launch(i));
        (0..self.nodes.len()).for_each(|i| self.wait_ready(i));
    }

    /// The value of `controller.quorum.voters`.
    pub fn voters(&self) -> String {
        let voters = self.nodes.iter().take(self.listed).enumerate().filter(|(_, n)| n.role != Role::Broker);
        voters.map(|(i, n)| format!("{}@127.0.0.1:{}", i + 1, n.peer)).collect::<Vec<_>>().join(",")
    }

    pub fn launch(&mut self, i: usize) {
        self.launch_with(i, &[]);
    }

    /// Launches a node with additional arguments.
    pub fn launch_with(&mut self, i: usize, more: &[&str]) {
        self.launch_in(i, more, &[]);
    }

    /// Launches a node with additional arguments and environment variables.
    pub fn launch_in(&mut self, i: usize, more: &[&str], environment: &[(&str, &str)]) {
        let mut command = Command::new(&self.binary);
        command.envs(environment.iter().copied());
        self.launch_by(i, more, command);
    }

    /// Launches a node with a command that takes the server's arguments.
    pub fn launch_by(&mut self, i: usize, more: &[&str], mut command: Command) {
        let node = &self.nodes[i];
        let mut args =
            server_args(i + 1, node.role, &self.data_dir(i), [node.kafka, node.peer, node.http], &self.voters());
        if self.is_secured {
            args.push(format!("--config={}", self.security_file("server.properties").display()));
            args.push(format!("--set=listeners=SASL_SSL://127.0.0.1:{}", node.kafka));
        }
        if !self.has_real_defaults {
            args.extend(LIGHT_DEFAULTS.map(str::to_owned));
        }
        if self.fails_over_slowly {
            args.extend(SLOW_FAILOVER.map(str::to_owned));
        }
        args.extend(self.settings.iter().map(|setting| format!("--set={setting}")));
        args.extend(more.iter().map(|arg| (*arg).to_owned()));
        command.args(&args);
        self.spawn(i, command);
    }

    /// Launches a node with a complete command.
    pub fn spawn(&mut self, i: usize, mut command: Command) {
        let log = std::fs::File::options().create(true).append(true).open(self.log(i)).unwrap();
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        self.nodes[i].process = Some(Server(process));
    }

    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join((i + 1).to_string())
    }

    pub fn log(&self, i: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", i + 1))
    }

    /// The last lines of a node's log.
    pub fn tail(&self, i: usize) -> String {
        tail(&self.log(i))
    }

    /// Polls `condition` until it returns a value. After [`WAIT_TIMEOUT`], panics with `what` and
    /// the end of every node's log.
    pub fn until<T>(&self, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
        let began = Instant::now();
        loop {
            if let Some(value) = condition() {
                return value;
            }
            assert!(began.elapsed() < WAIT_TIMEOUT, "never: {what}\n{}", self.tails());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn tails(&self) -> String {
        (0..self.nodes.len()).map(|i| self.tail(i)).collect::<Vec<_>>().join("\n--\n")
    }

    /// The reason why a node is not ready, or the HTTP error. `None` if it is ready.
    pub fn not_ready(&self, i: usize) -> Option<String> {
        let url = self.url(i, "/health/ready");
        match self.anonymous_agent().get(&url).config().http_status_as_error(false).build().call() {
            Ok(reply) if reply.status().is_success() => None,
            Ok(mut reply) => Some(reply.body_mut().read_to_string().unwrap()),
            Err(error) => Some(error.to_string()),
        }
    }

    pub fn wait_ready(&mut self, i: usize) {
        let log = self.log(i);
        let mut process = self.nodes[i].process.take().unwrap();
        self.until(&format!("node {} is ready", i + 1), || {
            let ended = process.0.try_wait().unwrap();
            assert!(ended.is_none(), "node {} ended: {}", i + 1, tail(&log));
            self.not_ready(i).is_none().then_some(())
        });
        self.nodes[i].process = Some(process);
    }

    /// Waits until a node gives this reason for not being ready.
    pub fn wait_for_reason(&self, i: usize, part: &str) {
        let what = format!("node {} says {part:?}", i + 1);
        self.until(&what, || self.not_ready(i).filter(|why| why.contains(part)).map(|_| ()));
    }

    /// `/admin/v1/cluster` of a node.
    pub fn view(&self, i: usize) -> Option<Value> {
        let url = self.url(i, "/admin/v1/cluster");
        self.agent().get(&url).call().ok()?.body_mut().read_json().ok()
    }

    /// Waits until a node sees no partition out of sync.
    pub fn wait_in_sync(&self, i: usize) {
        self.until("every replica is in sync", || {
            let partitions = self.view(i)?["partitions"].clone();
            (partitions["under_replicated"] == 0 && partitions["offline"] == 0).then_some(())
        });
    }

    /// The index of the active controller, according to node `i`.
    pub fn controller(&self, i: usize) -> Option<usize> {
        let id = self.view(i)?["quorum"]["controller"]["node_id"].as_u64()?;
        Some(usize::try_from(id).unwrap() - 1)
    }

    /// Whether the node's process has been launched and has not exited.
    pub fn is_running(&mut self, i: usize) -> bool {
        self.nodes[i].process.as_mut().is_some_and(|process| process.0.try_wait().unwrap().is_none())
    }

    pub fn metrics(&self, i: usize) -> String {
        let url = self.url(i, "/metrics");
        self.agent().get(&url).call().unwrap().body_mut().read_to_string().unwrap()
    }

    /// JSON from a node's admin API.
    pub fn get(&self, i: usize, path: &str) -> Option<Value> {
        let url = self.url(i, path);
        self.agent().get(&url).call().ok()?.body_mut().read_json().ok()
    }

    /// Posts an empty JSON object to a node's admin API. The request must succeed.
    pub fn post(&self, i: usize, path: &str) {
        let url = self.url(i, path);
        self.agent().post(&url).header("content-type", "application/json").send("{}").unwrap();
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, i: usize) {
        let mut process = self.nodes[i].process.take().unwrap();
        process.0.kill().unwrap();
        process.0.wait().unwrap();
    }

    /// The resident anonymous memory (`RssAnon`) of the node's process.
    pub fn anonymous_bytes(&self, i: usize) -> usize {
        let id = self.nodes[i].process.as_ref().unwrap().0.id();
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().strip_suffix(" kB").unwrap().parse::<usize>().unwrap() * 1024
    }

    /// The heaps of glibc's arenas for threads. Each is aligned to 64 MiB, and its unused rest is
    /// inaccessible up to the next multiple.
    pub fn allocator_heaps(&self, i: usize) -> usize {
        let id = self.nodes[i].process.as_ref().unwrap().0.id();
        let maps = std::fs::read_to_string(format!("/proc/{id}/maps")).unwrap();
        let lines: Vec<&str> = maps.lines().collect();
        let is_heap = |used: &str, rest: &str| {
            let start = u64::from_str_radix(used.split('-').next().unwrap(), 16).unwrap();
            start.is_multiple_of(64 << 20) && rest.contains(&format!("-{:x} ---p", start + (64 << 20)))
        };
        lines.windows(2).filter(|pair| is_heap(pair[0], pair[1])).count()
    }

    /// The number of file descriptors that the node's process has open.
    pub fn open_files(&self, i: usize) -> usize {
        let id = self.nodes[i].process.as_ref().unwrap().0.id();
        std::fs::read_dir(format!("/proc/{id}/fd")).unwrap().count()
    }

    /// Sends SIGSTOP and waits until the node has stopped. Its connections stay open.
    pub fn pause(&self, i: usize) {
        self.signal(i, "STOP");
        // The other threads run on until the one that receives the signal gets a processor.
        let threads = format!("/proc/{}/task", self.nodes[i].process.as_ref().unwrap().0.id());
        self.until("the node stops", || {
            let entries = std::fs::read_dir(&threads).into_iter().flatten().flatten();
            let mut states = entries.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
            states.all(|state| state.contains(") T ")).then_some(())
        });
    }

    /// Copies a running broker's data directory, and returns the copy's path. Only an election can
    /// detect a rollback to it: the controller would detect one to a copy from before the heartbeat
    /// that reports the directory's first write.
    pub fn snapshot_broker(&self, i: usize, controller: usize) -> PathBuf {
        // The leader of the quorum lists brokers as observers, with the time of their last request.
        let last_heard = |replicas: &str, node: usize| {
            let quorum = self.get(controller, "/admin/v1/quorum")?;
            let replica = quorum[replicas].as_array()?.iter().find(|replica| replica["node_id"] == node + 1)?;
            replica["last_fetch_time"].as_str().map(str::to_owned)
        };
        let now = self.until("the controller's time", || last_heard("voters", controller));
        self.until("a heartbeat", || last_heard("observers", i).filter(|heard| *heard > now));
        let data = self.data_dir(i);
        let snapshot = data.with_extension("snapshot");
        self.pause(i);
        assert!(
            Command::new("cp").args(["-a", "--sparse=always"]).args([&data, &snapshot]).status().unwrap().success()
        );
        self.resume(i);
        snapshot
    }

    /// Resumes a paused node with SIGCONT.
    pub fn resume(&self, i: usize) {
        self.signal(i, "CONT");
    }

    pub fn signal(&self, i: usize, signal: &str) {
        let process = self.nodes[i].process.as_ref().unwrap();
        let kill_status = Command::new("kill").args(["-s", signal, &process.0.id().to_string()]).status().unwrap();
        assert!(kill_status.success());
    }

    /// Sends SIGTERM and waits for the exit status.
    pub fn terminate(&mut self, i: usize) -> ExitStatus {
        self.signal(i, "TERM");
        let mut process = self.nodes[i].process.take().unwrap();
        self.until("SIGTERM ends the process", || process.0.try_wait().unwrap())
    }

    /// Deletes a stopped node's data directory, as if its disk had been replaced.
    pub fn wipe(&mut self, i: usize) {
        assert!(self.nodes[i].process.is_none(), "it still runs");
        std::fs::remove_dir_all(self.data_dir(i)).unwrap();
    }

    /// The bootstrap servers: the address of every broker.
    pub fn bootstrap(&self) -> String {
        let brokers = self.nodes.iter().filter(|n| n.role != Role::Controller);
        brokers.map(|n| format!("127.0.0.1:{}", n.kafka)).collect::<Vec<_>>().join(",")
    }

    /// Runs a client command, which must succeed.
    pub fn rookery(&self, args: &[&str], input: &str) -> Output {
        let output = self.rookery_fallible(args, input);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "rookery {args:?}: {errors}\n{}", self.tails());
        output
    }

    /// Runs a client command.
    pub fn rookery_fallible(&self, args: &[&str], input: &str) -> Output {
        run_as(
            self.admin_config().as_deref(),
            &self.binary,
            &[args, &["--bootstrap", &self.bootstrap()]].concat(),
            input,
        )
    }

    /// Runs `rookery quorum add` for node `i`, through the admin API of node `via`.
    pub fn add_voter(&self, i: usize, via: usize) -> Output {
        self.quorum(&["add", &(i + 1).to_string()], via)
    }

    /// Runs `rookery quorum ARGS` through the admin API of node `via`.
    pub fn quorum(&self, args: &[&str], via: usize) -> Output {
        let http = self.url(via, "");
        run_as(self.admin_config().as_deref(), &self.binary, &[&["quorum"], args, &["--http", &http]].concat(), "")
    }

    /// Produces the value `record-NNNNNN` for each number.
    pub fn produce(&self, topic: &str, records: std::ops::Range<usize>) {
        let lines = records.fold(String::new(), |mut lines, n| {
            writeln!(lines, "record-{n:06}").unwrap();
            lines
        });
        self.rookery(&["produce", topic], &lines);
    }

    /// Writes lines with the command-line producer; whether all were acknowledged.
    pub fn try_produce(&self, topic: &str, lines: &[String]) -> bool {
        let arguments = ["produce", topic, "--bootstrap", &self.bootstrap()];
        run_as(self.admin_config().as_deref(), &self.binary, &arguments, &(lines.join("\n") + "\n")).status.success()
    }

    /// Produces one record to `partition` at node `i`, without retries. Returns the name of the
    /// error code.
    pub fn produce_once(&self, i: usize, topic: &str, partition: i32) -> &'static str {
        // A current timestamp: retention would delete a record of 1970 after five minutes.
        let mut batch = RecordBatchBuilder::new();
        batch.push(clock::unix_ms(), None, Some(b"once"), &[]);
        let records = Some(Records::from(batch.build().unwrap().into_bytes()));
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![PartitionProduceData { index: partition, records }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = call(self.nodes[i].kafka, 9, &request);
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap().name()
    }

    /// Commits an offset for partition 0 of a topic, for a group without members. Sends the commit
    /// once, to node `i`, and returns the name of the error code.
    pub fn commit_offset(&self, i: usize, topic: &str, offset: i64) -> &'static str {
        let port = self.nodes[i].kafka;
        let find = FindCoordinatorRequest { key_type: 0, coordinator_keys: vec!["g".into()], ..Default::default() };
        self.until("a coordinator", || {
            (call(port, 4, &find).coordinators[0].error_code == ErrorCode::None.code()).then_some(())
        });
        let partition =
            OffsetCommitRequestPartition { partition_index: 0, committed_offset: offset, ..Default::default() };
        let topic = OffsetCommitRequestTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let response = call(port, 8, &request);
        ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap().name()
    }

    /// Every record of a topic, sorted.
    pub fn consume(&self, topic: &str) -> Vec<String> {
        let output = self.rookery(&["consume", topic, "--from-beginning", "--exit-at-end"], "");
        let mut lines: Vec<String> = String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    /// Starts a producer that writes numbered records until [`Stream::finish`].
    pub fn stream(&self, topic: &str) -> Stream {
        let process = Command::new(&self.binary)
            .envs(self.admin_config().map(|file| (COMMAND_CONFIG, file)))
            .args(["produce", topic, "--bootstrap", &self.bootstrap()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Stream::begin(process)
    }

    /// A row of `rookery topic describe`: leader, epoch, replicas, in sync, offline.
    pub fn describe(&self, topic: &str, partition: &str) -> Vec<String> {
        let output = self.rookery(&["topic", "describe", topic], "");
        let text = String::from_utf8(output.stdout).unwrap();
        let mut rows = text.lines().map(|l| l.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        rows.find(|row| row.first().is_some_and(|first| first == partition)).unwrap()[1..].to_vec()
    }

    /// The index of a partition's leader, according to `rookery topic describe`.
    pub fn leader(&self, topic: &str, partition: &str) -> usize {
        self.describe(topic, partition)[0].parse::<usize>().unwrap() - 1
    }
}

/// A running producer.
pub struct Stream {
    process: Child,
    stop: Arc<AtomicBool>,
    given: Arc<AtomicUsize>,
    writer: JoinHandle<()>,
}

impl Stream {
    fn begin(mut process: Child) -> Stream {
        let mut input = process.stdin.take().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let given = Arc::new(AtomicUsize::new(0));
        let count = given.clone();
        let writer = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                writeln!(input, "record-{:06}", count.load(Ordering::Relaxed)).unwrap();
                count.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        Stream { process, stop, given, writer }
    }

    /// The number of records passed to the producer so far. Some may not be acknowledged yet.
    pub fn written(&self) -> usize {
        self.given.load(Ordering::Relaxed)
    }

    /// Returns the number of records written. Panics with the producer's output unless all were
    /// acknowledged.
    pub fn finish(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let output = self.process.wait_with_output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "the producer failed: {printed}");
        self.writer.join().unwrap();
        let written = self.given.load(Ordering::Relaxed);
        assert!(printed.contains(&format!("{} written", counted(written, "record"))), "{printed}");
        written
    }
}

/// An HTTP client with a timeout, so that a node that hangs fails the test.
pub fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().timeout_global(Some(WAIT_TIMEOUT)).build().into()
}

/// The command line of a server.
pub fn server_args(id: usize, role: Role, data: &Path, ports: [u16; 3], voters: &str) -> Vec<String> {
    let [kafka, peer, http] = ports.map(|port| format!("127.0.0.1:{port}"));
    let id = id.to_string();
    let pairs = [
        ("--node-id", id.as_str()),
        ("--roles", role.setting()),
        ("--data-dir", data.to_str().unwrap()),
        ("--listen", &kafka),
        ("--peer", &peer),
        ("--http", &http),
        ("--voters", voters),
    ];
    let mut args = vec!["server".to_owned()];
    pairs.into_iter().for_each(|(name, value)| args.extend([name.to_owned(), value.to_owned()]));
    args
}

/// The Metadata response for all topics, from the listener on `port`.
pub fn metadata(port: u16) -> MetadataResponse {
    call(port, 12, &MetadataRequest { topics: None, ..Default::default() })
}

/// Sends one request on a new connection, and returns the response.
pub fn call<R: Request>(port: u16, version: i16, request: &R) -> R::Response {
    call_on(&mut TcpStream::connect(("127.0.0.1", port)).unwrap(), version, request)
}

/// A connection with or without TLS.
pub trait Socket: Read + Write {
    fn tcp(&self) -> &TcpStream;
}

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

/// Sends one request on an open connection, and returns the response.
pub fn call_on<R: Request>(stream: &mut impl Socket, version: i16, request: &R) -> R::Response {
    read_response::<R>(response_bytes(stream, version, request).into(), version).unwrap().1
}

/// Like [`call_on`], without decoding the response.
pub fn response_bytes<R: Request>(stream: &mut impl Socket, version: i16, request: &R) -> Vec<u8> {
    stream.tcp().set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    for piece in request_frame(request, version, 1, Some("test")).unwrap().parts() {
        stream.write_all(piece).unwrap();
    }
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut body = vec![0; usize::try_from(i32::from_be_bytes(length)).unwrap()];
    stream.read_exact(&mut body).unwrap();
    body
}

/// Runs a server that must exit by itself with an error and one line for the operator. Returns that
/// line and the exit code.
pub fn refused(args: &[impl AsRef<str>]) -> (String, Option<i32>) {
    refused_by(Path::new(BINARY), args)
}

/// Like [`refused`], with any build of the binary.
pub fn refused_by(binary: &Path, args: &[impl AsRef<str>]) -> (String, Option<i32>) {
    let mut command = Command::new(binary);
    command.args(args.iter().map(AsRef::as_ref)).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let (began, mut stderr) = (Instant::now(), process.stderr.take().unwrap());
    let reader = std::thread::spawn(move || std::io::read_to_string(&mut stderr).unwrap());
    let status = loop {
        match process.try_wait().unwrap() {
            Some(status) => break status,
            None if began.elapsed() > WAIT_TIMEOUT => {
                process.kill().unwrap();
                panic!("it was not refused: {}", reader.join().unwrap());
            }
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    let errors = reader.join().unwrap();
    let printed: Vec<&str> = errors.lines().filter(|l| l.starts_with("rookery: ")).collect();
    assert!(printed.len() == 1 && !status.success() && !errors.contains("panicked"), "{status}: {errors}");
    (printed[0].to_owned(), status.code())
}

/// Runs a command until it exits. The exit code is 124 if it times out.
pub fn rookery(args: &[&str], input: &str) -> Output {
    run(Path::new(BINARY), args, input)
}

/// Like [`rookery`], with any build of the binary.
pub fn run(binary: &Path, args: &[&str], input: &str) -> Output {
    run_as(None, binary, args, input)
}

/// Like [`run`], with a client config.
pub fn run_as(config: Option<&Path>, binary: &Path, args: &[&str], input: &str) -> Output {
    let mut command = Command::new("timeout")
        .envs(config.map(|file| (COMMAND_CONFIG, file)))
        .args(["--foreground", "--verbose", "--kill-after=5", &(3 * WAIT_TIMEOUT.as_secs()).to_string()])
        .arg(binary)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that fails early does not read its input.
    let _ = command.stdin.take().unwrap().write_all(input.as_bytes());
    command.wait_with_output().unwrap()
}

fn tail(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}

/// The values that `Cluster::produce` writes for `0..count`.
pub fn expected(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("record-{n:06}")).collect()
}
