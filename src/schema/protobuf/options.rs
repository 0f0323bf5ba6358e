//! Prints Protobuf options and constants, in an order that does not depend on their spelling.

use super::at_most;
use super::model::{Field, Model};
use crate::SchemaError;
use crate::limits::SCHEMA_BYTES;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, ReflectMessage, Value};
use prost_types::field_descriptor_proto::Type;
use std::collections::{BTreeMap, BTreeSet};

pub struct OptionPrinter<'a> {
    model: &'a Model,
    /// Names within a scope, which can hide a top-level package of the same name.
    inner_names: BTreeSet<String>,
    /// A lower bound of the output, which can be far larger than the encoded options.
    bytes: usize,
}

impl<'a> OptionPrinter<'a> {
    pub fn new(pool: &DescriptorPool, model: &'a Model) -> Self {
        let mut inner_names = BTreeSet::new();
        for file in pool.files() {
            inner_names.extend(file.package_name().split('.').skip(1).map(str::to_owned));
        }
        inner_names.extend(pool.all_messages().map(|message| message.name().to_owned()));
        inner_names.extend(pool.all_enums().map(|enumeration| enumeration.name().to_owned()));
        inner_names.extend(pool.services().map(|service| service.name().to_owned()));
        Self { model, inner_names, bytes: 0 }
    }

    /// Each option as `name = value`. Options that no file declares have no name, and are omitted.
    pub fn assignments(&mut self, options: &DynamicMessage) -> Result<Vec<String>, SchemaError> {
        let mut named: Vec<_> =
            options.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value)).collect();
        for (extension, value) in options.extensions() {
            self.declaration(options, extension.number(), extension.is_group())?;
            let name = extension.full_name();
            let hidden = name.split_once('.').is_none_or(|(first, _)| self.inner_names.contains(first));
            named.push((format!("({}{name})", if hidden { "." } else { "" }), extension.kind(), value));
        }
        let mut result = Vec::new();
        for (name, kind, value) in named {
            for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
                result.push(self.pair(&name, " =", &kind, value)?);
            }
        }
        Ok(result)
    }

    pub fn pair(&mut self, name: &str, sign: &str, kind: &Kind, value: &Value) -> Result<String, SchemaError> {
        self.bytes += name.len();
        Ok(format!("{name}{sign} {}", self.constant(kind, value)?))
    }

    fn constant(&mut self, kind: &Kind, value: &Value) -> Result<String, SchemaError> {
        at_most(self.bytes, SCHEMA_BYTES, "bytes of canonical text")?;
        Ok(match value {
            Value::Bool(value) => value.to_string(),
            Value::I32(value) => value.to_string(),
            Value::I64(value) => value.to_string(),
            Value::U32(value) => value.to_string(),
            Value::U64(value) => value.to_string(),
            Value::F32(value) => format!("{value:?}").to_lowercase(),
            Value::F64(value) => format!("{value:?}").to_lowercase(),
            Value::String(value) => quote(value.as_bytes()),
            Value::Bytes(value) => quote(value),
            Value::EnumNumber(number) => {
                let value = kind.as_enum().and_then(|enumeration| enumeration.get_value(*number));
                let name = value.map_or_else(|| number.to_string(), |value| value.name().to_owned());
                self.bytes += name.len();
                name
            }
            Value::Message(message) => self.aggregate(message)?,
            Value::List(values) => {
                let values: Result<Vec<_>, _> = values.iter().map(|value| self.constant(kind, value)).collect();
                format!("[{}]", values?.join(", "))
            }
            Value::Map(map) => {
                let kind = kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
                let mut entries = Vec::new();
                for (key, value) in BTreeMap::from_iter(map) {
                    let key = self.constant(&kind, &key.clone().into())?;
                    entries.push(format!("{{key: {key}, value: {}}}", self.constant(&kind, value)?));
                }
                format!("[{}]", entries.join(", "))
            }
        })
    }

    /// A field's real presence and encoding, which the linker does not know in a file that was
    /// rewritten as proto2.
    fn declaration(
        &self,
        message: &DynamicMessage,
        number: u32,
        is_group: bool,
    ) -> Result<Option<&Field>, SchemaError> {
        match self.model.named(message.descriptor().full_name()).and_then(|message| message.field(number)) {
            Some((_, field)) if field.kind == Type::Group && !is_group => Err(SchemaError::Unsupported(format!(
                "the option {} has the encoding DELIMITED, which is not supported in options",
                field.name
            ))),
            found => Ok(found.map(|(_, field)| field)),
        }
    }

    fn aggregate(&mut self, message: &DynamicMessage) -> Result<String, SchemaError> {
        let mut pairs = Vec::new();
        for (field, value) in message.fields() {
            let kind = field.kind();
            let declaration = self.declaration(message, field.number(), field.is_group())?;
            if declaration.is_some_and(|it| !it.has_presence) && field.supports_presence() && value.is_default(&kind) {
                continue;
            }
            let name = kind.as_message().filter(|_| field.is_group()).map_or(field.name(), |group| group.name());
            pairs.push(self.pair(name, ":", &kind, value)?);
        }
        for (extension, value) in message.extensions() {
            self.declaration(message, extension.number(), extension.is_group())?;
            pairs.push(self.pair(extension.json_name(), ":", &extension.kind(), value)?);
        }
        Ok(format!("{{{}}}", pairs.join(", ")))
    }
}

/// A string literal.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(character.escape_default()),
                _ if character.is_ascii_control() => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}
