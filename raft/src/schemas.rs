//! The built-in schema registry's claim on `_schemas`, and the configs of schema validation.
//!
//! While the registry *claims* the topic, only it may write there. The claim's *id epoch* changes
//! whenever records may have been lost, so that the registry skips the schema ids that it may
//! already have assigned. The epoch is a *stamp*, which identifies one controller decision.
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

pub use crate::controller::schemas_control::SchemasCommand;
pub use crate::image::schema_configs::*;
pub use crate::image::schemas::{RegistryClaim, SCHEMAS_TOPIC};
