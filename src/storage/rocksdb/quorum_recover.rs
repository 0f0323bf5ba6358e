//! Swaps the metadata log of a stopped node for a recovered one: `rookery quorum recover`.
//!
//! `rookery_raft::quorum::recovery` computes the new log. As in [`super::quorum_rebuild`], it gets
//! a new directory id, so the old voters never take this node for one of theirs.
//!
//! # States
//!
//! | after the step | a node that starts | a repeated command |
//! |---|---|---|
//! | 1. write the log to `quorum.recovered`, and last its `voter.id` | has the old log | starts over |
//! | 2. move `quorum` to `quorum.old-<id>` | refuses | continues |
//! | 3. write the new id into `directory.json` | refuses | continues |
//! | 4. rename `quorum.recovered` to `quorum` | is the only voter | has nothing to do |
//!
//! Each step is durable before the next. Opening RocksDB changes its files, so the old log is read
//! from a scratch copy: a dry run or a refusal changes nothing.

use super::data_directory::{DataDirectory, DirectoryError, Part};
use super::quorum_log::{
    QuorumLog, RECOVERED, SyncedCommit, VOTER_ID, expect_database, expect_own_log, intact_entries,
};
use super::quorum_rebuild::{self, MARK_INTERVAL, RebuildError, at, create_empty_log, move_aside, old_log};
use crate::fs::{sync_parent, write_durably};
use crate::journal::bad_sectors;
use rookery_raft::ids::{ClusterId, DirectoryId, QuorumNodeId, TermId};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::recovery::{RecoveryError, Rewrite, StoredMetadata};
use rookery_raft::quorum::{QuorumStorageError, SnapshotFiles};
use rookery_raft::record::Voter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

const QUORUM: &str = "quorum";
const SCRATCH: &str = "quorum.scratch";

