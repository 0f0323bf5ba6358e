//! Real clients as processes. Each writes its own file of the run's history and exits when its
//! standard input closes.
//!
//! Producers are idempotent with acks=all and send unique values to every partition at a steady
//! rate. Consumers read all partitions without a group and log every record. Group members process
//! records and then commit. One client creates topics. All other settings are the library's
//! defaults.

use crate::history::{self, Line, Op, Time};
use crate::lab::{self, Lab, Port, Stop};
use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How much of the end of a client's history is searched for a recent ack: a second or more.
const RECENT_BYTES: u64 = 64 << 10;

/// Bytes of a record's value, by default.
pub const RECORD_BYTES: u32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Library {
    /// librdkafka, through confluent-kafka.
    Librdkafka,
    /// Kafka's own Java client.
    Java,
}

impl Library {
    /// Its name in files and reports.
    pub fn name(self) -> &'static str {
        match self {
            Library::Librdkafka => "librdkafka",
            Library::Java => "java",
        }
    }

    /// Its processes in a fault test, with their names.
    pub fn roles(self) -> &'static [(Role, &'static str)] {
        match self {
            Library::Librdkafka => &[
                (Role::Producer, "producer"),
                (Role::Consumer, "consumer"),
                (Role::Member, "member-a"),
                (Role::Member, "member-b"),
                (Role::Topics, "topics"),
                (Role::ExactlyOnce, "exactly-once"),
                (Role::Share, "share"),
                (Role::Administration, "administration"),
            ],
            Library::Java => &[(Role::Producer, "producer"), (Role::Applications, "applications")],
        }
    }

    /// The client namespace that it runs in.
    fn namespace_port(self) -> Port {
        match self {
            Library::Librdkafka => Port::Clients(1),
            Library::Java => Port::Clients(2),
        }
    }
}

/// The paths of the client libraries, which `tests/clients/setup` installs.
#[derive(Debug, Clone, clap::Args)]
pub struct ClientPaths {
    /// Directory from `tests/clients/setup confluent`
    #[arg(long, env = "FAULTS_LIBRDKAFKA")]
    librdkafka: Option<PathBuf>,
    /// Directory from `tests/clients/setup java`
    #[arg(long, env = "FAULTS_JAVA")]
    java: Option<PathBuf>,
    /// Directory with the client programs
    #[arg(long, default_value = "tests/faults/clients")]
    pub programs: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Sends unique values to every partition.
    Producer,
    /// Reads all partitions without a group.
    Consumer,
    /// Like `Consumer`, and logs each record on arrival to measure its latency. librdkafka only.
    Tail,
    /// Reads as a member of a group.
    Member,
    Topics,
    /// Runs the [transactional and compacted workloads](crate::exactly_once). librdkafka only.
    ExactlyOnce,
    /// Runs the share consumers of the [queue workload](crate::queue). librdkafka only.
    Share,
    /// Runs the consumers of the [administration workload](crate::administration). librdkafka only.
    Administration,
    /// All roles that run until the end, in one process, since each JVM costs seconds. Java only.
    Applications,
}

impl Role {
    /// Its name in files.
    pub fn name(self) -> &'static str {
        match self {
            Role::Producer => "producer",
            Role::Consumer => "consumer",
            Role::Tail => "tail",
            Role::Member => "member",
            Role::Topics => "topics",
            Role::ExactlyOnce => "exactly-once",
            Role::Share => "share",
            Role::Administration => "administration",
            Role::Applications => "applications",
        }
    }
}

/// The parameters of a client process.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The client's name, and that of its files.
    pub name: String,
    pub library: Library,
    pub role: Role,
    /// The writer number, which selects the range of its values.
    pub writer: i64,
    /// Records per second.
    pub rate: f64,
    /// The size of each record's value.
    pub record_bytes: u32,
    pub group: String,
    /// More command-line options for its program.
    pub options: Vec<String>,
}

/// The cluster and the topic that a client uses.
#[derive(Debug, Clone)]
pub struct Target {
    /// `HOST:PORT,…`
    pub bootstrap: String,
    pub topic: String,
    pub partitions: i32,
}

pub struct Client {
    pub plan: Plan,
    process: Child,
    run: PathBuf,
}

