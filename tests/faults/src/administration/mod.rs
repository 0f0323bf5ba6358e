//! The administration workload: topics and groups change at random, during the faults, under
//! consumers that live for the whole run.
//!
//! A thread of the harness administers each of three [`topics`] and writes its records. Two others
//! administer idle [`groups`] and [`running_groups`]. The client programs run the [`Consumer`]s.
//! All record [`Event`]s, which [`Ledger`] indexes for the checkers. [`progress`] judges the
//! consumers after each fault, and [`coverage`] decides if the run tested enough.
//!
//! The checkers rely on these rules:
//!
//! 1. Every value is written once, to a topic id. A failed write is never repeated.
//! 2. A request that fails, with whatever error, may take effect at any later time.
//! 3. A topic is deleted by its id, so a late request cannot delete its successor.
//! 4. Every partition keeps two replicas or more, and no election is unclean.
//!
//! After a coordinator change it reads stable offsets, because a deposed coordinator may serve
//! other requests stale ones. In Kafka 4.3.1 it serves stale offsets to both kinds of request.
//! Its topics are never tiered.

pub mod coverage;
mod event;
mod groups;
mod ledger;
pub mod progress;
mod running_groups;
pub mod session;
mod topics;

pub use event::{Batch, Confirmation, Deletion, Event, Log, Operation, Partition};
pub use ledger::Ledger;

use crate::exactly_once::Workload;
use crate::history::{Journal, Offset, Value};
use crate::worker::Worker;
use crate::workload::Library;
use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::time::Duration;

/// The start of the names of this workload's topics and groups.
pub const PREFIX: &str = "faults-admin-";
/// Loses records only to DeleteRecords.
pub const PURGED: &str = "faults-admin-purged";
/// The partition of [`PURGED`] that loses no records, so that a rewind has some to deliver again.
pub const KEPT_PARTITION: i32 = 1;
/// The target of every rewind, so that a late one cannot undo another.
pub const REWIND_OFFSET: Offset = 1;
/// A topic that retention also empties.
pub const EXPIRING: &str = "faults-admin-expiring";
/// A topic that is also deleted and created again.
pub const RECREATED: &str = "faults-admin-recreated";
pub const TOPICS: [&str; 3] = [PURGED, EXPIRING, RECREATED];
/// The partitions of a new topic.
pub const PARTITIONS: i32 = 2;
/// Node settings. Retention has to empty a log within one fault, and a consumer's metadata request
/// must not create a topic that was just deleted.
pub const SETTINGS: [&str; 2] = ["log.retention.check.interval.ms=1000", "auto.create.topics.enable=false"];

/// The name of a long-lived consumer in the history and, after [`PREFIX`], of its group.
pub type Consumer = &'static str;

/// The consumers of a library. Each has to make progress on all topics.
pub fn consumers(library: Library) -> &'static [Consumer] {
    match library {
        Library::Librdkafka => &["librdkafka-classic", "librdkafka-consumer"],
        Library::Java => &["java-classic", "java-consumer", "java-classic-uncommitted", "java-consumer-uncommitted"],
    }
}

/// The options that start the consumers of a client program.
pub fn options(workloads: &[Workload], run: &Path) -> Vec<String> {
    if !workloads.contains(&Workload::Administration) {
        return Vec::new();
    }
    ["--admin-prefix", PREFIX, "--notices", &notices(run).to_string_lossy()].map(str::to_owned).into()
}

/// A directory with a file for each topic, which tells the consumers its partition count. With
/// default settings, a client would need five minutes to notice a new partition by itself.
fn notices(run: &Path) -> PathBuf {
    run.join("notices")
}

/// The mode of the threads. A further operation could hide a stall, for example by removing the
/// stuck replica, so none starts while progress is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The threads complete the operation that they have begun, and write to every partition.
    Writing,
    /// The threads write, and start random operations.
    Administering,
    /// The threads neither write nor start operations.
    Idle,
}

