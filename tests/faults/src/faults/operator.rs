//! An operator repeatedly removes a node's replicas or its vote and restores them, regardless of
//! other active faults. Evidence that the fault took effect: the cluster has reported a change as
//! complete.

use super::{Active, World};
use crate::history::{Clock, Journal, Op};
use crate::lab::Stop;
use anyhow::{Result, anyhow};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long an operation is retried, over all nodes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two attempts, and between two changes.
const PAUSE: Duration = Duration::from_millis(300);

/// `Away` takes the replicas or the vote from the node, and `Back` restores them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ChangeDirection {
    Away,
    Back,
}

/// One repeatable attempt through one node. Returns a description once the change is complete.
type Change = Arc<dyn Fn(ChangeDirection, i32) -> Result<String> + Send + Sync>;

struct Alternation {
    detail: String,
    seen: String,
    change: Change,
    /// One message for each change but the first.
    changes: mpsc::Receiver<()>,
    /// The thread ends when this is dropped.
    keep_alive: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

/// Makes the first change, which needs a healthy cluster, and keeps alternating in a thread.
pub fn alternate(
    world: &World,
    node: i32,
    change: impl Fn(ChangeDirection, i32) -> Result<String> + Send + Sync + 'static,
) -> Result<Box<dyn Active>> {
    let (detail, nodes, change): (_, _, Change) = (world.role(node), world.nodes.ids(), Arc::new(change));
    let seen = retry_on_nodes(&nodes, &world.stop, |via| change(ChangeDirection::Away, via))?;
    let ((keep_alive, keep_running), (changed, changes)) = (mpsc::channel(), mpsc::channel());
    let again = Arc::clone(&change);
    let thread = std::thread::spawn(move || {
        let mut direction = ChangeDirection::Back;
        let paused = |_: &i32| keep_running.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout);
        for via in nodes.into_iter().cycle().take_while(paused) {
            if again(direction, via).is_ok() && changed.send(()).is_ok() {
                direction =
                    if direction == ChangeDirection::Back { ChangeDirection::Away } else { ChangeDirection::Back };
            }
        }
    });
    Ok(Box::new(Alternation { detail, seen, change, changes, keep_alive, thread }))
}

/// Calls `once` with each node in turn until it succeeds, for at most `RETRY_TIMEOUT`.
pub fn retry_on_nodes<T>(nodes: &[i32], stop: &Stop, once: impl Fn(i32) -> Result<T>) -> Result<T> {
    let end = Instant::now() + RETRY_TIMEOUT;
    for via in nodes.iter().cycle() {
        match once(*via) {
            Ok(done) => return Ok(done),
            Err(error) if Instant::now() > end => {
                return Err(error.context(format!("failed for {} s, last at node {via}", RETRY_TIMEOUT.as_secs())));
            }
            Err(_) => stop.sleep(PAUSE)?,
        }
    }
    Err(anyhow!("there are no nodes"))
}

/// Records in the history whether `check` succeeds in time.
pub fn require(world: &World, journal: &Journal, what: &str, check: impl Fn(i32) -> Result<()>) -> Result<()> {
    let since = Clock::now();
    let error = retry_on_nodes(&world.free(), &world.stop, check).err();
    world.stop.check()?;
    let detail = error.as_ref().map(|error| format!("{error:#}")).unwrap_or_default();
    journal.write(Op::Awaited { what: what.to_owned(), since, reached: error.is_none(), detail })?;
    Ok(())
}

impl Active for Alternation {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn needs_the_others(&self) -> bool {
        true
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        Ok(Some(format!("{}, then {} changes more", self.seen, self.changes.try_iter().count())))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        drop(self.keep_alive);
        self.thread.join().map_err(|_| anyhow!("the operator's thread panicked"))?;
        retry_on_nodes(&world.nodes.ids(), &world.stop, |via| (self.change)(ChangeDirection::Back, via)).map(drop)
    }
}
