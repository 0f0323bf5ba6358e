//! A rolling restart: SIGTERM to each node in turn, waiting for the cluster to be healthy in
//! between. Evidence that the fault took effect: each process exited with code 0.

use super::{Active, Kind, Need, World};
use crate::cluster::Cluster;
use anyhow::Result;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The timeout of each wait, as in an operator's script.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

struct Restarted {
    /// How each node exited, for the report.
    left: Vec<String>,
    /// Whether all exited with code 0.
    clean: bool,
}

pub fn kinds() -> Vec<Kind> {
    vec![Kind {
        name: "rolling-restart",
        group: "rolling",
        about: "SIGTERM to each node in turn, restarted, the next one once the cluster is healthy",
        need: Need::Nothing,
        inject: Box::new(|world, _| {
            let (mut left, mut clean) = (Vec::new(), true);
            for id in world.nodes.ids() {
                if world.held.contains(&id) {
                    continue;
                }
                world.nodes.mark(id, "SIGTERM");
                let began = Instant::now();
                world.nodes.signal(id, Signal::TERM)?;
                world.held.insert(id);
                let status = world.nodes.wait(id)?;
                left.push(format!("node {id} left after {} ms ({status})", began.elapsed().as_millis()));
                clean &= status.success();
                world.nodes.start(&world.lab, id)?;
                world.held.remove(&id);
                wait_until_healthy(world)?;
            }
            Ok(Box::new(Restarted { left, clean }))
        }),
    }]
}

/// Waits for a healthy cluster. A timeout is no error, because an operator would also continue.
fn wait_until_healthy(world: &mut World) -> Result<()> {
    let end = Instant::now() + WAIT_TIMEOUT;
    while Instant::now() < end && !world.nodes.problems().is_empty() {
        world.stop.sleep(Duration::from_millis(50))?;
    }
    Ok(())
}

impl Active for Restarted {
    fn detail(&self) -> String {
        "each node in turn".to_owned()
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        Ok((self.clean && !self.left.is_empty()).then(|| self.left.join(", ")))
    }

    fn heal(self: Box<Self>, _: &mut World) -> Result<()> {
        Ok(())
    }
}
