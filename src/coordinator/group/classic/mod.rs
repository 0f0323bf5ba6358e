//! Groups of the classic protocol, in which the group's leader computes the assignment.
//!
//! `group` holds the state of one group and its members; `rebalance` holds the transitions. The
//! [parent module](super) lists the states and invariants, and owns the offsets and the records.

mod group;
mod rebalance;
mod unassigned_topics;

pub use group::GroupState;
pub(super) use group::{ACTIVE_GROUP_BYTES, CONSUMER, ClassicGroup, IdleGroup, Member, millis};
pub(super) use rebalance::{Context, keep_first_of_each_name};
