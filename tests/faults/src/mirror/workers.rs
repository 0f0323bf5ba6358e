//! Starts the threads of the mirror workload.
//!
//! A set is two topics that are promoted together, and the standby is the set that never is. A
//! fence makes the source refuse writes during a promotion.

use super::operator::Operator;
use super::{Control, Event, Partition, Producer, STANDBY, Set, Side, reads};
use crate::history::{Journal, Op, Value};
use crate::worker::Worker;
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The first writer number that no thread has.
pub const FREE_WRITER: Value = 4;
const OPERATOR_INTERVAL: Duration = Duration::from_millis(200);
const CLIENT_INTERVAL: Duration = Duration::from_millis(300);

/// The source must have the standby's topics.
pub fn start(run: &Path, control: &Arc<Control>) -> Result<Vec<Worker>> {
    let journal = |name: &str| Journal::create(run, name).map(Arc::new);
    let history = journal("mirror-operator")?;
    let mut operator = Operator::new(history.clone(), control.clone(), Producer::new(&history, Side::Source, 0));
    let mut source = Producer::new(&journal("mirror-source-writer")?, Side::Source, 1);
    let mut local = Producer::new(&journal("mirror-local-writer")?, Side::Local, 2);
    let mut transactional = Producer::new(&journal("mirror-transactions")?, Side::Source, 3);
    let history = journal("mirror-offsets")?;
    let read_offset = move |partition| {
        let op = match reads::group_offset(partition) {
            Ok(read) => Op::Mirror(Event::GroupOffset(read)),
            Err(error) => Op::Trouble { error: format!("group offset: {error:#}") },
        };
        history.write(op).map(drop)
    };
    let shared = control.clone();
    Ok(vec![
        Worker::start(OPERATOR_INTERVAL, move || operator.step()),
        // Without a pause, so that nearly every fence meets an open transaction.
        Worker::start(Duration::ZERO, move || transactional.transact(shared.set())),
        client(control, move |partition| source.write(partition).map(drop)),
        client(control, move |partition| local.write(partition).map(drop)),
        client(control, read_offset),
    ])
}

/// Runs `step` on random partitions, whether or not their cluster should accept writes.
fn client(control: &Arc<Control>, mut step: impl FnMut(Partition) -> Result<()> + Send + 'static) -> Worker {
    let control = control.clone();
    Worker::start(CLIENT_INTERVAL, move || {
        step(Partition::nth(draw_set(control.set()), rand::random_range(0..Partition::PER_SET)))
    })
}

/// Favours the set that is promoted next and the one before it.
fn draw_set(current: Set) -> Set {
    match rand::random_range(0..6) {
        0 => STANDBY,
        1 => rand::random_range(STANDBY..=current),
        2 | 3 => current.saturating_sub(1),
        _ => current,
    }
}
