//! A data directory's identity (`directory.json`), and the lock that excludes other processes.
//!
//! The file also lists the [`Part`]s that were created. If a listed part is missing, the node has
//! lost votes or records that it acknowledged under this directory id. Without the list, a lost
//! part would look like a new one.

mod others;
mod second_copy;

use crate::fs::{if_present, remove_durably, sync_parent, write_durably};
use crate::journal::bad_sectors;
use crate::privacy::{close_contents, close_to_others};
use rookery_base::config::GENERATED_SECRET;
use rookery_raft::ids::{ClusterId, DirectoryId, NodeId, QuorumNodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The newest format that this build reads. A directory takes a format with the first write that
/// needs it, so that an upgrade can be rolled back until it is finalized.
pub const FORMAT_VERSION: u32 = STAMP_FORMAT;
/// Adds the metadata stamp (the newest metadata that the broker has acted on), logs that are held
/// because a leader lacked their records, and the files of truncated records.
pub(super) const STAMP_FORMAT: u32 = 4;
/// Adds transactions and compaction.
pub(super) const COMPACTION_FORMAT: u32 = 3;
/// The format of a new directory, and the oldest that a release wrote.
const JOURNAL_FORMAT: u32 = 2;
pub(super) const PROPERTIES: &str = "directory.json";
const ADDRESSES: &str = "addresses.json";
pub(super) const LOCK: &str = "directory.lock";
/// Present until `rookery restore` has finished with the directory.
pub(super) const RESTORING: &str = "restore.partial";

/// Why a directory cannot be used. Each is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the lock.
    #[error("{0} is in use by another process")]
    InUse(PathBuf),
    /// The directory is not empty, and has no `directory.json`.
    #[error("{0} is not a Rookery data directory: it is not empty and has no directory.json")]
    Foreign(PathBuf),
    /// `directory.json` cannot be read.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
    /// It has format 1, which has no journal, or still has blob files of that format.
    #[error("{0} has data of format version 1, which no release of Rookery wrote and this version cannot read")]
    Unreleased(PathBuf),
    /// A newer version wrote it.
    #[error("{path} has format version {found}; this version reads up to {FORMAT_VERSION}")]
    TooNew {
        /// The directory.
        path: PathBuf,
        /// The directory's format version.
        found: u32,
    },
    /// It belongs to another node.
    #[error("{path} belongs to node {found}, but this is node {expected}")]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node id in `directory.json`.
        found: NodeId,
        /// This node's id.
        expected: NodeId,
    },
    /// It belongs to another cluster.
    #[error("{path} belongs to cluster {found}, not to {expected}")]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster id in `directory.json`.
        found: ClusterId,
        /// The id of the cluster that this node is joining.
        expected: ClusterId,
    },
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The affected file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// A kind of log that a data directory can hold.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// The quorum's log and vote.
    MetadataLog,
    /// The records of partitions.
    PartitionLogs,
}

#[derive(Clone, Serialize, Deserialize)]
struct Properties {
    format_version: u32,
    node_id: NodeId,
    /// The id that goes with the metadata log. A version that ignores `former_ids` reports it for
    /// the partition logs too, which is safe: they count as a replaced disk.
    directory_id: DirectoryId,
    /// The ids of metadata logs that were rebuilt, oldest first. Partition logs keep the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_ids: Vec<DirectoryId>,
    /// Absent until the node has formed or joined a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<ClusterId>,
    /// The parts that were ever created in the directory.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    parts: BTreeSet<Part>,
    /// In the first of `log.dirs`: the other ones, as of the last start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    other_directories: BTreeMap<String, DirectoryId>,
    /// Whether this directory is in `log.dirs`, but not the first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_secondary: bool,
}

/// A locked data directory. Dropping it releases the lock.
pub struct DataDirectory {
    path: PathBuf,
    properties: Properties,
    _lock: File,
}

impl DataDirectory {
    /// Opens and locks a node's directory. An empty or missing one gets a new directory id.
    pub fn open(path: &Path, node_id: NodeId) -> Result<Self, DirectoryError> {
        if path.join(RESTORING).exists() {
            let source = io::Error::other("`rookery restore` has not finished here: wait for it, or run it again");
            return Err(DirectoryError::Io { path: path.to_owned(), source });
        }
        let directory = Self::open_or_create(path, node_id)?;
        // The directory may be a mount point, or come from an operator's `mkdir`.
        if close_to_others(path).is_err()
            && let Err(error) = close_contents(path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot close a log directory to other accounts");
        }
        Ok(directory)
    }

