//! A snapshot of a node starts on another host while the original runs. It must never become ready.
//! Evidence that the fault took effect: it exits and names `--new-cluster`. A clone that advertises
//! the original's address may instead keep running without being ready.

use super::{Active, Kind, Need, Target, World, rollback};
use crate::history::{Clock, Journal, Op, Time};
use crate::lab::Port;
use crate::nodes::{peer, readiness};
use crate::processes::Processes;
use crate::run::{NODES, WAIT_TIMEOUT};
use anyhow::Result;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The clone runs in a client namespace, where no node listens.
pub const CLONE_HOST: Port = Port::Clients(2);

struct Cloned {
    node: i32,
    detail: String,
    /// Whether the clone advertises its own address instead of the original's.
    has_moved: bool,
    process: Processes,
    journal: Journal,
    since: Time,
}

/// A clone that advertises its own address, and one that advertises the original's.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target, has_moved: bool| Kind {
        name,
        group: rollback::GROUP,
        about,
        need: Need::Nothing,
        inject: Box::new(move |world: &mut World, tag: &str| {
            let node = world.target(target)?;
            let detail = world.role(node);
            let data = rollback::snapshot(world, node)?;
            let mut command = world.nodes.command(&world.lab, node, CLONE_HOST, &data)?;
            let advertised = if has_moved { CLONE_HOST } else { Port::Node(node) };
            command.args(["--set", &format!("advertised.peer.listener={}", peer(advertised))]);
            command.args(["--voters", &world.nodes.voter_list(node, advertised)]);
            let name = format!("clone-{tag}");
            let mut process = Processes::new(&world.scratch, &name, NODES);
            process.spawn(node, command)?;
            let journal = Journal::create(&world.scratch, &name)?;
            Ok(Box::new(Cloned { node, detail, has_moved, process, journal, since: Clock::now() }) as Box<dyn Active>)
        }),
    };
    vec![
        of("clone-moved", "a copy of a leader starts with another address", Target::Leader, true),
        of("clone-unchanged", "a copy of the active controller advertises its address", Target::Controller, false),
    ]
}

impl Active for Cloned {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let end = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < end {
            if self.process.ended(self.node)?.is_some() {
                let names_remedy = self.process.log_since(self.node, 0)?.contains("--new-cluster");
                return Ok(names_remedy.then(|| "the clone exited and named --new-cluster".to_owned()));
            }
            match readiness(CLONE_HOST) {
                Ok((200, _)) => {
                    let what = "the clone stays apart".to_owned();
                    let detail = "the clone is ready".to_owned();
                    self.journal.write(Op::Awaited {
                        what,
                        since: self.since,
                        reached: false,
                        detail: detail.clone(),
                    })?;
                    return Ok(Some(detail));
                }
                Ok(_) if !self.has_moved => return Ok(Some("the clone runs and is not ready".to_owned())),
                _ => world.stop.sleep(Duration::from_millis(100))?,
            }
        }
        Ok(None)
    }

    fn heal(mut self: Box<Self>, _: &mut World) -> Result<()> {
        if self.process.runs(self.node) {
            self.process.signal(self.node, Signal::KILL)?;
            self.process.wait(self.node)?;
        }
        Ok(())
    }
}
