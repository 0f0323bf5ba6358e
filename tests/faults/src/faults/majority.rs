//! One voter loses its disk and another its metadata log, and an operator runs
//! `rookery quorum recover` on the third. Evidence that the fault took effect: the survivor is not
//! ready.
//!
//! The survivor is the active controller, and every partition keeps an in-sync replica. So nothing
//! acknowledged may be lost.

use super::{Active, Kind, Need, Target, World, retry_on_nodes, rollback, wiped};
use crate::cluster::Cluster;
use crate::nodes::{admin_url, change_voters, not_ready_reason, operate};
use crate::run::NODES;
use anyhow::{Context, Result};

struct MajorityLost {
    survivor: i32,
    lost: [i32; 2],
}

pub fn kinds() -> Vec<Kind> {
    vec![Kind {
        name: "majority-lost",
        group: rollback::GROUP,
        about: "two voters lose their metadata, and one its records; repaired by an operator: `rookery quorum recover`",
        need: Need::Nothing,
        inject: Box::new(|world, _| {
            let survivor = world.target(Target::Controller)?;
            // The two other nodes.
            let lost = [survivor % NODES + 1, (survivor + 1) % NODES + 1];
            wiped::stop_together(world, &lost)?;
            Ok(Box::new(MajorityLost { survivor, lost }))
        }),
    }]
}

impl Active for MajorityLost {
    fn detail(&self) -> String {
        format!("only node {} survives", self.survivor)
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let is_not_ready = |node| not_ready_reason(&world.lab, node)?.context("the survivor is ready");
        Ok(retry_on_nodes(&[self.survivor], &world.stop, is_not_ready)
            .ok()
            .map(|_| "the survivor is not ready".to_owned()))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        let Self { survivor, lost: [emptied, joining] } = *self;
        let binary = world.nodes.binary.clone();
        wiped::stop(world, survivor)?;
        let data = world.nodes.data_of(survivor);
        operate(&binary, &["quorum", "recover", "--data-dir", &data.to_string_lossy(), "--yes"])?;
        world.nodes.mark(survivor, "the quorum was recovered");
        let data = world.nodes.data_of(joining);
        std::fs::remove_dir_all(data.join("quorum"))?;
        operate(&binary, &["quorum", "recover", "--join", "--data-dir", &data.to_string_lossy(), "--yes"])?;
        // A voter from before the recovery would refuse to run.
        rollback::remove_snapshots(&world.scratch)?;
        world.nodes.start(&world.lab, survivor)?;
        world.nodes.start(&world.lab, joining)?;
        wiped::start_empty(world, emptied)?;
        for node in [joining, emptied] {
            retry_on_nodes(&[survivor], &world.stop, |via| change_voters(&binary, "add", node, via))?;
        }
        // `--finish` ends the recovery's automatic leader elections, so wait for them first.
        world.nodes.await_healthy(&world.stop)?;
        retry_on_nodes(&[survivor], &world.stop, |via| {
            operate(&binary, &["quorum", "recover", "--finish", "--yes", "--http", &admin_url(via)])
        })
    }
}
