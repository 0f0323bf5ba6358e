//! RocksDB calls that the `rocksdb` crate does not wrap: iteration over chosen tables, their
//! compaction and replacement, and the checksum of a block.
#![allow(unsafe_code)]

use super::super::super::error::StorageError;
use crate::rocksdb::database::Database;
use crate::rocksdb::errors::is_unreadable_sector;
use ::rocksdb::{AsColumnFamilyRef, AsRawPtr, Options};
use librocksdb_sys as sys;
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::{ptr, slice};

unsafe extern "C" {
    /// Defined in `tables.cc`.
    fn rookery_block_checksum(data: *const c_char, size: usize) -> u32;
    /// Defined in `tables.cc`. Returns null, or an error message.
    fn rookery_replace_tables(
        db: *mut sys::rocksdb_t,
        family: *mut sys::rocksdb_column_family_handle_t,
        paths: *const *const c_char,
        count: usize,
    ) -> *mut c_char;
}

/// Largest output table of [`compact_tables`]: RocksDB's default target size.
const TABLE_BYTES_MAX: u64 = 64 << 20;

/// The number that an `SstFileWriter` records. RocksDB gives it to no table of its own.
const EXTERNAL_TABLE: u64 = 1;

/// The tables, by file number, whose keys an iterator returns. Memtables and the range tombstones
/// of all tables apply either way. So do the tables of [`replace_tables`], which do not know their
/// numbers until they are compacted.
#[derive(Clone, Copy)]
pub enum TableFilter<'a> {
    Except(&'a [u64]),
    Only(&'a [u64]),
}

/// What a [`Cursor`] reads.
pub struct Scope<'a> {
    pub tables: TableFilter<'a>,
    /// Exclusive upper bound.
    pub end: Option<&'a [u8]>,
    /// Also returns keys that a range tombstone covers, and therefore reads every block.
    pub includes_deleted: bool,
}

pub type Entry<'a> = (&'a [u8], &'a [u8]);

/// A forward iterator that verifies checksums and does not fill the block cache.
pub struct Cursor<'a> {
    iterator: *mut sys::rocksdb_iterator_t,
    options: *mut sys::rocksdb_readoptions_t,
    borrowed: PhantomData<(&'a Database, &'a Scope<'a>)>,
}

impl<'a> Cursor<'a> {
    /// Positioned at the first key at or after `start`.
    pub fn at(db: &'a Database, family: &impl AsColumnFamilyRef, scope: &'a Scope<'a>, start: &[u8]) -> Self {
        // SAFETY: RocksDB keeps pointers to the database, the bound and the filter, which are all
        // borrowed for `'a`. It copies `start`. `drop` destroys both new handles.
        unsafe {
            let options = sys::rocksdb_readoptions_create();
            sys::rocksdb_readoptions_set_fill_cache(options, 0);
            sys::rocksdb_readoptions_set_ignore_range_deletions(options, scope.includes_deleted.into());
            if let Some(end) = scope.end {
                sys::rocksdb_readoptions_set_iterate_upper_bound(options, end.as_ptr().cast(), end.len());
            }
            let filter = ptr::from_ref(&scope.tables).cast_mut().cast();
            sys::rocksdb_readoptions_set_table_filter(options, filter, None, Some(includes_table));
            let iterator = sys::rocksdb_create_iterator_cf(db.as_raw_ptr(), options, family.inner());
            sys::rocksdb_iter_seek(iterator, start.as_ptr().cast(), start.len());
            Self { iterator, options, borrowed: PhantomData }
        }
    }

    /// The current key and value, or `None` at the end.
    pub fn entry(&self) -> Result<Option<Entry<'_>>, StorageError> {
        // SAFETY: key and value are read only from a valid iterator. They stay in place until it
        // moves, which takes `&mut self`.
        unsafe {
            if sys::rocksdb_iter_valid(self.iterator) == 0 {
                let mut error = ptr::null_mut();
                sys::rocksdb_iter_get_error(self.iterator, &raw mut error);
                return take_error(error).map(|()| None);
            }
            let (mut key_length, mut value_length) = (0, 0);
            let key = sys::rocksdb_iter_key(self.iterator, &raw mut key_length);
            let value = sys::rocksdb_iter_value(self.iterator, &raw mut value_length);
            Ok(Some((slice::from_raw_parts(key.cast(), key_length), slice::from_raw_parts(value.cast(), value_length))))
        }
    }

    /// Moves to the next key, if there is a current one.
    pub fn advance(&mut self) {
        // SAFETY: only a valid iterator is moved.
        unsafe {
            if sys::rocksdb_iter_valid(self.iterator) != 0 {
                sys::rocksdb_iter_next(self.iterator);
            }
        }
    }
}

