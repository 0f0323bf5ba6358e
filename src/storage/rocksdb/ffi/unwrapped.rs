//! What the `rocksdb` crate does not wrap.
#![allow(unsafe_code)]

use crate::storage::rocksdb::database::Database;
use ::rocksdb::{AsRawPtr, Options};

unsafe extern "C" {
    /// `unwrapped.cc`.
    fn rookery_options_never_resume(options: *mut librocksdb_sys::rocksdb_options_t);
}

/// After a background error RocksDB would try again by itself; a log store must not go on behind its owner's back.
pub fn switch_off_automatic_resume(options: &mut Options) {
    // SAFETY: the pointer is that of a live `Options`, which we hold exclusively until the call returns; the function does not keep it.
    unsafe { rookery_options_never_resume(options.as_raw_ptr()) }
}

/// RocksDB would flush at its close what it has no write-ahead log for, also where the journal has failed to sync it.
pub fn switch_off_flush_at_close(options: &mut Options) {
    // SAFETY: as above.
    unsafe { librocksdb_sys::rocksdb_options_set_avoid_flush_during_shutdown(options.as_raw_ptr(), 1) }
}

/// Compactions that we have asked for end now, and none begins any more.
pub fn abandon_compactions(db: &Database) {
    // SAFETY: the handle is alive while it is borrowed, and may be used by any thread.
    unsafe { librocksdb_sys::rocksdb_disable_manual_compaction(db.as_raw_ptr()) }
}
