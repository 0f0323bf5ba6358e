//! The balancer: rebuilds the replicas of failed brokers and evens out load. It does so with
//! *moves*, which are partition reassignments. A *copy* is one new replica of a move.
//!
//! It runs on the active controller's node, on the data runtime, and changes the cluster only
//! through [`rookery_raft::controller::balancer_control`]. `docs/internals/balancer.md` has the
//! design.
//!
//! | file | job |
//! |---|---|
//! | `handle`, `status` | [`Balancer`]: status, dry runs, plans and maintenance, on any node |
//! | `report` | a broker's response to the controller's load poll |
//! | `task` | the loop on the active controller; all of the balancer's I/O |
//! | `engine` | the loop's decisions, from the image, the reports and the time |
//! | [`planner`] | which partitions should move where |
//! | `load`, `history` | averaged load; which brokers are dead, and which partitions moved recently |
//! | `admission` | which planned moves may start now |
//! | `copies` | running moves: progress, rate and cancellation |
//! | `config` | the `balancer.*` configs |
//! | `benchmark` | the entry point of the scale benchmark |
//!
//! # Invariants
//!
//! - Running moves, applied plans and overrides are in the metadata log. All other state is rebuilt
//!   after a controller change, which restarts the timers and repeats no move. The hourly budget,
//!   back-off and cooldowns other than overrides are forgotten.
//! - No move starts from a plan that is older than the last change of a broker's state.
//! - A broker receives at most `balancer.copies.per.broker` copies at once, and they are throttled.
//! - A broker is replaced only after this controller has seen it down for `balancer.heal.delay.ms`.
//! - Nothing is sent before `metadata.version` 5. In mode `off` without moves, no timer runs.

mod admission;
pub mod benchmark;
mod config;
mod copies;
mod engine;
mod handle;
mod history;
mod load;
#[cfg(test)]
mod mutations;
pub mod planner;
mod report;
mod status;
mod task;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use config::Mode;
pub use handle::{Balancer, BalancerError};
pub(crate) use status::Status;
pub use status::{RunningMove, State};
