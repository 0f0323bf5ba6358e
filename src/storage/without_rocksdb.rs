//! What a build without the `rocksdb` feature has in place of `storage::rocksdb`.
//!
//! Opening a directory fails with [`NO_ENGINE`], so no store can exist. This keeps the feature
//! inside `storage`: the server and the command line compile unchanged in both builds.

use super::StorageError;
use super::disk_space::SpacePressure;
use super::log_class::LogClass;
use super::log_store::{
    LocalPartitionId, LogStore, Loss, StoreGeneration, StoreHealth, StoreIdentity, StoreWrite, StoredBatch,
    StoredPartition, WriteCompletion,
};
use super::time_index::TimeIndexEntry;
use bytes::Bytes;
use rookery_raft::ids::{ClusterId, DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::quorum::{Durability, LogWrite, QuorumStorage, QuorumStorageError, SavedState};
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const NO_ENGINE: &str = "this build cannot store data: enable the `rocksdb` feature";

pub struct DataDirectory(Infallible);
pub struct QuorumLog(Infallible);
pub struct RocksDbStore(Infallible);
#[derive(Clone)]
pub struct SyncedCommit(Infallible);

/// Methods of a type that has no values.
macro_rules! uncallable {
    ($($visibility:vis fn $name:ident($this:ty $(, $parameter:ty)*) $(-> $result:ty)?;)*) => {
        $($visibility fn $name(self: $this $(, _: $parameter)*) $(-> $result)? {
            match self.0 {}
        })*
    };
}

impl DataDirectory {
    pub fn open(_: &Path, _: NodeId) -> io::Result<Self> {
        Err(io::Error::other(NO_ENGINE))
    }

    pub fn find_empty(_: &[PathBuf]) -> io::Result<Option<&Path>> {
        Err(io::Error::other(NO_ENGINE))
    }

    pub fn is_locked(_: &Path) -> io::Result<bool> {
        Ok(false)
    }

    pub fn other_paths(_: &Path) -> Vec<PathBuf> {
        Vec::new()
    }

    pub fn write_addresses(_: &Path, _: &[u8]) -> io::Result<()> {
        Err(io::Error::other(NO_ENGINE))
    }

    uncallable! {
        pub fn read_addresses(&Self) -> io::Result<Option<Vec<u8>>>;
        pub fn open_others(&mut Self, &[PathBuf]) -> io::Result<Vec<Result<Self, super::UnavailableDirectory>>>;
        pub fn path(&Self) -> &Path;
        pub fn directory_id(&Self) -> DirectoryId;
        pub fn voter_id(&Self) -> QuorumNodeId;
        pub fn former_ids(&Self) -> &[DirectoryId];
        pub fn cluster_id(&Self) -> Option<ClusterId>;
        pub fn bind_cluster(&mut Self, ClusterId) -> io::Result<()>;
    }
}

impl QuorumLog {
    pub fn open(directory: &mut DataDirectory, _: Duration) -> Result<Self, QuorumStorageError> {
        Ok(Self(directory.0))
    }

    pub fn reopen(_: &Path, _: Duration, known: SyncedCommit) -> Result<Self, QuorumStorageError> {
        Ok(Self(known.0))
    }

    pub fn synced_commit(&self) -> SyncedCommit {
        SyncedCommit(self.0)
    }
}

impl QuorumStorage for QuorumLog {
    uncallable! {
        fn load(&mut Self) -> Result<SavedState, QuorumStorageError>;
        fn write(&mut Self, &[LogWrite], Durability) -> Result<(), QuorumStorageError>;
        fn read(&mut Self, u64, u64, usize) -> Result<Vec<Bytes>, QuorumStorageError>;
    }
}

impl RocksDbStore {
    pub fn closed_on(
        directory: DataDirectory,
        _: super::RocksDbConfig,
        _: super::IoBudget,
    ) -> Result<Arc<Self>, StorageError> {
        match directory.0 {}
    }

    pub fn check_complete(directory: &DataDirectory) -> Result<(), StorageError> {
        match directory.0 {}
    }

    pub fn check_startable(directory: &DataDirectory) -> Result<(), StorageError> {
        match directory.0 {}
    }

    uncallable! {
        pub fn enable_salvage(&Self);
        pub fn broken(&Self) -> CancellationToken;
        pub fn set_space_pressure(&Self, SpacePressure);
        pub fn set_available_bytes(&Self, u64);
    }
}

impl LogStore for RocksDbStore {
    uncallable! {
        fn generation(&Self) -> StoreGeneration;
        fn identity(&Self) -> StoreIdentity;
        fn loss(&Self) -> Loss;
        fn acknowledge_loss(&Self, StoreGeneration) -> Result<(), StorageError>;
        fn submit(&Self, StoreGeneration, StoreWrite, Arc<dyn WriteCompletion>, u64) -> Result<(), StorageError>;
        fn allocate_partition(&Self) -> LocalPartitionId;
        fn partitions(&Self) -> Result<Vec<StoredPartition>, StorageError>;
        fn read_batches(&Self, LocalPartitionId, LogClass, Range<i64>, usize) -> Result<Vec<StoredBatch>, StorageError>;
        fn last_offset_in(&Self, LocalPartitionId, LogClass, Range<i64>) -> Result<Option<i64>, StorageError>;
        fn time_entries(&Self, LocalPartitionId, Range<i64>, usize) -> Result<Vec<TimeIndexEntry>, StorageError>;
        fn last_time_entry_before(&Self, LocalPartitionId, i64) -> Result<Option<TimeIndexEntry>, StorageError>;
        fn health(&Self) -> StoreHealth;
        fn oldest_unfinished_commit_age(&Self) -> Option<Duration>;
        fn unflushed_bytes(&Self) -> u64;
        fn reclaim(&Self) -> Result<(), StorageError>;
        fn close(&Self) -> Result<(), StorageError>;
        fn reopen(&Self) -> Result<StoreGeneration, StorageError>;
    }
}

macro_rules! refused {
    ($(fn $name:ident($($parameter:ty),*) -> $result:ty;)*) => {
        $(pub fn $name($(_: $parameter),*) -> io::Result<$result> {
            Err(io::Error::other(NO_ENGINE))
        })*
    };
}

pub mod no_salvage {
    use super::{NO_ENGINE, Path, io};
    use crate::backup::OnProgress;
    use crate::salvage::{OldStore, PreparedSalvage};

    refused! {
        fn salvage(&Path, bool, OnProgress) -> PreparedSalvage;
        fn old_stores(&Path) -> Vec<OldStore>;
        fn note_replicated(&Path, bool) -> ();
        fn discard(&OldStore) -> ();
    }
}

pub mod no_backup {
    use super::{NO_ENGINE, Path, io};
    use crate::backup::{BackupSummary, ClusterSeed, ExpectedOrigin, NewCluster, OnProgress, RestoredNode, StagedSeed};

    refused! {
        fn create(&Path, &Path, bool, OnProgress) -> BackupSummary;
        fn verify(&Path, Option<&Path>, ExpectedOrigin, OnProgress) -> BackupSummary;
        fn restore(&Path, &Path, ExpectedOrigin, Option<&NewCluster>, OnProgress) -> RestoredNode;
        fn make_new_cluster(&Path, &NewCluster) -> RestoredNode;
        fn check_seed_target(&Path) -> ();
        fn stage_seed(&Path, ClusterSeed) -> StagedSeed;
        fn release_pins(&Path, bool) -> ();
    }
}

pub fn exit_process(code: u8) -> ! {
    std::process::exit(code.into())
}

pub mod quorum_rebuild {
    use super::{NO_ENGINE, NodeId, Path, QuorumNodeId, io};
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    pub struct Rebuilt {
        pub voter: QuorumNodeId,
        pub old_logs: Vec<PathBuf>,
    }

    pub fn rebuild(_: &Path, _: Option<BTreeSet<NodeId>>) -> io::Result<Rebuilt> {
        Err(io::Error::other(NO_ENGINE))
    }

    pub fn rebuild_locked(directory: &mut super::DataDirectory, _: Option<BTreeSet<NodeId>>) -> io::Result<Rebuilt> {
        match directory.0 {}
    }

    pub fn is_impossible(directory: &super::DataDirectory) -> bool {
        match directory.0 {}
    }

    pub fn record_voters(_: &Path, _: &BTreeSet<NodeId>) -> io::Result<()> {
        Err(io::Error::other(NO_ENGINE))
    }
}

pub mod quorum_recover {
    use super::{Arc, ClusterId, DataDirectory, NO_ENGINE, Path, io};
    use rookery_raft::image::MetadataImage;
    use rookery_raft::quorum::recovery::StoredMetadata;
    use std::path::PathBuf;

    pub type RecoverError = io::Error;

    pub fn lock(_: &Path) -> io::Result<(DataDirectory, ClusterId)> {
        Err(io::Error::other(NO_ENGINE))
    }

    pub fn read(directory: &DataDirectory) -> io::Result<StoredMetadata> {
        match directory.0 {}
    }

    pub fn rewrite(
        directory: &mut DataDirectory,
        _: &StoredMetadata,
        _: String,
        _: Option<ClusterId>,
    ) -> io::Result<()> {
        match directory.0 {}
    }

    pub fn resume(directory: &mut DataDirectory) -> io::Result<bool> {
        match directory.0 {}
    }

    pub fn admit(directory: &mut DataDirectory, _: ClusterId) -> io::Result<()> {
        match directory.0 {}
    }

    pub fn old_logs(directory: &DataDirectory) -> Vec<PathBuf> {
        match directory.0 {}
    }

    pub fn last_known(directory: &DataDirectory) -> Option<Arc<MetadataImage>> {
        match directory.0 {}
    }
}

pub use commit_on_this_thread as commit_together;

pub fn commit_on_this_thread<T>(append: impl FnOnce() -> T) -> T {
    append()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_a_directory_names_the_missing_feature() {
        let error = DataDirectory::open(Path::new("data"), NodeId(1)).err().unwrap();
        assert!(error.to_string().contains("`rocksdb` feature"));
    }
}
