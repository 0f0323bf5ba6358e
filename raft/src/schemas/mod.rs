//! The built-in schema registry's claim on `_schemas`, and the configs of schema validation.
//!
//! | the topic is | becomes | by |
//! |---|---|---|
//! | absent | claimed | [`SchemasCommand::Create`] |
//! | unclaimed: an ordinary topic | claimed | [`SchemasCommand::Adopt`] |
//! | claimed | unclaimed | [`SchemasCommand::Release`], or a mirror that takes it over |
//!
//! # Invariants
//!
//! 1. **A claimed topic exists, has one partition and the pinned configs, and is not mirrored.**
//! 2. **A claim changes only with the leader epoch.** Under it, only the registry appends
//!    records. The writer takes the claim and the leader epoch from one image, so no client's
//!    record can precede one of its own unseen.
//! 3. **The id epoch changes no later than the election of a leader that may lack committed
//!    records.** Every such election is unclean, also after a restore in place. Replay derives the
//!    change from the election, so no decision can omit it. A quorum recovery changes it too.
//! 4. **An id epoch never repeats.** It is a stamp, whose term id is random, so it also differs
//!    between two restores of one backup.
//! 5. **Only a cluster's first registry has the nil id epoch.** A deleted `_schemas`, a recovery or
//!    a restored broker means that there may have been an earlier one.

mod configs;
mod image;

pub use configs::*;
pub use image::RegistryClaim;
pub(crate) use image::RegistryImage;

use serde::{Deserialize, Serialize};

pub const SCHEMAS_TOPIC: &str = "_schemas";

/// Each command can be repeated. Its response is `CommandResponse::Done`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemasCommand {
    /// Creates and claims the topic, with `offsets.topic.replication.factor`. Fails with `NotReady`
    /// while too few brokers are active. Does nothing if the topic exists, even unclaimed.
    Create { replication_factor: i16 },
    /// Claims the existing topic, with a new id epoch.
    Adopt,
    /// Makes it an ordinary topic.
    Release,
    /// Replaces the id epoch, after a loss that the cluster cannot detect.
    SkipIds,
}
