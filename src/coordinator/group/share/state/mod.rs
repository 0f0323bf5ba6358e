//! The durable state of share-partitions, stored with their group in `__consumer_offsets`.
//!
//! The state of a share-partition is an *end offset* and the unfinished ranges below it, so its
//! size follows the unfinished records and not their span. A partition leader loads it, gets a
//! fencing token, and writes numbered changes under that token. Locks are not stored.
//!
//! | file | job |
//! |---|---|
//! | `types`, `calls` | what partition leaders send and call |
//! | `store` | the share-partitions of one group: fencing, resets, memory |
//! | `pages` | divides the ranges into records, so that a write costs only what it changes |
//! | `ranges`, `range_codec` | operations on lists of ranges, and their compact encoding |
//! | `records` | the formats of the topic, head and page records |
//!
//! # States of a share-partition
//!
//! | from | event | to |
//! |---|---|---|
//! | absent | load | owned; starts where the leader says, or at 0 in a partition added later |
//! | unowned, owned | load, unless its leader epoch is outdated | owned, with a new token |
//! | owned | write with the token and the next sequence number | owned |
//! | any | reset | unowned, with no unfinished ranges |
//! | any | deletion of the offsets, the topic or the group | absent |
//!
//! # Invariants
//!
//! 1. A load or write returns only after it is committed, and the topic is always fsynced.
//! 2. Only the newest load can write, and only until a reset or a deletion.
//! 3. A write takes effect at most once and in sequence, also across failovers.
//! 4. A write, reset or deletion is one event, so a failover keeps all of it or none.
//! 5. An offset from the start on is finished only if a write said so.
//! 6. A refused request changes nothing.

pub(super) mod calls;
mod pages;
mod range_codec;
mod ranges;
pub(super) mod records;
mod store;
pub(super) mod types;

pub(super) use store::DeliveryState;
