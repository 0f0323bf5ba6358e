//! The transaction coordinator, for the protocols of KIP-98 (version 1) and KIP-890 (version 2).
//!
//! The leader of partition `p` of `__transaction_state` coordinates the transactional ids that hash
//! to `p`. That partition's leader epoch is the *coordinator epoch*.
//!
//! | file | job |
//! |---|---|
//! | `transitions.rs` | what each request does to one transactional id; pure functions |
//! | `shard.rs` | the ids of one partition: timers, parked requests, memory |
//! | `idle_ids.rs`, `shard/expiry.rs` | the compact form of idle ids, and their expiry |
//! | `listing.rs` | ListTransactions and its pages |
//! | `records.rs` | Kafka's record format |
//! | `transaction_coordinator.rs` | what the handlers call |
//! | `verification.rs` | a partition leader's check of a transaction's first write |
//! | `marker_sender.rs`, `marker_writer.rs` | markers, at the coordinator and at the leader |
//! | `marker_fence.rs` | refuses delayed copies of markers |
//! | `lost_markers.rs` | the check before a commit that follows an unclean election |
//! | `channel.rs` | the calls between brokers |
//!
//! # States of a transactional id
//!
//! *Idle* stands for Empty, CompleteCommit and CompleteAbort.
//!
//! | state | event | becomes | producer epoch |
//! |---|---|---|---|
//! | unknown, idle | InitProducerId | Empty | + 1 |
//! | idle, Ongoing | partitions are added | Ongoing | |
//! | Ongoing | EndTxn | PrepareCommit, PrepareAbort | + 1 in version 2 |
//! | Ongoing | timeout, InitProducerId, a lost marker | PrepareAbort | + 1 |
//! | idle | version 2 abort | PrepareAbort | + 1 |
//! | Prepare | all markers are replicated | CompleteCommit, CompleteAbort | |
//! | idle | `transactional.id.expiration.ms`, or the memory limit | unknown | |
//!
//! EndTxn returns once Prepare is committed. A request for the next transaction is *parked* until
//! the markers are written, and its record shares a batch with Complete.
//!
//! # Invariants
//!
//! 1. A response waits until the state that it reflects is committed. So data is appended only
//!    after its partition's membership in the transaction is committed.
//! 2. Markers follow a Prepare that was committed **in the sender's coordinator epoch**. A loaded
//!    Prepare is written again, because another replica may hold an uncommitted Complete. If that
//!    replica were elected, it would start the next transaction under these markers.
//! 3. Complete follows a marker below the high watermark of every partition that still exists.
//! 4. EndTxn and InitProducerId succeed only through a write, even when retried, so a deposed
//!    coordinator never confirms them.
//! 5. No producer receives epoch 32,767, which is reserved for markers. It gets a new id instead.
//! 6. A partition is added under a metadata image that shows the current coordinator epoch. Every
//!    later coordinator therefore knows the topic, and a topic that it misses has been deleted.
//! 7. Each record holds the whole state of its id, so keys replay in any order.
//! 8. A producer id from before 0.4.0 is replaced when a new producer starts, after the markers of
//!    its last transaction. A controller of such a version issues no id that could replace it.
//!
//! # Lost records
//!
//! An unclean election leaves a *hole* in the log, and so does every repair of a damaged log that
//! loses records. **A record before a hole is no evidence of the present.** Its producer may have
//! gone on to later transactions and epochs. So a load fences each id that has no record after the
//! hole: it exhausts the epoch, which makes the next producer get a new id.
//!
//! | its last state | its transaction |
//! |---|---|
//! | Ongoing, PrepareAbort, PrepareCommit of version 1 | is aborted, because a commit marker could end a later one |
//! | PrepareCommit of version 2 | commits, because no later transaction accepts the marker's epoch |
//! | any | stays open in partitions that only lost records name, and can never commit |
//!
//! # Delayed EndTxn
//!
//! In version 1, consecutive transactions share a producer epoch, so a delayed EndTxn could end the
//! next one (KAFKA-17754). A client retries only on a new connection. The coordinator therefore
//! refuses an EndTxn from a connection that is older than one that added partitions in the
//! same producer epoch.
//!
//! A loaded transaction may have begun on another broker, so only a connection that is newer than
//! the load may end it. That also refuses requests that are not delayed, and therefore applies only
//! to clients that retry. Both rules miss a connection that is itself accepted late.

mod channel;
mod config;
mod idle_ids;
mod listing;
mod lost_markers;
mod marker_fence;
mod marker_sender;
mod marker_writer;
mod records;
mod shard;
#[cfg(test)]
pub(crate) mod simulation;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction_coordinator;
mod transitions;
mod types;
mod verification;

pub use channel::TransactionService;
pub use config::TransactionConfig;
pub use listing::ListQuery;
pub use marker_writer::MarkerWriter;
pub use transaction_coordinator::TransactionCoordinator;
pub use types::{Marker, Producer, Refusal, TransactionMetadata, TransactionState, TransactionVersion};
pub use verification::{Verification, Verified};
