//! Tiered storage (KIP-405): decides what a cluster writes to its bucket, and what it deletes.
//!
//! | module | job | runs on |
//! |---|---|---|
//! | `service`, `rpc` | [`Tiering`]: the entry point, and the calls between nodes | every node |
//! | `ownership` | checks that this cluster may write | every node |
//! | `status`, `monitor` | the status, metrics and stalls | every node |
//! | `switch_off` | counts the records that a topic would lose without the bucket | every broker |
//! | `upload` | uploads, merges and total retention | partition leaders |
//! | `points`, `groups` | restore points, and the groups' state in them | the active controller |
//! | `restore_topic` | restores one topic from a point | the active controller |
//! | `sweep` | deletes the objects that no kept point needs | the active controller |
//!
//! `rookery-remote` has the formats. Reads, local retention and restarts from the bucket are in
//! `rookery-replica`. No producer or consumer waits for this crate. A partition's *pointer* is its
//! entry in the cluster metadata that names its manifest in the bucket. A *restore point* is a copy
//! of that metadata and of the groups' state in the bucket. A *stall* is work that keeps failing.

mod error;
mod groups;
mod monitor;
mod ownership;
mod points;
mod restore_topic;
mod rpc;
mod service;
mod status;
mod sweep;
mod switch_off;
mod upload;

pub use error::TieringError;
pub use service::{Tiering, TieringParts};
pub use switch_off::switch_off_loss;
