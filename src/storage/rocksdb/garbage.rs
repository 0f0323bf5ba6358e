//! The calls of `garbage.cc`, made safe. What is done with them: [`super::reclaim`].
#![allow(unsafe_code)]

use super::write_batch::Database;
use ::rocksdb::{AsColumnFamilyRef, AsRawPtr, Options};
use librocksdb_sys::{rocksdb_column_family_handle_t as RawFamily, rocksdb_options_t, rocksdb_t};
use std::ffi::{CStr, c_char, c_void};

/// A file of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobFile {
    /// In its name.
    pub number: u64,
    /// Bytes that the index still points to.
    pub live: u64,
    /// Bytes whose keys a compaction has dropped.
    pub garbage: u64,
}

type AddFile = extern "C" fn(*mut c_void, u64, u64, u64);

unsafe extern "C" {
    fn rookery_options_let_relocation_fail(options: *mut rocksdb_options_t);
    fn rookery_has_range_deletions(db: *mut rocksdb_t, family: *mut RawFamily) -> bool;
    fn rookery_each_blob_file(db: *mut rocksdb_t, family: *mut RawFamily, files: *mut c_void, add: AddFile);
    fn rookery_relocate(db: *mut rocksdb_t, family: *mut RawFamily, oldest: f64, why: *mut c_char, room: usize)
    -> bool;
}

/// A value that [`relocate`] cannot read or write fails that call, and not the database.
pub fn let_relocation_fail(options: &mut Options) {
    // SAFETY: the pointer is that of a live `Options`, which we hold exclusively until the call returns.
    unsafe { rookery_options_let_relocation_fail(options.as_raw_ptr()) }
}

/// Whether tables hold deletions that no compaction has carried out.
pub fn has_deletions(db: &Database, family: &impl AsColumnFamilyRef) -> bool {
    // SAFETY: both handles are alive while they are borrowed, and may be used by any thread.
    unsafe { rookery_has_range_deletions(db.as_raw_ptr(), family.inner()) }
}

/// The oldest first.
pub fn blob_files(db: &Database, family: &impl AsColumnFamilyRef) -> Vec<BlobFile> {
    extern "C" fn add(files: *mut c_void, number: u64, bytes: u64, garbage: u64) {
        // SAFETY: it is the vector below, which nobody else touches during the call.
        let files = unsafe { &mut *files.cast::<Vec<BlobFile>>() };
        files.push(BlobFile { number, live: bytes.saturating_sub(garbage), garbage });
    }
    let mut files = Vec::<BlobFile>::new();
    // SAFETY: as in `has_deletions`; `add` is called before this returns, or never.
    unsafe { rookery_each_blob_file(db.as_raw_ptr(), family.inner(), (&raw mut files).cast(), add) };
    files
}

/// Copies what lives in the `oldest` part (0 to 1) of the blob files into new ones. Blocks until that is done, or [`abandon`]ed.
pub fn relocate(db: &Database, family: &impl AsColumnFamilyRef, oldest: f64) -> Result<(), String> {
    let mut why = [0_u8; 512];
    // SAFETY: as in `has_deletions`; no more is written to `why` than its length.
    let done = unsafe { rookery_relocate(db.as_raw_ptr(), family.inner(), oldest, why.as_mut_ptr().cast(), why.len()) };
    if done { Ok(()) } else { Err(CStr::from_bytes_until_nul(&why).unwrap_or_default().to_string_lossy().into_owned()) }
}

/// Compactions that we have asked for end now, and none begins any more.
pub fn abandon(db: &Database) {
    // SAFETY: as in `has_deletions`.
    unsafe { librocksdb_sys::rocksdb_disable_manual_compaction(db.as_raw_ptr()) }
}
