//! Ends a process in which threads may still be inside RocksDB.
#![allow(unsafe_code)]

use std::io::Write;

/// Exits without running the destructors of C++ statics.
///
/// A normal exit destroys RocksDB's mutexes and thread pools. A thread that is still opening or
/// closing a store, or that waits for a slow disk, then aborts the process. Stores recover from
/// an exit at any point, so nothing depends on those destructors.
pub fn exit_process(code: u8) -> ! {
    let _ = std::io::stdout().flush();
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code.into()) }
}