    /// Those of a node's `log.dirs` that are missing or empty, and so would be formatted. Skips
    /// those that the first directory has recorded: they stay offline instead. Creates nothing.
    /// Blocks.
    pub fn find_empty(paths: &[PathBuf]) -> Result<Vec<&Path>, DirectoryError> {
        let mut empty = Vec::new();
        let recorded = paths.first().map(|first| Self::other_paths(first)).unwrap_or_default();
        for path in paths.iter().filter(|path| !recorded.contains(path)) {
            let found = if_present(has_content(path));
            if found.map_err(|source| DirectoryError::Io { path: path.clone(), source })? != Some(true) {
                empty.push(path.as_path());
            }
        }
        Ok(empty)
    }

    /// Whether a process has the directory open. Creates nothing. Blocks.
    pub fn is_locked(path: &Path) -> io::Result<bool> {
        let Some(lock) = if_present(File::options().write(true).open(path.join(LOCK)))? else { return Ok(false) };
        match lock.try_lock() {
            Ok(()) => Ok(false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn open_or_create(path: &Path, node_id: NodeId) -> Result<Self, DirectoryError> {
        let io_error = |source| DirectoryError::Io { path: path.to_owned(), source };
        if !path.exists() {
            fs::create_dir_all(path).map_err(io_error)?;
            // It will hold records and SCRAM keys. Some file systems have no modes.
            if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
                tracing::warn!(%error, "cannot restrict the data directory to its owner");
            }
            sync_parent(&path.canonicalize().map_err(io_error)?).map_err(io_error)?;
        }
        let file = path.join(PROPERTIES);
        let text =
            if_present(second_copy::read(path)).map_err(|source| DirectoryError::Io { path: file.clone(), source })?;
        if text.is_none() && has_content(path).map_err(io_error)? {
            return Err(DirectoryError::Foreign(path.to_owned()));
        }
        let lock = File::options().write(true).create(true).truncate(false).open(path.join(LOCK)).map_err(io_error)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DirectoryError::InUse(path.to_owned())),
            Err(TryLockError::Error(source)) => return Err(io_error(source)),
        }
        let Some((text, is_from_copy)) = text else {
            let directory_id = DirectoryId::random();
            let (former_ids, cluster_id, parts) = (Vec::new(), None, BTreeSet::new());
            let properties = Properties {
                format_version: JOURNAL_FORMAT,
                node_id,
                directory_id,
                former_ids,
                cluster_id,
                parts,
                other_directories: BTreeMap::new(),
                is_secondary: false,
            };
            write_properties(path, &to_json(&properties)).map_err(io_error)?;
            tracing::info!(path = %path.display(), %directory_id, "created a new data directory");
            return Ok(Self { path: path.to_owned(), properties, _lock: lock });
        };
        let damaged = |reason: String| DirectoryError::Damaged { path: file.clone(), reason };
        // The version first: the rest of a newer format need not be readable.
        let json: serde_json::Value = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
        let found = json.get("format_version").and_then(serde_json::Value::as_u64).unwrap_or(0);
        if found == 1 || has_blob_files(path) {
            return Err(DirectoryError::Unreleased(path.to_owned()));
        }
        if found > u64::from(FORMAT_VERSION) {
            return Err(DirectoryError::TooNew {
                path: path.to_owned(),
                found: u32::try_from(found).unwrap_or(u32::MAX),
            });
        }
        let properties: Properties = serde_json::from_value(json).map_err(|e| damaged(e.to_string()))?;
        if properties.node_id != node_id {
            let (found, expected) = (properties.node_id, node_id);
            return Err(DirectoryError::OtherNode { path: path.to_owned(), found, expected });
        }
        if is_from_copy {
            write_durably(&file, &text).map_err(io_error)?;
            bad_sectors::forget(&file);
            tracing::warn!(path = %file.display(), "restored a damaged file from its copy; check the disk");
        }
        Ok(Self { path: path.to_owned(), properties, _lock: lock })
    }

