//! An unreadable sector in a leader's journal. A library preloaded into every node fails the reads
//! (`clients/sectors.c`). Evidence that the fault took effect: the node counts the sector, and
//! repairs a batch. The sector stays unreadable until then, and the node is not restarted.
//!
//! The journal is the sequence of segment files to which all partitions of a node append.

use super::irreversible::{Ledger, NO_DAMAGE};
use super::{Active, Kind, Need, Target, World, damage, shim};
use crate::{http, nodes};
use anyhow::Result;
use std::fs::OpenOptions;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SECTOR: u64 = 4096;
/// Such a record contains the whole sector after the one in which it begins.
const RECORD_BYTES: usize = 2 * SECTOR as usize;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const UNREADABLE: &str = "rookery_storage_unreadable_sectors_total";
const REPAIRED: &str = "rookery_storage_damage_mended_total";
const DAMAGED: &str = "rookery_storage_damaged_batches";

struct BadSector {
    node: i32,
    control: PathBuf,
    ledger: Ledger,
    /// The node's counts of unreadable sectors and of repaired batches before the fault.
    unreadable_before: u64,
    repaired_before: u64,
    detail: String,
}

pub fn kinds() -> Vec<Kind> {
    vec![Kind {
        name: "bad-sector",
        group: damage::GROUP,
        about: "a sector in a leader's journal is unreadable until its batches are repaired; no restart",
        need: Need::Sectors,
        inject: Box::new(inject),
    }]
}

fn inject(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let node = world.target(Target::Leader)?;
    let control = world.sectors.file(node)?;
    let (unreadable_before, repaired_before) = counts(node)?;
    // The workloads' batches are either small enough for the index, or may be deleted at any time.
    let mut replicas = world.free();
    replicas.sort_by_key(|replica| *replica != node);
    let mut ledger = Ledger::create(world, tag, &replicas, &["retention.ms=-1"])?;
    ledger.write(world, 3, RECORD_BYTES)?;
    let (segment, position) = Ledger::locate(&world.nodes.data_of(node), "journal", ledger.acknowledged[1].1)?;
    let sector = position / SECTOR + 1;
    // The fields of `struct sectors` from byte 16 on: first sector, end, stride, and the path.
    let range = [sector, sector + 1, 1].map(u64::to_ne_bytes).concat();
    let settings = [&range, segment.as_os_str().as_bytes(), &[0]].concat();
    OpenOptions::new().write(true).open(&control)?.write_all_at(&settings, 16)?;
    world.nodes.mark(node, "bad-sector");
    shim::command(&control, 1)?;
    // Consumers may never read the batch from disk.
    http::post(nodes::admin(node), "/admin/v1/scrub", "{}", WAIT_TIMEOUT)?;
    let detail = format!("{}: sector {sector} of {}", world.role(node), damage::named(&segment));
    Ok(Box::new(BadSector { node, control, ledger, unreadable_before, repaired_before, detail }))
}

fn counts(node: i32) -> Result<(u64, u64)> {
    Ok((nodes::counter(node, UNREADABLE)?, nodes::counter(node, REPAIRED)?))
}

impl Active for BadSector {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn needs_the_others(&self) -> bool {
        true
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let end = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < end {
            // A second, concurrent fault may have stopped the node.
            if let Ok((unreadable, repaired)) = counts(self.node)
                && unreadable > self.unreadable_before
                && repaired > self.repaired_before
                && nodes::counter(self.node, DAMAGED).is_ok_and(|damaged| damaged == 0)
            {
                return Ok(Some(format!("{} batches repaired", repaired - self.repaired_before)));
            }
            // A scrub that was already running may have passed the sector before it failed.
            let _ = http::post(nodes::admin(self.node), "/admin/v1/scrub", "{}", POLL_INTERVAL * 5);
            world.stop.sleep(POLL_INTERVAL)?;
        }
        Ok(None)
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        shim::command(&self.control, 0)?;
        self.ledger.account(world, NO_DAMAGE)?;
        self.ledger.delete(world)
    }
}
