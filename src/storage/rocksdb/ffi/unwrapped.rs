//! RocksDB switches that the `rocksdb` crate does not expose.
#![allow(unsafe_code)]

use crate::rocksdb::database::Database;
use ::rocksdb::{AsRawPtr, Options};

unsafe extern "C" {
    /// `unwrapped.cc`.
    fn rookery_options_never_resume(options: *mut librocksdb_sys::rocksdb_options_t);
}

/// Disables recovery from background errors: a failed store must stay offline until it is reopened.
pub fn switch_off_automatic_resume(options: &mut Options) {
    // SAFETY: the pointer is that of a live `Options`, which we hold exclusively until the call
    // returns; the function does not keep it.
    unsafe { rookery_options_never_resume(options.as_raw_ptr()) }
}

/// Disables the flush at close, which could persist commits that the journal failed to sync.
pub fn switch_off_flush_at_close(options: &mut Options) {
    // SAFETY: as above.
    unsafe { librocksdb_sys::rocksdb_options_set_avoid_flush_during_shutdown(options.as_raw_ptr(), 1) }
}

/// Cancels running manual compactions, and refuses new ones.
pub fn abandon_compactions(db: &Database) {
    // SAFETY: the handle is alive while it is borrowed, and may be used by any thread.
    unsafe { librocksdb_sys::rocksdb_disable_manual_compaction(db.as_raw_ptr()) }
}