    /// Opens the directory of whichever node it belongs to; never creates one.
    pub(super) fn open_existing(path: &Path) -> Result<Self, DirectoryError> {
        #[derive(Deserialize)]
        struct Owner {
            node_id: NodeId,
        }
        let file = path.join(PROPERTIES);
        let (text, _) = second_copy::read(path).map_err(|source| DirectoryError::Io { path: file.clone(), source })?;
        let owner = serde_json::from_slice::<Owner>(&text);
        let owner = owner.map_err(|error| DirectoryError::Damaged { path: file, reason: error.to_string() })?;
        Self::open_or_create(path, owner.node_id)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id under which the controller knows the partition logs in it. Never changes.
    pub fn directory_id(&self) -> DirectoryId {
        self.former_ids().first().copied().unwrap_or(self.properties.directory_id)
    }

    /// The node's identity in the metadata quorum. Changes when the metadata log is rebuilt.
    pub fn voter_id(&self) -> QuorumNodeId {
        QuorumNodeId { node_id: self.properties.node_id, directory_id: self.properties.directory_id }
    }

    /// The directory ids of its earlier metadata logs, oldest first.
    pub fn former_ids(&self) -> &[DirectoryId] {
        &self.properties.former_ids
    }

    /// Durably replaces the node's identity in the metadata quorum with a new one.
    pub(super) fn renew_voter_id(&mut self) -> Result<(), DirectoryError> {
        self.set_voter_id(DirectoryId::random())
    }

    /// Like [`Self::renew_voter_id`], with an id that no other log has had. Idempotent.
    pub(super) fn set_voter_id(&mut self, id: DirectoryId) -> Result<(), DirectoryError> {
        if self.properties.directory_id == id {
            return Ok(());
        }
        self.change(|properties| {
            properties.former_ids.push(properties.directory_id);
            properties.directory_id = id;
        })
    }

    /// Makes a restored copy part of another cluster, and forgets the original's addresses and the
    /// secret that it generated. Idempotent.
    pub(super) fn replace_cluster(&mut self, cluster_id: ClusterId) -> Result<(), DirectoryError> {
        // In this order, because these files protect the original while the cluster id is shared.
        self.change(|properties| properties.cluster_id = Some(cluster_id))?;
        for path in [GENERATED_SECRET, ADDRESSES].map(|name| self.path.join(name)) {
            remove_durably(&path).map_err(|source| DirectoryError::Io { path, source })?;
        }
        Ok(())
    }

    /// The content of `addresses.json`, which says where the node last ran. Blocks.
    pub fn read_addresses(&self) -> Result<Option<Vec<u8>>, DirectoryError> {
        let path = self.path.join(ADDRESSES);
        let content =
            if_present(bad_sectors::read_file(&path)).map_err(|source| DirectoryError::Io { path, source })?;
        Ok(content.map(|content| content.bytes))
    }

    /// Replaces `addresses.json` in the directory at `path`, which this process has locked. Blocks.
    pub fn write_addresses(path: &Path, content: &[u8]) -> io::Result<()> {
        write_durably(&path.join(ADDRESSES), content)
    }

    /// The cluster id, once the node has formed or joined a cluster.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.properties.cluster_id
    }

    /// Binds it to a cluster, durably. Fails if it belongs to another one.
    pub fn bind_cluster(&mut self, cluster_id: ClusterId) -> Result<(), DirectoryError> {
        match self.properties.cluster_id {
            Some(found) if found == cluster_id => {
                // An older version may have changed the first file. The next start tries again.
                let _ = fs::read(self.path.join(PROPERTIES)).and_then(|json| second_copy::write(&self.path, &json));
                Ok(())
            }
            Some(found) => Err(DirectoryError::OtherCluster { path: self.path.clone(), found, expected: cluster_id }),
            None => self.change(|properties| properties.cluster_id = Some(cluster_id)),
        }
    }

    /// Whether the part was ever created here, even if it is missing now.
    pub(super) fn has_had(&self, part: Part) -> bool {
        self.properties.parts.contains(&part)
    }

    /// Durably records that a part exists. Call this before acknowledging any write to it.
    pub(super) fn keep_part(&mut self, part: Part) -> Result<(), DirectoryError> {
        if self.has_had(part) {
            return Ok(());
        }
        self.change(|properties| {
            properties.parts.insert(part);
        })
    }

    /// Raises the format durably, before anything is written that needs it. Never lowers it.
    pub(super) fn raise_format(&mut self, format_version: u32) -> Result<(), DirectoryError> {
        if self.properties.format_version >= format_version {
            return Ok(());
        }
        self.change(|properties| properties.format_version = format_version)
    }

    fn change(&mut self, edit: impl FnOnce(&mut Properties)) -> Result<(), DirectoryError> {
        let mut properties = self.properties.clone();
        edit(&mut properties);
        let path = self.path.join(PROPERTIES);
        write_properties(&self.path, &to_json(&properties)).map_err(|source| DirectoryError::Io { path, source })?;
        self.properties = properties;
        Ok(())
    }
}

