//! Saved tails: the records that a follower removed from the end of a log, one file per truncation.
//!
//! The files are in `saved-tails/` in the data directory. [`mod@format`] describes their content. A
//! tail is *set aside* if its records return to the log after a rebuild from remote storage.
//!
//! | file | becomes | when |
//! |---|---|---|
//! | `NAME.partial` | `NAME.tail` | all of it is synced |
//! | `NAME.partial` | deleted | the copy fails, or a crash has left it behind |
//! | `NAME.tail` | deleted | the retention in its header has passed, the operator deletes it, or the records that were set aside have returned |
//!
//! The name identifies the records, so a copy that is repeated after a crash replaces the first
//! one. Only one copy of a partition may run at a time. Every method **blocks**.

pub mod format;
#[cfg(test)]
mod tests;

use crate::fs::if_present;
use format::{TailHeader, TailReader};
use parking_lot::Mutex;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const DIRECTORY: &str = "saved-tails";
/// Applies to a file whose header has no retention.
pub const RETENTION_MS: i64 = 7 * 24 * 3600 * 1000;
const COMPLETE: &str = ".tail";
const PARTIAL: &str = ".partial";

/// A handle to the saved tails of one store.
#[derive(Clone)]
pub struct SavedTails(Files);

#[derive(Clone)]
enum Files {
    Directory(PathBuf),
    Memory(Arc<Mutex<BTreeMap<String, Vec<u8>>>>),
}

impl SavedTails {
    pub fn in_data_directory(path: &Path) -> Self {
        Self(Files::Directory(path.join(DIRECTORY)))
    }

    pub(super) fn in_memory() -> Self {
        Self(Files::Memory(Arc::default()))
    }

    /// Appends to a partial file and syncs it. The first append discards any earlier content.
    pub(super) fn append(&self, tail: &TailHeader, bytes: &[u8], is_first: bool) -> io::Result<()> {
        let name = tail.name() + PARTIAL;
        if is_first {
            self.remove(&name)?;
        }
        match &self.0 {
            Files::Directory(directory) => {
                fs::create_dir_all(directory)?;
                let mut file = File::options().append(true).create_new(is_first).open(directory.join(name))?;
                file.write_all(bytes)?;
                file.sync_data()?;
            }
            Files::Memory(files) => files.lock().entry(name).or_default().extend(bytes),
        }
        Ok(())
    }

    /// Durably gives a partial file its final name.
    pub(super) fn complete(&self, tail: &TailHeader) -> io::Result<()> {
        let partial = tail.name() + PARTIAL;
        let complete = tail.name() + COMPLETE;
        match &self.0 {
            Files::Directory(directory) => {
                fs::rename(directory.join(partial), directory.join(complete))?;
                File::open(directory)?.sync_all()?;
                // The directory itself may be new.
                File::open(directory.join(".."))?.sync_all()?;
            }
            Files::Memory(files) => {
                let mut files = files.lock();
                let content = files.remove(&partial).ok_or(io::ErrorKind::NotFound)?;
                files.insert(complete, content);
            }
        }
        Ok(())
    }

    pub(super) fn abandon(&self, tail: &TailHeader) -> io::Result<()> {
        self.remove(&(tail.name() + PARTIAL))
    }

    /// Deletes all partial files. No copy may be running.
    pub fn remove_partial(&self) -> io::Result<()> {
        self.names(PARTIAL)?.iter().try_for_each(|name| self.remove(name))
    }

    /// The names of the complete files, sorted, each with its header or why that is unreadable.
    pub fn list(&self) -> io::Result<impl Iterator<Item = (String, io::Result<TailHeader>)>> {
        Ok(self.names(COMPLETE)?.into_iter().map(|name| {
            let header = self.open(&name).map(|reader| reader.header);
            (name, header)
        }))
    }

    /// The longest tail that was set aside at `start_offset`.
    pub fn open_set_aside(&self, id: TopicIdPartition, start_offset: i64) -> io::Result<Option<TailReader>> {
        Ok(self.set_aside(id, start_offset)?.into_iter().max_by_key(|tail| tail.header.end_offset))
    }

    /// Deletes that tail, and the parts of it that a repeated rebuild has set aside again.
    pub fn remove_set_aside(&self, tail: &TailHeader) -> io::Result<()> {
        let mut tails = self.set_aside(tail.id, tail.start_offset)?.into_iter();
        tails.try_for_each(|tail| self.remove(&(tail.header.name() + COMPLETE)))
    }

    /// The tails that were set aside at `start_offset`. A file that cannot be read is an error,
    /// because it may be such a tail.
    fn set_aside(&self, id: TopicIdPartition, start_offset: i64) -> io::Result<Vec<TailReader>> {
        let prefix = format::name_prefix(id, start_offset);
        let mut tails = Vec::new();
        for name in self.names(COMPLETE)?.into_iter().filter(|name| name.starts_with(&prefix)) {
            let tail = self.open(&name).map_err(|error| io::Error::other(format!("{DIRECTORY}/{name}: {error}")))?;
            tails.extend(tail.header.is_set_aside.then_some(tail));
        }
        Ok(tails)
    }

    fn open(&self, name: &str) -> io::Result<TailReader> {
        match &self.0 {
            Files::Directory(directory) => TailReader::open(&directory.join(name)),
            Files::Memory(files) => {
                let content = files.lock().get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
                TailReader::new(Box::new(io::Cursor::new(content)))
            }
        }
    }

    /// Deletes a file if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match &self.0 {
            Files::Directory(directory) => _ = if_present(fs::remove_file(directory.join(name)))?,
            Files::Memory(files) => drop(files.lock().remove(name)),
        }
        Ok(())
    }

    fn names(&self, suffix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        match &self.0 {
            Files::Directory(directory) if !directory.try_exists()? => {}
            Files::Directory(directory) => {
                for entry in fs::read_dir(directory)? {
                    names.extend(entry?.file_name().into_string());
                }
            }
            Files::Memory(files) => names.extend(files.lock().keys().cloned()),
        }
        names.retain(|name| name.ends_with(suffix));
        names.sort();
        Ok(names)
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests call it")]
impl SavedTails {
    /// The batches in all saved tails of a partition.
    pub fn batches(&self, id: TopicIdPartition) -> Vec<bytes::Bytes> {
        let mut batches = Vec::new();
        for (name, _) in self.list().unwrap().filter(|(_, header)| header.as_ref().unwrap().id == id) {
            let mut reader = self.open(&name).unwrap();
            batches.extend(std::iter::from_fn(|| reader.next_batch().unwrap()));
        }
        batches
    }

    /// An independent copy of files in memory.
    pub(super) fn duplicate(&self) -> Self {
        let Files::Memory(files) = &self.0 else { panic!("only files in memory are duplicated") };
        Self(Files::Memory(Arc::new(Mutex::new(files.lock().clone()))))
    }
}
