//! Creates, lists and removes segments: the files that hold batches. Unlike in Kafka, a segment has
//! batches of many logs. The files share a directory with the index, so that an operator moves
//! both together.
//!
//! `<even number>.journal` holds the journal's records, one per commit. `<odd number>.moved` holds
//! only batches, which `reclaim` has copied or compaction has rewritten. A number is reused only if
//! nothing points to it.

use super::appender::{Appender, takes_direct_io};
use super::bad_sectors::{self, Readable};
use super::location::Location;
use super::reader::{OpenSegment, Reader, is_small};
use super::running_reads::RunningReads;
use super::scattered::Piece;
use super::segment_id::SegmentId;
use super::trash::{Trash, is_linked};
use crate::fs::{PIECE, RATE, sync_parent};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::buffer::{BLOCK, Buffer};
use rustix::fs::{Advice, OFlags};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Segment {
    pub id: SegmentId,
    pub bytes: u64,
    /// The time since the last write.
    pub age: Duration,
    /// Whether the file has another hard link.
    pub is_linked: bool,
}

/// The segment files of one directory.
pub struct Segments {
    directory: PathBuf,
    takes_direct_io: bool,
    /// The id of the most recently created journal segment.
    active: AtomicU32,
    reading: RunningReads,
    trash: Trash,
    missing: Mutex<BTreeSet<SegmentId>>,
}