/// Why a metadata log was not read or replaced.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{0} has never held the metadata log of a formed cluster: run this command on a controller")]
    NoLog(PathBuf),
    #[error(transparent)]
    Swap(#[from] RebuildError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Log(#[from] QuorumStorageError),
    #[error(transparent)]
    Metadata(#[from] RecoveryError),
}

impl RecoverError {
    /// Whether the error means that the stored metadata is damaged. A missing table or snapshot
    /// shows as an I/O error.
    fn is_damage(&self) -> bool {
        use QuorumStorageError::{Corrupt, Io, Lost};
        match self {
            Self::Log(error) | Self::Metadata(RecoveryError::Log(error)) => {
                matches!(error, Corrupt(_) | Lost(_) | Io(_))
            }
            Self::Metadata(RecoveryError::Snapshot(_)) => true,
            _ => false,
        }
    }
}

/// Locks the directory of a stopped controller, and returns it with its cluster id.
pub fn lock(path: &Path) -> Result<(DataDirectory, ClusterId), RecoverError> {
    let directory = quorum_rebuild::lock(path)?;
    let cluster_id = directory.cluster_id().filter(|_| directory.has_had(Part::MetadataLog));
    Ok((directory, cluster_id.ok_or_else(|| RecoverError::NoLog(path.to_owned()))?))
}

/// Verifies and replays the metadata log. If it is damaged and no other voter has a copy, replays
/// what is readable of it, which may be nothing.
pub fn read(directory: &DataDirectory) -> Result<StoredMetadata, RecoverError> {
    if !directory.has_had(Part::MetadataLog) {
        return Err(RecoverError::NoLog(directory.path().to_owned()));
    }
    let quorum = directory.path().join(QUORUM);
    let checked = expect_database(&quorum).and_then(|()| expect_own_log(&quorum, directory));
    match checked.map_err(RecoverError::from).and_then(|()| read_copy(&quorum)) {
        Err(error) if error.is_damage() && quorum_rebuild::is_sole_voter(directory) => {
            tracing::warn!(%error, "the metadata log is damaged; using what is readable");
            salvage(&quorum)
        }
        read => read,
    }
}

fn salvage(quorum: &Path) -> Result<StoredMetadata, RecoverError> {
    let entries = intact_entries(quorum)?;
    with_scratch(quorum, |scratch| {
        let snapshots = quorum.join("snapshots");
        if snapshots.exists() {
            copy_tree(&snapshots, scratch).map_err(at(scratch))?;
        }
        Ok(StoredMetadata::salvage(&entries, &SnapshotFiles::open(scratch).map_err(at(scratch))?)?)
    })
}

fn read_copy(log: &Path) -> Result<StoredMetadata, RecoverError> {
    with_scratch(log, |scratch| {
        copy_tree(log, scratch).map_err(at(scratch))?;
        let (mut log, snapshots) = open(scratch)?;
        Ok(StoredMetadata::read(&mut log, &snapshots)?)
    })
}

/// Runs `read` with an unused scratch path beside `log`, and removes that afterwards.
fn with_scratch(
    log: &Path,
    read: impl FnOnce(&Path) -> Result<StoredMetadata, RecoverError>,
) -> Result<StoredMetadata, RecoverError> {
    let scratch = log.with_file_name(SCRATCH);
    remove(&scratch)?;
    let stored = read(&scratch);
    remove(&scratch)?;
    stored
}

/// Makes this node the only voter of `source`, at the peer `address`, and keeps its old log aside.
pub fn rewrite(
    directory: &mut DataDirectory,
    source: &StoredMetadata,
    address: String,
    new_cluster_id: Option<ClusterId>,
) -> Result<Arc<MetadataImage>, RecoverError> {
    let id = QuorumNodeId { directory_id: DirectoryId::random(), ..directory.voter_id() };
    let mut rewrite = Rewrite::new(vec![Voter { id, address }], TermId(rand::random()));
    rewrite.new_cluster_id = new_cluster_id;
    let staged = directory.path().join(RECOVERED);
    remove(&staged)?;
    let (mut log, snapshots) = open(&staged)?;
    let image = rewrite.write(source, &mut log, &snapshots)?;
    drop(log);
    let named = write_durably(&staged.join(VOTER_ID), id.directory_id.to_string().as_bytes());
    named.and_then(|()| sync_parent(&staged)).map_err(at(&staged))?;
    swap(directory, id.directory_id)?;
    Ok(image)
}

/// Completes a [`rewrite`] that was interrupted after step 2. Returns whether there was one.
pub fn resume(directory: &mut DataDirectory) -> Result<bool, RecoverError> {
    let staged = directory.path().join(RECOVERED);
    if directory.path().join(QUORUM).exists() || !staged.exists() {
        return Ok(false);
    }
    let file = staged.join(VOTER_ID);
    let named = fs::read(&file).map_err(at(&file))?;
    let id = read_copy(&staged)?.image.cluster.voters().first().map(|voter| voter.id.directory_id);
    let id = id.filter(|id| id.to_string().as_bytes() == named);
    let id = id.ok_or_else(|| QuorumStorageError::Corrupt(format!("{} does not match its log", file.display())))?;
    swap(directory, id)?;
    Ok(true)
}

/// Steps 2 to 4, which may be repeated.
fn swap(directory: &mut DataDirectory, id: DirectoryId) -> Result<(), RecoverError> {
    if directory.voter_id().directory_id != id {
        move_aside(directory)?;
        directory.set_voter_id(id)?;
    }
    let staged = directory.path().join(RECOVERED);
    let renamed = fs::rename(&staged, directory.path().join(QUORUM));
    Ok(renamed.and_then(|()| sync_parent(&staged)).map_err(at(&staged))?)
}

/// Moves the metadata log aside, if there is one, so that the node follows `cluster_id` without a
/// vote. The steps are those of a rebuild.
pub fn admit(directory: &mut DataDirectory, cluster_id: ClusterId) -> Result<(), RecoverError> {
    if directory.has_had(Part::MetadataLog) {
        remove(&directory.path().join(RECOVERED))?;
        move_aside(directory)?;
        directory.renew_voter_id()?;
        create_empty_log(directory.path(), cluster_id, directory.voter_id().directory_id)?;
    }
    Ok(())
}

/// The logs that were moved aside, oldest first.
pub fn old_logs(directory: &DataDirectory) -> Vec<PathBuf> {
    directory.former_ids().iter().map(|id| old_log(directory.path(), *id)).filter(|old| old.exists()).collect()
}

/// The metadata of the newest log that has any, including those that were moved aside.
pub fn last_known(directory: &DataDirectory) -> Option<Arc<MetadataImage>> {
    let logs = old_logs(directory).into_iter().chain([directory.path().join(QUORUM)]);
    logs.rev().filter_map(|log| Some(read_copy(&log).ok()?.image)).find(|image| image.cluster.formation().is_some())
}

fn open(path: &Path) -> Result<(QuorumLog, SnapshotFiles), RecoverError> {
    let log = QuorumLog::open_at(path, MARK_INTERVAL, SyncedCommit::default())?;
    Ok((log, SnapshotFiles::open(path.join("snapshots")).map_err(at(path))?))
}

fn remove(path: &Path) -> Result<(), DirectoryError> {
    if path.exists() { fs::remove_dir_all(path).map_err(at(path)) } else { Ok(()) }
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // An unreadable sector becomes zeros, which no checksum accepts.
        return fs::write(to, bad_sectors::read_file(from)?.bytes);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
