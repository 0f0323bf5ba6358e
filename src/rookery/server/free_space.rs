//! The free disk space as seen by the code that opens stores, and the backoff between attempts.
//!
//! Below the *soft watermark* of free bytes, a broker refuses new records. The *reserve* is a file
//! that sets space aside, and is released so that a store on a full disk can reopen.

use futures_util::future::BoxFuture;
use rookery_base::backoff::Backoff;
use rookery_raft::controller::DiskSpace;
use rookery_storage::disk_space::SpaceReading;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The free space of one log directory's disk.
pub trait FreeSpace: Send + Sync {
    /// The last reading.
    fn reading(&self) -> watch::Receiver<SpaceReading>;
    /// The bytes that can be written while 125% of the soft watermark stays free.
    fn spare_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether the disk refuses records, or less than twice the soft watermark is free. The node
    /// then frees what it keeps by choice.
    fn is_tight(&self) -> bool {
        false
    }

    /// Equal for directories on the same file system.
    fn device(&self) -> u64 {
        0
    }

    /// Reports that a store found the disk full. Releases the reserve, and returns the new level.
    fn on_disk_full(self: Arc<Self>) -> BoxFuture<'static, DiskSpace>;
}

/// The first delay between two attempts to reopen a store. It doubles up to [`RETRY_MAX`].
pub const RETRY: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The delay before a disk is tried again. It doubles each time, and resets once the disk has
/// worked for [`RETRY_MAX`]. A disk that opens but fails its next write would otherwise move
/// leaderships back and forth every few seconds.
#[derive(Default)]
pub struct ReopenBackoff {
    failures: u32,
    /// When the last delay ends.
    retry_at: Option<Instant>,
}

impl ReopenBackoff {
    pub fn next(&mut self) -> Duration {
        let now = Instant::now();
        let has_failed_again = self.retry_at.is_some_and(|retry_at| now < retry_at + RETRY_MAX);
        self.failures = if has_failed_again { self.failures.saturating_add(1) } else { 0 };
        let wait = Backoff::new(RETRY, RETRY_MAX).delay_after(self.failures);
        self.retry_at = Some(now + wait);
        wait
    }
}

/// After a full disk, waits for the next backoff delay and then for enough space to open a store.
pub async fn wait_until_openable(space: &dyn FreeSpace, backoff: &mut ReopenBackoff) {
    sleep(backoff.next()).await;
    while space.reading().borrow().is_too_full_to_open {
        sleep(RETRY).await;
    }
}
