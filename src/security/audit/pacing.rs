//! Slows down a principal that repeats changes, so that it cannot flood the log. Dropping its
//! entries instead would let it hide a change behind others.

use super::{Audit, CHANGE_TEXT_BYTES_MAX};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The cost of each started kilobyte of an entry.
const INTERVAL: Duration = Duration::from_millis(10);
/// The cost that a principal may cause at once.
const BURST: Duration = Duration::from_secs(1);
/// Principals share these by a secret hash, so the memory does not depend on the clients.
const QUEUES: usize = 1024;

pub(super) struct Pacing {
    hasher: RandomState,
    /// When the earlier changes of each queue are paid for.
    queues: Vec<Mutex<Instant>>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { hasher: RandomState::new(), queues: (0..QUEUES).map(|_| Mutex::new(Instant::now())).collect() }
    }
}

impl Audit {
    /// Waits until `principal` may begin a change whose resource and details have this length.
    pub async fn pace(&self, principal: &str, bytes: usize) {
        let Some(log) = &self.0 else { return };
        let Pacing { hasher, queues } = &log.pacing;
        let mut paid = queues[hasher.hash_one(principal) as usize % QUEUES].lock().await;
        if *paid > Instant::now() + BURST {
            sleep_until(*paid - BURST).await;
        }
        let kilobytes = 1 + bytes.min(2 * CHANGE_TEXT_BYTES_MAX) as u32 / 1000;
        *paid = Instant::now().max(*paid) + INTERVAL * kilobytes;
    }
}
