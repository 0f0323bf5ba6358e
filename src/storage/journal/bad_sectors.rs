//! Tells an unreadable sector from a failing disk, and reads around it.
//!
//! Disks report damage as an I/O error, and so do file systems with checksums. After such an error,
//! the caller reads the range again with [`read`]. Unreadable sectors then appear as zeros, which
//! fail the checksum of whatever they held, so they are handled like any other damage.
//!
//! | a sector (4 KiB of a file) | becomes | when |
//! |---|---|---|
//! | readable | unreadable | it fails alone, also after a pause, and the disk serves another file before and after |
//! | unreadable | to be tried again | [`RETRY_AFTER`] has passed; a failing read can take seconds |
//! | any | readable | a read succeeds, or its file is removed |
//!
//! # Invariants
//!
//! 1. **An outage is not damage.** While the disk serves no other file, [`read`] returns the error.
//! 2. **A disk that keeps failing serves nothing.** While more than [`REGIONS_MAX`] regions of a
//!    directory have become unreadable within [`WINDOW`], [`check_disk`] fails, and so does a read
//!    that meets another one.
//!
//! The list is per process, so it outlives a reopen of the store, and covers RocksDB's files too.

use super::uncached::UncachedFile;
use parking_lot::Mutex;
use rookery_base::buffer::BLOCK;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The errors with which Linux reports damage: of the medium, a checksum or a file's metadata.
pub const DAMAGE_ERRORS: [i32; 5] = [libc::EIO, libc::ENODATA, libc::EILSEQ, libc::EBADMSG, libc::EUCLEAN];
const SECTOR: u64 = BLOCK as u64;
/// Bytes that are first tried together.
const PIECE: u64 = 256 << 10;
/// Sectors in one region count once, because ZFS fails a whole record of up to this size.
const REGION: u64 = 1 << 20;
const REGIONS_MAX: usize = 64;
const WINDOW: Duration = Duration::from_secs(600);
/// The pause before a read's first failing sector is tried once more. Consumers wait for it.
const CONFIRM_AFTER: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 500 });
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// A sector that no read has met for this long leaves the list.
const FORGET_AFTER: Duration = Duration::from_secs(86_400);
/// The most files that are tried to see whether the disk responds. Some of them may be damaged too.
const PROBES_MAX: usize = 4;

/// The unreadable sectors of each file, by position.
static UNREADABLE: Mutex<BTreeMap<PathBuf, BTreeMap<u64, Failures>>> = Mutex::new(BTreeMap::new());
/// Lets the reads of a healthy disk skip the lock.
static ANY_FOUND: AtomicBool = AtomicBool::new(false);

struct Failures {
    first: Instant,
    last: Instant,
}

/// A part of a file, with zeros in place of its unreadable sectors.
#[derive(Default)]
pub struct Readable {
    pub bytes: Vec<u8>,
    /// The positions of those sectors in the file, ascending.
    pub unreadable: Vec<Range<u64>>,
}

impl Readable {
    /// Whether any byte of this range of the file is unreadable.
    pub fn lacks(&self, range: &Range<u64>) -> bool {
        self.unreadable.iter().any(|sector| overlap(sector, range))
    }
}

pub fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

/// Whether the error of a read may mean damage, unlike a lack of memory or descriptors.
pub fn is_damage(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| DAMAGE_ERRORS.contains(&code))
}

/// Whether a sector in the range has failed recently, so that only [`read`] should be used.
pub fn is_known(path: &Path, range: &Range<u64>) -> bool {
    if !ANY_FOUND.load(Ordering::Relaxed) || range.is_empty() {
        return false;
    }
    let all = UNREADABLE.lock();
    let is_recent = |(_, failures): (&u64, &Failures)| failures.last.elapsed() < RETRY_AFTER;
    all.get(path).is_some_and(|sectors| sectors.range(range.start / SECTOR * SECTOR..range.end).any(is_recent))
}

/// Forgets a removed file, whose name may be used again.
pub fn forget(path: &Path) {
    UNREADABLE.lock().remove(path);
}

/// Reads as much of a range as the file has, past the page cache if possible. **Blocks.**
pub fn read(path: &Path, range: Range<u64>) -> io::Result<Readable> {
    let end = range.end.min(path.metadata()?.len());
    let mut file = UncachedFile::open(path)?;
    let mut found = Readable::default();
    for piece in split(range.start..end, PIECE) {
        if !is_known(path, &piece) && try_read(&mut file, &piece, &mut found.bytes)? {
            continue;
        }
        probe(directory_of(path), Some(path))?;
        for sector in split(piece, SECTOR) {
            if !is_known(path, &sector) {
                if try_read(&mut file, &sector, &mut found.bytes)? {
                    continue;
                }
                if found.unreadable.is_empty() {
                    std::thread::sleep(CONFIRM_AFTER);
                    if try_read(&mut file, &sector, &mut found.bytes)? {
                        continue;
                    }
                }
                probe(directory_of(path), Some(path))?;
                record_unreadable(path, sector.start / SECTOR * SECTOR);
                check_count(directory_of(path))?;
            }
            found.bytes.resize((sector.end - range.start) as usize, 0);
            found.unreadable.push(sector);
        }
    }
    Ok(found)
}

