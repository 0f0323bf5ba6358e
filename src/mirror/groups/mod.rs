//! Copies the offsets and configs of groups from a mirror's source.
//!
//! A *snapshot* is one read of the source's offsets. A *promotion* makes topics writable here once
//! their copy is complete. A *conflict* is something here, such as a local commit, that keeps a
//! group's offsets from being copied. A *queue* is a share group.
//!
//! | file | job |
//! |---|---|
//! | `reading` | reads the groups of a cluster |
//! | `snapshot` | the offsets of one read, and the watermarks that they wait for |
//! | `store` | sends a snapshot to the local group coordinators |
//! | `moved` | separates the groups that have moved here from conflicts |
//! | `attached` | whether offsets from before an `attach` remain |
//! | `sync` | [`GroupSync`]: the periodic copy, and the final one of a promotion |
//! | `configs` | group configs, such as the settings of a queue |
//! | `holds` | the topics whose retention waits for a queue |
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
//! 7. While a snapshot waits, newer reads are *held*: they only set a missing, adopted or lower
//!    offset to the local log start. That skips no record, so it is the one exception to the
//!    first invariant. It does not count as a copy, for the offsets' age or for a move.
//! 8. A periodic snapshot calls a group complete only if its read began after the last periodic
//!    store. So it can end the wait of a consumer that found no offset here.
//! 9. The first offsets of a queue are stored after its configs, so that no worker here runs a
//!    delayed job early or discards a failed one.
//!
//! # Why one open transaction holds back all groups
//!
//! A failover aborts each transaction whose marker is not here. Any of them may have the output of
//! any group, because the source records that link only while offsets are pending in it. A
//! transaction that looks open may have committed, with only the offsets' marker written so far,
//! and a group may commit outside its transaction. So only offsets from before it began are safe.

mod attached;
mod compare;
mod configs;
mod holds;
mod moved;
mod reading;
mod snapshot;
mod store;
mod sync;

pub use attached::{OFFSETS_BEFORE_ATTACH, ReplacedOffsets};
pub use compare::{differences, plan};
pub use reading::{Group, Groups, ReadMode, read_groups};
pub use rookery_coordinator::group::mirrored::StoreOffsets;
pub use sync::GroupSync;
