//! Fills an empty directory with the metadata of a restore point: `rookery restore --from URL`.
//!
//! A *restore point* is a copy of a cluster's metadata in its tiered storage bucket.
//!
//! The directory gets no `restored.json` marker, because there is no other voter and no partition
//! log to compare.

use super::super::data_directory::{DataDirectory, PROPERTIES};
use super::super::quorum_log::QuorumLog;
use super::super::quorum_rebuild::MARK_INTERVAL;
use super::files::{at, plain};
use super::restore::check_owner;
use super::target::{Target, TargetKind};
use crate::backup::{ClusterSeed, StagedSeed};
use rookery_raft::ids::TermId;
use rookery_raft::quorum::SnapshotFiles;
use rookery_raft::quorum::recovery::{Rewrite, StoredMetadata};
use rookery_raft::record::Voter;
use std::path::Path;
use std::{fs, io};

/// Fails if [`stage_seed`] would refuse `data_dir`. Writes nothing.
pub fn check_seed_target(data_dir: &Path) -> io::Result<()> {
    check_owner(data_dir)?;
    Target::check(data_dir, TargetKind::DataDirectory, None, 0)
}

/// Writes and syncs the metadata log of a new cluster's only voter. Blocks.
pub fn stage_seed(data_dir: &Path, seed: ClusterSeed) -> io::Result<StagedSeed> {
    check_owner(data_dir)?;
    let target = Target::claim(data_dir, TargetKind::DataDirectory, None)?;
    let data = target.data();
    write_log(&data, seed)?;
    let properties = fs::read(data.join(PROPERTIES)).map_err(at(&data))?;
    Ok(Box::new(move || target.complete(&properties)))
}

fn write_log(data: &Path, seed: ClusterSeed) -> io::Result<()> {
    let mut directory = DataDirectory::open(data, seed.node.node_id).map_err(plain)?;
    let mut log = QuorumLog::open(&mut directory, MARK_INTERVAL).map_err(plain)?;
    let snapshots = SnapshotFiles::open(data.join("quorum/snapshots")).map_err(at(data))?;
    let voter = Voter { id: directory.voter_id(), address: seed.peer };
    let mut rewrite = Rewrite::new(vec![voter], TermId(rand::random()));
    rewrite.new_cluster_id = Some(seed.node.cluster_id);
    rewrite.from_bucket = Some(seed.restore);
    rewrite.write(&StoredMetadata::of_image(seed.image), &mut log, &snapshots).map_err(plain)?;
    directory.bind_cluster(seed.node.cluster_id).map_err(plain)
}