/// Reads a small file completely, with zeros in place of its unreadable sectors. **Blocks.**
pub fn read_file(path: &Path) -> io::Result<Readable> {
    match std::fs::read(path) {
        Err(error) if is_damage(&error) => read(path, 0..u64::MAX),
        bytes => Ok(Readable { bytes: bytes?, unreadable: Vec::new() }),
    }
}

/// Fails if the disk under a directory serves no reads, or keeps failing them. **Blocks.**
pub fn check_disk(directory: &Path) -> io::Result<()> {
    check_count(directory)?;
    match probe(directory, None) {
        Err(error) if is_damage(&error) => {
            Err(io::Error::other(format!("no file in {} can be read: {error}", directory.display())))
        }
        _ => Ok(()),
    }
}

/// Fails while too many regions in a directory have become unreadable recently.
pub fn check_count(directory: &Path) -> io::Result<()> {
    let new_regions = |sectors: &BTreeMap<u64, Failures>| {
        let new = sectors.iter().filter(|(_, failures)| failures.first.elapsed() < WINDOW);
        new.map(|(position, _)| position / REGION).collect::<BTreeSet<_>>().len()
    };
    let all = UNREADABLE.lock();
    let files = all.iter().filter(|(path, _)| directory_of(path) == directory);
    let regions: usize = files.map(|(_, sectors)| new_regions(sectors)).sum();
    if regions <= REGIONS_MAX {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the disk keeps failing: {regions} places in {} became unreadable within {} minutes; replace it",
        directory.display(),
        WINDOW.as_secs() / 60
    )))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Splits a range at the multiples of `size`.
fn split(mut rest: Range<u64>, size: u64) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let part = rest.start..rest.end.min((rest.start / size + 1) * size);
        rest.start = rest.start.max(part.end);
        (!part.is_empty()).then_some(part)
    })
}

/// Appends the range to `bytes`. Returns false, and appends nothing, if the disk reports damage.
fn try_read(file: &mut UncachedFile, range: &Range<u64>, bytes: &mut Vec<u8>) -> io::Result<bool> {
    let before = bytes.len();
    let mut position = range.start;
    while position < range.end {
        match file.read_chunk(position..range.end) {
            Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(chunk) => {
                bytes.extend_from_slice(chunk);
                position += chunk.len() as u64;
            }
            Err(error) if is_damage(&error) => {
                bytes.truncate(before);
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

/// Succeeds once the disk has returned the first sector of a file other than `except`.
fn probe(directory: &Path, except: Option<&Path>) -> io::Result<()> {
    let mut failures = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if Some(path.as_path()) == except || !path.is_file() {
            continue;
        }
        match UncachedFile::open(&path).and_then(|mut file| Ok(file.read_chunk(0..SECTOR)?.len())) {
            Ok(1..) => return Ok(()),
            Ok(0) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => failures.push(error),
        }
        if failures.len() == PROBES_MAX {
            break;
        }
    }
    Err(failures.pop().unwrap_or_else(|| io::Error::other("a read failed, and there is no other file to try")))
}

/// Records an unreadable sector, and logs the first one of each region.
fn record_unreadable(path: &Path, position: u64) {
    let now = Instant::now();
    let mut all = UNREADABLE.lock();
    all.retain(|_, sectors| sectors.values().any(|failures| now - failures.last < FORGET_AFTER));
    let sectors = all.entry(path.to_owned()).or_default();
    let region = position / REGION * REGION;
    let is_new_region = sectors.range(region..region + REGION).next().is_none();
    let is_new = !sectors.contains_key(&position);
    sectors.entry(position).or_insert(Failures { first: now, last: now }).last = now;
    ANY_FOUND.store(true, Ordering::Relaxed);
    drop(all);
    count(u64::from(is_new));
    if is_new_region {
        tracing::error!(path = %path.display(), position, "a sector is unreadable; check the disk");
    }
}

/// Adds to the metric. An alert on its increase needs a first call with 0.
pub fn count(sectors: u64) {
    metrics::counter!("rookery_storage_unreadable_sectors_total").increment(sectors);
}
