//! Starts the clients of the queue workload that are threads of the harness.

use super::producer::Producer;
use super::receiver::Receiver;
use super::{ORDERED, UNORDERED};
use crate::history::Journal;
use crate::worker::Worker;
use anyhow::Result;
use std::path::Path;
use std::time::Duration;

/// The producer writes one batch for this many plain records.
const RECORDS_PER_STEP: f64 = 50.0;
/// Even at a low rate, each fault meets a batch.
const STEP_SECONDS_MAX: f64 = 3.0;

/// Starts the producer. `rate` is that of the plain workload.
pub fn producer(run: &Path, nodes: &[i32], rate: f64) -> Result<Worker> {
    let mut producer = Producer::new(Journal::create(run, "queue-writer")?, nodes.to_vec());
    Ok(Worker::start(interval(rate), move || producer.step()))
}

/// Starts the HTTP receivers.
pub fn receivers(run: &Path, nodes: &[i32], rate: f64) -> Result<Vec<Worker>> {
    let mut workers = Vec::new();
    for (name, group) in [("http-a", ORDERED), ("http-b", ORDERED), ("http-c", UNORDERED)] {
        let receiver = Receiver::new(Journal::create(run, name)?, nodes.to_vec(), group)?;
        workers.push(Worker::start(interval(rate), move || receiver.step()));
    }
    Ok(workers)
}

fn interval(rate: f64) -> Duration {
    Duration::from_secs_f64((RECORDS_PER_STEP / rate).min(STEP_SECONDS_MAX))
}
