//! Makes RocksDB delete obsolete files in pieces.
//!
//! While a file system frees a file's blocks, all syncs on the disk wait. On ext4 with `discard`
//! that takes about 0.8 ms per MiB: 25 ms for a file of 33 MB, and 200 ms for 256 MiB.
//!
//! So RocksDB renames the file to `*.trash`, and a background thread truncates it piece by piece.
//! It syncs after each piece, so that the file system frees them separately. The next open deletes
//! what a crash has left. On a file system without a journal, a crash can restore the old name of a
//! truncated WAL file. The manifest marks that file obsolete, so it is neither replayed nor
//! mistaken for a hole (`wal_scan`). `journal/trash` deletes segments in the same way.
//!
//! That thread sleeps until a time of day, so it can pause if the wall clock is set back. No
//! commit waits for it, but trash up to [`DELETED_PER_LIVE`] then stays until the pause ends or the
//! database is reopened.
#![allow(unsafe_code)]

use crate::fs::{PIECE, RATE};
use ::rocksdb::{AsRawPtr, Options};

/// Above this ratio of trash to live data, RocksDB deletes files in one step.
const DELETED_PER_LIVE: f64 = 1.0;

unsafe extern "C" {
    /// Defined in `delete_pace.cc`.
    fn rookery_options_delete_in_pieces(
        options: *mut librocksdb_sys::rocksdb_options_t,
        piece_bytes: u64,
        bytes_per_second: i64,
        deleted_per_live: f64,
    );
}

/// Enables deletion in pieces for databases that are opened with `options`.
pub fn delete_in_pieces(options: &mut Options) {
    // SAFETY: the pointer is that of a live `Options`, which we hold exclusively until the call
    // returns.
    unsafe { rookery_options_delete_in_pieces(options.as_raw_ptr(), PIECE, RATE, DELETED_PER_LIVE) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocksdb::options;
    use ::rocksdb::{DB, WriteBufferManager};
    use std::fs::{self, File};
    use std::path::PathBuf;
    use std::time::{Duration, Instant};

    #[test]
    fn a_deleted_log_is_freed_in_pieces() {
        let temp = tempfile::tempdir().unwrap();
        let buffers = WriteBufferManager::new_write_buffer_manager(64 << 20, false);
        let db = DB::open(&options::database(temp.path(), &buffers), temp.path()).unwrap();
        db.put(b"key", vec![7; 4 * PIECE as usize + 1]).unwrap();
        let files = || fs::read_dir(temp.path()).unwrap().map(|file| file.unwrap().path()).collect::<Vec<PathBuf>>();
        let log = files().into_iter().find(|file| file.extension().is_some_and(|end| end == "log")).unwrap();
        let open = File::open(&log).unwrap();
        assert!(open.metadata().unwrap().len() > 4 * PIECE);
        db.flush().unwrap();
        let begin = Instant::now();
        let is_there = |file: &PathBuf| file.to_string_lossy().starts_with(&*log.to_string_lossy());
        while files().iter().any(is_there) {
            assert!(begin.elapsed() < Duration::from_secs(30), "{:?}", files());
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(open.metadata().unwrap().len() <= PIECE, "the rest was cut off before");
    }
}
