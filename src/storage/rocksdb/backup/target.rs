//! A directory that a backup or a restore fills.
//!
//! The *last file* completes it: a backup's manifest, or a restored node's `directory.json`.
//!
//! | state | the directory holds | another run |
//! |---|---|---|
//! | empty | nothing | begins |
//! | filling | an empty marker file, and `data/` | empties it and begins |
//! | finishing | the marker with the last file's content; a restore moves `data/*` up | the same |
//! | complete | the last file, which is the renamed marker | is refused |
//!
//! The marker is locked while a command runs. A node refuses a directory that holds the marker.

use super::DATA;
use super::files::{at, create_directory, files_below, is_at, names_in, protect_and_sync, refusal, remove};
use crate::disk_space::FileSystemSpace;
use crate::fs::{if_present, sync_parent};
use crate::rocksdb::data_directory::{PROPERTIES, RESTORING, is_stray};
use rustix::fs::Access;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// What a directory is to become.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    Backup,
    DataDirectory,
}

impl TargetKind {
    pub fn marker(self) -> &'static str {
        match self {
            Self::Backup => "backup.partial",
            Self::DataDirectory => RESTORING,
        }
    }

    pub fn last_file(self) -> &'static str {
        match self {
            Self::Backup => "backup.json",
            Self::DataDirectory => PROPERTIES,
        }
    }

    /// Returns what an interrupted run has left beside the marker. Fails if there is anything else.
    ///
    /// Evidence: the marker shows that an interrupted run wrote these files. No flag overrides it.
    fn leftovers(self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = if_present(names_in(path))?.unwrap_or_default();
        names.retain(|name| name != self.marker() && !is_stray(name.as_ref()));
        if names.iter().any(|name| name == self.last_file()) {
            let content = if self == Self::Backup { "a complete backup" } else { "a node's data" };
            return Err(refusal(path, format!("is not empty: it already holds {content}")));
        }
        let marker = if_present(path.join(self.marker()).metadata()).map_err(at(path))?;
        let was_moving = self == Self::DataDirectory && marker.as_ref().is_some_and(|marker| marker.len() > 0);
        match names.iter().find(|name| !was_moving && (marker.is_none() || *name != DATA)) {
            Some(name) => Err(refusal(path, format!("is not empty: it holds {name}"))),
            None => Ok(names),
        }
    }
}

/// A directory that is being filled. Dropping it before [`complete`](Self::complete) removes what
/// was written.
pub struct Target {
    path: PathBuf,
    kind: TargetKind,
    marker: File,
    was_created: bool,
}

impl Target {
    /// Claims a directory that is missing, empty or left by an interrupted run.
    pub fn claim(path: &Path, kind: TargetKind, source: Option<&Path>) -> io::Result<Self> {
        let path = apart_from(path, source)?;
        kind.leftovers(&path)?;
        let was_created = !path.exists();
        create_directory(&path)?;
        let file = path.join(kind.marker());
        let marker = File::options().append(true).create(true).mode(0o600).open(&file).map_err(at(&file))?;
        match marker.try_lock() {
            Ok(()) if is_at(&marker, &file) => {}
            Ok(()) | Err(TryLockError::WouldBlock) => return Err(refusal(&path, "is in use by another process")),
            Err(TryLockError::Error(error)) => return Err(at(&file)(error)),
        }
        if path.join(kind.last_file()).exists() {
            remove(&file)?;
            return Err(refusal(&path, "is not empty: another process has just filled it"));
        }
        let target = Self { path, kind, marker, was_created };
        target.clear()?;
        if was_created {
            sync_parent(&target.path).map_err(at(&target.path))?;
        }
        create_directory(&target.data())?;
        Ok(target)
    }

    /// Fails if `path` could not be claimed and filled with `bytes`. Writes and locks nothing.
    pub fn check(path: &Path, kind: TargetKind, source: Option<&Path>, bytes: u64) -> io::Result<()> {
        let path = apart_from(path, source)?;
        let leftovers = kind.leftovers(&path)?;
        let existing = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(path.as_path());
        rustix::fs::access(existing, Access::WRITE_OK).map_err(io::Error::from).map_err(at(existing))?;
        let freed: u64 = match leftovers.iter().any(|name| name == DATA) {
            true => files_below(&path.join(DATA), |_| false)?.iter().map(|(_, bytes)| bytes).sum(),
            false => 0,
        };
        expect_space_at(existing, bytes.saturating_sub(freed))
    }

    /// Where the files go.
    pub fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }

    pub fn expect_space(&self, bytes: u64) -> io::Result<()> {
        expect_space_at(&self.path, bytes)
    }

    /// Makes all files durable, and then adds the last one.
    pub fn complete(mut self, last_file: &[u8]) -> io::Result<()> {
        let data = self.data();
        protect_and_sync(&data)?;
        let marker = self.path.join(self.kind.marker());
        self.marker.write_all(last_file).and_then(|()| self.marker.sync_all()).map_err(at(&marker))?;
        if self.kind == TargetKind::DataDirectory {
            for name in names_in(&data)?.iter().filter(|name| *name != PROPERTIES) {
                fs::rename(data.join(name), self.path.join(name)).map_err(at(&data))?;
            }
            remove(&data)?;
        }
        sync_parent(&marker)
            .and_then(|()| fs::rename(&marker, self.path.join(self.kind.last_file())))
            .and_then(|()| sync_parent(&marker))
            .map_err(at(&marker))
    }

    /// Leaves only an empty marker, durably.
    fn clear(&self) -> io::Result<()> {
        self.kind.leftovers(&self.path)?.iter().try_for_each(|name| remove(&self.path.join(name)))?;
        sync_parent(&self.data()).and_then(|()| self.marker.set_len(0)).map_err(at(&self.path))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let marker = self.path.join(self.kind.marker());
        // After an error here, the next run removes the rest.
        if is_at(&self.marker, &marker) && self.clear().and_then(|()| remove(&marker)).is_ok() && self.was_created {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

/// Returns `path` as an absolute path. Fails if it contains `source` or is inside it.
fn apart_from(path: &Path, source: Option<&Path>) -> io::Result<PathBuf> {
    let path = std::path::absolute(path).map_err(at(path))?;
    let Some(source) = source else { return Ok(path) };
    let source = source.canonicalize().map_err(at(source))?;
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    if existing.is_some_and(|existing| existing.starts_with(&source)) {
        return Err(refusal(&path, format!("is inside {}, which is to be copied", source.display())));
    }
    if path.canonicalize().is_ok_and(|path| source.starts_with(path)) {
        return Err(refusal(&path, format!("is not empty: it holds {}", source.display())));
    }
    Ok(path)
}

fn expect_space_at(path: &Path, bytes: u64) -> io::Result<()> {
    // Some network file systems report no size.
    match FileSystemSpace::of(path) {
        Ok(space) if space.total > 0 && space.available < bytes => {
            Err(refusal(path, format!("has {} bytes free, but {bytes} are needed", space.available)))
        }
        _ => Ok(()),
    }
}
