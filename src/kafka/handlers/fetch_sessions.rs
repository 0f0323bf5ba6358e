//! The broker's cache of incremental fetch sessions (KIP-227), shared by all connections.

use parking_lot::Mutex;
use rookery_replica::FetchSessionCache;
use std::time::{Duration, Instant};

/// The fetch sessions of this broker's consumers.
pub struct FetchSessions {
    // Locked only for bookkeeping, never during a log read.
    pub cache: Mutex<FetchSessionCache>,
    pub began: Instant,
}

/// A session that was used within this time is not evicted for a new one.
const SESSION_IDLE_MIN: Duration = Duration::from_secs(120);

impl FetchSessions {
    /// A cache of at most `slots` sessions and `bytes` bytes.
    pub fn new(slots: usize, bytes: usize) -> Self {
        Self { cache: Mutex::new(FetchSessionCache::new(slots, bytes, SESSION_IDLE_MIN)), began: Instant::now() }
    }
}
