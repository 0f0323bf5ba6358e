//! A node returns with an earlier state of its data directory. Evidence that the fault took effect:
//! records were committed after the snapshot.
//!
//! Each injection takes a snapshot, and restores either that one or the node's first of the run.
//!
//! Rollbacks belong to the *recovery* faults ([`GROUP`]), which need all other nodes healthy. They
//! are never combined with another fault, which could make a rollback undetectable.

use super::{Active, Kind, Need, Target, World, wiped};
use crate::cluster::Cluster;
use crate::reader;
use crate::run::TOPIC;
use anyhow::{Result, ensure};
use rand::RngExt;
use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The faults that need all other nodes healthy. A second fault can hide a rollback.
pub const GROUP: &str = "recovery";

struct RolledBack {
    down: Vec<i32>,
    detail: String,
    /// The records that partition 0 gained after the newest snapshot.
    newer_records: usize,
}

/// A rollback while the other nodes run, and one while all nodes are down.
pub fn kinds() -> Vec<Kind> {
    let kind = |name, about, target, with_outage| Kind {
        name,
        group: GROUP,
        about,
        need: Need::Nothing,
        inject: Box::new(move |world: &mut World, _: &str| roll_back(world, target, with_outage)),
    };
    vec![
        kind("rollback-leader", "a leader returns from a snapshot of its directory", Target::Leader, false),
        kind("rollback-controller", "the active controller returns from a snapshot", Target::Controller, false),
        kind("rollback-outage", "kill -9 of all nodes; a leader returns first, from a snapshot", Target::Leader, true),
    ]
}

pub fn remove_snapshots(scratch: &Path) -> Result<()> {
    if snapshots(scratch).exists() {
        fs::remove_dir_all(snapshots(scratch))?;
    }
    Ok(())
}

fn snapshots(scratch: &Path) -> PathBuf {
    scratch.join("snapshots")
}

/// Copies the directory of a running node atomically, as a volume snapshot would.
pub fn snapshot(world: &mut World, node: i32) -> Result<PathBuf> {
    fs::create_dir_all(snapshots(&world.scratch))?;
    let path = snapshots(&world.scratch).join("newest");
    world.nodes.mark(node, "paused for a snapshot");
    world.nodes.signal(node, Signal::STOP)?;
    let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(world.nodes.pid(node)?), stopped)?;
    let copied = replace(&world.nodes.data_of(node), &path);
    world.nodes.signal(node, Signal::CONT)?;
    copied.map(|()| path)
}

fn replace(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    let copied = Command::new("cp").arg("-a").args([from, to]).output()?;
    ensure!(copied.status.success(), "cp: {}", String::from_utf8_lossy(&copied.stderr).trim());
    Ok(())
}

fn count_records(world: &World) -> Result<usize> {
    super::retry_on_nodes(&world.nodes.ids(), &world.stop, |node| {
        Ok(reader::read_partition(&[node], TOPIC, 0)?.rows.len())
    })
}

fn roll_back(world: &mut World, target: Target, with_outage: bool) -> Result<Box<dyn Active>> {
    let node = world.target(target)?;
    let role = world.role(node);
    let newest = snapshot(world, node)?;
    let records = count_records(world)?;
    // Sometimes shorter and sometimes longer than the interval of the stored high watermarks.
    world.stop.sleep(Duration::from_millis(world.random.random_range(3000..8000)))?;
    world.nodes.await_healthy(&world.stop)?;
    let newer_records = count_records(world)?.saturating_sub(records);

    // An outage also stops every node that no other fault is using.
    let others = world.free().into_iter().filter(|id| with_outage && *id != node);
    let down: Vec<i32> = [node].into_iter().chain(others).collect();
    wiped::stop_together(world, &down)?;
    let first = snapshots(&world.scratch).join(format!("first-{node}"));
    let is_first = world.random.random_bool(0.5) && first.exists();
    replace(if is_first { &first } else { &newest }, &world.nodes.data_of(node))?;
    // Otherwise a later power loss would tear the restored files.
    let synced = Command::new("find").arg(world.nodes.data_of(node)).args(["-exec", "sync", "{}", "+"]).status()?;
    ensure!(synced.success(), "cannot sync the restored directory");
    if !first.exists() {
        fs::rename(newest, first)?;
    }
    let detail = format!("{role} returns to its {} snapshot", if is_first { "first" } else { "newest" });
    world.nodes.mark(node, &detail);
    Ok(Box::new(RolledBack { down, detail, newer_records }))
}

impl Active for RolledBack {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        Ok((self.newer_records > 0).then(|| format!("partition 0 gained {} records after it", self.newer_records)))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        for node in self.down {
            world.nodes.start(&world.lab, node)?;
            // The rolled-back node starts first. The others follow soon, while the controller still
            // waits for their replicas before it elects a leader.
            world.stop.sleep(Duration::from_millis(500))?;
        }
        Ok(())
    }
}
