//! Raw clients without metadata, one per address, running concurrently. [`first_ack`] opens a new
//! connection for each attempt, with a 200 ms timeout, until one node acknowledges. [`Writers`]
//! keep their connections and keep writing, to record which node acknowledges when.

use crate::cluster::address;
use crate::history::{Clock, Time, Value};
use crate::lab::Stop;
use crate::wire::{ProduceResult, Wire};
use anyhow::{Result, bail};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);
/// The backoff after a failed attempt.
const PAUSE: Duration = Duration::from_millis(5);
/// The timeout of one write. A leader that hands over responds or exits within it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between a writer's records. It measures timing, not throughput.
const WRITE_PAUSE: Duration = Duration::from_millis(2);

/// The time of the first acknowledgement, or `None` if none came within `timeout`. Each attempt
/// sends a distinct value, counting up from `values`.
pub fn first_ack(nodes: &[i32], topic: &str, p: i32, values: Value, timeout: Duration) -> Option<Time> {
    let end = Instant::now() + timeout;
    let (first, values) = (Arc::new(AtomicU64::new(Time::MAX)), Arc::new(AtomicI64::new(values)));
    let threads: Vec<_> = nodes
        .iter()
        .map(|id| {
            let (id, topic, first, values) = (*id, topic.to_owned(), Arc::clone(&first), Arc::clone(&values));
            std::thread::spawn(move || {
                while first.load(Ordering::Relaxed) == Time::MAX && Instant::now() < end {
                    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                    let value = values.fetch_add(1, Ordering::Relaxed);
                    let tried =
                        Wire::open(address(id), deadline).and_then(|mut w| w.produce(&topic, p, value, deadline));
                    if let Ok(ProduceResult::Written(_)) = tried {
                        first.fetch_min(Clock::now(), Ordering::Relaxed);
                    } else {
                        std::thread::sleep(PAUSE);
                    }
                }
            })
        })
        .collect();
    for thread in threads {
        // A probe that has panicked only contributes no acknowledgement.
        let _ = thread.join();
    }
    Some(first.load(Ordering::Relaxed)).filter(|t| *t != Time::MAX)
}

/// The time and the node of each acknowledgement.
type Acks = Arc<Mutex<Vec<(Time, i32)>>>;

/// One writer per node. Each writes one record at a time to a partition until it is stopped.
pub struct Writers {
    stop: Arc<AtomicBool>,
    acks: Acks,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// `values` gives each attempt a value of its own.
    pub fn start(nodes: &[i32], topic: &str, p: i32, values: Value) -> Writers {
        let (stop, values, acks) = (Arc::default(), Arc::new(AtomicI64::new(values)), Acks::default());
        let start = |id: &i32| {
            let (id, topic, stop, values, acks) =
                (*id, topic.to_owned(), Arc::clone(&stop), Arc::clone(&values), Arc::clone(&acks));
            std::thread::spawn(move || write_until_stopped(id, &topic, p, &stop, &values, &acks))
        };
        Writers { threads: nodes.iter().map(start).collect(), stop, acks }
    }

    /// Waits until this node has acknowledged a record.
    pub fn await_ack(&self, node: i32, timeout: Duration, stop: &Stop) -> Result<()> {
        let end = Instant::now() + timeout;
        while !self.so_far().iter().any(|(_, by)| *by == node) {
            if Instant::now() > end {
                bail!("node {node} acknowledged nothing within {} s", timeout.as_secs());
            }
            stop.sleep(PAUSE)?;
        }
        Ok(())
    }

    /// Stops the writers, and returns the time and node of every acknowledgement.
    pub fn stop(mut self) -> Vec<(Time, i32)> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A writer that has panicked only contributes no further acknowledgements.
            let _ = thread.join();
        }
        self.so_far()
    }

    fn so_far(&self) -> Vec<(Time, i32)> {
        self.acks.lock().map(|acks| acks.clone()).unwrap_or_default()
    }
}

fn write_until_stopped(id: i32, topic: &str, p: i32, stop: &AtomicBool, values: &AtomicI64, acks: &Acks) {
    let mut open = None;
    while !stop.load(Ordering::Relaxed) {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let value = values.fetch_add(1, Ordering::Relaxed);
        let wire = open.take().map_or_else(|| Wire::open(address(id), deadline), Ok);
        let tried = wire.and_then(|mut wire| Ok((wire.produce(topic, p, value, deadline)?, wire)));
        if let Ok((ProduceResult::Written(_), _)) = tried
            && let Ok(mut acks) = acks.lock()
        {
            acks.push((Clock::now(), id));
        }
        // After an error the connection is unusable.
        open = tried.ok().map(|(_, wire)| wire);
        std::thread::sleep(WRITE_PAUSE);
    }
}
