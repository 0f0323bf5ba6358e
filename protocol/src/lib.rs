//! The Kafka 4.4 wire protocol: decodes bytes into typed messages and encodes them again.
//!
//! ```text
//! frame (Bytes) ─ codec ─ messages ─ typed request
//!                            └ records ─ batch ─ compression
//! typed response ─ messages ─ codec ─ segments
//! ```
//!
//! | to find | look in |
//! |---|---|
//! | primitive types, limits on declared lengths, frames as segments | [`codec`] |
//! | requests, responses, `__consumer_offsets` records | [`messages`], from `scripts/messages` |
//! | which APIs and versions this broker offers | [`versions`] |
//! | error codes | [`error`] |
//! | valid and internal topic names | [`topics`] |
//! | record batches: view, validation, records, builder | [`batch`] |
//! | gzip, snappy, lz4, zstd | [`compression`] |
//! | CRC-32C | [`checksum`] |
//!
//! This crate has no sockets, tasks, clocks or broker logic. It never waits, logs or keeps state.
//!
//! Two rules hold everywhere:
//!
//! - Input from a peer never causes a panic, and decoding allocates at most a small multiple of its
//!   size. [`codec`] explains how.
//! - Record batches are not copied. A decoded batch is a slice of the frame, and an encoded batch
//!   is a separate segment of the output.

pub mod batch;
pub mod checksum;
pub mod codec;
pub mod compression;
pub mod error;
pub mod messages;
pub mod topics;
pub mod versions;

pub use error::ErrorCode;
pub use smol_str::SmolStr;
