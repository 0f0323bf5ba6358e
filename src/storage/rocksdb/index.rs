//! The RocksDB index, and the changes that are committed but not yet applied to it.
//!
//! A write to RocksDB costs far more than the one key that a small commit adds. So commits only
//! [record](Index::record) their changes, and one write applies those of many commits: before the
//! next read, or when the writer requests it. A crash loses nothing by that, because the journal
//! has the changes, and replay begins at the last flush in any case.
//!
//! The writer applies one *piece* (about 4 KiB of changes) at a time, after it has completed a
//! commit's writes. It waits for a reader that is applying changes only at [`PENDING_BYTES_MAX`],
//! for a checkpoint, or to split an index entry that locates many batches.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | current | behind | a commit is recorded |
//! | behind | current | any thread applies the pending changes |
//! | behind | failed, until the store is reopened | RocksDB refuses them |
//!
//! # Invariants
//!
//! 1. **A read sees every commit that was recorded before [`Index::current`] was called.** That is
//!    the only way to the keys. A caller that needs a later commit calls it again.
//! 2. **RocksDB is always at the end of one commit**, and has that commit's number and position:
//!    whole commits are applied in order, atomically with both, under `applying`.
//! 3. **A failed index is neither read nor written.** An attempt at either takes the store offline.

use super::block_repair::BlockRepair;
use super::changes::{Changes, FamilyId};
use super::database::{Database, class_family, time_index};
use super::errors::{StoreFailure, store_error};
use super::ffi::unwrapped;
use super::keys::{COMMIT, JOURNAL_END};
use super::properties;
use crate::error::StorageError;
use crate::journal::{CommitNumbers, Position};
use crate::log_class::LogClass;
use ::rocksdb::{BoundColumnFamily, LiveFile, WriteBatch, WriteOptions};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

/// Bounds the memory of pending changes, and the time that a reader spends to apply them.
pub const PENDING_BYTES_MAX: usize = 64 << 10;
/// RocksDB takes about 0.2 ms for this many bytes of locations.
const PIECE_BYTES: usize = 4 << 10;

/// The changes of consecutive commits, and the last one's numbers and end in the journal.
struct Piece {
    changes: Changes,
    numbers: CommitNumbers,
    end: Position,
}

impl Piece {
    fn is_full(&self) -> bool {
        self.changes.bytes().len() >= PIECE_BYTES
    }
}

#[derive(Default)]
struct PendingPieces {
    /// Oldest first. All but the last are full.
    pieces: VecDeque<Piece>,
    failure: Option<StorageError>,
}

/// The index of one store generation.
pub struct Index {
    db: Arc<Database>,
    pub repair: BlockRepair,
    classes: [(LogClass, FamilyId); LogClass::ALL.len()],
    time: FamilyId,
    /// Held during a write to RocksDB, and taken before `pending`.
    applying: Mutex<()>,
    /// Held only briefly.
    pending: Mutex<PendingPieces>,
    on_failure: Box<dyn Fn(StorageError) + Send + Sync>,
}

impl Index {
    /// An index without pending changes. `on_failure` runs when a reader finds the index failed. It
    /// has to take the store offline.
    pub fn new(db: Arc<Database>, on_failure: impl Fn(StorageError) + Send + Sync + 'static) -> Self {
        let classes = LogClass::ALL.map(|class| (class, FamilyId::of(&class_family(&db, class))));
        let time = FamilyId::of(&time_index(&db));
        Self {
            repair: BlockRepair::new(db.path()),
            db,
            classes,
            time,
            applying: Mutex::default(),
            pending: Mutex::default(),
            on_failure: Box::new(on_failure),
        }
    }

    /// The database, with all commits so far. **Blocks.**
    pub fn current(&self) -> Result<&Arc<Database>, StorageError> {
        let Err(error) = self.apply() else { return Ok(&self.db) };
        (self.on_failure)(error.clone());
        Err(StoreFailure::new(error).for_callers())
    }

    /// Adds the changes of the next commit, which the journal has up to `end`. **Blocks.**
    pub fn record(&self, changes: Changes, numbers: CommitNumbers, end: Position) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        if pending.pieces.iter().map(|piece| piece.changes.bytes().len()).sum::<usize>() >= PENDING_BYTES_MAX {
            MutexGuard::unlocked(&mut pending, || self.apply())?;
        }
        pending.failure.clone().map_or(Ok(()), Err)?;
        match pending.pieces.back_mut().filter(|last| !last.is_full()) {
            Some(last) => {
                last.changes.append(changes);
                (last.numbers, last.end) = (numbers, end);
            }
            None => pending.pieces.push_back(Piece { changes, numbers, end }),
        }
        Ok(())
    }

    /// Whether enough changes are pending to be worth a write of their own.
    pub fn has_full_piece(&self) -> bool {
        self.pending.lock().pieces.front().is_some_and(Piece::is_full)
    }

    /// Writes the pending changes to RocksDB's memtables. **Blocks.**
    pub fn apply(&self) -> Result<(), StorageError> {
        self.apply_oldest(&self.applying.lock(), usize::MAX)
    }

    /// Writes the oldest piece, unless a reader is applying changes. Returns whether another is
    /// due. A failure is left to the next call of another method.
    pub fn apply_piece(&self) -> bool {
        self.applying.try_lock().is_some_and(|applying| self.apply_oldest(&applying, 1).is_ok())
            && self.has_full_piece()
    }

    fn apply_oldest(&self, _applying: &MutexGuard<'_, ()>, pieces_max: usize) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        // Later pieces are not the caller's concern, and could keep it here for ever.
        for _ in 0..pending.pieces.len().min(pieces_max) {
            let Some(Piece { changes, numbers, end }) = pending.pieces.pop_front() else { break };
            if let Err(error) = MutexGuard::unlocked(&mut pending, || write(&self.db, changes.bytes(), numbers, end)) {
                pending.pieces.clear();
                pending.failure = Some(error);
            }
        }
        pending.failure.clone().map_or(Ok(()), Err)
    }

    /// Runs `work` as if a reader were applying changes.
    #[cfg(test)]
    pub fn while_applying(&self, work: impl FnOnce()) {
        let _applying = self.applying.lock();
        work();
    }

    pub fn class_id(&self, class: LogClass) -> FamilyId {
        self.classes.iter().find(|(known, _)| *known == class).expect("every class is listed").1
    }

    pub fn time_id(&self) -> FamilyId {
        self.time
    }

    pub fn family(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        self.db.cf_handle(name).expect("opened with the database")
    }

    /// One of RocksDB's statistics. It does not count pending changes.
    pub fn property(&self, family: &str, property: &str) -> u64 {
        properties::of_family(&self.db, &self.family(family), property)
    }

    pub fn path(&self) -> &Path {
        self.db.path()
    }

    pub fn live_files(&self) -> Result<Vec<LiveFile>, StorageError> {
        self.db.live_files().map_err(store_error)
    }

    pub fn abandon_compactions(&self) {
        unwrapped::abandon_compactions(&self.db);
    }
}

/// Applies encoded [`Changes`] together with the commit that they lead to.
pub fn write(db: &Database, changes: &[u8], numbers: CommitNumbers, end: Position) -> Result<(), StorageError> {
    let mut batch = WriteBatch::from_data(changes);
    batch.put(COMMIT, numbers.encode());
    batch.put(JOURNAL_END, end.encode());
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(batch, &options).map_err(store_error)
}
