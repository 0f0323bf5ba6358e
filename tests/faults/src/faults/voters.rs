//! An [operator](super::operator) removes a node from the voters of the metadata quorum and adds it
//! back (`rookery quorum remove`, `add`). Evidence that the fault took effect: the active
//! controller's voter list shows the change.

use super::operator::{ChangeDirection, alternate};
use super::{Kind, Need, Target, World};
use crate::nodes::{change_voters, voters};
use anyhow::bail;

pub const GROUP: &str = "voters";

/// Voter changes of a leader or of the active controller.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target| Kind {
        name,
        group: GROUP,
        about,
        need: Need::Nothing,
        inject: Box::new(move |world: &mut World, _: &str| {
            let (node, binary) = (world.target(target)?, world.nodes.binary.clone());
            world.nodes.mark(node, "its vote goes and comes");
            alternate(world, node, move |direction, via| {
                // Removing a non-voter fails, and an earlier attempt may have succeeded.
                if direction == ChangeDirection::Back || voters(via)?.contains(&node) {
                    change_voters(
                        &binary,
                        if direction == ChangeDirection::Back { "add" } else { "remove" },
                        node,
                        via,
                    )?;
                }
                let voters = voters(via)?;
                if voters.contains(&node) != (direction == ChangeDirection::Back) {
                    bail!("the voters are still {voters:?}");
                }
                Ok(format!("the voters were {voters:?}"))
            })
        }),
    };
    vec![
        of("voters-leader", "a leader's vote is taken and given back, over and over", Target::Leader),
        of(
            "voters-controller",
            "the active controller's vote is taken and given back, over and over",
            Target::Controller,
        ),
    ]
}