/// The state that the run shares with the threads.
#[derive(Debug, Default)]
pub struct Control {
    mode: AtomicU8,
    next_value: AtomicI64,
}

impl Control {
    /// Takes effect with each thread's next step. The first mode is [`Mode::Writing`].
    pub fn set(&self, mode: Mode) {
        self.mode.store(mode as u8, Ordering::Relaxed);
    }

    fn is(&self, mode: Mode) -> bool {
        self.mode.load(Ordering::Relaxed) == mode as u8
    }

    /// No value from this one on has been sent yet.
    pub fn next_value(&self) -> Value {
        self.next_value.load(Ordering::Relaxed)
    }

    fn take_values(&self, count: Value) -> std::ops::Range<Value> {
        let first = self.next_value.fetch_add(count, Ordering::Relaxed);
        first..first + count
    }
}

/// Yields each operation once in random order, then reshuffles, so that a short run has all.
struct Deck<T: 'static> {
    all: &'static [T],
    left: Vec<T>,
}

impl<T: Copy> Deck<T> {
    fn new(all: &'static [T]) -> Self {
        Self { all, left: Vec::new() }
    }

    fn deal(&mut self, random: &mut StdRng) -> T {
        loop {
            if let Some(operation) = self.left.pop() {
                return operation;
            }
            self.left.extend(self.all);
            self.left.shuffle(random);
        }
    }

    /// Usually schedules a failed operation again. Doing so always could block all others.
    fn retry(&mut self, operation: T, random: &mut StdRng) {
        self.left.extend(random.random_bool(0.7).then_some(operation));
    }
}

/// The parameters of the threads.
pub struct Setup<'a> {
    pub run: &'a Path,
    pub nodes: &'a [i32],
    /// The consumers of all libraries in use.
    pub consumers: &'a [Consumer],
    /// Records per second of the plain workload.
    pub rate: f64,
    pub seed: u64,
}

/// Starts the threads. The topics must exist.
pub fn start(setup: &Setup<'_>, control: &Arc<Control>) -> Result<Vec<Worker>> {
    std::fs::create_dir_all(notices(setup.run))?;
    let interval = Duration::from_secs_f64((100.0 / setup.rate).clamp(0.3, 0.6));
    let mut seeds = StdRng::seed_from_u64(setup.seed);
    let mut tools = |name: &str| -> Result<ThreadContext> {
        Ok(ThreadContext {
            journal: Journal::create(setup.run, name)?,
            session: session::Session::new(setup.nodes),
            random: StdRng::seed_from_u64(seeds.random()),
            control: Arc::clone(control),
        })
    };
    let mut workers = Vec::new();
    for topic in TOPICS {
        let mut operator = topics::Operator::new(tools(topic)?, topic, notices(setup.run).join(topic));
        workers.push(Worker::start(interval, move || operator.step()));
    }
    let mut operator = groups::Operator::new(tools("faults-admin-groups")?, setup.consumers);
    workers.push(Worker::start(interval, move || operator.step()));
    let mut operator = running_groups::Operator::new(tools("faults-admin-running-groups")?, setup.consumers);
    workers.push(Worker::start(interval, move || operator.step()));
    Ok(workers)
}

/// The connections and other state that every thread has.
struct ThreadContext {
    journal: Journal,
    session: session::Session,
    random: StdRng,
    control: Arc<Control>,
}

impl ThreadContext {
    fn record(&self, event: Event) -> Result<()> {
        self.journal.write(crate::history::Op::Administration(event)).map(drop)
    }

    fn took_effect(&self, operation: Operation) -> Result<()> {
        self.record(Event::Effect { operation })
    }

    /// Records a failed request, which is normal during a fault, and returns `None` for it.
    fn tolerate<T>(&self, what: &str, result: Result<T>) -> Result<Option<T>> {
        if let Err(error) = &result {
            self.journal.write(crate::history::Op::Trouble { error: format!("{what}: {error:#}") })?;
        }
        Ok(result.ok())
    }
}
