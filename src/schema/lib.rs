//! Avro, Protobuf and JSON Schema: parsing, compatibility, and payloads.
//!
//! This crate is internal to Rookery. It does no I/O, so a reference cannot read a file or a URL.
//! All input is untrusted: [`limits`] bounds the time, memory and stack of every function.

mod avro;
mod error;
mod footprint;
mod interrupt;
mod json;
mod json_text;
pub mod limits;
mod protobuf;
mod schema;
#[cfg(test)]
mod testing;
pub mod wire;

pub use error::{Incompatibility, PayloadError, SchemaError};
pub use interrupt::interruptible;
pub use json_text::{Unquoted, check_depth, unquote};
pub use protobuf::is_bundled_import;
pub use schema::{Format, Policy, Reference, Schema, Strictness, StringFormats};
