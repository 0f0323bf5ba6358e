//! The metadata of tiered storage (KIP-405): the claim on a bucket, and one pointer per partition.
//!
//! A cluster *claims* a bucket to become its only writer. A partition's *pointer* names the part of
//! its log that is in the bucket. A *rehearsal* is a restored cluster that only reads the bucket.
//! The *sweep* deletes the objects that are no longer needed.
//!
//! Nothing here contacts the bucket. Segments are listed in manifests, which are objects too.
//!
//! | the bucket is | becomes | by |
//! |---|---|---|
//! | unclaimed | claimed | [`TieringCommand::Claim`] |
//! | released, or read by a rehearsal | claimed | [`TieringCommand::Claim`] with `takes_over` |
//! | claimed, or read by a rehearsal | released | [`TieringCommand::Release`] |
//!
//! A topic is *tiered* while it has `remote.storage.enable=true`. The schema registry's topic is
//! also tiered while there is a claim.
//!
//! # Invariants
//!
//! 1. **Only a tiered topic has pointers.** Replay removes them with the record that ends its
//!    tiering, so no decision can omit that.
//! 2. **A pointer's log start, end and generation never fall.** A mirror therefore cannot truncate
//!    a partition below the end.
//! 3. **Only the current leader replaces a pointer, and only the one that it has read.**
//! 4. **A commit needs uninterrupted tiering since its pointer was read.** The sweep may delete
//!    objects from before an interruption. For the same reason, a reservation is never renewed.
//! 5. **A partition's leader epoch is at least its pointer's last epoch.**
//! 6. **A tiered topic neither gains nor loses `compact`.**

pub use crate::controller::tiering_control::command::*;
pub use crate::image::tiering_configs::*;
pub use crate::record::tiering::*;
