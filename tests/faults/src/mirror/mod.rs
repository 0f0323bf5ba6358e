//! The mirror workload: the cluster mirrors a second one, of the node [`SOURCE`], and promotes one
//! [`Set`] of topics after the other. The set [`STANDBY`] is never promoted. A promotion
//! sets a fence, which makes the source refuse writes to the topics, and then makes their copies
//! writable.
//!
//! Threads of the harness run the [`operator`] and the [`workers`], which write to both clusters at
//! all times and read the copied group offsets. All record [`Event`]s, which [`Ledger`] indexes for
//! the checkers. [`reads`] has what they read, and [`coverage`] decides if the run tested enough.
//!
//! The checkers rely on these rules:
//!
//! 1. Every value is written once. A failed write is never repeated.
//! 2. A write that gets POLICY_VIOLATION has no effect. Any other failed request may take effect at
//!    any later time.
//! 3. One thread commits the offsets of [`GROUP`], only on the source, and they only grow. It
//!    commits none for a set whose promotion may have begun, because a fence does not stop commits.
//! 4. No network fault cuts the source off, so a deposed coordinator can still set a fence.
//!
//! The source is killed during every other fault. The workload has no failover, return, group
//! member or compacted topic.

pub mod coverage;
mod event;
mod ledger;
mod operator;
mod producer;
pub mod reads;
pub mod workers;

pub use event::{Commit, Event, GroupOffset, Log, Outcome, Partition, Set, Side, Write};
pub use ledger::Ledger;
pub use operator::{Control, create_mirror, create_topics};
pub use producer::{Producer, TRANSACTIONAL_ID};

use crate::cluster::address;
use crate::run::NODES;
use crate::security;
use anyhow::Result;
use std::fs;

/// The only node of the source cluster.
pub const SOURCE: i32 = NODES + 1;
/// The set that is mirrored for the whole run.
pub const STANDBY: Set = 0;
/// The group, which has no members.
const GROUP: &str = "faults-mirror";
/// The partition count of each topic.
const PARTITIONS: i32 = 2;

/// The node settings that allow the source. Writes the mirror's credentials in a secured run.
pub fn settings() -> Result<Vec<String>> {
    let source = address(SOURCE);
    let mut settings = vec![format!("mirror.sources={source}")];
    if let Some(credentials) = security::credentials() {
        let admin = fs::read_to_string(credentials.properties("client"))?;
        let path = credentials.properties("mirror");
        fs::write(&path, format!("{admin}\nbootstrap.servers={source}\n"))?;
        settings.push(format!("mirror.client.configs={}", path.display()));
    }
    Ok(settings)
}

/// Whether a topic in this state of the HTTP API has passed the point of no return.
pub fn has_switched(state: &str) -> bool {
    matches!(state, "switching" | "promoted")
}
