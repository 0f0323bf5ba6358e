//! Power loss of all nodes while they convert their stores to extents.
//!
//! A released binary creates the cluster, so the binary under test runs below `metadata.version` 7.
//! The fault writes a [filler](super::filler) and finalizes the upgrade, which is possible once in
//! a run. Afterwards every node has to sort, which only a converted store does.
//!
//! Evidence that the fault took effect: after the power loss, a journal has the commit that begins
//! the conversion, but not the one that ends it.
//!
//! The stores are small, so the power fails before they have stored any progress.
//!
//! An extent holds a partition's consecutive batches. To sort is to copy the interleaved batches of
//! the journal into extents.

use super::filler::{self, Filler};
use super::sorting::{SORTED, while_filling};
use super::{Active, Kind, Need, World, damage, journal, power, retry_on_nodes, wiped};
use crate::cluster::Cluster;
use crate::nodes::{admin_url, counter, operate};
use crate::run::WAIT_TIMEOUT;
use anyhow::{Result, ensure};
use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The name of the fault and of its group.
pub const GROUP: &str = "conversion";
const PARTITIONS: i32 = 32;
/// Batches for the index, and for the journal.
const RECORD_BYTES: [usize; 2] = [100, 2000];
const ROUNDS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The index changes that begin a conversion (`changes.rs` and `keys.rs` in `src/storage/rocksdb`):
/// a batch of two operations, of which the first deletes the keys from `u` on.
const BEGINS: &[u8] = b"\x02\x00\x00\x00\x0f\x01u\x01";
/// The change that ends it sets the key `t` to `ff`.
const ENDS: &[u8] = b"\x01\x01t\x01\xff";

pub fn kinds() -> Vec<Kind> {
    vec![Kind {
        name: GROUP,
        group: GROUP,
        about: "an upgrade is finalized, and all nodes lose power while they convert their stores",
        need: Need::OldCluster,
        inject: Box::new(|world: &mut World, tag: &str| {
            let nodes = world.nodes.ids();
            filler::with_topic(world, &nodes, tag, PARTITIONS, &[], inject)
        }),
    }]
}

/// Creates the cluster with the released binary, and stops it.
pub fn create_old_cluster(world: &mut World) -> Result<()> {
    let binary = std::mem::replace(&mut world.nodes.binary, std::fs::canonicalize(&world.old_binary)?);
    world.nodes.start_all(&world.lab, &world.stop)?;
    world.nodes.binary = binary;
    let nodes = world.nodes.ids();
    wiped::stop_together(world, &nodes)
}

fn inject(world: &mut World, mut fillers: Vec<Filler>) -> Result<Box<dyn Active>> {
    for bytes in RECORD_BYTES.repeat(ROUNDS) {
        for filler in &mut fillers {
            // A new leader may refuse the first records. Only acknowledged ones are checked.
            let _ = filler.write(bytes);
        }
        world.stop.check()?;
    }
    let nodes = world.nodes.ids();
    let power_loss = power::PreparedPowerLoss::new(world, nodes.clone())?;
    let mut stores = read_stores(world)?;
    ensure!(stores.iter().all(|store| !store.has_begun), "ROOKERY_OLD must be below metadata.version 7");
    retry_on_nodes(&nodes, &world.stop, |node| {
        operate(&world.nodes.binary, &["cluster", "finalize-upgrade", "--yes", "--http", &admin_url(node)])
    })?;
    let end = Instant::now() + WAIT_TIMEOUT;
    while !is_due(&stores) && Instant::now() < end {
        world.stop.sleep(POLL_INTERVAL)?;
        stores.iter_mut().try_for_each(Store::update)?;
    }
    let off = power_loss.off(world)?;
    let converting = read_stores(world)?.into_iter().filter(Store::is_converting).map(|store| store.node).collect();
    Ok(Box::new(Interrupted { off, fillers, converting }))
}

/// Waits for all stores to begin, unless one has ended already.
fn is_due(stores: &[Store]) -> bool {
    stores.iter().all(|store| store.has_begun)
        || (stores.iter().any(|store| store.has_ended) && stores.iter().any(Store::is_converting))
}

/// What a node's journal shows of its conversion.
#[derive(Default)]
struct Store {
    node: i32,
    directory: PathBuf,
    /// For each segment, the position of the last commit that was read.
    positions: HashMap<PathBuf, u64>,
    has_begun: bool,
    has_ended: bool,
}

fn read_stores(world: &World) -> Result<Vec<Store>> {
    let read = |node| {
        let mut store = Store { node, directory: world.nodes.data_of(node).join("log"), ..Store::default() };
        store.update().map(|()| store)
    };
    world.nodes.ids().into_iter().map(read).collect()
}

impl Store {
    fn is_converting(&self) -> bool {
        self.has_begun && !self.has_ended
    }

    fn update(&mut self) -> Result<()> {
        for path in damage::paths(&self.directory, &["journal"])? {
            // The node may remove or shorten a segment at any time.
            let Ok(segment) = File::open(&path) else { continue };
            let position = self.positions.entry(path).or_default();
            for commit in journal::commits(&segment, *position) {
                let mut changes = vec![0; usize::try_from(commit.changes.end - commit.changes.start)?];
                let Ok(()) = segment.read_exact_at(&mut changes, commit.changes.start) else { break };
                // A RocksDB write batch starts with an 8-byte sequence number.
                self.has_begun |= changes.get(8..).is_some_and(|rest| rest.starts_with(BEGINS));
                self.has_ended |= self.has_begun && changes.windows(ENDS.len()).any(|bytes| bytes == ENDS);
                *position = commit.begin;
            }
        }
        Ok(())
    }
}

struct Interrupted {
    off: power::PowerLoss,
    fillers: Vec<Filler>,
    converting: Vec<i32>,
}

impl Active for Interrupted {
    fn detail(&self) -> String {
        self.off.detail()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let off = self.off.effect(world)?.filter(|_| !self.converting.is_empty());
        Ok(off.map(|off| format!("{off}; nodes {:?} were converting", self.converting)))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        let Self { off, mut fillers, .. } = *self;
        Box::new(off).heal(world)?;
        world.nodes.await_healthy(&world.stop)?;
        let nodes = world.nodes.ids();
        // The old batches may become extents in place or by relocation, which the metric omits.
        // The next step reports a timeout as an anomaly.
        let _ = while_filling(&mut fillers, || {
            retry_on_nodes(&nodes, &world.stop, |_| nodes.iter().copied().try_for_each(check_sorted))
        });
        filler::check_and_delete(world, &fillers, check_sorted)?;
        // Only now can a broker register with two directories.
        if world.second_disks.missing().is_none() {
            wiped::stop_together(world, &nodes)?;
            world.nodes.second_directories = world.second_disks.data();
            nodes.iter().try_for_each(|node| world.nodes.start(&world.lab, *node))?;
        }
        Ok(())
    }
}

fn check_sorted(node: i32) -> Result<()> {
    ensure!(counter(node, SORTED)? > 0, "node {node} has sorted nothing since its conversion was interrupted");
    Ok(())
}
