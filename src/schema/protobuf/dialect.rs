//! What the declarations of a file mean: its syntax or edition, and the features that follow.

use super::invalid;
use crate::SchemaError;
use crate::error::excerpt;
use prost_reflect::DynamicMessage;
use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};
use std::collections::BTreeMap;

/// Each year, and its number in a descriptor.
const EDITIONS: [(&str, u64); 2] = [("2023", 1000), ("2024", 1001)];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    Proto2,
    Proto3,
    Edition { year: &'static str, number: u64 },
}

impl Syntax {
    pub fn named(name: &str) -> Result<Self, SchemaError> {
        match name {
            "" | "proto2" => Ok(Self::Proto2),
            "proto3" => Ok(Self::Proto3),
            other => Err(invalid(format!("unknown syntax '{}'", excerpt(other)))),
        }
    }

    pub fn of_year(year: &str) -> Result<Self, SchemaError> {
        Self::edition(|(known, _)| *known == year)
    }

    pub fn of_number(number: u64) -> Result<Self, SchemaError> {
        Self::edition(|(_, known)| *known == number)
    }

    fn edition(matches: impl Fn(&(&str, u64)) -> bool) -> Result<Self, SchemaError> {
        let unknown = || SchemaError::Unsupported("only the Protobuf editions 2023 and 2024 are supported".to_owned());
        EDITIONS.into_iter().find(matches).map(|(year, number)| Self::Edition { year, number }).ok_or_else(unknown)
    }

    pub fn is_edition(self) -> bool {
        matches!(self, Self::Edition { .. })
    }
}

/// The error for the new keywords of edition 2024. The libraries' descriptors have no fields for
/// them, so the schema would lose them.
pub fn unsupported_keywords() -> SchemaError {
    let problem = "'export', 'local' and 'import option' are not supported; remove them, and use plain imports";
    SchemaError::Unsupported(problem.to_owned())
}

/// By file name, for every file of a pool.
pub type Dialects = BTreeMap<String, Dialect>;

/// The rules within a file or a declaration.
#[derive(Clone, Copy)]
pub struct Dialect {
    pub syntax: Syntax,
    /// Whether the file was rewritten as proto2 for the linker ([`super::lower`]).
    pub is_lowered: bool,
    pub required: bool,
    pub packed: bool,
    pub delimited: bool,
    pub open_enums: bool,
    pub unique_json_names: bool,
    implicit_presence: bool,
}

impl Dialect {
    pub fn new(syntax: Syntax, is_lowered: bool) -> Self {
        Self {
            syntax,
            is_lowered,
            required: false,
            packed: syntax != Syntax::Proto2,
            delimited: false,
            open_enums: syntax != Syntax::Proto2,
            unique_json_names: syntax != Syntax::Proto2,
            implicit_presence: syntax == Syntax::Proto3,
        }
    }

    /// The rules within a declaration that has these options.
    pub fn within(mut self, options: impl FnOnce() -> DynamicMessage) -> Self {
        if !self.syntax.is_edition() {
            return self;
        }
        for (feature, value) in features(&options()) {
            match feature.as_str() {
                "field_presence" => {
                    self.implicit_presence = value == "IMPLICIT";
                    self.required = value == "LEGACY_REQUIRED";
                }
                "repeated_field_encoding" => self.packed = value == "PACKED",
                "message_encoding" => self.delimited = value == "DELIMITED",
                "enum_type" => self.open_enums = value == "OPEN",
                "json_format" => self.unique_json_names = value == "ALLOW",
                _ => {}
            }
        }
        self
    }

    /// Whether a linked field tracks presence. If not, its absence means its default value.
    pub fn has_presence(self, field: &FieldDescriptorProto) -> bool {
        let is_explicit = !self.implicit_presence || matches!(field.r#type(), Type::Message | Type::Group);
        field.extendee.is_some()
            || field.proto3_optional()
            || field.oneof_index.is_some()
            || (field.label() != Label::Repeated && is_explicit)
    }
}

/// The name and value of each standard feature that `options` set. An unknown value is empty.
pub fn features(options: &DynamicMessage) -> Vec<(String, String)> {
    let features = options.get_field_by_name("features");
    let fields = features.iter().filter_map(|features| features.as_message()).flat_map(DynamicMessage::fields);
    let named = fields.map(|(field, value)| {
        let number = value.as_enum_number().filter(|number| *number != 0);
        let value = number.and_then(|number| field.kind().as_enum()?.get_value(number));
        (field.name().to_owned(), value.map(|value| value.name().to_owned()).unwrap_or_default())
    });
    named.collect()
}
