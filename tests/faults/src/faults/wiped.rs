//! A voter loses its disk, starts with an empty one, and regains its vote without an operator.
//! Evidence that the fault took effect: the node has a new directory id.

use super::{Active, Kind, Need, Target, World};
use crate::cluster::Cluster;
use crate::disks::Disk;
use crate::run::WAIT_TIMEOUT;
use anyhow::{Context, Result};
use rustix::process::Signal;
use std::fs;

struct Wiped {
    node: i32,
    detail: String,
    old_directory: String,
}

/// A wiped disk on a leader or on the active controller.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target| Kind {
        name,
        // Faults of one group never overlap. Two voters that lose all their data would be more than
        // a minority.
        group: super::damage::GROUP,
        about,
        need: Need::Nothing,
        inject: Box::new(move |world: &mut World, _: &str| {
            let node = world.target(target)?;
            let detail = world.role(node);
            let old_directory = directory_id(world, node)?;
            stop(world, node)?;
            world.held.insert(node);
            start_empty(world, node)?;
            Ok(Box::new(Wiped { node, detail, old_directory }) as Box<dyn Active>)
        }),
    };
    vec![
        of("wiped-leader", "a leader loses its disk and starts with an empty one", Target::Leader),
        of("wiped-controller", "the active controller loses its disk", Target::Controller),
    ]
}

/// Kills a node if it is running.
pub fn stop(world: &mut World, node: i32) -> Result<()> {
    if world.nodes.runs(node) {
        world.nodes.mark(node, "kill -9");
        world.nodes.signal(node, Signal::KILL)?;
        world.nodes.wait(node)?;
    }
    Ok(())
}

/// Kills running nodes at once, so that none reacts to the end of another.
pub fn stop_together(world: &mut World, nodes: &[i32]) -> Result<()> {
    nodes.iter().try_for_each(|node| world.nodes.signal(*node, Signal::KILL))?;
    nodes.iter().try_for_each(|node| stop(world, *node))
}

fn directory_id(world: &World, node: i32) -> Result<String> {
    let stored: serde_json::Value =
        serde_json::from_slice(&fs::read(world.nodes.data_of(node).join("directory.json"))?)?;
    Ok(stored.get("directory_id").context("directory.json has no directory id")?.to_string())
}

/// Deletes all log directories of a stopped node.
pub fn wipe(world: &World, node: i32) -> Result<()> {
    let second = world.second_disks.of(node).ok().map(Disk::data);
    for data in [world.nodes.data_of(node)].into_iter().chain(second) {
        fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
    }
    Ok(())
}

/// Starts a stopped node with empty directories.
pub fn start_empty(world: &mut World, node: i32) -> Result<()> {
    wipe(world, node)?;
    world.nodes.mark(node, "its directory was moved away");
    world.nodes.start(&world.lab, node)
}

/// Replaces the unusable directory of a stopped node: starts the node with an empty one and makes
/// it a voter again.
pub fn replace(world: &mut World, node: i32) -> Result<()> {
    start_empty(world, node)?;
    await_vote(world, node)
}

/// Waits until a node with a new metadata log votes again. It is not ready before.
pub fn await_vote(world: &mut World, node: i32) -> Result<()> {
    world.nodes.wait_ready(node, WAIT_TIMEOUT, &world.stop)?;
    world.held.remove(&node);
    Ok(())
}

impl Active for Wiped {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn needs_the_others(&self) -> bool {
        true
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let new = directory_id(world, self.node).ok().filter(|id| *id != self.old_directory);
        Ok(new.map(|id| format!("its directory id is now {id}")))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        await_vote(world, self.node)
    }
}
