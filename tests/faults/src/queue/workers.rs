//! Starts the clients of the queue workload that are threads of the harness.
//!
//! A redrive makes a group deliver its dead-lettered records again.

use super::http::GroupApi;
use super::producer::Producer;
use super::receiver::Receiver;
use super::redrive::Redriver;
use super::{COMMITTED, ORDERED, UNORDERED};
use crate::history::Journal;
use crate::worker::Worker;
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The producer writes one batch for this many plain records.
const RECORDS_PER_STEP: f64 = 50.0;
/// Even at a low rate, each fault meets a batch.
const STEP_SECONDS_MAX: f64 = 3.0;
/// Most redriven records are finished before the next redrive, which must not repeat them.
const REDRIVE_INTERVAL: Duration = Duration::from_secs(3);

/// Starts the workers that add work: both producers and the redrive. `rate` is that of the plain
/// workload.
pub fn writers(run: &Path, nodes: &[i32], rate: f64) -> Result<Vec<Worker>> {
    let mut plain = Producer::new(Journal::create(run, "queue-writer")?, nodes.to_vec(), 0);
    let mut transactional = Producer::new(Journal::create(run, "queue-transactions")?, nodes.to_vec(), 1);
    let mut redriver = Redriver::new(GroupApi::new(Journal::create(run, "queue-redrive")?, nodes.to_vec(), COMMITTED)?);
    Ok(vec![
        Worker::start(interval(rate), move || plain.step()),
        Worker::start(interval(rate / 3.0), move || transactional.transactional_step()),
        Worker::start(REDRIVE_INTERVAL, move || redriver.step()),
    ])
}

/// Starts the HTTP receivers, which acknowledge at once when `is_draining` is set.
pub fn receivers(run: &Path, nodes: &[i32], rate: f64, is_draining: &Arc<AtomicBool>) -> Result<Vec<Worker>> {
    let mut workers = Vec::new();
    for (name, group) in [("http-a", ORDERED), ("http-b", ORDERED), ("http-c", UNORDERED), ("http-d", COMMITTED)] {
        let api = GroupApi::new(Journal::create(run, name)?, nodes.to_vec(), group)?;
        let receiver = Receiver { api, is_draining: is_draining.clone() };
        workers.push(Worker::start(interval(rate), move || receiver.step()));
    }
    Ok(workers)
}

fn interval(rate: f64) -> Duration {
    Duration::from_secs_f64((RECORDS_PER_STEP / rate).min(STEP_SECONDS_MAX))
}
