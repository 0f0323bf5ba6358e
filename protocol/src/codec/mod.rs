//! Reading and writing Kafka's primitive types.
//!
//! Decoding takes one frame as [`Bytes`](bytes::Bytes) and returns typed values, whose `bytes` and
//! `records` fields are slices of that frame. Encoding returns [`Segments`] for a vectored write.
//! This module does not interpret messages, use sockets or compress.
//!
//! Three limits keep arbitrary input from causing a panic or exhausting memory:
//!
//! 1. An array may not declare more elements than the remaining bytes could hold at the minimum
//!    element size.
//! 2. An array's capacity starts small and grows with the elements actually read.
//! 3. The array elements of one frame together stay within [`DecodeLimits`], so a frame of the
//!    largest allowed size cannot expand to many times that size.
//!
//! The nesting depth is fixed by the message declarations, none of which is recursive.
//!
//! Strings are [`SmolStr`]: up to 23 bytes are stored inline, and longer ones are
//! reference-counted, so a clone is cheap. They are deliberately not slices of the frame. A
//! retained topic name must not pin a megabyte of records, and a record batch can be patched in
//! place only if it is the frame's only slice (`RecordBatch::assign_offsets`).

mod decoder;
mod encoder;
mod error;
mod records;
mod value;

pub use decoder::{DecodeLimits, Decoder};
pub use encoder::{Encoder, Segments};
pub use error::{DecodeError, EncodeError};
pub use records::Records;
pub use smol_str::SmolStr;
pub use value::{Layout, NodeList, Value};