impl Drop for Cursor<'_> {
    fn drop(&mut self) {
        // SAFETY: both handles are ours. The iterator refers to the options, so it goes first.
        unsafe {
            sys::rocksdb_iter_destroy(self.iterator);
            sys::rocksdb_readoptions_destroy(self.options);
        }
    }
}

unsafe extern "C" fn includes_table(filter: *mut c_void, table: *const sys::rocksdb_table_properties_t) -> u8 {
    // SAFETY: `filter` is the pointer from `Cursor::at`, and RocksDB passes live properties.
    let (filter, number) =
        unsafe { (*filter.cast::<TableFilter<'_>>(), sys::rocksdb_table_properties_orig_file_number(table)) };
    u8::from(match filter {
        TableFilter::Except(numbers) => !numbers.contains(&number),
        TableFilter::Only(numbers) => numbers.contains(&number) || number == EXTERNAL_TABLE,
    })
}

/// Converts and frees an error message.
///
/// # Safety
///
/// `error` is null, or a string that RocksDB allocated and that is not used afterwards.
unsafe fn take_error(error: *mut c_char) -> Result<(), StorageError> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: by this function's contract.
    let text = unsafe {
        let text = CStr::from_ptr(error).to_string_lossy().into_owned();
        sys::rocksdb_free(error.cast());
        text
    };
    Err(if text.starts_with("Corruption") || is_unreadable_sector(&text) {
        StorageError::Corrupt(text.into())
    } else {
        StorageError::Offline(text.into())
    })
}

/// Returns whether a compaction may drop a key.
pub type DropKey = Box<dyn Fn(&[u8]) -> bool>;

thread_local! {
    /// Set while this thread is in [`compact_tables`], which RocksDB runs on the calling thread.
    static DROP_KEY: RefCell<Option<DropKey>> = const { RefCell::new(None) };
    /// Whether this thread is in [`compact_tables`].
    static COMPACTS_TABLES: Cell<bool> = const { Cell::new(false) };
}

/// Taken and called when a manual compaction begins to merge tables, which is after its flush.
/// [`compact_tables`] leaves it alone.
pub type CompactionHook = Mutex<Option<Box<dyn FnOnce() + Send>>>;

/// Lets [`compact_tables`] drop keys of a column family, and makes compactions yield the CPU.
pub fn install_compaction_filter(options: &mut Options, hook: Arc<CompactionHook>) {
    let state = Box::into_raw(Box::new(hook)).cast();
    // SAFETY: `options` is live and takes ownership of the factory, which owns `state`.
    unsafe {
        let factory =
            sys::rocksdb_compactionfilterfactory_create(state, Some(drop_state), Some(new_filter), Some(name));
        sys::rocksdb_options_set_compaction_filter_factory(options.as_raw_ptr(), factory);
    }
    // With a filter factory, RocksDB would rewrite every table once a month.
    options.set_periodic_compaction_seconds(0);
}

extern "C" fn no_state(_: *mut c_void) {}

extern "C" fn name(_: *mut c_void) -> *const c_char {
    c"rookery.deleted-keys".as_ptr()
}

unsafe extern "C" fn drop_state(state: *mut c_void) {
    // SAFETY: the factory's destructor passes the pointer from `Box::into_raw`, once.
    drop(unsafe { Box::from_raw(state.cast::<Arc<CompactionHook>>()) });
}

unsafe extern "C" fn new_filter(
    state: *mut c_void,
    context: *mut sys::rocksdb_compactionfiltercontext_t,
) -> *mut sys::rocksdb_compactionfilter_t {
    // SAFETY: the factory keeps its state alive.
    let hook = unsafe { &*state.cast::<Arc<CompactionHook>>() };
    // SAFETY: RocksDB passes a context that is valid during the call.
    let is_manual = unsafe { sys::rocksdb_compactionfiltercontext_is_manual_compaction(context) } != 0;
    if is_manual
        && !COMPACTS_TABLES.get()
        && let Some(hook) = hook.lock().take()
    {
        hook();
    }
    // SAFETY: the callbacks use no state. RocksDB takes ownership of the filter.
    unsafe { sys::rocksdb_compactionfilter_create(ptr::null_mut(), Some(no_state), Some(drops_key), Some(name)) }
}

unsafe extern "C" fn drops_key(
    _: *mut c_void,
    _level: c_int,
    key: *const c_char,
    key_length: usize,
    _value: *const c_char,
    _value_length: usize,
    _new_value: *mut *mut c_char,
    _new_value_length: *mut usize,
    _is_changed: *mut u8,
) -> u8 {
    // RocksDB holds none of its locks while it merges tables.
    crate::in_background(false, crate::yield_cpu);
    // SAFETY: RocksDB passes a key that is valid during the call.
    let key = unsafe { slice::from_raw_parts(key.cast(), key_length) };
    DROP_KEY.with_borrow(|drop_key| drop_key.as_ref().is_some_and(|drop_key| drop_key(key))).into()
}

/// Rewrites adjacent tables of one level into that level. Flushes nothing. Fails without effect if
/// another compaction has taken one of them. **Blocks.**
pub fn compact_tables(
    db: &Database,
    family: &impl AsColumnFamilyRef,
    level: i32,
    numbers: &[u64],
    drop_key: Option<DropKey>,
) -> Result<(), StorageError> {
    let name = |number| CString::new(format!("/{number:06}.sst")).expect("digits are not NUL");
    let names: Vec<CString> = numbers.iter().map(name).collect();
    let names: Vec<*const c_char> = names.iter().map(|name| name.as_ptr()).collect();
    DROP_KEY.set(drop_key);
    COMPACTS_TABLES.set(true);
    // SAFETY: all handles and names outlive the call. The null pointers are optional outputs.
    let compacted = unsafe {
        let options = sys::rocksdb_compaction_options_create();
        sys::rocksdb_compaction_options_set_output_file_size_limit(options, TABLE_BYTES_MAX);
        let mut error = ptr::null_mut();
        sys::rocksdb_compact_files_cf(
            db.as_raw_ptr(),
            family.inner(),
            options,
            names.as_ptr(),
            names.len(),
            level,
            0,
            ptr::null_mut(),
            ptr::null_mut(),
            ptr::null_mut(),
            &raw mut error,
        );
        sys::rocksdb_compaction_options_destroy(options);
        take_error(error)
    };
    DROP_KEY.set(None);
    COMPACTS_TABLES.set(false);
    compacted
}

/// Atomically replaces all tables of a column family with the files of an `SstFileWriter`. Later
/// files override earlier ones. Fails without effect if the column family has a running compaction,
/// or changes in its active memtable. **Blocks.**
pub fn replace_tables(db: &Database, family: &impl AsColumnFamilyRef, files: &[&Path]) -> Result<(), StorageError> {
    let path = |file: &&Path| CString::new(file.as_os_str().as_bytes()).expect("the path of a file has no NUL");
    let paths: Vec<CString> = files.iter().map(path).collect();
    let paths: Vec<*const c_char> = paths.iter().map(|path| path.as_ptr()).collect();
    // SAFETY: all handles and paths outlive the call, whose message comes from `malloc`.
    unsafe { take_error(rookery_replace_tables(db.as_raw_ptr(), family.inner(), paths.as_ptr(), paths.len())) }
}

/// The lowest and highest sequence number of each live table, by its name in `live_files`.
pub fn sequence_numbers(db: &Database) -> BTreeMap<String, (u64, u64)> {
    // SAFETY: the indexes are below the count, and the names are copied before the list is freed.
    unsafe {
        let files = sys::rocksdb_livefiles(db.as_raw_ptr());
        let of_file = |index| {
            let name = CStr::from_ptr(sys::rocksdb_livefiles_name(files, index)).to_string_lossy().into_owned();
            let lowest = sys::rocksdb_livefiles_smallest_seqno(files, index);
            (name, (lowest, sys::rocksdb_livefiles_largest_seqno(files, index)))
        };
        let found = (0..sys::rocksdb_livefiles_count(files)).map(of_file).collect();
        sys::rocksdb_livefiles_destroy(files);
        found
    }
}

/// RocksDB's checksum of a block with its compression byte.
pub fn block_checksum(block: &[u8]) -> u32 {
    // SAFETY: the function only reads the slice.
    unsafe { rookery_block_checksum(block.as_ptr().cast(), block.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocksdb::keys::DEFAULT;
    use ::rocksdb::SstFileWriter;

    #[test]
    fn a_read_of_chosen_tables_checks_those_that_an_interrupted_rebuild_has_left() {
        let temp = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        let db = Database::open_cf(&options, temp.path().join("db"), [DEFAULT]).unwrap();
        let family = db.cf_handle(DEFAULT).unwrap();
        let path = temp.path().join("base");
        let mut table = SstFileWriter::create(&options);
        table.open(&path).unwrap();
        table.put(b"key", b"value").unwrap();
        table.finish().unwrap();
        replace_tables(&db, &family, &[&path]).unwrap();

        let name = db.live_files().unwrap().remove(0).name;
        let numbers = [name.trim_matches(|it: char| !it.is_ascii_digit()).parse().unwrap()];
        let scope = Scope { tables: TableFilter::Only(&numbers), end: None, includes_deleted: true };
        assert_eq!(Cursor::at(&db, &family, &scope, b"").entry().unwrap(), Some((&b"key"[..], &b"value"[..])));
    }
}