impl Plan {
    pub fn start(&self, lab: &Lab, paths: &ClientPaths, run: &Path, target: &Target) -> Result<Client> {
        let mut command = match self.library {
            Library::Librdkafka => {
                let folder = paths.librdkafka.as_ref().context("no librdkafka: tests/faults/run sets it up")?;
                let mut command = lab.command(self.library.namespace_port(), folder.join("venv/bin/python"));
                command.arg("-B").arg(paths.programs.join("librdkafka.py"));
                command
            }
            Library::Java => {
                let folder = paths.java.as_ref().context("no Java client: tests/faults/run sets it up")?;
                let libraries = folder.join("libs");
                let classes = java_classes(paths, folder)?;
                let mut command = lab.command(self.library.namespace_port(), "java");
                command.args(["-Xmx256M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]);
                command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"]);
                command.arg(format!("{}:{}/*", classes.display(), libraries.display())).arg("Workload");
                command
            }
        };
        let out = history::path(run, &self.name);
        std::fs::create_dir_all(out.parent().context("a run has a directory")?)?;
        let errors = File::create(run.join(format!("{}.err", self.name)))?;
        command.arg(self.role.name()).args(&self.options);
        if let Some(credentials) = crate::security::credentials() {
            command.arg("--properties").arg(credentials.properties(self.library.name()));
        }
        command.args(["--name", &self.name, "--bootstrap", &target.bootstrap, "--topic", &target.topic]);
        command.args(["--partitions", &target.partitions.to_string(), "--writer", &self.writer.to_string()]);
        command.args(["--bytes", &self.record_bytes.to_string()]);
        command.args(["--rate", &self.rate.to_string(), "--group", &self.group, "--out"]).arg(&out);
        command.stdin(Stdio::piped()).stdout(errors.try_clone()?).stderr(errors).process_group(0);
        let process = command.spawn().with_context(|| format!("cannot start {}", self.name))?;
        Ok(Client { plan: self.clone(), process, run: run.to_owned() })
    }
}

/// The Java programs, compiled into the library's `folder` once for each version of their sources.
fn java_classes(paths: &ClientPaths, folder: &Path) -> Result<PathBuf> {
    let sources = ["Workload.java", "ExactlyOnce.java", "Share.java", "Administration.java"]
        .map(|file| paths.programs.join(file));
    let mut hasher = DefaultHasher::new();
    for source in &sources {
        hasher.write(&std::fs::read(source)?);
    }
    let classes = folder.join(format!("faults-{:x}", hasher.finish()));
    std::fs::create_dir_all(&classes)?;
    let _lock = lab::lock(&classes)?;
    let complete = classes.join("complete");
    if !complete.exists() {
        let compiled = Command::new("javac")
            .args(["-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-d"])
            .arg(&classes)
            .args(["-cp", &format!("{}/libs/*", folder.display())])
            .args(sources)
            .output()
            .context("cannot run javac")?;
        if !compiled.status.success() {
            bail!("javac: {}", String::from_utf8_lossy(&compiled.stderr));
        }
        File::create(complete)?;
    }
    Ok(classes)
}

/// The option that slows down periodic work (empty fetches, offset commits, topic creation) when a
/// producer sends only `rate` records per second. That work would otherwise be most of the load.
pub fn slowdown(rate: f64) -> Vec<String> {
    vec!["--slowdown".to_owned(), (25.0 / rate).clamp(1.0, 6.0).round().to_string()]
}

impl Client {
    /// Closes its stdin, so that it finishes its pending work and exits.
    pub fn request_stop(&mut self) {
        drop(self.process.stdin.take());
    }

    /// Whether the end of its history has an acknowledgement from `since` or later.
    pub fn has_ack_since(&self, since: Time) -> bool {
        let lately = File::open(history::path(&self.run, &self.plan.name)).and_then(|mut file| {
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(RECENT_BYTES)))?;
            Ok(BufReader::new(file).lines().map_while(Result::ok))
        });
        // The first and the last line may be incomplete.
        let mut lines = lately.into_iter().flatten().filter_map(|line| serde_json::from_str::<Line>(&line).ok());
        lines.any(|line| line.t >= since && matches!(line.op, Op::Ack { .. }))
    }

    /// Describes the client's exit, if it has exited. No client may exit before it is stopped.
    pub fn unexpected_exit(&mut self) -> Option<String> {
        let status = self.process.try_wait().ok().flatten()?;
        Some(format!("{0} ended by itself: {status}: see {0}.err", self.plan.name))
    }

    /// Waits until the client has exited.
    pub fn wait(mut self, timeout: Duration, stop: &Stop) -> Result<()> {
        self.request_stop();
        let end = Instant::now() + timeout;
        loop {
            if let Some(status) = self.process.try_wait()? {
                if !status.success() {
                    bail!("{} ended with {status}: see {}.err", self.plan.name, self.plan.name);
                }
                return Ok(());
            }
            if Instant::now() > end {
                let stacks = self.keep_stacks();
                bail!("{} has not ended after {} s: {stacks}", self.plan.name, timeout.as_secs());
            }
            stop.sleep(Duration::from_millis(20))?;
        }
    }

    /// Dumps the client's thread stacks, since a deadlocked library reports nothing else. Returns a
    /// message that says where the dump is.
    fn keep_stacks(&self) -> String {
        let path = self.run.join(format!("{}.stacks", self.plan.name));
        let pid = self.process.id().to_string();
        let written = File::create(&path).and_then(|file| {
            let mut gdb = Command::new("gdb");
            gdb.args(["-batch", "-ex", "thread apply all backtrace", "-p", &pid]);
            gdb.stdin(Stdio::null()).stdout(file).stderr(Stdio::null()).status()
        });
        match written {
            Ok(status) if status.success() => format!("its threads are in {}", path.display()),
            Ok(status) => format!("gdb ended with {status}"),
            Err(error) => format!("no gdb to look at its threads: {error}"),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // The process may still run, unless `wait` has succeeded.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
