//! Runs a client of the queue workload on a thread of the harness.

use super::producer::Producer;
use super::receiver::Receiver;
use super::{ORDERED, UNORDERED};
use crate::history::Journal;
use anyhow::Result;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The producer writes one batch for this many plain records.
const RECORDS_PER_STEP: f64 = 50.0;
/// Even at a low rate, each fault meets a batch.
const STEP_SECONDS_MAX: f64 = 3.0;

/// A thread that repeats a step until it is stopped or dropped.
pub struct Worker {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl Worker {
    /// Starts the producer. `rate` is that of the plain workload.
    pub fn producer(run: &Path, nodes: &[i32], rate: f64) -> Result<Worker> {
        let mut producer = Producer::new(Journal::create(run, "queue-writer")?, nodes.to_vec());
        Ok(Worker::start(rate, move || producer.step()))
    }

    /// Starts the HTTP receivers.
    pub fn receivers(run: &Path, nodes: &[i32], rate: f64) -> Result<Vec<Worker>> {
        let mut workers = Vec::new();
        for (name, group) in [("http-a", ORDERED), ("http-b", ORDERED), ("http-c", UNORDERED)] {
            let receiver = Receiver::new(Journal::create(run, name)?, nodes.to_vec(), group)?;
            workers.push(Worker::start(rate, move || receiver.step()));
        }
        Ok(workers)
    }

    fn start(rate: f64, mut step: impl FnMut() -> Result<()> + Send + 'static) -> Worker {
        let interval = Duration::from_secs_f64((RECORDS_PER_STEP / rate).min(STEP_SECONDS_MAX));
        let (running, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                step()?;
            }
            Ok(())
        });
        Worker { running, thread }
    }

    /// Waits for their current steps, and returns the error of any that ended early.
    pub fn stop_all(workers: impl IntoIterator<Item = Worker>) -> Result<()> {
        let mut threads = Vec::new();
        for worker in workers {
            drop(worker.running);
            threads.push(worker.thread);
        }
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|p| std::panic::resume_unwind(p)))
    }
}
