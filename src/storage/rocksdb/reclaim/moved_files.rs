//! Creates the `*.moved` segments, and appends the log cleaner's survivors to one of them.
//!
//! Survivors are **staged**: written and synced on the cleaner's thread, so that the commit thread
//! only has to store their locations. Until it has, a walk of the index would take them for
//! garbage. So each staged batch holds a **lease** on its segment, and a reclaim pass leaves out
//! the segments that had a lease before its walk. Staged batches that are never committed, after an
//! error or a crash, are ordinary garbage.
//!
//! The cleaner is **busy** for a while after it has filled a segment. It then frees files about as
//! fast as it fills them, so it writes over those in the trash instead of allocating more space.

use super::selection::AGE_MIN;
use crate::journal::{Appender, Location, SEGMENT_BYTES, SegmentId, Segments};
use crate::log_store::{Durability, StagedBatch};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The segment that takes survivors.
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
    open: Option<OpenFile>,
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

    /// Appends and syncs the batches. Stages none before the first walk. **Blocks.**
    pub fn stage(&mut self, segments: &Segments, batches: &[Bytes]) -> io::Result<Vec<StagedBatch>> {
        if self.taken.is_none() {
            return Ok(Vec::new());
        }
        // It is put back only on success: after a failed write or sync, the file takes no more.
        let mut open = match self.open.take() {
            Some(open) => open,
            None => {
                let is_busy = self.is_busy();
                let (id, file) = self.create(|id| if is_busy { segments.recycle(id) } else { segments.create(id) })?;
                let lease = Arc::new(());
                self.leases.insert(id, Arc::downgrade(&lease));
                OpenFile { id, file, lease }
            }
        };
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
            self.open = Some(open);
        } else {
            self.filled_at = Some(Instant::now());
        }
        Ok(staged)
    }

    /// Closes the open segment, and returns it with the number of bytes in use.
    pub fn seal(&mut self) -> Option<(SegmentId, u64)> {
        self.open.take().map(|open| (open.id, open.file.len()))
    }

    /// The segments that the index may still get new locations in.
    pub fn leased(&mut self) -> Vec<SegmentId> {
        self.leases.retain(|_, lease| lease.strong_count() > 0);
        self.leases.keys().copied().collect()
    }
}
