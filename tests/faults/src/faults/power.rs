//! Power loss: a node's process ends and all its unsynced writes are lost. Each node has its own
//! file system. When the process is killed, the file system is shut down without flushing its
//! journal (`clients/power.py`), then unmounted and mounted again. Evidence that the fault took
//! effect: the processes ended with signal 9, and data written to each disk just before, without a
//! sync, is gone.
//!
//! The loop device's backing file keeps everything the file system sent to it, so a disk whose
//! cache ignores syncs is not tested.

use super::{Active, Kind, Need, Target, World};
use crate::cluster::Cluster;
use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use std::fs;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};

/// Nodes that have lost power: their disks are mounted again, their processes are gone.
pub struct PowerLoss {
    pub nodes: Vec<i32>,
    detail: String,
    signals: Vec<Option<i32>>,
    lost_unsynced: bool,
}

/// Power loss of a leader, the active controller, two nodes or all nodes.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, choose: fn(&mut World) -> Result<Vec<i32>>| Kind {
        name,
        group: "power",
        about,
        need: Need::Disks,
        inject: Box::new(move |world: &mut World, _: &str| {
            let nodes = choose(world)?;
            Ok(Box::new(off(world, nodes)?) as Box<dyn Active>)
        }),
    };
    vec![
        of("power-leader", "power loss of a leader: what was not synced is gone", |world| {
            Ok(vec![world.target(Target::Leader)?])
        }),
        of("power-controller", "power loss of the active controller", |world| {
            Ok(vec![world.target(Target::Controller)?])
        }),
        of("power-two", "power loss of the active controller and another node at once", |world| {
            let controller = world.target(Target::Controller)?;
            let other = world.free().into_iter().find(|id| *id != controller);
            Ok([Some(controller), other].into_iter().flatten().collect())
        }),
        of("power-all", "power loss of all nodes at once", |world| Ok(world.free())),
    ]
}

/// Cuts the power and mounts the disks again. Other faults avoid the nodes until they start.
pub fn off(world: &mut World, nodes: Vec<i32>) -> Result<PowerLoss> {
    PreparedPowerLoss::new(world, nodes)?.off(world)
}

/// A prepared power loss, which can be triggered without delay. Dropping it cancels it.
pub struct PreparedPowerLoss {
    nodes: Vec<i32>,
    roles: Vec<String>,
    script: Child,
}

impl PreparedPowerLoss {
    /// Prepares the power loss of these nodes, which keep running.
    pub fn new(world: &mut World, nodes: Vec<i32>) -> Result<PreparedPowerLoss> {
        let roles = nodes.iter().map(|id| world.role(*id)).collect();
        let mut command = Command::new("python3");
        command.arg(world.programs.join("power.py"));
        for id in &nodes {
            let pid = world.nodes.pid(*id)?.as_raw_nonzero();
            command.args(world.disks_of(*id)?.iter().map(|disk| format!("{pid}:{}", disk.mount.display())));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(PreparedPowerLoss { nodes, roles, script: command.spawn().context("needs python3")? })
    }

    /// Triggers the power loss, as [`off`] does.
    pub fn off(self, world: &mut World) -> Result<PowerLoss> {
        let PreparedPowerLoss { nodes, roles, mut script } = self;
        for id in &nodes {
            world.nodes.mark(*id, "power loss");
            world.held.insert(*id);
        }
        // If the script has failed, its output says why.
        let _ = script.stdin.take().map(|mut input| input.write_all(b"\n"));
        let done = script.wait_with_output()?;
        if !done.status.success() || String::from_utf8_lossy(&done.stdout).lines().count() < nodes.len() {
            bail!("power.py: {}", String::from_utf8_lossy(&done.stderr).trim());
        }
        let (mut signals, mut lost_unsynced) = (Vec::new(), true);
        for id in &nodes {
            signals.push(world.nodes.wait(*id)?.signal());
            for disk in world.disks_of(*id)? {
                disk.unmount()?;
                disk.mount()?;
                // `power.py` wrote to this file just before the power loss, without a sync.
                let unsynced = disk.mount.join("unsynced");
                lost_unsynced &= !fs::read(&unsynced).is_ok_and(|found| found.contains(&b'x'));
                if unsynced.exists() {
                    fs::remove_file(unsynced)?;
                }
            }
        }
        Ok(PowerLoss { nodes, detail: roles.join(", "), signals, lost_unsynced })
    }
}

impl PowerLoss {
    /// Evidence of the power loss: the nodes were killed, and unsynced data is gone.
    pub fn evidence(&self) -> Option<String> {
        let killed = self.signals.iter().all(|s| *s == Some(Signal::KILL.as_raw()));
        (killed && self.lost_unsynced).then(|| format!("{} off, what was not synced is gone", self.nodes.len()))
    }
}

impl Active for PowerLoss {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let gone = self.nodes.iter().all(|id| !world.nodes.runs(*id) && !crate::nodes::live(*id));
        Ok(self.evidence().filter(|_| gone))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        for id in &self.nodes {
            world.nodes.start(&world.lab, *id)?;
            world.held.remove(id);
        }
        Ok(())
    }
}
