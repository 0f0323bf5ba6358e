//! The steps of `rookery backup`: capture, copy, check, checksum, and write the manifest.

use super::capture::{Source, is_disposable};
use super::files::{FileSum, Step, at, files_below, refusal, remove};
use super::manifest::Manifest;
use super::target::{Target, TargetKind};
use super::{LOG_LOST, check};
use crate::backup::{BackupSummary, OnProgress};
use crate::fs::if_present;
use rookery_base::clock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

type FileSums = BTreeMap<PathBuf, FileSum>;

/// Backs up the data directory of a running or stopped node into the empty directory `to`. Fails on
/// a damaged batch unless `allows_damage`. After an error, `to` is as it was. Blocks.
pub fn create(data_dir: &Path, to: &Path, allows_damage: bool, report: OnProgress) -> io::Result<BackupSummary> {
    let created_ms = clock::unix_ms();
    let source = Source::open(data_dir)?;
    let target = Target::claim(to, TargetKind::Backup, Some(data_dir))?;
    let had_lost_data = data_dir.join(LOG_LOST).exists();
    let copied = copy(data_dir, &source, &target, report);
    if source.is_cancelled() {
        return Err(refusal(
            data_dir,
            "is nearly full, so the node cancelled the backup: free space, or stop the node",
        ));
    }
    let unchecked = copied?;
    drop(source);

    let data = target.data();
    let checked =
        check::check(&data, report).map_err(|error| refusal(data_dir, format!("has no usable copy: {error}")))?;
    if let Some(damage) = checked.first_damage.filter(|_| !allows_damage) {
        let advice = "check both disks; --allow-damage keeps such a backup";
        return Err(refusal(data_dir, format!("or its copy is damaged: {damage}; {advice}")));
    }
    // Written after the check, so that the check does not mistake an earlier loss for one in the
    // copy.
    if had_lost_data {
        fs::write(data.join(LOG_LOST), "synced data was missing before the backup\n").map_err(at(&data))?;
    }
    let files = checksums(&data, report)?;
    if let Some((name, _)) = unchecked.iter().find(|(name, sum)| files.get(*name) != Some(sum)) {
        return Err(refusal(&data.join(name), "differs from what was written: check that disk"));
    }
    let summary = BackupSummary {
        cluster_id: checked.cluster_id.to_string(),
        node_id: checked.node_id,
        created_ms,
        metadata_offset: checked.metadata_offset,
        replicas: checked.replicas,
        damaged: checked.damaged,
        bytes: files.values().map(|sum| sum.bytes).sum(),
    };
    target.complete(&Manifest::new(summary.clone(), checked.is_stamped, files).encode()?)?;
    Ok(summary)
}

/// Copies the node's files. Returns the checksums of the files that opening the logs neither checks
/// nor changes.
fn copy(data_dir: &Path, source: &Source, target: &Target, report: OnProgress) -> io::Result<FileSums> {
    let captured = source.capture()?;
    let others = source.other_files()?;
    let total = captured.iter().map(|file| file.bytes).chain(others.iter().map(|(_, bytes)| *bytes)).sum();
    target.expect_space(total)?;
    let data = target.data();
    let mut step = Step::begin("copying", total, report);
    let mut sums = FileSums::new();
    for (name, _) in others {
        let sum = if_present(step.copy(&data_dir.join(&name), &data.join(&name)))?;
        sums.extend(sum.map(|sum| (name, sum)));
    }
    sums.remove(Path::new("log.damaged"));
    // Oldest segments first, which retention deletes next.
    for file in &captured {
        let from = source.root().join(&file.name);
        step.copy_part(&from, &data.join(&file.name), file.bytes, source.can_skip_sectors(file))?;
        source.release(file)?;
    }
    Ok(sums)
}

fn checksums(data: &Path, report: OnProgress) -> io::Result<FileSums> {
    let files = files_below(data, |_| false)?;
    let mut step = Step::begin("computing checksums", files.iter().map(|(_, bytes)| bytes).sum(), report);
    let mut sums = FileSums::new();
    for (name, _) in files {
        let path = data.join(&name);
        if name.file_name().is_some_and(|name| is_disposable(&name.to_string_lossy())) {
            remove(&path)?;
        } else {
            sums.insert(name, step.sum(&path)?);
        }
    }
    Ok(sums)
}
