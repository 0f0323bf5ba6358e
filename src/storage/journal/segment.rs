//! The files that hold batches. They lie beside the index's own, so that whoever moves one away moves both.
//!
//! `<even number>.journal` holds records. `<odd number>.moved` holds only batches, which `reclaim`
//! has copied or compaction has rewritten. A number is reused only if nothing points to it.

use super::appender::{Appender, takes_direct_io};
use super::buffer::BLOCK;
use super::doorkeeper::Doorkeeper;
use super::location::Location;
use super::reader::{OpenSegment, Reader};
use super::segment_id::SegmentId;
use super::trash::{Trash, is_linked};
use crate::storage::fs::{PIECE, RATE, sync_parent};
use parking_lot::{Mutex, RwLock};
use rustix::fs::{Advice, OFlags};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A file as it was found.
#[derive(Clone, Copy, Debug)]
pub struct Segment {
    pub id: SegmentId,
    pub bytes: u64,
    /// Since it was last written to.
    pub age: Duration,
    /// Whether the file has another hard link.
    pub is_linked: bool,
}

/// Those of a directory.
pub struct Segments {
    directory: PathBuf,
    takes_direct_io: bool,
    /// The journal that was made last.
    active: AtomicU32,
    /// Shared by each [`Reader`].
    reading: RwLock<()>,
    doorkeeper: Doorkeeper,
    trash: Trash,
    /// The segments that were reported as missing.
    missing: Mutex<BTreeSet<SegmentId>>,
}

impl Segments {
    /// In a directory whose parent exists.
    pub fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            directory: directory.to_owned(),
            takes_direct_io: directory.parent().is_some_and(takes_direct_io),
            active: AtomicU32::new(0),
            reading: RwLock::new(()),
            doorkeeper: Doorkeeper::new(),
            trash: Trash::of(directory)?,
            missing: Mutex::default(),
        })
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        self.directory.join(id.name())
    }

    /// Ascending.
    pub fn list(&self) -> io::Result<Vec<Segment>> {
        Self::list_in(&self.directory)
    }

    /// The same without opening the directory for use, which empties its trash.
    pub(super) fn list_in(directory: &Path) -> io::Result<Vec<Segment>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let Some(id) = entry.file_name().to_str().and_then(SegmentId::of_name) else { continue };
            let metadata = entry.metadata()?;
            // The clock may have been set back.
            let age = metadata.modified()?.elapsed().unwrap_or(Duration::MAX);
            found.push(Segment { id, bytes: metadata.len(), age, is_linked: is_linked(&metadata) });
        }
        found.sort_by_key(|segment| segment.id);
        Ok(found)
    }

    /// Makes one, durably. If it is a journal, nothing is written to earlier ones any more.
    pub fn create(&self, id: SegmentId) -> io::Result<Appender> {
        self.appender(id, File::create_new(self.path(id))?)
    }

    /// The same, but reuses a removed file if the trash has a spare one. Its old content stays
    /// behind what is appended (see `record`).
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
        drop(self.reading.write());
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

    /// The rest of a segment, synced, and from the disk: after a sync that failed, the page cache may hold what never got there.
    pub(super) fn read_what_is_on_disk(&self, id: SegmentId, offset: u64) -> io::Result<Vec<u8>> {
        let mut file = File::open(self.path(id))?;
        file.sync_data()?;
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        file.seek(SeekFrom::Start(offset))?;
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Durably writes the correct value of a byte in which a bit has flipped.
    pub(super) fn restore_byte(&self, id: SegmentId, offset: u64, byte: u8) -> io::Result<()> {
        let file = File::options().write(true).open(self.path(id))?;
        file.write_all_at(&[byte], offset)?;
        file.sync_data()
    }

    /// To be taken before the index is asked: what that points to stays as long as this.
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(self, self.reading.read())
    }

    /// Logs, once, that the index points into a segment that does not exist.
    pub(super) fn report_missing(&self, id: SegmentId) {
        if self.missing.lock().insert(id) {
            let path = self.path(id);
            tracing::error!(path = %path.display(), "a segment is missing; its batches are treated as damaged until it is restored");
        }
    }

    /// For reading these batches, which lie in one.
    pub(super) fn open(&self, batches: &[Location]) -> io::Result<OpenSegment> {
        let (id, is_admitted) = (batches[0].segment, self.doorkeeper.admits(batches));
        let file = File::open(self.path(id))?;
        let bytes = file.metadata()?.len();
        // Of a file that was cut, the last block is beyond a direct read.
        let can_be_direct = self.takes_direct_io && bytes.is_multiple_of(BLOCK as u64);
        let is_direct = can_be_direct && (id.0 == self.active.load(Ordering::Acquire) || !is_admitted);
        if is_direct {
            rustix::fs::fcntl_setfl(&file, OFlags::DIRECT)?;
        }
        Ok(OpenSegment { file, bytes, block: if is_direct { BLOCK as u64 } else { 1 } })
    }

    /// Removes one that the index does not point into any more, once those are done who have asked it before. Its space comes back some seconds later.
    pub fn remove(&self, id: SegmentId) -> io::Result<()> {
        drop(self.reading.write());
        // Only advice: else the commit thread has to drop its pages, when it writes over it.
        let _ = File::open(self.path(id)).map(|file| rustix::fs::fadvise(file, 0, None, Advice::DontNeed));
        self.trash.put(&self.path(id))
    }
}
