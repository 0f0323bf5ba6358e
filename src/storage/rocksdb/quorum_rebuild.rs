//! Replaces the damaged metadata log of a stopped node with an empty one: `rookery quorum rebuild`.
//! A starting node does the same by itself (`server::log_repair`).
//!
//! # Why it is safe
//!
//! A voter is identified by its node id and directory id, and refuses Raft requests for any other
//! identity. The empty log gets a new directory id, so to Raft this is a replaced disk: the old
//! voter never responds again, and the new one counts only after it has caught up and a majority
//! of the old voters has committed the membership change (`server::quorum_membership` requests it).
//! The partition logs keep their directory id, so their replicas keep their ISR and ELR standing.
//!
//! The empty log names its cluster, so the node never takes part in forming another one.
//!
//! # States
//!
//! | after the step | `DIR/quorum` | a node that starts |
//! |---|---|---|
//! | 1. move the log to `quorum.old-<id>`, copy `directory.json` there | missing | refuses |
//! | 2. write a new directory id into `directory.json` | missing | refuses |
//! | 3. create the empty log in `quorum.new`, with the new id in `voter.id` | missing | refuses |
//! | 4. rename it | empty log | follows as an observer |
//!
//! Each step is durable before the next. Invariant: no directory id is ever used with two logs.
//! `QuorumLog::open` enforces it by comparing `voter.id` with `directory.json`, so a node also
//! refuses to start while an operator has restored only one of the old log and the old id.
//!
//! After a crash at any step the command can be run again. It always takes another id, because a
//! log that was never created cannot be told from one that was used and then lost.
//!
//! # Known voters
//!
//! A damaged log cannot tell who votes, so a running node keeps the voters' node ids in
//! `DIR/voters.json`. The file only lets the command refuse a rebuild that could never finish;
//! safety does not depend on it.

use super::data_directory::{DataDirectory, DirectoryError, PROPERTIES, Part};
use super::quorum_log::{QuorumLog, SyncedCommit, VOTER_ID};
use crate::fs::{sync_parent, write_durably};
use rookery_raft::ids::{ClusterId, DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::quorum::{Durability, QuorumStorage, QuorumStorageError, Standing};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const VOTERS: &str = "voters.json";
/// The new log is closed after one write, so any interval does.
pub(super) const MARK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a metadata log was not rebuilt. All but `Directory` and `Log` leave the directory unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// A node holds the directory's lock.
    #[error("{0} is in use by a running node: stop it first")]
    Running(PathBuf),
    /// The node could not open files that this user creates.
    #[error("{path} belongs to user id {owner}: run this command as that user")]
    OtherUser {
        /// The data directory.
        path: PathBuf,
        /// The owner of its `directory.json`.
        owner: u32,
    },
    /// The directory is that of a broker without the controller role, or of an unformed cluster.
    #[error("{0} has never held the metadata log of a formed cluster: there is nothing to rebuild")]
    NoLog(PathBuf),
    /// `voters.json` is missing or unreadable.
    #[error("{0} does not record who the voters are: name all of them, as in --voter-ids 1,2,3")]
    VotersUnknown(PathBuf),
    /// There is no other copy of the log.
    #[error("node {0} is the only voter, so no other node has the metadata log: run `rookery quorum recover` on it")]
    OnlyVoter(NodeId),
    /// The remaining voter cannot commit the membership change alone.
    #[error(
        "node {0} is one of two voters, and the other alone is not a majority, so it could never add node {0} again: \
         repair the disk, or run `rookery quorum recover` on the other voter"
    )]
    NoMajority(NodeId),
    /// `directory.json` was restored and the old log was not.
    #[error("{0} is left from an unfinished undo of a rebuild: finish the undo, or move it away")]
    UnfinishedUndo(PathBuf),
    /// The directory cannot be read or changed.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The empty log cannot be written.
    #[error(transparent)]
    Log(#[from] QuorumStorageError),
}

/// The result of [`rebuild`].
#[derive(Debug)]
pub struct RebuildOutcome {
    /// The node's new identity in the quorum.
    pub voter: QuorumNodeId,
    /// The `quorum.old-<id>` directories of this and earlier rebuilds, oldest first. Each holds the
    /// `directory.json` of that id, and its log if there was one.
    pub old_logs: Vec<PathBuf>,
}

