//! Creates and deletes the directories of an ephemeral node (`rookery server --ephemeral`).
//!
//! A directory is deleted only on one of two proofs:
//!
//! 1. This process created it.
//! 2. An ephemeral node of this user created it and was killed: its marker file holds the
//!    directory's own name, and no process locks the marker or the data. So a renamed copy is kept.
//!
//! A node locks its marker before it writes the name, so a node that is starting is not taken for a
//! killed one.

use crate::exit::WrongUsage;
use anyhow::{Context, ensure};
use rookery_storage::DataDirectory;
use rookery_storage::disk_space::FileSystemSpace;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "rookery-ephemeral-";
const MARKER: &str = "ephemeral";
const DATA: &str = "data";
/// An empty node's files, the free space below which it rejects records, and some records.
const FREE_MIB_MIN: u64 = 48;

/// The directories that this process has created. Dropping it deletes them.
#[derive(Default)]
pub struct Directories {
    created: Vec<PathBuf>,
    /// Stays locked until the directories are deleted.
    marker: Option<File>,
}

impl Directories {
    /// Creates a directory in `parent`, and deletes those of killed nodes there. Returns the
    /// absolute path for the data, which does not exist yet.
    pub fn create_temporary(&mut self, parent: &Path) -> anyhow::Result<PathBuf> {
        let parent = if parent.as_os_str().is_empty() { Path::new("/tmp") } else { parent };
        let name = format!("{PREFIX}{:016x}", rand::random::<u64>());
        let failed = || format!("cannot write to the temporary directory {} (TMPDIR)", parent.display());
        let home = std::path::absolute(parent.join(&name)).with_context(failed)?;
        // First, because those directories may be what fills the disk.
        delete_abandoned(parent);
        self.create(&home).with_context(failed)?;
        check_space(&home, parent)?;
        let marker = self.marker.insert(File::create_new(home.join(MARKER)).with_context(failed)?);
        marker.lock().and_then(|()| marker.write_all(name.as_bytes())).with_context(failed)?;
        Ok(home.join(DATA))
    }

    /// Creates a data directory that the user has named.
    pub fn create_named(&mut self, path: &Path) -> anyhow::Result<()> {
        match self.create(path) {
            Ok(()) => check_space(path, path),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(WrongUsage(format!(
                "{} exists, and --ephemeral deletes its data directory when it stops: name a new directory, or none",
                path.display()
            ))
            .into()),
            Err(error) => Err(error).with_context(|| format!("cannot create {}", path.display())),
        }
    }

    fn create(&mut self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(path)?;
        self.created.push(path.to_owned());
        Ok(())
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        for path in &self.created {
            // After a shutdown that timed out, a storage thread may still add a file.
            if let Err(error) = delete(path).or_else(|_| delete(path)) {
                tracing::error!(%error, "cannot delete {}", path.display());
            }
        }
    }
}

/// Fails if the disk is nearly full. An ordinary node waits for free space, which a test would see
/// only as a timeout.
fn check_space(path: &Path, shown: &Path) -> anyhow::Result<()> {
    let shown = shown.display();
    let space = FileSystemSpace::of(path).with_context(|| format!("cannot read the free space of {shown}"))?;
    let free = space.available >> 20;
    // Some file systems report no sizes.
    ensure!(
        free >= FREE_MIB_MIN || space.total == 0,
        "the disk of {shown} is full: {free} MiB are free, and an ephemeral node needs {FREE_MIB_MIN}"
    );
    Ok(())
}

/// Deletes a node's directory. The marker goes last, so that the next node can finish an
/// interrupted deletion.
fn delete(home: &Path) -> io::Result<()> {
    [home.join(DATA).as_path(), home].into_iter().try_for_each(|path| match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    })
}

/// Deletes the directories of killed nodes. Any error means that proof is missing, and the
/// directory stays.
fn delete_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) {
            let _ = delete_if_abandoned(&entry.path(), name);
        }
    }
}

fn delete_if_abandoned(home: &Path, name: &str) -> io::Result<()> {
    let found = fs::symlink_metadata(home)?;
    if !found.is_dir() || found.uid() != fs::metadata("/proc/self")?.uid() {
        return Ok(());
    }
    let marker = File::options().read(true).write(true).open(home.join(MARKER))?;
    marker.try_lock()?;
    let mut text = String::new();
    (&marker).take(256).read_to_string(&mut text)?;
    // The user may have started an ordinary node on the data, to inspect it.
    if text == name && !DataDirectory::is_locked(&home.join(DATA))? { delete(home) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a directory, and leaves it as a killed node would.
    fn abandoned(parent: &Path) -> PathBuf {
        let mut directories = Directories::default();
        fs::create_dir(directories.create_temporary(parent).unwrap()).unwrap();
        directories.created.pop().unwrap()
    }

    #[test]
    fn only_the_directory_of_a_killed_node_is_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let parent = parent.path();
        let mut running = Directories::default();
        let of_running = running.create_temporary(parent).unwrap();
        let renamed = parent.join(format!("{PREFIX}saved"));
        fs::rename(abandoned(parent), &renamed).unwrap();
        let starting = abandoned(parent);
        fs::write(starting.join(MARKER), "").unwrap();
        let foreign = parent.join(format!("{PREFIX}notes"));
        fs::create_dir(&foreign).unwrap();
        let killed = abandoned(parent);
        assert!(killed.exists());

        drop(Directories::default().create_temporary(parent).unwrap());
        assert!(!killed.exists());
        assert!([of_running.parent().unwrap(), &renamed, &starting, &foreign].iter().all(|path| path.exists()));
        drop(running);
        assert_eq!(fs::read_dir(parent).unwrap().count(), 3);
    }
}
