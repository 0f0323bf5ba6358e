//! The stored record of a run: a header, and one file of JSON lines per participating process.
//!
//! `run.json` is the header. `history/NAME.jsonl` holds the operations of NAME in order. `t` is the
//! machine's monotonic clock, in nanoseconds, when the line was written. A line that covers both
//! the start and the end of an operation has the start time in `since`. Values are numbers, each
//! sent at most once per run: writer × 10⁹ + count.
//!
//! In the operations, `p` is a partition, `o` an offset and `v` a value.

use crate::exactly_once::{Event, Workload};
use anyhow::{Context, Result};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Nanoseconds of the monotonic clock.
pub type Time = u64;
/// The number in a record's value.
pub type Value = i64;
/// An offset in a partition.
pub type Offset = i64;

/// The clock of all processes of a run.
pub struct Clock;

impl Clock {
    pub fn now() -> Time {
        let now = clock_gettime(ClockId::Monotonic);
        now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
    }
}

/// Formats a value for reports.
pub fn shown(value: Value) -> String {
    format!("w{}/{}", value / WRITER_STEP, value % WRITER_STEP)
}

/// The size of each writer's range of values.
pub const WRITER_STEP: Value = 1_000_000_000;

/// The parameters of a run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Header {
    /// The seed of the fault schedule.
    pub seed: u64,
    /// The duration of the faults.
    pub seconds: u64,
    /// The names of the selected faults.
    pub faults: Vec<String>,
    /// The client libraries.
    pub clients: Vec<String>,
    /// The workloads that the clients ran.
    #[serde(default)]
    pub workloads: Vec<Workload>,
    /// The version string of the binary.
    pub version: String,
    /// The kernel's version.
    pub kernel: String,
    /// The topic of the plain workload.
    pub topic: String,
    /// The topic's partition count.
    pub partitions: i32,
}

/// One line of a history file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Line {
    /// When the line was written.
    pub t: Time,
    #[serde(flatten)]
    pub op: Op,
}

/// An operation or event in the history.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum Op {
    /// A producer passes a value to its client library.
    Send { p: i32, v: Value },
    /// The client reports that the value was written at this offset, or at an unknown one (-1).
    Ack { v: Value, p: i32, o: Offset },
    /// The value was certainly never sent.
    Fail { v: Value, error: String },
    /// The value may or may not have been written.
    Unknown { v: Value, error: String },
    /// A consumer without a group has received records, each as its offset and value.
    Poll { p: i32, rows: Vec<(Offset, Value)> },
    /// A group member has received records.
    Deliver { group: String, p: i32, rows: Vec<(Offset, Value)> },
    /// A group's offset commit has ended. Each offset is the next one to read.
    Commit { group: String, since: Time, offsets: Vec<(i32, Offset)>, outcome: Outcome },
    /// A read of a group's committed offset. A negative offset means that there is none.
    Committed { group: String, since: Time, p: i32, o: Offset },
    /// A request to create a topic has ended.
    CreateTopic { name: String, since: Time, outcome: Outcome },
    /// All topics, after healing.
    Topics { names: Vec<String> },
    /// A whole partition, read from start to end after healing. `pass` numbers the passes over all
    /// partitions.
    Read {
        pass: u32,
        p: i32,
        leader: i32,
        epoch: i32,
        rows: Vec<(Offset, Value)>,
        /// The batches that contained the rows, for debugging.
        #[serde(default)]
        batches: Vec<Batch>,
    },
    /// An event of the transactional and compacted workloads.
    ExactlyOnce(Event),
    /// An event of the queue workload.
    Queue(crate::queue::Event),
    /// An event of the administration workload.
    Administration(crate::administration::Event),
    /// An event of the mirror workload.
    Mirror(crate::mirror::Event),
    /// An event of the schema workload.
    Schema(crate::schema::Event),
    /// Where the records that a fault wrote to its own topic were found.
    Account(crate::faults::Account),
    /// A client reported an error, and continues.
    Trouble { error: String },
    /// A client library reported a problem that it recovers from by itself.
    Notice { error: String },
    /// A phase of the run begins.
    Phase { name: Phase },
    /// A fault enters a phase.
    Fault { id: u32, name: String, phase: FaultPhase, detail: String },
    /// A wait for a condition after healing has succeeded or timed out.
    Awaited { what: String, since: Time, reached: bool, detail: String },
}

