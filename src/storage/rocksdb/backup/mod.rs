//! `rookery backup` and `rookery restore`. Both work on files, in the command's own process.
//!
//! A running node receives no request, so a backup needs access to its directory and nothing else.
//!
//! ```text
//! BACKUP/backup.json   the manifest
//! BACKUP/data/         a data directory that was closed cleanly
//! ```
//!
//! | module | job |
//! |---|---|
//! | `create`, `restore` | the steps of the two commands |
//! | `new_cluster` | gives a copy a new cluster id |
//! | `seed` | writes the first voter of a cluster that is restored from a bucket |
//! | `capture` | chooses the files and lengths that form one state of a directory |
//! | `pins` | hard links that keep those files while the node goes on |
//! | `check` | opens the copy as a node would, and reads every batch |
//! | `manifest` | the format of `backup.json` |
//! | `target` | a directory that is being filled, and the rename that completes it |
//! | `files` | copying, checksums and progress |
//!
//! # Invariants
//!
//! 1. **Each of a backup's two logs is in a state that a crash could have left**, with all that the
//!    node had written when the command began (`capture`).
//! 2. **The metadata log is captured after the partition logs**, so it contains their stamp: the
//!    newest metadata that their broker has acted on.
//! 3. **The manifest of a backup, and `directory.json` of a restored directory, appear last**, when
//!    all else is verified and synced. Without them, neither can be used (`target`).
//! 4. **A backup holds the node's disk space only while it runs and the disk has space** (`pins`).
//! 5. **A restore never writes to the backup, or to a directory that holds other data.**

mod capture;
mod check;
mod create;
mod files;
mod manifest;
mod new_cluster;
mod pins;
mod restore;
mod seed;
mod target;
#[cfg(test)]
mod tests;

pub use create::create;
pub use new_cluster::make_new_cluster;
pub use pins::release_pins;
pub use restore::{restore, verify};
pub use seed::{check_seed_target, stage_seed};

use crate::restore_marker::RESTORED;

/// The subdirectory of a backup, or of an unfinished restore, that holds the node's files.
const DATA: &str = "data";
/// Tells the controller, at the next registration, that the partition logs lack synced data.
const LOG_LOST: &str = "log.lost";
