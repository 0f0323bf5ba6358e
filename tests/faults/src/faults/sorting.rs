//! Power loss or a full disk while a node sorts small batches into extents: it copies a chunk of
//! the journal, where partitions interleave, into a `*.moved` file, grouped by partition.
//!
//! A [filler](super::filler) writes interleaved batches until a victim sorts. The clients' batches
//! of the same retention class go into the same chunk. Afterwards the sort has to resume, and the
//! filler is read back.
//!
//! Evidence that the fault took effect: the sorter reports a backlog, and a large `*.moved` file
//! grows just before the fault. A disk also has to be full before the node counts that chunk as
//! sorted.

use super::filler::{self, Filler};
use super::operator::retry_on_nodes;
use super::{Active, Kind, Need, Target, World, damage, disk_full, power};
use crate::nodes::{counter, metrics};
use anyhow::{Result, bail, ensure};
use rand::RngExt;
use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub const GROUP: &str = "sorting";
const PARTITIONS: i32 = 32;
const RECORD_BYTES: usize = 16 << 10;
/// At most 20 MiB/s: the sorter yields to producers that saturate the disk.
const PACE: Duration = Duration::from_millis(25);
/// Over three segments. A sort is due after two at the latest.
const REQUESTS_MAX: usize = 400;
/// The least backlog that counts as the filler's.
const BACKLOG_MIN: u64 = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const SORTS_WITHIN: Duration = Duration::from_secs(45);
/// A sort may end before the fault takes effect.
const ATTEMPTS: usize = 4;
/// The lag keeps the log cleaner, which also writes `*.moved` files, away from the filler.
const COMPACTED: &[&str] = &["min.compaction.lag.ms=3600000", "cleanup.policy=compact"];

/// Counts the bytes that the sorter has copied.
pub const SORTED: &str = "rookery_storage_sorted_bytes_total";
const UNSORTED: &str = "rookery_storage_unsorted_bytes";
const GARBAGE: &str = "rookery_storage_garbage_bytes";

/// Waits for a sort on one of the nodes, and interrupts it. `None` if it missed.
type Interrupt = fn(&mut World, &[i32]) -> Result<Option<(Box<dyn Active>, Sort)>>;

/// Power loss of a leader and of all nodes, and a full disk.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, configs: &'static [&str], interrupt: Interrupt, target: Option<Target>| Kind {
        name,
        group: GROUP,
        about,
        need: Need::LargeDisks,
        inject: Box::new(move |world: &mut World, tag: &str| {
            let nodes = match target {
                Some(target) => vec![world.target(target)?],
                None => world.free(),
            };
            filler::with_topic(world, &nodes, tag, PARTITIONS, configs, |world, mut fillers| {
                for _ in 0..ATTEMPTS {
                    if let Some((fault, sort)) = while_filling(&mut fillers, || interrupt(world, &nodes))? {
                        return Ok(Box::new(Interrupted { fault, sort, fillers }) as Box<dyn Active>);
                    }
                }
                bail!("no sort was interrupted in {ATTEMPTS} attempts")
            })
        }),
    };
    let leader = Some(Target::Leader);
    vec![
        of("sort-power-compacted", "power loss of a leader that sorts compacted logs", COMPACTED, cut_power, leader),
        of("sort-power-all", "power loss of all nodes while at least one sorts", &[], cut_power, None),
        of("sort-full-leader", "the disk of a leader fills up while it sorts", &[], fill_disk, leader),
    ]
}

/// Writes small batches while `work` runs, at most enough for three segments.
pub fn while_filling<T>(fillers: &mut [Filler], work: impl FnOnce() -> T) -> T {
    let is_done = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for filler in fillers {
            scope.spawn(move || {
                for _ in (0..REQUESTS_MAX).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let begin = Instant::now();
                    // The fault makes writes fail. Only acknowledged records are checked.
                    let _ = filler.write(RECORD_BYTES);
                    std::thread::sleep(PACE.saturating_sub(begin.elapsed()));
                }
            });
        }
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

