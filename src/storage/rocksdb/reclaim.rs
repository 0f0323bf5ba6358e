//! How the space of deleted batches comes back.
//!
//! 1. **The index is compacted**, of the column families that hold deletions. A blob file goes when its last value has died, which is all that it takes
//!    where logs are cut at one age: nothing is written again but keys.
//! 2. **Values are relocated** where that is not enough. A blob file holds batches of every log of its class, so one that stays pins the space of those
//!    that go early: a deleted topic, a replica that moved away, DeleteRecords, `retention.bytes`, a shorter `retention.ms`. While a class has more than
//!    one byte of garbage for [`LIVE_PER_GARBAGE`] that live, what lives in its oldest files is copied into new ones, a [`PORTION`] at a time, at the pace of
//!    [`super::flush_pace`]. So no more than that many bytes are written, over time, for one that comes back.
//!
//! A relocation is one of RocksDB's compactions: it changes no value, and counts entirely or not at all. One that meets a damaged value fails, and
//! the store goes on; it is tried again later, when a reader or the scrub has had the value mended.

use super::super::disk_space::FileSystemSpace;
use super::super::log_class::LogClass;
use super::garbage::{self, BlobFile};
use super::keys;
use super::write_batch::{Database, class_family};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The disk holds a quarter more than what lives, at most.
const LIVE_PER_GARBAGE: u64 = 4;
/// Less garbage is not worth a compaction.
const GARBAGE_MIN: u64 = 16 << 20;
/// Bytes relocated at once: retention waits meanwhile. Where the index is large it is as much as that, since each relocation writes it anew.
const PORTION: u64 = 256 << 20;
/// Of the free space, a relocation takes no more than one part in so many. (RocksDB may take a file more than was chosen.)
const FREE_PER_PORTION: u64 = 4;
/// Younger files are left alone. Leaders cut their logs one after the other: what is half dead now may be all dead in a moment.
const AGE_MIN: Duration = Duration::from_secs(60);
/// After a relocation that failed.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// Of one open of a store.
pub struct Reclaimer {
    /// When there may be something to relocate though nothing more is deleted. Held for a glance.
    due: Mutex<Option<Instant>>,
    /// When the last relocation of a class failed. Held by the pass that is under way.
    failed: Mutex<BTreeMap<LogClass, Instant>>,
}

impl Reclaimer {
    /// It goes on with what an earlier open has left.
    pub fn new(db: &Database) -> Self {
        let is_left = !wasteful(db, &BTreeSet::new()).is_empty();
        Self { due: Mutex::new(is_left.then(Instant::now)), failed: Mutex::default() }
    }

    /// Whether another pass is wanted.
    pub fn is_due(&self) -> bool {
        self.due.lock().is_some_and(|due| due <= Instant::now())
    }

    /// One pass over tables that have all deletions, but for `damaged` column families, which no compaction can read. **Blocks.**
    pub fn pass(&self, db: &Database, damaged: &BTreeSet<String>) {
        let mut failed = self.failed.lock();
        let names = LogClass::ALL.iter().map(|class| class.column_family()).chain([keys::TIME]);
        for family in names.filter(|name| !damaged.contains(*name)).filter_map(|name| db.cf_handle(name)) {
            if garbage::has_deletions(db, &family) {
                // An error takes the store offline, which says why.
                db.compact_range_cf(&family, None::<&[u8]>, None::<&[u8]>);
            }
        }
        failed.retain(|_, at| at.elapsed() < RETRY_AFTER);
        // One portion of one class, then retention has its turn.
        let has_relocated = wasteful(db, damaged).into_iter().any(|(class, files)| {
            !failed.contains_key(&class)
                && relocate(db, class, &files).unwrap_or_else(|why| {
                    let family = class.column_family();
                    tracing::warn!(family, %why, "space of deleted records stays used for now: those between them could not be copied");
                    failed.insert(class, Instant::now());
                    false
                })
        });
        let wait = if has_relocated { Duration::ZERO } else { AGE_MIN };
        let is_left = !wasteful(db, damaged).is_empty();
        *self.due.lock() = is_left.then(|| Instant::now() + wait);
    }
}

/// What a class has on the disk.
struct Files {
    /// The oldest first.
    blobs: Vec<BlobFile>,
    /// Bytes of its tables: keys, and small batches.
    index: u64,
}

impl Files {
    fn of(db: &Database, class: LogClass) -> Option<Self> {
        let family = class_family(db, class)?;
        let index = db.property_int_value_cf(&family, "rocksdb.live-sst-files-size").ok().flatten().unwrap_or(0);
        Some(Self { blobs: garbage::blob_files(db, &family), index })
    }

    fn garbage(&self) -> u64 {
        self.blobs.iter().map(|file| file.garbage).sum()
    }

    /// Whether the garbage in the first `old` files is too much for all that lives.
    fn has_too_much_in(&self, old: usize) -> bool {
        let garbage: u64 = self.blobs[..old].iter().map(|file| file.garbage).sum();
        let live = self.index + self.blobs.iter().map(|file| file.live).sum::<u64>();
        garbage >= GARBAGE_MIN && garbage * LIVE_PER_GARBAGE > live
    }

    /// The oldest of the `old` files: as many as it takes for a portion of what lives, and as there is `room` for.
    fn portion(&self, old: usize, room: u64) -> &[BlobFile] {
        let mut live = 0;
        let fits = |file: &&BlobFile| {
            let wants_more = live < PORTION.max(self.index);
            live += file.live;
            wants_more && live + self.index <= room
        };
        &self.blobs[..self.blobs[..old].iter().take_while(fits).count()]
    }
}

/// The classes with too much garbage, however young; that with most comes first.
fn wasteful(db: &Database, damaged: &BTreeSet<String>) -> Vec<(LogClass, Files)> {
    let mut classes: Vec<_> =
        LogClass::ALL.into_iter().filter_map(|class| Some((class, Files::of(db, class)?))).collect();
    let all: u64 = classes.iter().map(|(_, files)| files.garbage()).sum();
    metrics::gauge!("rookery_storage_garbage_bytes").set(all as f64);
    classes
        .retain(|(class, files)| !damaged.contains(class.column_family()) && files.has_too_much_in(files.blobs.len()));
    classes.sort_by_key(|(_, files)| Reverse(files.garbage()));
    classes
}

/// One portion of a class, unless its garbage is young; whether it did.
fn relocate(db: &Database, class: LogClass, files: &Files) -> Result<bool, String> {
    let old = files.blobs.partition_point(|file| {
        let written = db.path().join(format!("{:06}.blob", file.number)).metadata().and_then(|found| found.modified());
        // One that is gone was old; the clock may have been set back.
        written.ok().and_then(|at| at.elapsed().ok()).is_none_or(|age| age >= AGE_MIN)
    });
    let Some(family) = class_family(db, class).filter(|_| files.has_too_much_in(old)) else { return Ok(false) };
    let free = FileSystemSpace::of(db.path()).map_err(|error| error.to_string())?.available;
    let chosen = files.portion(old, free / FREE_PER_PORTION);
    if chosen.is_empty() {
        return Err(format!("{free} free bytes are too few for that: make room on the disk"));
    }
    // RocksDB rounds down.
    let oldest = ((chosen.len() as f64 + 0.5) / files.blobs.len() as f64).min(1.0);
    garbage::relocate(db, &family, oldest).map_err(|error| format!("{error}; what is damaged, a scrub mends"))?;
    metrics::counter!("rookery_storage_relocated_bytes_total").increment(chosen.iter().map(|file| file.live).sum());
    Ok(true)
}

#[cfg(test)]
mod tests;
