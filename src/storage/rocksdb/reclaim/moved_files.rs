//! Creates the `*.moved` segments, and appends the batches that the log cleaner keeps (*survivors*)
//! to them. Cleaner threads that write at the same time use different files, so none waits for the
//! sync of another.
//!
//! Survivors are **staged**: written and synced on the cleaner's thread, so that the commit thread
//! only has to store their locations. Until it has, the garbage collector's scan (*walk*) of the
//! index would take them for garbage. So each staged batch holds a **lease** on its segment, and a
//! reclaim pass leaves out the segments that had a lease before its walk. Staged batches that are
//! never committed, after an error or a crash, are ordinary garbage.
//!
//! The cleaner is **busy** for a while after it has filled a segment. It then frees files about as
//! fast as it fills them, so it writes over those in the trash instead of allocating more space.

use super::selection::AGE_MIN;
use crate::journal::{Appender, Location, SEGMENT_BYTES, SegmentId, Segments};
use crate::log_store::{Durability, StagedBatch};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// A segment that takes survivors.
struct OpenFile {
    id: SegmentId,
    file: Appender,
    lease: Arc<()>,
}

#[derive(Default)]
pub(super) struct MovedFiles {
    /// The numbers that the index may point to; `None` before the first walk.
    /// An operator may put a missing file back, which would overwrite a new one of that name.
    taken: Option<BTreeSet<SegmentId>>,
    newest: Option<SegmentId>,
    /// Those that no thread is writing to.
    open: Vec<OpenFile>,
    /// When survivors last filled a segment.
    filled_at: Option<Instant>,
    leases: BTreeMap<SegmentId, Weak<()>>,
}

impl MovedFiles {
    /// Records what a walk found: the newest `*.moved` file, and where the index may point.
    pub fn set_taken(&mut self, newest: Option<SegmentId>, taken: impl Iterator<Item = SegmentId>) {
        self.newest = self.newest.max(newest);
        self.taken = Some(taken.filter(|id| !id.is_journal()).collect());
    }

    pub fn is_busy(&self) -> bool {
        self.filled_at.is_some_and(|at| at.elapsed() < AGE_MIN)
    }

    /// Creates a segment by calling `create` with an unused number. **Blocks.**
    pub fn create(&mut self, create: impl Fn(SegmentId) -> io::Result<Appender>) -> io::Result<(SegmentId, Appender)> {
        loop {
            let id = *self.newest.insert(self.newest.map_or(SegmentId::FIRST_MOVED, SegmentId::next));
            if self.taken.as_ref().is_some_and(|taken| taken.contains(&id)) {
                continue;
            }
            match create(id) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|file| (id, file)),
            }
        }
    }

    /// Takes an open segment, or creates one. `None` before the first walk. **Blocks.**
    fn take_open(&mut self, segments: &Segments) -> io::Result<Option<OpenFile>> {
        if self.taken.is_none() || !self.open.is_empty() {
            return Ok(self.open.pop());
        }
        let is_busy = self.is_busy();
        let (id, file) = self.create(|id| if is_busy { segments.recycle(id) } else { segments.create(id) })?;
        let lease = Arc::new(());
        self.leases.insert(id, Arc::downgrade(&lease));
        Ok(Some(OpenFile { id, file, lease }))
    }

    /// Appends and syncs the batches. Stages none before the first walk. **Blocks.**
    pub fn stage(files: &Mutex<Self>, segments: &Segments, batches: &[Bytes]) -> io::Result<Vec<StagedBatch>> {
        // It is put back only on success: after a failed write or sync, the file takes no more.
        let Some(mut open) = files.lock().take_open(segments)? else { return Ok(Vec::new()) };
        let mut offset = open.file.len();
        open.file.append(batches.iter().map(|batch| &batch[..]), Durability::Fsync)?;
        // The next write may be torn, and must not take a sector of committed batches with it.
        open.file.skip_to_next_sector();
        let mut staged = Vec::with_capacity(batches.len());
        for batch in batches {
            staged.push(StagedBatch {
                location: Location::of(batch, open.id, offset).encode(),
                lease: open.lease.clone(),
            });
            offset += batch.len() as u64;
        }
        if open.file.len() < SEGMENT_BYTES {
            files.lock().open.push(open);
        } else {
            files.lock().filled_at = Some(Instant::now());
        }
        Ok(staged)
    }

    /// Closes the segments that no thread is writing to, and returns each with its bytes in use.
    pub fn seal(&mut self) -> Vec<(SegmentId, u64)> {
        self.open.drain(..).map(|open| (open.id, open.file.len())).collect()
    }

    /// The segments that the index may still get new locations in.
    pub fn leased(&mut self) -> Vec<SegmentId> {
        self.leases.retain(|_, lease| lease.strong_count() > 0);
        self.leases.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_that_a_thread_is_writing_is_neither_shared_nor_sealed_nor_reclaimed() {
        let temp = tempfile::tempdir().unwrap();
        let directory = temp.path().join("log");
        std::fs::create_dir(&directory).unwrap();
        let segments = Segments::new(&directory).unwrap();
        let files = Mutex::new(MovedFiles::default());
        files.lock().set_taken(None, std::iter::empty());
        let writing = files.lock().take_open(&segments).unwrap().unwrap();
        for _ in 0..2 {
            MovedFiles::stage(&files, &segments, &[vec![1; 4096].into()]).unwrap();
        }
        assert_eq!(files.lock().seal(), [(writing.id.next(), 8192)]);
        assert_eq!(files.lock().leased(), [writing.id]);
    }
}