/// Writes `directory.json` and its second copy. The copy comes first, so that it is never the older
/// of the two.
fn write_properties(directory: &Path, json: &[u8]) -> io::Result<()> {
    second_copy::write(directory, json)?;
    write_durably(&directory.join(PROPERTIES), json)
}

fn to_json(properties: &Properties) -> Vec<u8> {
    serde_json::to_vec_pretty(properties).expect("numbers and ids have a JSON form")
}

/// Whether a file is hidden, or one that a file system or an earlier start leaves.
pub(super) fn is_stray(name: &std::ffi::OsStr) -> bool {
    let strays = [LOCK, "directory.json.tmp", "lost+found", "Thumbs.db", "desktop.ini", "@eaDir"];
    name.as_encoded_bytes().starts_with(b".") || strays.iter().any(|stray| name == *stray)
}

fn has_content(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        if !is_stray(&entry?.file_name()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Releases up to 0.4.0 raised a directory of format 1 to a later format, and kept these files.
fn has_blob_files(path: &Path) -> bool {
    let mut files = fs::read_dir(path.join("log")).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "blob"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn refusal(path: &Path, node_id: NodeId) -> String {
        DataDirectory::open(path, node_id).err().expect("refused").to_string()
    }

    #[test]
    fn a_directory_keeps_its_id_and_its_cluster() {
        let temp = tempfile::tempdir().unwrap();
        let mut made = DataDirectory::open(temp.path(), NODE).unwrap();
        let (id, cluster) = (made.directory_id(), ClusterId::random());
        assert!(refusal(temp.path(), NODE).contains("in use"));
        made.bind_cluster(cluster).unwrap();
        drop(made);
        let mut found = DataDirectory::open(temp.path(), NODE).unwrap();
        assert_eq!((found.directory_id(), found.cluster_id()), (id, Some(cluster)));
        assert!(matches!(found.bind_cluster(ClusterId::random()), Err(DirectoryError::OtherCluster { .. })));
    }

    #[test]
    fn a_directory_is_empty_until_it_is_formatted_or_recorded() {
        let temp = tempfile::tempdir().unwrap();
        let paths = ["first", "second"].map(|name| temp.path().join(name));
        let find_empty = || DataDirectory::find_empty(&paths).unwrap().first().copied();
        assert_eq!(find_empty(), Some(&*paths[0]));
        assert!(!paths[0].exists());
        fs::create_dir_all(paths[0].join("lost+found")).unwrap();
        fs::write(paths[0].join(LOCK), b"").unwrap();
        assert_eq!(find_empty(), Some(&*paths[0]));

        let mut first = DataDirectory::open(&paths[0], NODE).unwrap();
        assert_eq!(find_empty(), Some(&*paths[1]));
        drop(first.open_others(&paths[1..]).unwrap());
        assert_eq!(find_empty(), None);
        fs::remove_dir_all(&paths[1]).unwrap();
        assert_eq!(find_empty(), None);
        assert!(first.open_others(&paths[1..]).unwrap()[0].is_err(), "it is offline, not formatted");
    }

    #[test]
    fn what_is_not_ours_is_refused_in_one_line() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("holiday.jpg"), b"x").unwrap();
        assert!(refusal(temp.path(), NODE).contains("not empty"));
        let temp = tempfile::tempdir().unwrap();
        drop(DataDirectory::open(temp.path(), NODE).unwrap());
        assert!(refusal(temp.path(), NodeId(2)).contains("belongs to node 1"));
        let file = temp.path().join(PROPERTIES);
        fs::write(&file, b"{\"format_version\": 99}").unwrap();
        assert!(refusal(temp.path(), NODE).contains("format version 99"));
        fs::write(&file, b"{\"format_version\": 1}").unwrap();
        assert!(refusal(temp.path(), NODE).contains("format version 1, which no release"));
        fs::write(&file, b"{\"format").unwrap();
        let line = refusal(temp.path(), NODE);
        assert!(line.contains("damaged") && !line.contains('\n'), "{line}");
    }

    #[test]
    fn blob_files_of_format_1_are_refused_under_a_later_format_version() {
        let temp = tempfile::tempdir().unwrap();
        drop(DataDirectory::open(temp.path(), NODE).unwrap());
        fs::create_dir(temp.path().join("log")).unwrap();
        fs::write(temp.path().join("log/000009.blob"), b"batches").unwrap();
        assert!(refusal(temp.path(), NODE).contains("format version 1, which no release"));
    }
}
