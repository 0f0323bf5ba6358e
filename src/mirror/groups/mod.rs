//! Copies the offsets and configs of groups.
//!
//! | file | job |
//! |---|---|
//! | `reading` | reads the groups of a cluster |
//! | `snapshot` | the offsets of one read, and the watermarks that they wait for |
//! | `store` | sends a snapshot to the local group coordinators |
//! | `moved` | separates the groups that have moved here from conflicts |
//! | `sync` | [`GroupSync`]: the periodic copy, and the final one of a promotion |
//! | `configs` | group configs, such as the settings of a queue |
//! | `compare` | the dry run and `verify` |
//!
//! # Invariants
//!
//! 1. Offsets are stored only after the local last stable offsets have reached high watermarks that
//!    were read later. So a pipeline never skips input whose output is missing, unless the output
//!    topic is not being fetched, or the input is promoted before it.
//! 2. No offset is stored above the local high watermark.
//! 3. A copy is deleted only if the group's coordinator on the source reports that it is gone. A
//!    listing proves nothing, because it omits groups that move or that the mirror may not see.
//! 4. A snapshot that began before a topic's final offsets were stored never replaces them.
//! 5. A promotion needs a complete listing, stable offsets of every group, and no conflict.
//! 6. A group has *moved* if it is empty on the source, and members here continue from its copied
//!    offsets. It is no conflict. Local offsets without members may be left from a trial.

mod compare;
mod configs;
mod moved;
mod reading;
mod snapshot;
mod store;
mod sync;

pub use compare::{differences, plan};
pub use reading::{Group, Groups, ReadMode, read_groups};
pub use rookery_coordinator::group::mirrored::StoreOffsets;
pub use sync::GroupSync;