/// Gives a stopped node an empty metadata log and a new voter identity. `voters` overrides what
/// [`record_voters`] has written. Blocks.
pub fn rebuild(path: &Path, voters: Option<BTreeSet<NodeId>>) -> Result<RebuildOutcome, RebuildError> {
    rebuild_locked(&mut lock(path)?, voters)
}

/// Locks the directory of a stopped node, which must belong to this user.
pub(super) fn lock(path: &Path) -> Result<DataDirectory, RebuildError> {
    let properties = path.join(PROPERTIES);
    let owner = fs::metadata(&properties).map_err(at(&properties))?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(RebuildError::OtherUser { path: path.to_owned(), owner });
    }
    DataDirectory::open_existing(path).map_err(|error| match error {
        DirectoryError::InUse(path) => RebuildError::Running(path),
        other => other.into(),
    })
}

/// Whether the directory alone shows that a rebuild could never finish. Blocks.
pub fn is_impossible(directory: &DataDirectory) -> bool {
    !matches!(check(directory, None), Ok(_) | Err(RebuildError::VotersUnknown(_)))
}

/// Whether the directory records this node as the only voter. Blocks.
pub fn is_sole_voter(directory: &DataDirectory) -> bool {
    matches!(check(directory, None), Err(RebuildError::OnlyVoter(_)))
}

/// Fails if a rebuild could never finish. Returns the directory's cluster. Blocks.
fn check(directory: &DataDirectory, voters: Option<BTreeSet<NodeId>>) -> Result<ClusterId, RebuildError> {
    let path = directory.path();
    let cluster_id = directory.cluster_id().filter(|_| directory.has_had(Part::MetadataLog));
    let cluster_id = cluster_id.ok_or_else(|| RebuildError::NoLog(path.to_owned()))?;
    let voters = voters.or_else(|| recorded_voters(path));
    let voters = voters.ok_or_else(|| RebuildError::VotersUnknown(path.to_owned()))?;
    let node = directory.voter_id().node_id;
    match voters.len() {
        1 if voters.contains(&node) => Err(RebuildError::OnlyVoter(node)),
        2 if voters.contains(&node) => Err(RebuildError::NoMajority(node)),
        _ => Ok(cluster_id),
    }
}

/// [`rebuild`] for a caller that holds the directory, with its metadata log closed.
pub fn rebuild_locked(
    directory: &mut DataDirectory,
    voters: Option<BTreeSet<NodeId>>,
) -> Result<RebuildOutcome, RebuildError> {
    let cluster_id = check(directory, voters)?;
    move_aside(directory)?;
    directory.renew_voter_id()?;
    let path = directory.path();
    let voter = directory.voter_id();
    create_empty_log(path, cluster_id, voter.directory_id)?;
    let old_logs = directory.former_ids().iter().map(|id| old_log(path, *id)).filter(|old| old.exists()).collect();
    Ok(RebuildOutcome { voter, old_logs })
}

/// Keeps the voters' node ids in a data directory, for [`rebuild`]. Writes only a change. Blocks.
pub fn record_voters(path: &Path, voters: &BTreeSet<NodeId>) -> io::Result<()> {
    if recorded_voters(path).as_ref() == Some(voters) {
        return Ok(());
    }
    write_durably(&path.join(VOTERS), &serde_json::to_vec(voters)?)
}

/// What [`record_voters`] has written. Blocks.
pub fn recorded_voters(path: &Path) -> Option<BTreeSet<NodeId>> {
    serde_json::from_slice(&fs::read(path.join(VOTERS)).ok()?).ok()
}

pub(super) fn old_log(path: &Path, id: DirectoryId) -> PathBuf {
    path.join(format!("quorum.old-{id}"))
}

pub(super) fn move_aside(directory: &DataDirectory) -> Result<(), RebuildError> {
    let log = directory.path().join("quorum");
    let aside = old_log(directory.path(), directory.voter_id().directory_id);
    if log.exists() && aside.exists() {
        return Err(RebuildError::UnfinishedUndo(aside));
    }
    match fs::rename(&log, &aside) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir_all(&aside),
        renamed => renamed,
    }
    .and_then(|()| sync_parent(&aside))
    .map_err(at(&log))?;
    let copy = aside.join(PROPERTIES);
    let properties = fs::read(directory.path().join(PROPERTIES));
    properties.and_then(|properties| write_durably(&copy, &properties)).map_err(at(&copy))?;
    Ok(())
}

