//! Opens the directories of `log.dirs` after the first, which remembers their paths and ids.
//!
//! | a path that was | and now | is |
//! |---|---|---|
//! | not listed | is empty | formatted |
//! | listed | is empty, unreadable or hung | offline under its old id: the disk may only be unmounted |
//! | listed | holds nothing but [`REPLACED`] | formatted; the old id is gone |
//! | listed | is not listed, but may still hold replicas | refused, as a likely mistake |
//!
//! The controller treats the replicas of a directory id that is gone as wiped. Those of an offline
//! directory stay eligible, so that a partition's last copy can return.

use super::{DataDirectory, DirectoryError, PROPERTIES, Part, Properties, STAMP_FORMAT};
use crate::error::UnavailableDirectory;
use crate::fs::remove_durably;
use rookery_raft::ids::{DirectoryId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io, thread};

/// The file with which an operator confirms that an empty directory is a new disk.
const REPLACED: &str = ".replaced";
/// The time limit for locking and identifying one directory.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

impl DataDirectory {
    /// Locks the directories at the absolute `paths`, and records them in this one. Blocks.
    pub fn open_others(
        &mut self,
        paths: &[PathBuf],
    ) -> Result<Vec<Result<Self, UnavailableDirectory>>, DirectoryError> {
        if self.properties.is_secondary {
            let why = "it holds only partition logs; the metadata directory, or an empty one, must stay \
                       the first of log.dirs";
            return Err(refusal(&self.path, why));
        }
        let mut others = Vec::new();
        let mut listed = BTreeMap::new();
        let mut ids = BTreeSet::from([self.directory_id()]);
        for path in paths {
            let other = self.open_other(path, OPEN_TIMEOUT)?;
            let id = other.as_ref().map_or_else(|unavailable| unavailable.id, Self::directory_id);
            if !ids.insert(id) {
                return Err(refusal(path, "it has the id of another of log.dirs; check the mounts, and remove copies"));
            }
            listed.insert(path.display().to_string(), id);
            others.push(other);
        }
        for (path, id) in &self.properties.other_directories {
            let path = Path::new(path);
            // A directory gets a stamp before its first replica.
            let is_ours = |found: Properties| found.directory_id == *id && found.format_version >= STAMP_FORMAT;
            if !ids.contains(id) && within(OPEN_TIMEOUT, path, read_properties).ok().flatten().is_some_and(is_ours) {
                let why = "this log directory is missing from log.dirs; list it again or, to discard its replicas, \
                           unmount or rename it";
                return Err(refusal(path, why));
            }
        }
        if listed != self.properties.other_directories {
            self.change(|properties| properties.other_directories = listed)?;
        }
        Ok(others)
    }

    fn open_other(&self, path: &Path, timeout: Duration) -> Result<Result<Self, UnavailableDirectory>, DirectoryError> {
        let known = self.properties.other_directories.iter().find(|(known, _)| Path::new(known) == path);
        let known = known.map(|(_, id)| *id);
        let node_id = self.properties.node_id;
        match (within(timeout, path, move |path| Self::lock_other(path, node_id, known)), known) {
            (Err(error), Some(id)) => Ok(Err(UnavailableDirectory { id, cause: error.to_string() })),
            (opened, _) => opened?,
        }
    }

    fn lock_other(
        path: &Path,
        node_id: NodeId,
        known: Option<DirectoryId>,
    ) -> Result<Result<Self, UnavailableDirectory>, DirectoryError> {
        // Evidence: only an empty directory is formatted. A known one also needs the operator's
        // marker, because its replicas then count as lost.
        let marker = path.join(REPLACED);
        if let Some(id) = known
            && !path.join(PROPERTIES).exists()
            && !marker.exists()
        {
            let cause = format!(
                "it has no {PROPERTIES}; mount its disk or, if that was replaced, create the file {}; then restart \
                 this node",
                marker.display()
            );
            return Ok(Err(UnavailableDirectory { id, cause }));
        }
        let mut other = match (Self::open(path, node_id), known) {
            (Err(error @ (DirectoryError::Io { .. } | DirectoryError::Damaged { .. })), Some(id)) => {
                return Ok(Err(UnavailableDirectory { id, cause: error.to_string() }));
            }
            (opened, _) => opened?,
        };
        if other.has_had(Part::MetadataLog) || !other.properties.other_directories.is_empty() {
            return Err(refusal(path, "it holds this node's metadata, so it must stay the first of log.dirs"));
        }
        if !other.properties.is_secondary {
            other.change(|properties| properties.is_secondary = true)?;
        }
        if marker.exists() {
            remove_durably(&marker).map_err(|source| DirectoryError::Io { path: marker, source })?;
        }
        Ok(Ok(other))
    }

    /// Whether `path` holds no directory, or another than `id`. Other errors, such as a lack of
    /// file descriptors, prove neither. Blocks.
    pub(crate) fn is_missing(path: &Path, id: DirectoryId) -> bool {
        match read_properties(path) {
            Some(found) => found.directory_id != id && !found.former_ids.contains(&id),
            None => matches!(path.join(PROPERTIES).try_exists(), Ok(false)),
        }
    }

    /// The node's other log directories, if `path` is its first. Takes no lock. Blocks.
    pub fn other_paths(path: &Path) -> Vec<PathBuf> {
        read_properties(path)
            .into_iter()
            .flat_map(|found| found.other_directories.into_keys())
            .map(PathBuf::from)
            .collect()
    }
}

/// Runs `work` on its own thread, which is left behind if the disk hangs.
fn within<T: Send + 'static>(
    timeout: Duration,
    path: &Path,
    work: impl FnOnce(&Path) -> T + Send + 'static,
) -> Result<T, DirectoryError> {
    let (sender, receiver) = mpsc::channel();
    let owned = path.to_owned();
    let spawned =
        thread::Builder::new().name("open-log-dir".to_owned()).spawn(move || sender.send(work(&owned)).is_ok());
    spawned.map_err(|source| DirectoryError::Io { path: path.to_owned(), source })?;
    receiver
        .recv_timeout(timeout)
        .map_err(|_| refusal(path, "its disk does not respond; repair it, then restart this node"))
}

fn read_properties(path: &Path) -> Option<Properties> {
    serde_json::from_slice(&fs::read(path.join(PROPERTIES)).ok()?).ok()
}

fn refusal(path: &Path, why: &str) -> DirectoryError {
    DirectoryError::Io { path: path.to_owned(), source: io::Error::other(why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_hangs_is_offline_under_its_id() {
        let root = tempfile::tempdir().unwrap();
        let mut first = DataDirectory::open(&root.path().join("first"), NodeId(1)).unwrap();
        let paths = [root.path().join("second")];
        let id = first.open_others(&paths).unwrap().iter().flatten().next().unwrap().directory_id();
        // Reading a FIFO blocks until it has a writer.
        let file = paths[0].join(PROPERTIES);
        fs::remove_file(&file).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&file).status().unwrap().success());
        let opened = first.open_other(&paths[0], Duration::from_millis(10)).unwrap();
        assert!(opened.is_err_and(|offline| offline.id == id && offline.cause.contains("does not respond")));
        fs::write(&file, "").unwrap();
    }
}
