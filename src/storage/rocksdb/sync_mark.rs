//! `sync.mark`: a small file outside RocksDB that records the last commit known to be synced.
//! `witness` uses it to detect lost data.
//!
//! The file has two slots, 4 KiB apart, each with a counter and a checksum. Writes alternate
//! between them, so a torn write leaves one intact. A separate thread writes the file once a second
//! if there are new commits, and at a clean close, so no commit waits for it. The thread records
//! only commits that are already synced, so a delayed write is still correct. It also polls
//! RocksDB's metrics (`properties`).

use crate::fs::{if_present, write_durably};
use crate::journal::bad_sectors;
use parking_lot::{Condvar, Mutex};
use rookery_protocol::checksum::crc32c;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

const SLOT_DISTANCE: u64 = 4096;
const SLOT_BYTES: usize = 28;
const MAGIC: [u8; 8] = *b"rookmrk1";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// There is no file: the directory is new, or the file was removed.
    Absent,
    /// Neither slot is intact.
    Damaged,
    /// This commit was synced.
    Commit(u64),
}

/// The file, open for writing.
pub struct SyncMark {
    file: File,
    counter: u64,
    commit: u64,
}

impl SyncMark {
    /// Opens or creates the file.
    pub fn open(path: &Path) -> io::Result<Self> {
        if !path.try_exists()? {
            // Atomically: an empty file left by a crash would read as a damaged mark.
            // Both slots, so that later writes need no space on a full disk.
            let padding = vec![0; SLOT_DISTANCE as usize];
            write_durably(path, &[&slot(0, 0)[..], &padding].concat())?;
        }
        let content = bad_sectors::read_file(path)?;
        // A hard-linked backup must keep its mark: a later one would claim that it lost data. And
        // the kernel cannot write a part of a sector that it cannot read.
        if path.metadata()?.nlink() > 1 || !content.unreadable.is_empty() {
            write_durably(path, &content.bytes)?;
            bad_sectors::forget(path);
        }
        let file = OpenOptions::new().write(true).open(path)?;
        let newest = newest_slot(&content.bytes);
        let (counter, commit) = newest.unwrap_or((0, 0));
        let mut mark = Self { file, counter, commit };
        if newest.is_none() {
            mark.write(0)?;
        }
        Ok(mark)
    }

    /// Reads the file without changing it.
    pub fn read(path: &Path) -> io::Result<Mark> {
        let Some(content) = if_present(bad_sectors::read_file(path))? else { return Ok(Mark::Absent) };
        Ok(newest_slot(&content.bytes).map_or(Mark::Damaged, |(_, commit)| Mark::Commit(commit)))
    }

    /// The commit last written.
    pub fn commit(&self) -> u64 {
        self.commit
    }

    /// Durably records `commit`.
    pub fn write(&mut self, commit: u64) -> io::Result<()> {
        let counter = self.counter + 1;
        self.file.write_all_at(&slot(counter, commit), (counter % 2) * SLOT_DISTANCE)?;
        self.file.sync_data()?;
        (self.counter, self.commit) = (counter, commit);
        Ok(())
    }
}

fn slot(counter: u64, commit: u64) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[..8].copy_from_slice(&MAGIC);
    slot[8..16].copy_from_slice(&counter.to_be_bytes());
    slot[16..24].copy_from_slice(&commit.to_be_bytes());
    let checksum = crc32c(&slot[..24]);
    slot[24..].copy_from_slice(&checksum.to_be_bytes());
    slot
}

/// The counter and commit of the newest intact slot.
fn newest_slot(content: &[u8]) -> Option<(u64, u64)> {
    content.chunks(SLOT_DISTANCE as usize).take(2).filter_map(|slot| parse_slot(slot.first_chunk()?)).max()
}

