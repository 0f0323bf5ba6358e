//! How files go that are not needed any more: a piece at a time.
//!
//! While a file system frees the blocks of a file, nobody's sync gets through. On ext4 with `discard` that takes some 0.8 ms for each MiB: a file of
//! 33 MB held up all syncs on the disk for 25 ms, and one of 256 MiB for 200 ms.
//!
//! So RocksDB renames a file to `*.trash`, cuts off one piece after the other on a thread of its own, and syncs each, so that the file system frees it by
//! itself. What is left after a crash goes at the next open. A file system without a journal may bring the old name back for a log that was cut: the manifest says that it is done with,
//! so that it is neither replayed nor taken for a hole (`wal_scan`). Segments of the journal go in the same way, on a thread of ours (`journal/trash`).
#![allow(unsafe_code)]

use crate::storage::fs::{PIECE, RATE};
use ::rocksdb::{AsRawPtr, Options};

/// If more than that waits to be deleted all the same, files go whole.
const DELETED_PER_LIVE: f64 = 1.0;

unsafe extern "C" {
    /// `delete_pace.cc`.
    fn rookery_options_delete_in_pieces(
        options: *mut librocksdb_sys::rocksdb_options_t,
        piece_bytes: u64,
        bytes_per_second: i64,
        deleted_per_live: f64,
    );
}

/// Databases that are opened with these options delete so.
pub fn delete_in_pieces(options: &mut Options) {
    // SAFETY: the pointer is that of a live `Options`, which we hold exclusively until the call returns.
    unsafe { rookery_options_delete_in_pieces(options.as_raw_ptr(), PIECE, RATE, DELETED_PER_LIVE) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::rocksdb::options;
    use ::rocksdb::{DB, WriteBufferManager};
    use std::fs::{self, File};
    use std::path::PathBuf;
    use std::time::{Duration, Instant};

    #[test]
    fn a_log_that_was_deleted_whole_held_up_every_sync() {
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
