//! Protobuf schemas, in the syntaxes proto2 and proto3 and the editions 2023 and 2024.
//!
//! [`source`] reads text or a descriptor, [`guard`] bounds it, and [`link`] resolves its names.
//! [`grammar`], [`lower`] and [`rules`] cover what `protoc` accepts and the libraries do not.
//! [`printer`] writes the canonical text. That has no comments, because descriptors have none.
//! Payloads and compatibility checks use only the tables of [`model`].
//!
//! Invariant: a [`ProtobufSchema`] is built from its canonical text. So that text parses, and a
//! schema behaves the same before and after it is stored.
//!
//! # Limits
//!
//! A schema has the same id as text and as a descriptor, unless it sets an option with source
//! retention, which generated code lacks. These are refused although `protoc` accepts them:
//!
//! | refused | alternative |
//! |---|---|
//! | `export`, `local` and `import option` of edition 2024 | no keyword, and a plain import |
//! | a custom option whose message has the encoding `DELIMITED` | `LENGTH_PREFIXED` |
//! | a reserved or `MessageSet` number above 536,870,911 | a lower number |
//! | in text, a type called `map`, or a relative extension name in an option value | the full name |
//! | in text, the option `feature_support` | a descriptor |

mod bundled;
mod compatibility;
mod decode;
mod dialect;
mod encode;
mod footprint;
mod grammar;
mod guard;
mod link;
mod lower;
mod model;
mod options;
mod printer;
mod rules;
mod source;
#[cfg(test)]
mod tests;
mod validate;

pub use bundled::is_bundled_import;
pub use footprint::parse_bytes;

use crate::error::excerpt;
use crate::{Incompatibility, PayloadError, Reference, SchemaError, interrupt};
use base64::prelude::{BASE64_STANDARD, Engine};
use model::{Message, Model};
use printer::Order;

pub struct ProtobufSchema {
    canonical: String,
    normalized: String,
    /// An encoded `FileDescriptorProto`.
    descriptor: Vec<u8>,
    model: Model,
}

impl ProtobufSchema {
    pub fn parse(text: &str, references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        // The linker can panic while it interprets options whose own types are malformed.
        std::panic::catch_unwind(|| {
            let given = Self::build(text, references)?;
            if given.canonical == text {
                return Ok(given);
            }
            let printed = Self::build(&given.canonical, references)
                .map_err(|error| invalid(format!("in the schema's canonical text: {error}")))?;
            if printed.canonical != given.canonical || !printed.model.indexed().eq(given.model.indexed()) {
                return Err(invalid("the schema has no equivalent .proto text"));
            }
            Ok(printed)
        })
        .unwrap_or_else(|_| Err(invalid("the schema is malformed")))
    }

    fn build(text: &str, references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        let linked = link::link(text, references)?;
        interrupt::check().map_err(invalid)?;
        let model = Model::new(&linked.file, &linked.dialects)?;
        Ok(Self {
            canonical: printer::print(&linked, &model, Order::Declared)?,
            normalized: printer::print(&linked, &model, Order::Sorted)?,
            descriptor: linked.descriptor()?,
            model,
        })
    }

    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    pub fn normalized(&self) -> String {
        self.normalized.clone()
    }

    /// The descriptor in base64, with full type names and JSON names.
    pub fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }

    pub fn memory_bytes(&self) -> usize {
        self.canonical.capacity() + self.normalized.capacity() + self.descriptor.capacity() + self.model.memory_bytes()
    }

    pub fn check_reads(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::check(&self.model, &writer.model)
    }

    pub fn record_name(&self, message: &[u32]) -> Option<String> {
        self.model.at(message).map(|message| message.name.clone())
    }

    /// The indexes of the message `name`, by default of the first. `name` may omit the package.
    pub fn message_indexes(&self, name: Option<&str>) -> Result<Vec<u32>, PayloadError> {
        let Some(name) = name else { return self.message(&[0]).map(|_| vec![0]) };
        [name.trim_start_matches('.'), &format!("{}.{name}", self.model.package)]
            .into_iter()
            .find_map(|name| self.model.named(name)?.indexes.clone())
            .ok_or_else(|| PayloadError::new(format!("the schema has no message {}", excerpt(name))))
    }

    pub fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        validate::validate(&self.model, self.message(message)?, payload, 0)
    }

    pub fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        decode::decode(&self.model, self.message(message)?, payload)
    }

    pub fn encode(&self, message: &[u32], json: &str) -> Result<Vec<u8>, PayloadError> {
        encode::encode(&self.model, self.message(message)?, json)
    }

    fn message(&self, indexes: &[u32]) -> Result<&Message, PayloadError> {
        let missing = || PayloadError::new(format!("the schema has no message at the indexes {indexes:?}"));
        self.model.at(indexes).ok_or_else(missing)
    }
}

fn invalid(problem: impl Into<String>) -> SchemaError {
    SchemaError::Invalid(problem.into())
}

fn at_most(count: usize, limit: usize, unit: &str) -> Result<(), SchemaError> {
    if count <= limit { Ok(()) } else { Err(invalid(format!("the schema exceeds the limit of {limit} {unit}"))) }
}