fn cut_power(world: &mut World, nodes: &[i32]) -> Result<Option<(Box<dyn Active>, Sort)>> {
    let power_loss = power::PreparedPowerLoss::new(world, nodes.to_vec())?;
    let Some(mut sort) = await_sort(world, nodes)? else { return Ok(None) };
    let off = power_loss.off(world)?;
    sort.evidence += &format!(", {} after the power loss", fs::metadata(&sort.file).map_or(0, |file| file.len()));
    // The restart resets the counter.
    sort.sorted = 0;
    Ok(Some((Box::new(off), sort)))
}

fn fill_disk(world: &mut World, nodes: &[i32]) -> Result<Option<(Box<dyn Active>, Sort)>> {
    let roles = nodes.iter().map(|node| world.role(*node)).collect();
    let Some(sort) = await_sort(world, nodes)? else { return Ok(None) };
    let full = disk_full::fill(world, "disk full during a sort", nodes.to_vec(), roles, |_| 0)?;
    if counter(sort.node, SORTED).is_ok_and(|sorted| sorted == sort.sorted) {
        return Ok(Some((full, sort)));
    }
    full.heal(world).map(|()| None)
}

/// A sort that is under way, with the node's metrics at that time.
struct Sort {
    node: i32,
    file: PathBuf,
    sorted: u64,
    unsorted: u64,
    evidence: String,
}

fn await_sort(world: &mut World, nodes: &[i32]) -> Result<Option<Sort>> {
    let length_min = world.random.random_range(BACKLOG_MIN / 8..BACKLOG_MIN);
    let mut lengths = HashMap::new();
    let end = Instant::now() + SORTS_WITHIN;
    while Instant::now() < end {
        for &node in nodes {
            for file in damage::paths(&world.disks.of(node)?.data().join("log"), &["moved"])? {
                let length = || fs::metadata(&file).map_or(0, |file| file.len());
                let seen = length();
                // Only a file that has grown since the last poll, and is long enough, counts.
                if lengths.insert(file.clone(), seen).is_none_or(|before| seen <= before) || seen < length_min {
                    continue;
                }
                let Ok([sorted, Some(unsorted @ BACKLOG_MIN..)]) = metrics(node, [SORTED, UNSORTED]) else { continue };
                // The sort may have ended during that request.
                let before = length();
                world.stop.sleep(POLL_INTERVAL)?;
                let after = length();
                if after > before {
                    let name = damage::named(&file);
                    let evidence = format!("node {node} had {unsorted} unsorted bytes, and {name} grew to {after}");
                    return Ok(Some(Sort { node, file, sorted: sorted.unwrap_or(0), unsorted, evidence }));
                }
            }
        }
        world.stop.sleep(POLL_INTERVAL)?;
    }
    Ok(None)
}

impl Sort {
    fn check_resumed(&self) -> Result<()> {
        let [sorted, unsorted, garbage] = metrics(self.node, [SORTED, UNSORTED, GARBAGE])?;
        // After a restart, both gauges are 0 until the first pass.
        let has_counted = unsorted.max(garbage) > Some(0);
        // A relocation also puts batches into extents, and only lowers the backlog.
        let has_shrunk = has_counted && unsorted.is_some_and(|unsorted| unsorted < self.unsorted);
        ensure!(has_shrunk || sorted > Some(self.sorted), "the interrupted sort has not resumed");
        Ok(())
    }
}

struct Interrupted {
    fault: Box<dyn Active>,
    sort: Sort,
    fillers: Vec<Filler>,
}

impl Active for Interrupted {
    fn detail(&self) -> String {
        format!("{}: {}", self.fault.detail(), self.sort.evidence)
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        Ok(self.fault.effect(world)?.map(|effect| format!("{effect}; {}", self.sort.evidence)))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        let Self { fault, sort, fillers } = *self;
        fault.heal(world)?;
        filler::check_and_delete(world, &fillers, |node| match node == sort.node {
            true => retry_on_nodes(&[node], &world.stop, |_| sort.check_resumed()),
            false => Ok(()),
        })
    }
}
