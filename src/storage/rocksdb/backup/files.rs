//! Copies and checksums files, and reports progress. Every error names its file.

use crate::backup::{BackupProgress, OnProgress};
use crate::fs::if_present;
use crate::journal::{UncachedFile, bad_sectors};
use rookery_protocol::checksum::crc32c_append;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const CHUNK_BYTES: u64 = 1 << 20;
/// Bounds the dirty pages that a node's sync on the same disk may have to wait for.
const SYNC_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSum {
    pub bytes: u64,
    pub crc32c: u32,
}

/// One step of a command.
pub struct Step<'a> {
    progress: BackupProgress,
    report: OnProgress<'a>,
}

impl<'a> Step<'a> {
    pub fn begin(step: &'static str, total: u64, report: OnProgress<'a>) -> Self {
        let progress = BackupProgress { step, done: 0, total };
        report(progress);
        Self { progress, report }
    }

    pub fn advance(&mut self, bytes: u64) {
        self.progress.done += bytes;
        (self.report)(self.progress);
    }

    /// Copies a file into a new one, which is synced.
    pub fn copy(&mut self, from: &Path, to: &Path) -> io::Result<FileSum> {
        let skips_unreadable = false;
        self.copy_part(from, to, u64::MAX, skips_unreadable)
    }

    /// Copies at most `limit` bytes. With `skips_unreadable`, unreadable sectors become zeros: they
    /// may hold only batches that were repaired.
    pub fn copy_part(&mut self, from: &Path, to: &Path, limit: u64, skips_unreadable: bool) -> io::Result<FileSum> {
        let source = UncachedFile::open(from).map_err(at(from))?;
        create_directory(to.parent().expect("a file lies in a directory"))?;
        let mut copy = File::options().write(true).create_new(true).mode(0o600).open(to).map_err(at(to))?;
        let mut unsynced = 0;
        let sum = self.read(source, from, limit, skips_unreadable, |chunk| {
            copy.write_all(chunk).map_err(at(to))?;
            unsynced += chunk.len() as u64;
            if unsynced >= SYNC_BYTES {
                unsynced = 0;
                copy.sync_data().map_err(at(to))?;
            }
            Ok(())
        })?;
        copy.sync_all().map_err(at(to))?;
        // Only advice: the node's consumers have more use for the page cache.
        let _ = rustix::fs::fadvise(&copy, 0, None, rustix::fs::Advice::DontNeed);
        Ok(sum)
    }

    /// Reads a whole file from the disk.
    pub fn sum(&mut self, path: &Path) -> io::Result<FileSum> {
        let skips_unreadable = false;
        self.read(UncachedFile::open(path).map_err(at(path))?, path, u64::MAX, skips_unreadable, |_| Ok(()))
    }

    fn read(
        &mut self,
        mut file: UncachedFile,
        path: &Path,
        limit: u64,
        skips_unreadable: bool,
        mut consume: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<FileSum> {
        let mut sum = FileSum::default();
        loop {
            let range = sum.bytes..limit.min(sum.bytes + CHUNK_BYTES);
            let readable;
            let chunk = match file.read_chunk(range.clone()) {
                Err(error) if skips_unreadable && bad_sectors::is_damage(&error) => {
                    readable = bad_sectors::read(path, range).map_err(at(path))?;
                    &readable.bytes[..]
                }
                chunk => chunk.map_err(at(path))?,
            };
            if chunk.is_empty() {
                return Ok(sum);
            }
            consume(chunk)?;
            sum = FileSum { bytes: sum.bytes + chunk.len() as u64, crc32c: crc32c_append(sum.crc32c, chunk) };
            self.advance(chunk.len() as u64);
        }
    }
}

/// Adds the path to an error, and keeps its kind.
pub fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// An error whose message is `path` followed by `cause`.
pub fn refusal(path: &Path, cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{} {cause}", path.display()))
}

/// Keeps only the message of an error, which includes its cause.
pub fn plain(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

/// Whether `path` still names the open file.
pub fn is_at(file: &File, path: &Path) -> bool {
    file.metadata().is_ok_and(|open| path.metadata().is_ok_and(|named| named.ino() == open.ino()))
}

/// Creates a directory and its parents, for the owner only.
pub fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path))
}

/// The names in a directory, sorted.
pub fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(directory).map_err(at(directory))?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>().map_err(at(directory))?;
    names.sort();
    Ok(names)
}

/// The regular files below `root`, relative to it, with their sizes. Follows no symbolic link.
pub fn files_below(root: &Path, is_skipped: fn(&str) -> bool) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for name in names_in(root)?.into_iter().filter(|name| !is_skipped(name)) {
        let path = root.join(&name);
        match if_present(path.symlink_metadata()).map_err(at(&path))? {
            Some(found) if found.is_dir() => {
                let inner = if_present(files_below(&path, is_skipped))?.unwrap_or_default();
                files.extend(inner.into_iter().map(|(file, bytes)| (Path::new(&name).join(file), bytes)));
            }
            Some(found) if found.is_file() => files.push((name.into(), found.len())),
            _ => {}
        }
    }
    Ok(files)
}

/// Restricts everything below `path` to its owner, and syncs it.
pub fn protect_and_sync(path: &Path) -> io::Result<()> {
    let is_directory = path.is_dir();
    if is_directory {
        names_in(path)?.iter().try_for_each(|name| protect_and_sync(&path.join(name)))?;
    }
    // Some file systems have no modes.
    let _ = fs::set_permissions(path, Permissions::from_mode(if is_directory { 0o700 } else { 0o600 }));
    File::open(path).and_then(|file| file.sync_all()).map_err(at(path))
}

/// Removes a file or a directory, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if_present(removed).map(drop).map_err(at(path))
}