impl Segments {
    /// The segments of `directory`, whose parent must exist. Starts emptying its trash.
    pub fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            directory: directory.to_owned(),
            takes_direct_io: directory.parent().is_some_and(takes_direct_io),
            active: AtomicU32::new(0),
            reading: RunningReads::default(),
            trash: Trash::of(directory)?,
            missing: Mutex::default(),
        })
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        self.directory.join(id.name())
    }

    /// Lists the segments in order of id.
    pub fn list(&self) -> io::Result<Vec<Segment>> {
        Self::list_in(&self.directory)
    }

    /// Like [`list`](Self::list), without calling [`new`](Self::new), which empties the trash.
    pub fn list_in(directory: &Path) -> io::Result<Vec<Segment>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let Some(id) = entry.file_name().to_str().and_then(SegmentId::of_name) else { continue };
            let metadata = entry.metadata()?;
            let age = age_of(&metadata)?;
            found.push(Segment { id, bytes: metadata.len(), age, is_linked: is_linked(&metadata) });
        }
        found.sort_by_key(|segment| segment.id);
        Ok(found)
    }

    /// Durably creates a segment. A journal segment becomes the active one, and earlier ones must
    /// not be written again.
    pub fn create(&self, id: SegmentId) -> io::Result<Appender> {
        self.appender(id, File::create_new(self.path(id))?)
    }

    /// Like [`create`](Self::create), but reuses a removed file if the trash has a spare one. Its
    /// old content remains after the appended bytes (see `record`).
    pub fn recycle(&self, id: SegmentId) -> io::Result<Appender> {
        if self.path(id).try_exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let Some(spare) = self.trash.take() else { return self.create(id) };
        match fs::rename(spare, self.path(id)) {
            // It was removed by hand.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.create(id),
            renamed => renamed.and_then(|()| self.appender(id, File::options().write(true).open(self.path(id))?)),
        }
    }

    fn appender(&self, id: SegmentId, cached: File) -> io::Result<Appender> {
        let path = self.path(id);
        cached.sync_all()?;
        sync_parent(&path)?;
        let appender = Appender::new(&path, cached, self.takes_direct_io)?;
        if id.is_journal() {
            self.active.store(id.0, Ordering::Release);
        }
        Ok(appender)
    }

    /// Like [`trim`](Self::trim), where batches after `end` were relocated: waits for reads in
    /// progress first. **Blocks.**
    pub fn shorten(&self, id: SegmentId, end: u64) -> io::Result<()> {
        self.reading.wait();
        self.trim(id, end)
    }

    /// Cuts a sealed segment off after `end`, unless it has another hard link. **Blocks.**
    pub fn trim(&self, id: SegmentId, end: u64) -> io::Result<()> {
        let file = File::options().write(true).open(self.path(id))?;
        let (mut bytes, needed) = (file.metadata()?.len(), end.next_multiple_of(BLOCK as u64));
        while bytes > needed && !is_linked(&file.metadata()?) {
            bytes = bytes.saturating_sub(PIECE).max(needed);
            file.set_len(bytes)?;
            file.sync_all()?;
            std::thread::sleep(Duration::from_secs_f64(PIECE as f64 / RATE as f64));
        }
        Ok(())
    }

    /// Syncs a segment and reads it from `offset` on. Drops its cached pages first: after a failed
    /// sync, they may hold data that never reached the disk.
    pub(super) fn read_what_is_on_disk(&self, id: SegmentId, offset: u64) -> io::Result<Readable> {
        let mut file = File::open(self.path(id))?;
        file.sync_data()?;
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        file.seek(SeekFrom::Start(offset))?;
        let mut bytes = Vec::new();
        match file.read_to_end(&mut bytes) {
            Err(error) if bad_sectors::is_damage(&error) => bad_sectors::read(&self.path(id), offset..u64::MAX),
            read => read.map(|_| Readable { bytes, unreadable: Vec::new() }),
        }
    }

    /// Durably writes the correct value of a byte in which a bit has flipped.
    pub(super) fn restore_byte(&self, id: SegmentId, offset: u64, byte: u8) -> io::Result<()> {
        let file = File::options().write(true).open(self.path(id))?;
        file.write_all_at(&[byte], offset)?;
        file.sync_data()
    }

    /// A reader of batches. Call this before looking up their locations: their segments then exist
    /// until the reader is dropped.
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(self, self.reading.begin())
    }

    /// Logs, once, that the index points into a segment that does not exist.
    pub(super) fn report_missing(&self, id: SegmentId) {
        if self.missing.lock().insert(id) {
            let path = self.path(id);
            tracing::error!(path = %path.display(), "a segment is missing; its batches are treated as damaged until it is restored");
        }
    }

    /// Opens the segment that holds all of `batches`.
    pub(super) fn open(&self, batches: &[Location]) -> io::Result<OpenSegment> {
        self.open_file(batches[0].segment, is_small(batches))
    }

    /// Reads as much of a range as the file has, past the page cache if possible. Nothing keeps the
    /// segment from being removed meanwhile. Fails if the file is too short but was modified
    /// `recently`, because an operator may be copying it back. Fails too if an unreadable sector
    /// overlaps a `needed` range. Others read as zeros. **Blocks.**
    pub fn read_uncached(
        &self,
        id: SegmentId,
        range: Range<u64>,
        needed: &[Range<u64>],
        recently: Duration,
    ) -> io::Result<Bytes> {
        let uses_page_cache = false;
        let segment = self.open_file(id, uses_page_cache)?;
        let OpenSegment { ref file, bytes, block, .. } = segment;
        if bytes < range.end && age_of(&file.metadata()?)? < recently {
            return Err(io::Error::other(format!("{} is shorter than its batches need", id.name())));
        }
        let start = range.start / block * block;
        let length = range.end.next_multiple_of(block).min(bytes).saturating_sub(start) as usize;
        let mut buffer = Buffer::aligned(length);
        let unreadable = segment.read(&mut buffer, &[Piece { offset: start, place: 0..length }])?;
        let is_needed = |sector: &&Range<u64>| needed.iter().any(|range| bad_sectors::overlap(range, sector));
        if let Some(sector) = unreadable.iter().find(is_needed) {
            return Err(io::Error::other(format!("{} is unreadable at byte {}", id.name(), sector.start)));
        }
        let in_buffer = |position: u64| length.min((position - start) as usize);
        Ok(Bytes::from_owner(buffer).slice(in_buffer(range.start)..in_buffer(range.end)))
    }

    fn open_file(&self, id: SegmentId, uses_page_cache: bool) -> io::Result<OpenSegment> {
        let path = self.path(id);
        let file = File::open(&path)?;
        let bytes = file.metadata()?.len();
        // A direct read cannot return the partial last block of a truncated file.
        let can_be_direct = self.takes_direct_io && bytes.is_multiple_of(BLOCK as u64);
        let is_direct = can_be_direct && (id.0 == self.active.load(Ordering::Acquire) || !uses_page_cache);
        if is_direct {
            rustix::fs::fcntl_setfl(&file, OFlags::DIRECT)?;
        }
        Ok(OpenSegment { path, file, bytes, block: if is_direct { BLOCK as u64 } else { 1 } })
    }

    /// Removes a segment that the index no longer points into, after waiting for current readers.
    /// The trash frees its space some seconds later.
    pub fn remove(&self, id: SegmentId) -> io::Result<()> {
        self.reading.wait();
        // Only a hint. It saves the commit thread from dropping the pages when it reuses the file.
        let _ = File::open(self.path(id)).map(|file| rustix::fs::fadvise(file, 0, None, Advice::DontNeed));
        bad_sectors::forget(&self.path(id));
        self.trash.put(&self.path(id))
    }
}

/// The time since the last write, or the maximum if the clock was set back.
#[expect(clippy::disallowed_methods, reason = "file times are never simulated")]
fn age_of(file: &fs::Metadata) -> io::Result<Duration> {
    Ok(file.modified()?.elapsed().unwrap_or(Duration::MAX))
}
