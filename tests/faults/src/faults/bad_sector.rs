//! An unreadable sector in a leader's journal. A library preloaded into every node fails the reads
//! (`clients/sectors.c`). Seen by: the node counts the sector, and repairs a batch. The sector
//! stays unreadable until then, and the node is not restarted.

use super::{Active, Kind, Need, Target, World, damage, insist, journal, shim};
use crate::run::TOPIC;
use crate::{bucket, http, nodes};
use anyhow::{Result, bail};
use std::fs::{File, OpenOptions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SECTOR: u64 = 4096;
/// The wait for a batch in the journal, and for its repair.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const UNREADABLE: &str = "rookery_storage_unreadable_sectors_total";
const REPAIRED: &str = "rookery_storage_damage_mended_total";
const DAMAGED: &str = "rookery_storage_damaged_batches";

struct BadSector {
    node: i32,
    control: PathBuf,
    /// The node's counts of unreadable sectors and of repaired batches before the fault.
    before: (u64, u64),
    detail: String,
}

/// The one fault of this module.
pub fn kinds() -> Vec<Kind> {
    vec![Kind {
        name: "bad-sector",
        group: damage::GROUP,
        about: "a sector in a leader's journal is unreadable until its batches are repaired; no restart",
        need: Need::Sectors,
        inject: Box::new(inject),
    }]
}

fn inject(world: &mut World, _: &str) -> Result<Box<dyn Active>> {
    let node = world.target(Target::Leader)?;
    let control = world.sectors.file(node)?;
    let before = counts(node)?;
    // Local retention would delete the damaged batches before the scrub finds them.
    set_local_retention(world, "local.retention.ms=600000")?;
    let data = world.nodes.data_of(node);
    let end = Instant::now() + PATIENCE;
    let (segment, sector) = loop {
        match sector_with_batches(&data)? {
            Some(found) => break found,
            None if Instant::now() > end => bail!("node {node} has no batch in its journal"),
            None => world.stop.sleep(POLL_INTERVAL)?,
        }
    };
    let range = [sector, sector + 1, 1].map(u64::to_ne_bytes).concat();
    let settings = [&range, segment.as_os_str().as_bytes(), &[0]].concat();
    OpenOptions::new().write(true).open(&control)?.write_all_at(&settings, 16)?;
    world.nodes.mark(node, "bad-sector");
    shim::command(&control, 1)?;
    // Consumers may never read the batch from disk.
    http::post(nodes::admin(node), "/admin/v1/scrub", "{}", PATIENCE)?;
    let detail = format!("{}: sector {sector} of {}", world.role(node), damage::named(&segment));
    Ok(Box::new(BadSector { node, control, before, detail }))
}

fn set_local_retention(world: &World, config: &str) -> Result<()> {
    if !world.bucket.is_used() {
        return Ok(());
    }
    insist(&world.nodes.ids(), &world.stop, |_| world.nodes.configure(TOPIC, config))
}

/// The newest segment, and a sector in the middle of its largest commit's batches.
fn sector_with_batches(data: &Path) -> Result<Option<(PathBuf, u64)>> {
    let Some(segment) = damage::paths(&data.join("log"), &["journal"])?.pop() else { return Ok(None) };
    let commits = journal::commits(&File::open(&segment)?, 0);
    let batches = commits.iter().map(journal::Commit::batches).filter(|batches| !batches.is_empty());
    let largest = batches.max_by_key(|batches| batches.end - batches.start);
    Ok(largest.map(|batches| (segment, batches.start.midpoint(batches.end) / SECTOR)))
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
        let end = Instant::now() + PATIENCE;
        while Instant::now() < end {
            // In a mixture, the node may be down.
            if let Ok((unreadable, repaired)) = counts(self.node)
                && unreadable > self.before.0
                && repaired > self.before.1
                && nodes::counter(self.node, DAMAGED).is_ok_and(|damaged| damaged == 0)
            {
                return Ok(Some(format!("{} batches repaired", repaired - self.before.1)));
            }
            // A scrub that was already running may have passed the sector before it failed.
            let _ = http::post(nodes::admin(self.node), "/admin/v1/scrub", "{}", POLL_INTERVAL * 5);
            world.stop.sleep(POLL_INTERVAL)?;
        }
        Ok(None)
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        shim::command(&self.control, 0)?;
        set_local_retention(world, bucket::LOCAL_RETENTION)
    }
}
