//! Packets are delayed and possibly reordered. The node's link is detached from the bridge, and a
//! pump (`clients/pump.py`) forwards each frame after a delay, which also works on kernels without
//! netem. Evidence that the fault took effect: the pump has forwarded frames, none faster than the
//! minimum delay.

use super::{Active, Kind, Need, Target, World};
use crate::lab::{Lab, Port};
use anyhow::{Context, Result, bail};
use rand::RngExt;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

/// How packets are delayed.
#[derive(Debug, Clone, Copy)]
pub struct Delay {
    /// The minimum delay in milliseconds.
    pub least: u64,
    /// The maximum delay in milliseconds.
    pub most: u64,
    /// Which packets keep their order.
    pub order: Order,
    /// Delays only the node's outgoing packets, so that one between two nodes is delayed once.
    pub one_way: bool,
}

/// The order in which delayed packets arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// In send order.
    Kept,
    /// In send order within each flow (addresses, protocol, ports), as on networks that keep a
    /// connection on one path.
    OfFlows,
    /// In any order.
    Any,
}

/// A process that forwards the frames of a node's link after a delay.
pub struct Pump {
    node: i32,
    process: Child,
    least: u64,
    file: PathBuf,
}

struct DelayedLink {
    pump: Pump,
    detail: String,
}

/// A fixed delay, jitter, and reordering.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target, most: std::ops::Range<u64>, is_fixed: bool, reorder: bool| Kind {
        name,
        group: "delay",
        about,
        need: Need::Pump,
        inject: Box::new(move |world: &mut World, _: &str| {
            let node = world.target(target)?;
            let role = world.role(node);
            let most = world.random.random_range(most.clone());
            // The delay is at least a few milliseconds, so that its effect can be confirmed.
            let least = if is_fixed { most } else { 4 };
            world.nodes.mark(node, name);
            let order = if reorder { Order::Any } else { Order::Kept };
            let delay = Delay { least, most, order, one_way: false };
            let pump = Pump::begin(&world.lab, &world.programs, &world.scratch, node, delay)?;
            Ok(Box::new(DelayedLink { pump, detail: format!("{least} to {most} ms at {role}") }) as Box<dyn Active>)
        }),
    };
    vec![
        of("delay-leader", "packets from and to a leader come 20 to 200 ms late", Target::Leader, 20..200, true, false),
        of(
            "delay-controller",
            "packets from and to the active controller come 20 to 200 ms late",
            Target::Controller,
            20..200,
            true,
            false,
        ),
        of(
            "jitter-controller",
            "packets of the active controller come up to 100 ms late, in order",
            Target::Controller,
            50..101,
            false,
            false,
        ),
        of(
            "reorder-leader",
            "packets of a leader come up to 50 ms late, in any order",
            Target::Leader,
            10..51,
            false,
            true,
        ),
    ]
}

impl Pump {
    /// Detaches the node's link from the bridge, and starts a pump between the two.
    pub fn begin(lab: &Lab, programs: &Path, scratch: &Path, node: i32, delay: Delay) -> Result<Pump> {
        let (cable, inner, outer) = names(node);
        at_bridge(lab, &["link", "add", &inner, "type", "veth", "peer", "name", &outer])?;
        at_bridge(lab, &["link", "set", &inner, "up"])?;
        let file = scratch.join(format!("pump-{cable}"));
        // Discard the statistics of an earlier pump.
        if file.exists() {
            fs::remove_file(&file)?;
        }
        let mut command = lab.command_at_bridge("python3");
        command.arg(programs.join("pump.py")).args([&cable, &inner]);
        command.args([delay.least.to_string(), delay.most.to_string()]).arg(&file);
        command.args(match delay.order {
            Order::Kept => None,
            Order::OfFlows => Some("flows"),
            Order::Any => Some("reorder"),
        });
        if delay.one_way {
            command.arg("one-way");
        }
        let spawned = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let mut process = spawned.context("cannot start the pump")?;
        let mut output = String::new();
        BufReader::new(process.stdout.take().context("the pump has an output")?).read_line(&mut output)?;
        if output.trim() != "ready" {
            bail!("the pump did not start");
        }
        at_bridge(lab, &["link", "set", &cable, "nomaster"])?;
        at_bridge(lab, &["link", "set", &outer, "master", "br0", "up"])?;
        Ok(Pump { node, process, least: delay.least, file })
    }

    /// Evidence that frames were delayed, or `None`.
    pub fn effect(&mut self) -> Result<Option<String>> {
        if self.process.try_wait()?.is_some() {
            return Ok(None);
        }
        // A node that another fault has cut off or killed may have had no frames yet.
        let Ok(output) = fs::read_to_string(&self.file) else { return Ok(None) };
        let [carried, quickest, slowest] = output.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("the pump's file says {output:?}")
        };
        let at_least: f64 = quickest.parse().context("the pump's file")?;
        Ok((at_least >= self.least as f64)
            .then(|| format!("{carried} frames carried, the quickest took {quickest} ms, the slowest {slowest} ms")))
    }

    /// Reattaches the node's link to the bridge, and stops the pump.
    pub fn end(mut self, lab: &Lab) -> Result<()> {
        let (cable, inner, _) = names(self.node);
        at_bridge(lab, &["link", "set", &cable, "master", "br0"])?;
        self.process.kill()?;
        self.process.wait()?;
        at_bridge(lab, &["link", "delete", &inner])
    }
}

/// The node's interface, and both ends of the veth pair between the pump and the bridge.
fn names(node: i32) -> (String, String, String) {
    let (inner, outer) = Port::Node(node).pump_interfaces();
    (Port::Node(node).interface(), inner, outer)
}

fn at_bridge(lab: &Lab, arguments: &[&str]) -> Result<()> {
    let done = lab.command_at_bridge("ip").args(arguments).output()?;
    if !done.status.success() {
        bail!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(())
}

impl Active for DelayedLink {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        self.pump.effect()
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        self.pump.end(&world.lab)
    }
}