fn parse_slot(slot: &[u8; SLOT_BYTES]) -> Option<(u64, u64)> {
    let (content, checksum) = slot.split_last_chunk::<4>()?;
    if content[..8] != MAGIC || crc32c(content).to_be_bytes() != *checksum {
        return None;
    }
    let counter = u64::from_be_bytes(*content[8..].first_chunk()?);
    Some((counter, u64::from_be_bytes(*content[16..].first_chunk()?)))
}

/// The state shared with the thread that writes the file.
#[derive(Default)]
struct MarkState {
    synced: u64,
    closing: bool,
}

/// Dropping it writes the last synced commit, and stops the thread.
pub struct SyncMarkWriter {
    state: Arc<(Mutex<MarkState>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

impl SyncMarkWriter {
    /// Starts the thread. It calls `on_tick` once per interval, before it writes the file.
    pub fn start(mark: SyncMark, interval: Duration, on_tick: impl Fn() + Send + 'static) -> io::Result<Self> {
        let first = MarkState { synced: mark.commit(), closing: false };
        let state = Arc::new((Mutex::new(first), Condvar::new()));
        let shared = state.clone();
        let thread = std::thread::Builder::new()
            .name("sync-mark".into())
            .spawn(move || run(mark, &shared, interval, on_tick))?;
        Ok(Self { state, thread: Some(thread) })
    }

    /// A handle for the commit thread.
    pub fn handle(&self) -> SyncMarkHandle {
        SyncMarkHandle(self.state.clone())
    }

    /// The last commit known to be synced.
    pub fn synced(&self) -> u64 {
        self.state.0.lock().synced
    }
}

impl Drop for SyncMarkWriter {
    fn drop(&mut self) {
        self.state.0.lock().closing = true;
        self.state.1.notify_one();
        // The panic hook has already reported any panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Reports synced commits to the thread.
pub struct SyncMarkHandle(Arc<(Mutex<MarkState>, Condvar)>);

impl SyncMarkHandle {
    pub fn synced(&self, commit: u64) {
        self.0.0.lock().synced = commit;
    }
}

fn run(mut mark: SyncMark, shared: &(Mutex<MarkState>, Condvar), interval: Duration, on_tick: impl Fn()) {
    loop {
        let (synced, closing) = {
            let mut state = shared.0.lock();
            if !state.closing {
                shared.1.wait_for(&mut state, interval);
            }
            (state.synced, state.closing)
        };
        on_tick();
        if synced > mark.commit()
            && let Err(error) = mark.write(synced)
        {
            // A stale mark detects fewer losses, but is still correct. If the disk has failed, the
            // store's own writes report that.
            tracing::warn!(%error, "could not write the sync mark");
        }
        if closing {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_creation_that_fails_leaves_no_mark() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("sync.mark");
        let obstacle = temp.path().join("sync.mark.tmp");
        std::fs::create_dir(&obstacle).unwrap();
        assert!(SyncMark::open(&path).is_err());
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Absent);
        std::fs::remove_dir(&obstacle).unwrap();
        SyncMark::open(&path).unwrap();
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Commit(0));
    }

    #[test]
    fn one_torn_slot_leaves_the_other_and_two_are_damage() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("sync.mark");
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Absent);
        let mut mark = SyncMark::open(&path).unwrap();
        mark.write(7).unwrap();
        mark.write(9).unwrap();
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Commit(9));
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"torn", (mark.counter % 2) * SLOT_DISTANCE).unwrap();
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Commit(7));
        file.write_all_at(b"torn", ((mark.counter + 1) % 2) * SLOT_DISTANCE).unwrap();
        assert_eq!(SyncMark::read(&path).unwrap(), Mark::Damaged);
    }

    #[test]
    fn a_dropped_writer_records_the_last_commit_and_ends_its_thread() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("sync.mark");
        let writer = SyncMarkWriter::start(SyncMark::open(&path).unwrap(), Duration::from_secs(3600), || {}).unwrap();
        let handle = writer.handle();
        handle.synced(7);
        drop(writer);
        assert_eq!((Arc::strong_count(&handle.0), SyncMark::read(&path).unwrap()), (1, Mark::Commit(7)));
    }
}
