//! Another file fills a node's disk and is then removed. Evidence that the fault took effect: the
//! node reports that its disk is nearly full or full. The node is not restarted.

use super::{Active, Kind, Need, Target, World};
use crate::disks::Disk;
use anyhow::{Result, bail};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// How often, and at what interval, a disk is filled again if its node has freed space.
const REFILLS: usize = 10;
const REFILL_INTERVAL: Duration = Duration::from_secs(1);

/// Free bytes between a node's watermarks: 512 and 1,024 MiB, but at most an eighth and a quarter
/// of its disk.
fn between_watermarks(disk: &Disk) -> u64 {
    (disk.bytes / 6).min(768 * MIB)
}

struct FullDisks {
    nodes: Vec<i32>,
    files: Vec<PathBuf>,
    /// The free bytes to leave on a disk.
    left: fn(&Disk) -> u64,
    detail: String,
}

/// A nearly full disk on one node, and full disks on one node or on all.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, left: fn(&Disk) -> u64, choose: fn(&mut World) -> Result<Vec<i32>>| Kind {
        name,
        group: "disk-full",
        about,
        need: Need::Disks,
        inject: Box::new(move |world: &mut World, _: &str| {
            let nodes = choose(world)?;
            let roles = nodes.iter().map(|id| world.role(*id)).collect();
            fill(world, name, nodes, roles, left)
        }),
    };
    vec![
        of("disk-low-leader", "the disk of a leader fills up below the soft watermark", between_watermarks, |world| {
            Ok(vec![world.target(Target::Leader)?])
        }),
        of(
            "disk-full-leader",
            "the disk of a leader fills up to its end",
            |_| 0,
            |world| Ok(vec![world.target(Target::Leader)?]),
        ),
        of(
            "disk-full-controller",
            "the disk of the active controller fills up to its end",
            |_| 0,
            |world| Ok(vec![world.target(Target::Controller)?]),
        ),
        of("disk-full-all", "the disks of all nodes fill up to their end", |_| 0, |world| Ok(world.free())),
    ]
}

/// Fills the disks without delay, until `left` bytes are free. `roles` describes the nodes.
pub fn fill(
    world: &mut World,
    name: &str,
    nodes: Vec<i32>,
    roles: Vec<String>,
    left: fn(&Disk) -> u64,
) -> Result<Box<dyn Active>> {
    let mut files = Vec::new();
    for id in &nodes {
        world.nodes.mark(*id, name);
        let disk = world.disks.of(*id)?;
        let file = disk.mount.join("ballast");
        fill_until(disk, &file, left(disk))?;
        files.push(file);
    }
    Ok(Box::new(FullDisks { nodes, files, left, detail: roles.join(", ") }))
}

/// Extends `file` until only `left` bytes of the disk are free.
fn fill_until(disk: &Disk, file: &Path, left: u64) -> Result<()> {
    let mut length = fs::metadata(file).map_or(0, |file| file.len());
    // The file system needs some blocks for the file itself, so the rest is written in smaller
    // pieces.
    let mut piece = disk.available()?.saturating_sub(left);
    while piece >= 4096 {
        let (from, more) = (length.to_string(), piece.to_string());
        let done = Command::new("fallocate").args(["-o", &from, "-l", &more]).arg(file).output()?;
        match done.status.success() {
            true => length += piece,
            false => piece /= 2,
        }
        piece = piece.min(disk.available()?.saturating_sub(left));
    }
    Ok(())
}

impl Active for FullDisks {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let reported_reason = |id: &i32| {
            let not_ready_reason = crate::nodes::not_ready_reason(&world.lab, *id)?.unwrap_or_default();
            Ok(["nearly full", "is full", "no space left"].into_iter().find(|what| not_ready_reason.contains(what)))
        };
        for _ in 0..=REFILLS {
            if let Some(reasons) = self.nodes.iter().map(reported_reason).collect::<Result<Option<Vec<&str>>>>()? {
                return Ok(Some(format!("not ready: {}", reasons.join(", "))));
            }
            // The node may have freed the space of deleted records, so fill the disk again.
            for (id, file) in self.nodes.iter().zip(&self.files) {
                let disk = world.disks.of(*id)?;
                fill_until(disk, file, (self.left)(disk))?;
            }
            world.stop.sleep(REFILL_INTERVAL)?;
        }
        Ok(None)
    }

    fn heal(self: Box<Self>, _: &mut World) -> Result<()> {
        for file in &self.files {
            if let Err(error) = fs::remove_file(file) {
                bail!("{}: {error}", file.display());
            }
        }
        Ok(())
    }
}
