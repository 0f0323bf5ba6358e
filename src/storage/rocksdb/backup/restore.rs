//! The steps of `rookery restore`: check the manifest, copy and verify the files, mark the
//! directory as restored, and give it a new cluster if that is requested.

use super::super::data_directory::{DataDirectory, PROPERTIES};
use super::files::{FileSum, Step, at, names_in, plain, refusal, remove};
use super::manifest::Manifest;
use super::target::{Target, TargetKind};
use super::{DATA, LOG_LOST, RESTORED, make_new_cluster};
use crate::backup::{BackupSummary, ExpectedOrigin, NewCluster, OnProgress, RestoredNode};
use crate::fs::write_durably;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// Reads a whole backup and compares it with its manifest, and checks that `data_dir` could take
/// it. Writes nothing. Blocks.
pub fn verify(
    backup: &Path,
    data_dir: Option<&Path>,
    origin: ExpectedOrigin,
    report: OnProgress,
) -> io::Result<BackupSummary> {
    let manifest = read_manifest(backup, origin)?;
    if let Some(data_dir) = data_dir {
        check_owner(data_dir)?;
        Target::check(data_dir, TargetKind::DataDirectory, Some(backup), manifest.summary.bytes)?;
    }
    let mut step = Step::begin("verifying", manifest.summary.bytes, report);
    compare_files(backup, &manifest, |file, _| step.sum(file))?;
    Ok(manifest.summary)
}

/// Restores a backup into the empty directory `data_dir`, which an error leaves as it was. Blocks.
pub fn restore(
    backup: &Path,
    data_dir: &Path,
    origin: ExpectedOrigin,
    new_cluster: Option<&NewCluster>,
    report: OnProgress,
) -> io::Result<RestoredNode> {
    let manifest = read_manifest(backup, origin)?;
    match new_cluster {
        Some(NewCluster::Found { .. }) if manifest.summary.metadata_offset.is_none() => {
            return Err(refusal(backup, "has no metadata log: begin with the backup of a controller"));
        }
        Some(NewCluster::Join(id)) if id.to_string() == manifest.summary.cluster_id => {
            return Err(refusal(backup, format!("is a backup of cluster {id} itself: --join takes the new id")));
        }
        _ => {}
    }
    check_owner(data_dir)?;
    let target = Target::claim(data_dir, TargetKind::DataDirectory, Some(backup))?;
    target.expect_space(manifest.summary.bytes)?;
    let data = target.data();
    let mut step = Step::begin("restoring", manifest.summary.bytes, report);
    compare_files(backup, &manifest, |file, name| step.copy(file, &data.join(name)))?;
    let node = match new_cluster {
        Some(new_cluster) => make_new_cluster(&data, new_cluster)?,
        None => keep_cluster(&data, &manifest)?,
    };
    // Making a new cluster sets the old metadata log aside. Delete it: the backup still has it.
    for name in names_in(&data)?.iter().filter(|name| name.starts_with("quorum.old-")) {
        remove(&data.join(name))?;
    }
    target.complete(&fs::read(data.join(PROPERTIES)).map_err(at(&data))?)?;
    Ok(node)
}

/// Refuses to run as root in another user's directory: the node could not read root's files.
pub(super) fn check_owner(data_dir: &Path) -> io::Result<()> {
    let owner = data_dir.metadata().map_or(0, |directory| directory.uid());
    if owner != 0 && rustix::process::geteuid().is_root() {
        return Err(refusal(data_dir, format!("belongs to user id {owner}: run this command as that user")));
    }
    Ok(())
}

/// Prepares the copy to rejoin the cluster that it was taken from.
fn keep_cluster(data: &Path, manifest: &Manifest) -> io::Result<RestoredNode> {
    let directory = DataDirectory::open_existing(data).map_err(plain)?;
    let cluster_id = directory.cluster_id().ok_or_else(|| refusal(data, "does not belong to a cluster"))?;
    // A backup of the node's last incarnation does not look rolled back, so these markers report
    // the loss. An unstamped backup (before `metadata.version` 7) gets none: its cluster does not
    // compare logs, and would leave the marked node's partitions without a leader.
    if manifest.is_stamped {
        write_durably(&data.join(LOG_LOST), b"restored from a backup\n").map_err(at(data))?;
        write_durably(&data.join(RESTORED), b"{}\n").map_err(at(data))?;
    }
    Ok(RestoredNode { node_id: directory.voter_id().node_id, cluster_id })
}

fn read_manifest(backup: &Path, origin: ExpectedOrigin) -> io::Result<Manifest> {
    let manifest = Manifest::read(backup)?;
    let BackupSummary { node_id, cluster_id, .. } = &manifest.summary;
    if let Some(expected) = origin.cluster_id.filter(|expected| expected.to_string() != *cluster_id) {
        return Err(refusal(backup, format!("is a backup of cluster {cluster_id}, not of {expected}")));
    }
    if let Some(expected) = origin.node_id.filter(|expected| expected != node_id) {
        return Err(refusal(backup, format!("is a backup of node {node_id}, not of node {expected}")));
    }
    Ok(manifest)
}

/// Calls `read` with the path and the name of each file, and compares the result with the manifest.
fn compare_files(
    backup: &Path,
    manifest: &Manifest,
    mut read: impl FnMut(&Path, &Path) -> io::Result<FileSum>,
) -> io::Result<()> {
    for (name, sum) in &manifest.files {
        let file = backup.join(DATA).join(name);
        if read(&file, name)? != *sum {
            return Err(refusal(&file, "does not match its checksum: it is damaged, or from another backup"));
        }
    }
    Ok(())
}
