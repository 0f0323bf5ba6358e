//! RocksDB switches that the `rocksdb` crate does not expose.
#![allow(unsafe_code)]

use crate::rocksdb::database::Database;
use ::rocksdb::{AsRawPtr, Options};

unsafe extern "C" {
    /// Defined in `unwrapped.cc`.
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

/// Keeps flushes and compactions from running, or lets them run again.
#[cfg(test)]
pub fn set_paused(db: &Database, is_paused: bool) {
    use librocksdb_sys::{rocksdb_continue_background_work, rocksdb_pause_background_work};
    let call = if is_paused { rocksdb_pause_background_work } else { rocksdb_continue_background_work };
    let mut error = std::ptr::null_mut();
    // SAFETY: as above.
    unsafe { call(db.as_raw_ptr(), &raw mut error) };
    assert!(error.is_null());
}
