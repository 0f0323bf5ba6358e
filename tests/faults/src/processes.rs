//! The processes of a cluster's nodes: starts them, signals them, waits for them and reads their
//! output, whichever program they run.

use crate::history::Clock;
use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::ops::RangeInclusive;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// A node that has not exited within this time is stuck.
const STOP_MAX: Duration = Duration::from_secs(40);

struct Process {
    id: i32,
    child: Option<Child>,
    /// The file with its stdout and stderr, across restarts.
    log: PathBuf,
}

/// The processes of all nodes of a cluster.
pub struct Processes(Vec<Process>);

impl Processes {
    /// Nodes 1 to `count`, not started yet; their logs will be `NAME-ID.log` in `dir`.
    pub fn new(dir: &Path, name: &str, count: i32) -> Processes {
        Processes::with_ids(dir, name, 1..=count)
    }

    /// Like [`Self::new`], for any node ids.
    pub fn with_ids(dir: &Path, name: &str, ids: RangeInclusive<i32>) -> Processes {
        Processes(ids.map(|id| Process { id, child: None, log: dir.join(format!("{name}-{id}.log")) }).collect())
    }

    pub fn ids(&self) -> Vec<i32> {
        self.0.iter().map(|n| n.id).collect()
    }

    fn node(&mut self, id: i32) -> &mut Process {
        self.0.iter_mut().find(|n| n.id == id).expect("ids come from this list")
    }

    pub fn spawn(&mut self, id: i32, mut command: Command) -> Result<()> {
        let node = self.node(id);
        if node.child.is_some() {
            bail!("node {id} runs already");
        }
        let log = OpenOptions::new().create(true).append(true).open(&node.log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        node.child = Some(command.spawn()?);
        Ok(())
    }

    pub fn signal(&mut self, id: i32, signal: Signal) -> Result<()> {
        let pid = self.pid(id)?;
        kill_process(pid, signal).with_context(|| format!("signalling node {id}"))
    }

    pub fn pid(&mut self, id: i32) -> Result<Pid> {
        let child = self.node(id).child.as_ref().with_context(|| format!("node {id} does not run"))?;
        Pid::from_raw(child.id().cast_signed()).context("no pid")
    }

    pub fn wait(&mut self, id: i32) -> Result<ExitStatus> {
        let end = Instant::now() + STOP_MAX;
        loop {
            if let Some(status) = self.ended(id)? {
                return Ok(status);
            }
            if Instant::now() > end {
                bail!("node {id} has not ended after {} s", STOP_MAX.as_secs());
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// The exit status of a node's process, if it has exited.
    pub fn ended(&mut self, id: i32) -> Result<Option<ExitStatus>> {
        let node = self.node(id);
        let Some(child) = &mut node.child else { bail!("node {id} does not run") };
        let status = child.try_wait()?;
        if status.is_some() {
            node.child = None;
        }
        Ok(status)
    }

    /// Whether a node has a process.
    pub fn runs(&mut self, id: i32) -> bool {
        self.node(id).child.is_some()
    }

    /// Describes each node that exited unexpectedly, with its exit status and last log line.
    pub fn unexpected_exits(&mut self) -> Vec<String> {
        let mut gone = Vec::new();
        for id in self.ids() {
            if self.runs(id)
                && let Ok(Some(status)) = self.ended(id)
            {
                gone.push(format!("node {id} ended by itself ({status}): {}", self.last_line(id)));
            }
        }
        gone
    }

    pub fn last_line(&mut self, id: i32) -> String {
        let mut text = String::new();
        if let Ok(mut file) = File::open(&self.node(id).log) {
            let _ = file.read_to_string(&mut text);
        }
        text.lines().last().unwrap_or_default().to_owned()
    }

    /// The size of a node's log in bytes.
    pub fn log_length(&mut self, id: i32) -> Result<u64> {
        Ok(fs::metadata(&self.node(id).log)?.len())
    }

    /// A node's log from byte `length` on.
    pub fn log_since(&mut self, id: i32, length: u64) -> Result<String> {
        let mut text = Vec::new();
        let mut file = File::open(&self.node(id).log)?;
        file.seek(SeekFrom::Start(length))?;
        file.read_to_end(&mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Fails if a node has sent an error code that `src/kafka/net/error_codes.rs` lacks.
    pub fn check_error_codes(&self) -> Result<()> {
        for node in self.0.iter().filter(|node| node.log.exists()) {
            let log = fs::read(&node.log)?;
            let log = String::from_utf8_lossy(&log);
            if let Some(line) = log.lines().find(|line| line.contains("response has an unlisted error code")) {
                bail!("node {}: {line}", node.id);
            }
        }
        Ok(())
    }

    /// Appends a timestamped marker line to a node's log.
    pub fn mark(&mut self, id: i32, text: &str) {
        use std::io::Write;
        if let Ok(mut log) = OpenOptions::new().append(true).open(&self.node(id).log) {
            let _ = writeln!(log, "--- {text} at monotonic {}", Clock::now());
        }
    }
}