/// A batch: base offset, records, leader epoch, producer id, producer epoch, base sequence.
pub type Batch = (Offset, i32, i32, i64, i16, i32);

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Acknowledged.
    Ok,
    /// It may or may not have taken effect.
    Unknown,
}

/// The phases of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Clients run without faults.
    Warm,
    /// Faults are injected.
    Faults,
    /// All faults are healed, and the producers stop.
    Settle,
    /// All partitions are read back.
    Read,
    /// The run has ended. A history without this line is incomplete.
    End,
}

/// The phases of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultPhase {
    /// The fault begins.
    Inject,
    /// Its effect was confirmed.
    Effect,
    /// The fault is undone.
    Heal,
    /// The cluster reports that it is healthy again.
    Normal,
    /// The fault cannot be injected on this machine.
    NotHere,
}

/// The history file of this process.
pub struct Journal(Mutex<BufWriter<File>>);

impl Journal {
    /// Creates a file in the run's history.
    pub fn create(run: &Path, name: &str) -> Result<Journal> {
        let path = path(run, name);
        fs::create_dir_all(path.parent().context("a run has a directory")?)?;
        let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Journal(Mutex::new(BufWriter::new(file))))
    }

    /// Appends a line with the current time.
    pub fn write(&self, op: Op) -> Result<Time> {
        let t = Clock::now();
        self.write_at(t, op)?;
        Ok(t)
    }

    /// Appends a line with an earlier time.
    pub fn write_at(&self, t: Time, op: Op) -> Result<()> {
        let mut out = self.0.lock().map_err(|_| anyhow::anyhow!("a writer of the history panicked"))?;
        serde_json::to_writer(&mut *out, &Line { t, op })?;
        out.write_all(b"\n")?;
        out.flush()?;
        Ok(())
    }
}

/// The path of a process's history file.
pub fn path(run: &Path, name: &str) -> PathBuf {
    run.join("history").join(format!("{name}.jsonl"))
}

/// The whole history of a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub header: Header,
    /// The name of each process, and its lines in order.
    pub by: Vec<(String, Vec<Line>)>,
}

impl History {
    /// Reads the history of a stored run.
    pub fn load(run: &Path) -> Result<History> {
        let at = run.join("run.json");
        let header = fs::read(&at).with_context(|| format!("no run in {}", run.display()))?;
        let header = serde_json::from_slice(&header).with_context(|| format!("reading {}", at.display()))?;
        let mut files: Vec<PathBuf> =
            fs::read_dir(run.join("history"))?.map(|e| Ok(e?.path())).collect::<Result<_>>()?;
        files.retain(|f| f.extension().is_some_and(|e| e == "jsonl"));
        files.sort();
        let mut by = Vec::new();
        for file in files {
            let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            let lines = load_lines(&file)?;
            by.push((name, lines));
        }
        Ok(History { header, by })
    }

    /// Writes the header.
    pub fn write_header(run: &Path, header: &Header) -> Result<()> {
        fs::create_dir_all(run)?;
        fs::write(run.join("run.json"), serde_json::to_vec_pretty(header)?)?;
        Ok(())
    }

    /// Every line with the name of its process. The lines of one process are in order.
    pub fn lines(&self) -> impl Iterator<Item = (&str, &Line)> {
        self.by.iter().flat_map(|(name, lines)| lines.iter().map(move |line| (name.as_str(), line)))
    }
}

/// Reads the lines of one process.
pub fn load_lines(file: &Path) -> Result<Vec<Line>> {
    let (mut lines, mut text) = (Vec::new(), Vec::new());
    let mut input = BufReader::new(File::open(file).with_context(|| format!("cannot read {}", file.display()))?);
    while input.read_until(b'\n', &mut text)? > 0 {
        // A process that was killed may leave half a line at its end.
        if text.ends_with(b"\n") {
            let line = serde_json::from_slice(&text);
            lines.push(line.with_context(|| format!("{}, line {}", file.display(), lines.len() + 1))?);
        }
        text.clear();
    }
    Ok(lines)
}
