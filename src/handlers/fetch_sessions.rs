//! The broker's cache of incremental fetch sessions (KIP-227), shared by all connections.

use parking_lot::Mutex;
use rookery_replica::FetchSessionCache;
use std::time::{Duration, Instant};

/// Consumers' fetch sessions of this broker.
pub struct FetchSessions {
    // Held for arithmetic only, never over a read.
    pub cache: Mutex<FetchSessionCache>,
    pub began: Instant,
}

/// A session used within this time is safe from eviction by another.
const SESSION_IDLE_MIN: Duration = Duration::from_secs(120);

impl FetchSessions {
    /// A cache of at most `slots` sessions and `bytes` bytes.
    pub fn new(slots: usize, bytes: usize) -> Self {
        Self { cache: Mutex::new(FetchSessionCache::new(slots, bytes, SESSION_IDLE_MIN)), began: Instant::now() }
    }
}
