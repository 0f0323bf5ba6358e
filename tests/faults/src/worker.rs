//! Runs a client on a thread of the harness.

use anyhow::Result;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

/// A thread that repeats a step until it is stopped or dropped.
pub struct Worker {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl Worker {
    /// Waits for `interval` before each step. An error ends the thread.
    pub fn start(interval: Duration, mut step: impl FnMut() -> Result<()> + Send + 'static) -> Worker {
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