pub(super) fn create_empty_log(path: &Path, cluster_id: ClusterId, id: DirectoryId) -> Result<(), RebuildError> {
    let new = path.join("quorum.new");
    if new.exists() {
        fs::remove_dir_all(&new).map_err(at(&new))?;
    }
    let mut log = QuorumLog::open_at(&new, MARK_INTERVAL, SyncedCommit::default())?;
    log.write(&[Standing::Joined(cluster_id).to_write()], Durability::Synced)?;
    drop(log);
    // This also syncs `quorum.new` itself, and so the entries of the log in it.
    let named = write_durably(&new.join(VOTER_ID), id.to_string().as_bytes());
    let renamed = named.and_then(|()| fs::rename(&new, path.join("quorum")));
    Ok(renamed.and_then(|()| sync_parent(&new)).map_err(at(&new))?)
}

pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    move |source| DirectoryError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::quorum::{LogWrite, MetaKey};
    use std::collections::BTreeMap;

    const NODE: NodeId = NodeId(1);

    fn ids(ids: &[i32]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// The directory of a voter that has voted.
    fn voter(path: &Path) -> DataDirectory {
        let mut directory = DataDirectory::open(path, NODE).unwrap();
        let vote = LogWrite::Put { key: MetaKey::Vote, value: "vote".into() };
        QuorumLog::open(&mut directory, MARK_INTERVAL).unwrap().write(&[vote], Durability::Synced).unwrap();
        directory.bind_cluster(ClusterId::random()).unwrap();
        directory
    }

    #[test]
    fn each_rebuild_renews_the_voter_id_and_keeps_the_id_of_the_partition_logs() {
        let temp = tempfile::tempdir().unwrap();
        let first = voter(temp.path()).voter_id();
        record_voters(temp.path(), &ids(&[1, 2, 3])).unwrap();
        let second = rebuild(temp.path(), None).unwrap().voter;
        let third = rebuild(temp.path(), None).unwrap().voter;
        assert_eq!(BTreeSet::from([first, second, third]).len(), 3);
        let mut directory = DataDirectory::open(temp.path(), NODE).unwrap();
        assert_eq!((directory.voter_id(), directory.directory_id()), (third, first.directory_id));
        assert_eq!(directory.former_ids(), [first.directory_id, second.directory_id]);
        let saved = QuorumLog::open(&mut directory, MARK_INTERVAL).unwrap().load().unwrap();
        let writes: Vec<_> = saved.meta.into_iter().map(|(key, value)| LogWrite::Put { key, value }).collect();
        assert_eq!(writes, [Standing::Joined(directory.cluster_id().unwrap()).to_write()]);
    }

    #[test]
    fn an_interrupted_rebuild_opens_no_log_and_can_be_repeated() {
        for steps in 1..=3 {
            let temp = tempfile::tempdir().unwrap();
            let mut directory = voter(temp.path());
            let first = directory.voter_id();
            move_aside(&directory).unwrap();
            if steps >= 2 {
                directory.renew_voter_id().unwrap();
            }
            if steps >= 3 {
                fs::create_dir_all(temp.path().join("quorum.new/log")).unwrap();
                fs::write(temp.path().join("quorum.new/log/CURRENT"), "torn").unwrap();
            }
            let opened = QuorumLog::open(&mut directory, MARK_INTERVAL);
            assert!(matches!(opened, Err(QuorumStorageError::Lost(_))), "after step {steps}");
            drop(directory);
            let RebuildOutcome { voter, old_logs } = rebuild(temp.path(), Some(ids(&[1, 2, 3]))).unwrap();
            assert_ne!(voter, first);
            assert!(old_logs[0].join("log/CURRENT").exists(), "after step {steps}");
            let mut found: BTreeSet<_> = fs::read_dir(temp.path()).unwrap().map(|e| e.unwrap().path()).collect();
            found.retain(|path| path.to_str().unwrap().contains("quorum.old-"));
            assert_eq!(BTreeSet::from_iter(old_logs), found, "after step {steps}");
        }
    }

    /// The content of every file below `path`.
    fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        if path.is_file() {
            return BTreeMap::from([(path.to_owned(), fs::read(path).unwrap())]);
        }
        fs::read_dir(path).unwrap().flat_map(|entry| files(&entry.unwrap().path())).collect()
    }

    fn assert_refused_unchanged(path: &Path, cause: &str) {
        let before = files(path);
        let opened = QuorumLog::open(&mut DataDirectory::open(path, NODE).unwrap(), MARK_INTERVAL);
        let error = opened.err().expect("refused").to_string();
        assert!(error.contains(cause), "{error}");
        assert!(files(path) == before, "a refused open changed a file");
    }

    #[test]
    fn a_log_opens_only_under_its_own_id_in_every_order_of_an_undo() {
        for (rebuilds, id_first) in [(1, true), (1, false), (2, true), (2, false)] {
            let temp = tempfile::tempdir().unwrap();
            let (path, log) = (temp.path(), temp.path().join("quorum"));
            drop(voter(path));
            record_voters(path, &ids(&[1, 2, 3])).unwrap();
            if rebuilds == 2 {
                rebuild(path, None).unwrap();
            }
            let old = rebuild(path, None).unwrap().old_logs.pop().unwrap();
            if id_first {
                fs::rename(old.join(PROPERTIES), path.join(PROPERTIES)).unwrap();
                assert_refused_unchanged(path, "but directory.json names");
                assert!(matches!(rebuild(path, None), Err(RebuildError::UnfinishedUndo(_))));
            }
            fs::rename(&log, path.join("quorum.undone")).unwrap();
            assert_refused_unchanged(path, "is missing");
            fs::rename(&old, &log).unwrap();
            if !id_first {
                assert_refused_unchanged(path, "but directory.json names");
                fs::rename(log.join(PROPERTIES), path.join(PROPERTIES)).unwrap();
            }
            let mut directory = DataDirectory::open(path, NODE).unwrap();
            assert_eq!(old_log(path, directory.voter_id().directory_id), old);
            let saved = QuorumLog::open(&mut directory, MARK_INTERVAL).unwrap().load().unwrap();
            assert_eq!(saved.meta.into_iter().any(|(key, _)| key == MetaKey::Vote), rebuilds == 1);
        }
    }

    #[test]
    fn a_log_with_a_damaged_id_is_refused_and_can_be_rebuilt() {
        let temp = tempfile::tempdir().unwrap();
        drop(voter(temp.path()));
        record_voters(temp.path(), &ids(&[1, 2, 3])).unwrap();
        rebuild(temp.path(), None).unwrap();
        fs::write(temp.path().join("quorum").join(VOTER_ID), b"\xff\n").unwrap();
        assert_refused_unchanged(temp.path(), "holds no directory id");
        rebuild(temp.path(), None).unwrap();
        QuorumLog::open(&mut DataDirectory::open(temp.path(), NODE).unwrap(), MARK_INTERVAL).unwrap();
    }

    #[test]
    fn a_rebuild_that_could_not_finish_is_refused_and_changes_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let refusal = |voters| rebuild(temp.path(), voters).unwrap_err();
        assert!(matches!(refusal(None), RebuildError::Directory(_)));
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0);
        DataDirectory::open(temp.path(), NODE).unwrap().bind_cluster(ClusterId::random()).unwrap();
        assert!(matches!(refusal(None), RebuildError::NoLog(_)));

        let temp = tempfile::tempdir().unwrap();
        let refusal = |voters| rebuild(temp.path(), voters).unwrap_err();
        let running = voter(temp.path());
        let before = fs::read(temp.path().join(PROPERTIES)).unwrap();
        assert!(matches!(refusal(Some(ids(&[1, 2, 3]))), RebuildError::Running(_)));
        drop(running);
        assert!(matches!(refusal(None), RebuildError::VotersUnknown(_)));
        record_voters(temp.path(), &ids(&[1])).unwrap();
        assert!(matches!(refusal(None), RebuildError::OnlyVoter(NODE)));
        assert!(matches!(refusal(Some(ids(&[1, 2]))), RebuildError::NoMajority(NODE)));
        assert_eq!(fs::read(temp.path().join(PROPERTIES)).unwrap(), before);
        assert!(temp.path().join("quorum/log/CURRENT").exists());
        // A node that was removed from the voters needs no majority.
        rebuild(temp.path(), Some(ids(&[2]))).unwrap();
    }
}
