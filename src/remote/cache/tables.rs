//! A cache of decoded, immutable objects, which evicts the least recently used.
//!
//! Concurrent callers share one load. Half of the memory is for loads, and half for their results.
//! A result that exceeds its half is kept alone. A load waits for no other memory, so waits end.

use super::{BACKOFF_MIN, IDLE};
use crate::RemoteError;
use parking_lot::Mutex;
use rookery_base::memory::Pool;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::ObjectId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::time::Instant;

const ENTRY_OVERHEAD: usize = 512;

type TableKey = (TopicIdPartition, ObjectId);
type Cell<T> = Arc<OnceCell<Result<Arc<T>, RemoteError>>>;

pub(crate) struct Tables<T> {
    loads: Pool,
    entries: Mutex<Entries<T>>,
}

struct Entries<T> {
    by_key: BTreeMap<TableKey, Entry<T>>,
    bytes: usize,
}

struct Entry<T> {
    cell: Cell<T>,
    /// 0 while it loads.
    bytes: usize,
    expires: Instant,
}

impl<T> Tables<T> {
    pub fn new(bytes: usize) -> Self {
        let entries = Entries { by_key: BTreeMap::new(), bytes: 0 };
        Self { loads: Pool::new("remote_cache", bytes / 2), entries: Mutex::new(entries) }
    }

    /// The bytes of results that are kept.
    pub fn capacity(&self) -> usize {
        self.loads.total()
    }

    pub fn bytes(&self) -> usize {
        self.entries.lock().bytes + self.loads.in_use()
    }

    /// Returns the cached value, or awaits `load`. That returns the value and its size, about
    /// `expected_bytes`.
    pub async fn get(
        &self,
        key: TableKey,
        expected_bytes: usize,
        load: impl Future<Output = Result<(T, usize), RemoteError>>,
    ) -> Result<Arc<T>, RemoteError> {
        let cell = self.cell(key);
        let counted = async move {
            let _memory = self.loads.take(expected_bytes).await;
            let loaded = load.await;
            self.account(key, loaded.as_ref().ok().map(|(_, bytes)| *bytes));
            loaded.map(|(value, _)| Arc::new(value))
        };
        cell.get_or_init(|| counted).await.clone()
    }

    fn cell(&self, key: TableKey) -> Cell<T> {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let entry = entries.by_key.entry(key).or_insert_with(|| Entry { cell: Arc::default(), bytes: 0, expires: now });
        if entry.expires <= now && matches!(entry.cell.get(), Some(Err(_))) {
            entry.cell = Arc::default();
        }
        // A load sets the expiry before it sets the cell, so a running one must not be extended.
        if entry.expires <= now || matches!(entry.cell.get(), Some(Ok(_))) {
            entry.expires = now + IDLE;
        }
        entry.cell.clone()
    }

    /// Records the end of a load. `loaded_bytes` is `None` if it failed.
    fn account(&self, key: TableKey, loaded_bytes: Option<usize>) {
        let Entries { by_key, bytes } = &mut *self.entries.lock();
        let Some(entry) = by_key.get_mut(&key) else { return };
        *bytes -= entry.bytes;
        entry.bytes = ENTRY_OVERHEAD + loaded_bytes.unwrap_or(0);
        *bytes += entry.bytes;
        entry.expires = Instant::now() + if loaded_bytes.is_some() { IDLE } else { BACKOFF_MIN };
        if *bytes <= self.capacity() {
            return;
        }
        let others = by_key.iter().filter(|(other, entry)| **other != key && entry.bytes > 0);
        let mut victims: Vec<_> = others.map(|(other, entry)| (entry.expires, *other)).collect();
        victims.sort_unstable();
        for (_, victim) in victims {
            // Frees an extra eighth, so that few loads pay for the scan.
            if *bytes <= self.capacity() / 8 * 7 {
                break;
            }
            *bytes -= by_key.remove(&victim).map_or(0, |entry| entry.bytes);
        }
    }

    /// Releases idle entries.
    pub fn expire(&self) {
        let now = Instant::now();
        let Entries { by_key, bytes } = &mut *self.entries.lock();
        by_key.retain(|_, entry| entry.expires > now || Arc::strong_count(&entry.cell) > 1);
        *bytes = by_key.values().map(|entry| entry.bytes).sum();
    }
}
