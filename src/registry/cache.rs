//! An LRU cache of parsed schemas, and of the errors of those that do not parse.

use crate::error::Result;
use crate::state::Digest;
use rookery_schema::Schema;
use std::collections::BTreeMap;
use std::sync::Arc;

const ENTRY_BYTES: usize = 256;

/// A schema's digest and id.
type CacheKey = (Digest, i32);

#[derive(Default)]
pub(crate) struct Cache {
    entries: BTreeMap<CacheKey, Entry>,
    by_use: BTreeMap<u64, CacheKey>,
    uses: u64,
    pub bytes: usize,
}

pub(crate) struct Entry {
    parsed: Result<Arc<Schema>>,
    /// The state's generation when the references were resolved.
    generation: u64,
    last_use: u64,
    bytes: usize,
}

impl Entry {
    pub fn new(parsed: Result<Arc<Schema>>, generation: u64) -> Self {
        let bytes =
            ENTRY_BYTES + parsed.as_ref().map_or_else(|error| error.message.len(), |schema| schema.memory_bytes());
        Self { parsed, generation, last_use: 0, bytes }
    }
}

impl Cache {
    pub fn get(&mut self, key: CacheKey, generation: u64) -> Option<Result<Arc<Schema>>> {
        let entry = self.entries.get_mut(&key).filter(|entry| entry.generation == generation)?;
        if entry.last_use != self.uses {
            self.uses += 1;
            self.by_use.remove(&entry.last_use);
            self.by_use.insert(self.uses, key);
            entry.last_use = self.uses;
        }
        Some(entry.parsed.clone())
    }

    /// Returns the evicted entries, to be dropped outside the lock. An entry above `bytes_max`
    /// stays as the only one, or every batch that uses it would parse it again.
    pub fn insert(&mut self, key: CacheKey, entry: Entry, bytes_max: usize) -> Vec<Entry> {
        let mut evicted = Vec::from_iter(self.remove(key));
        self.bytes += entry.bytes;
        while self.bytes > bytes_max
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            evicted.extend(self.remove(oldest));
        }
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.entries.insert(key, Entry { last_use: self.uses, ..entry });
        evicted
    }

    fn remove(&mut self, key: CacheKey) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        self.by_use.remove(&entry.last_use);
        self.bytes -= entry.bytes;
        Some(entry)
    }
}
