//! Plans reassignments from the metadata image and the reported load.
//!
//! `plan` is a pure function: it reads no clock and changes nothing. The balancer and dry runs
//! both use it. Its time is O(n log n) in the number of replicas.
//!
//! | file | job |
//! |---|---|
//! | `input`, `output` | the argument and the result |
//! | `model` | the cluster as it will be after the steps planned so far |
//! | `ranking` | finds a receiving broker without scanning all of them |
//! | `repair` | goals 1 to 3: replication factor, racks, disk limit |
//! | `shares`, `balance` | goals 4 to 6: leader traffic, bytes, counts |
//! | `triggers` | which imbalances have lasted long enough |
//! | `forecast` | bytes and duration |
//!
//! # Invariants
//!
//! - **Safe.** A move keeps the replication factor, has a leader to copy from, and ends with at
//!   least `min.insync.replicas` in sync. Nothing moves while over a third of the brokers are down.
//! - **Ordered.** No step for a later goal adds a replica to a shared rack, fills a disk to its
//!   limit, or takes a broker further outside its tolerance in an earlier metric. Space that a move
//!   frees is not counted, so racks and disks are safe with any subset of the moves.
//! - **Convergent.** Each balancing step lowers its metric's cost: the sum of squared distances
//!   outside the tolerance. With "ordered", the costs fall lexicographically, so there is no cycle.
//! - **Stable.** A step must gain a margin, so noise below that margin cannot reverse it. An idle
//!   cluster is not balanced, except to fill a nearly empty broker.
//! - **The operator wins.** Running reassignments count as finished. Only a dead broker that keeps
//!   one from restoring a lost replica is replaced in its target. Cordoned brokers receive nothing.
//!   Recently reassigned (*held*) partitions move only off dead brokers and full disks.

mod balance;
mod forecast;
mod input;
mod model;
mod output;
mod ranking;
mod repair;
mod shares;
#[cfg(test)]
pub(crate) mod tests;
mod triggers;

pub use input::*;
pub use output::*;
pub(crate) use triggers::Triggers;

use model::Model;

/// Plans the moves that reach the goals up to `input.last_goal`.
pub(crate) fn plan(input: Input<'_>) -> Plan {
    let mut model = Model::new(input);
    let mut plan = Plan::default();
    if let Some(outage) = repair::outage(&model) {
        plan.obstacles.push(outage);
    } else {
        plan.obstacles = repair::run(&mut model);
        if input.last_goal > Goal::Disk {
            plan.imbalances = balance::run(&mut model, &mut plan.obstacles);
        }
    }
    plan.moves = model.moves();
    plan.forecast = forecast::of(&plan.moves, input);
    plan.brokers = model.broker_changes();
    plan
}
