//! Share groups (KIP-932): their members, and the durable state of their partitions.
//!
//! Epochs and the target assignment work as in a consumer group. But members may share a partition,
//! so nothing is revoked: a member gets its whole target with its next heartbeat. Partition leaders
//! deliver the records (`src/share`) and store their progress here.
//!
//! | file | job |
//! |---|---|
//! | `heartbeat`, `describe` | ShareGroupHeartbeat and ShareGroupDescribe |
//! | `group`, `members` | the group, its epochs and timers; the members and their memory |
//! | `assignor` | the `simple` assignor |
//! | `records` | Kafka's record types 10 to 14 |
//! | `state` | the durable state of share-partitions, with its own invariants |
//! | `offsets` | describes, resets and deletes that state for an operator |
//! | `mirrored` | sets that state for a mirror |
//!
//! A group is `Stable` if it has members, and otherwise `Empty`. A join, an offset reset or the
//! load for an HTTP receiver creates it. Only DeleteGroups removes it.
//!
//! # Invariants
//!
//! 1. Member epoch ≤ assignment epoch ≤ group epoch, and a response reports only committed epochs.
//! 2. Lost responses neither fence a member nor leave it with an old assignment.
//! 3. A target assignment gives each subscribed partition a member, and each subscriber of an
//!    existing topic a partition.
//! 4. The state tracks a topic before any of its partitions is assigned.
//! 5. The live records restore the group, except for its timers.
//!
//! # Deliberate differences from Kafka
//!
//! - There is no share coordinator, so the response to a join can already have an assignment.
//! - Heartbeats are more frequent after a change.

mod assignor;
mod describe;
mod group;
mod heartbeat;
mod members;
mod mirrored;
mod offsets;
mod records;
mod state;

#[cfg(test)]
mod tests;

pub use offsets::ShareOffset;
pub(super) use records::KIND;
pub use state::types::*;
#[cfg(test)]
pub(crate) use tests::{simulate_members, simulate_state};
