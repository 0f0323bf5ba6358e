//! [`Schema`]: one interface to Avro, Protobuf and JSON Schema.

use crate::avro::AvroSchema;
use crate::json::JsonSchema;
use crate::limits::{DECODED_BYTES, REFERENCES, RESOLVED_BYTES, SCHEMA_BYTES};
use crate::protobuf::ProtobufSchema;
use crate::{Incompatibility, PayloadError, SchemaError, json_text};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl Format {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    /// The value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// A stored text for people to read, with one item on each line.
    pub fn pretty(self, text: &str) -> String {
        if self == Self::Protobuf { text.to_owned() } else { json_text::indent(text) }
    }
}

/// A schema that another one uses by `name`: a type name, an import path or a `$ref` URI.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// For a schema that is being registered.
    New,
    /// Tolerates what other registries have accepted, such as an invalid Avro name.
    Stored,
    /// Like `Stored`, but a JSON Schema is only read as JSON, in linear time. Its canonical and
    /// normalized texts are correct; otherwise it acts as the schema `false`.
    TextOnly,
}

/// The value of `compatibilityPolicy`. It affects only JSON Schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    /// Assumes that writers send only the properties that they declare, and readers apply defaults.
    Lenient,
}

/// Whether a validation checks JSON Schema's keyword `format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StringFormats {
    Unchecked,
    Checked,
}

/// A parsed schema with its references.
///
/// A *payload* is a key or value without its schema id. `message` selects a Protobuf message by its
/// indexes, and the other formats ignore it.
pub struct Schema(ParsedSchema);

enum ParsedSchema {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

impl Schema {
    /// Parses and checks a schema. `references` has the direct and indirect ones, each after those
    /// that it uses. A Protobuf text may also be a `FileDescriptorProto` in base64.
    pub fn parse(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        Self::parse_within(format, text, references, strictness, &|_| true)
    }

    /// Like `parse`, within a memory limit. `admits` gets the growing memory of the compiled
    /// patterns. It may block, or end the parse.
    pub fn parse_within(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
        admits: &dyn Fn(usize) -> bool,
    ) -> Result<Self, SchemaError> {
        let within = |count: usize, limit: usize, unit: &str| {
            let excess = || SchemaError::Invalid(format!("the schema has {count} {unit}, and the limit is {limit}"));
            (count <= limit).then_some(()).ok_or_else(excess)
        };
        let referenced: usize = references.iter().map(|reference| reference.text.len()).sum();
        within(text.len(), SCHEMA_BYTES, "bytes")?;
        within(references.len(), REFERENCES, "references")?;
        within(text.len() + referenced, RESOLVED_BYTES, "bytes with its references")?;
        let text = text.trim_start_matches('\u{feff}');
        Ok(Self(match format {
            Format::Avro => ParsedSchema::Avro(Box::new(AvroSchema::parse(text, references, strictness)?)),
            Format::Protobuf => ParsedSchema::Protobuf(Box::new(ProtobufSchema::parse(text, references)?)),
            Format::Json => ParsedSchema::Json(Box::new(JsonSchema::parse(text, references, strictness, admits)?)),
        }))
    }

    pub fn format(&self) -> Format {
        match self.0 {
            ParsedSchema::Avro(_) => Format::Avro,
            ParsedSchema::Protobuf(_) => Format::Protobuf,
            ParsedSchema::Json(_) => Format::Json,
        }
    }

    /// The text to store. Two spellings with the same canonical text are the same schema. It keeps
    /// defaults, docs and unknown attributes, and parses to the same canonical text again.
    pub fn canonical(&self) -> &str {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.canonical(),
            ParsedSchema::Protobuf(schema) => schema.canonical(),
            ParsedSchema::Json(schema) => schema.canonical(),
        }
    }

    /// Like [`Self::canonical`], but it also sorts whatever has no meaningful order.
    pub fn normalized(&self) -> String {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.normalized(),
            ParsedSchema::Protobuf(schema) => schema.normalized(),
            ParsedSchema::Json(schema) => schema.normalized(),
        }
    }

    /// The text for the parameter `format`, or `None` if that does not change the stored text.
    pub fn formatted(&self, format: &str) -> Option<String> {
        match &self.0 {
            ParsedSchema::Avro(schema) if format.eq_ignore_ascii_case("resolved") => Some(schema.resolved()),
            ParsedSchema::Protobuf(schema) if format.eq_ignore_ascii_case("serialized") => Some(schema.serialized()),
            _ => None,
        }
    }

    /// An estimate of the heap that this value holds.
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.memory_bytes(),
            ParsedSchema::Protobuf(schema) => schema.memory_bytes(),
            ParsedSchema::Json(schema) => schema.memory_bytes(),
        }
    }

    /// Lists why a reader with this schema cannot read all that `writer` allows. Empty if it can.
    pub fn check_reads(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (ParsedSchema::Avro(reader), ParsedSchema::Avro(writer)) => reader.check_reads(writer),
            (ParsedSchema::Protobuf(reader), ParsedSchema::Protobuf(writer)) => reader.check_reads(writer),
            (ParsedSchema::Json(reader), ParsedSchema::Json(writer)) => reader.check_reads(writer, policy),
            _ => vec![Incompatibility {
                rule: "SCHEMA_TYPE_CHANGED",
                field: "schemaType".to_owned(),
                problem: format!(
                    "the reader is {}, and the writer is {}",
                    self.format().name(),
                    writer.format().name()
                ),
                remedy: "use a new subject, or set the compatibility level to NONE".to_owned(),
            }],
        }
    }

    /// Fails if the default of an Avro field does not match its type. Parsing accepts that, because
    /// connectors generate such schemas and other registries have stored them.
    pub fn check_defaults(&self) -> Result<(), SchemaError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.check_defaults(),
            _ => Ok(()),
        }
    }

    /// The name that subject name strategies use: the full name, or a JSON Schema's `title`.
    pub fn record_name(&self, message: &[u32]) -> Option<String> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.record_name(),
            ParsedSchema::Protobuf(schema) => schema.record_name(message),
            ParsedSchema::Json(schema) => schema.record_name(),
        }
    }

    /// The indexes of the Protobuf message `name`, by default of the first. Otherwise empty.
    pub fn message_indexes(&self, name: Option<&str>) -> Result<Vec<u32>, PayloadError> {
        match &self.0 {
            ParsedSchema::Protobuf(schema) => schema.message_indexes(name),
            _ => Ok(Vec::new()),
        }
    }

    pub fn validate(&self, message: &[u32], payload: &[u8], formats: StringFormats) -> Result<(), PayloadError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.validate(payload),
            ParsedSchema::Protobuf(schema) => schema.validate(message, payload),
            ParsedSchema::Json(schema) => schema.validate(payload, formats),
        }
    }

    /// The payload as JSON on one line, which [`Self::encode`] accepts. No integer is rounded.
    pub fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.decode(payload),
            ParsedSchema::Protobuf(schema) => schema.decode(message, payload),
            ParsedSchema::Json(schema) => schema.decode(payload),
        }
    }

    pub fn encode(&self, message: &[u32], json: &str) -> Result<Vec<u8>, PayloadError> {
        if json.len() > DECODED_BYTES {
            return Err(PayloadError::new(format!("the JSON exceeds {DECODED_BYTES} bytes")));
        }
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.encode(json),
            ParsedSchema::Protobuf(schema) => schema.encode(message, json),
            ParsedSchema::Json(schema) => schema.encode(json),
        }
    }
}
