//! Rewrites a file that `protoc` may accept and the linker (`prost-reflect`) would not, so that it
//! can be linked.
//!
//! The linker knows no editions. It refuses equal JSON names, which proto2 allows, and proto3
//! fields that differ only in case and underscores. Such a file is *lowered*: it is linked as
//! proto2, with each field's number before its JSON name. [`super::rules`] then checks it.
//!
//! Invariant: a file that the linker accepts is never lowered, so stored schemas meet no new rule.

use super::dialect::{Dialect, Syntax};
use super::printer::camel_case;
use super::source::{Source, malformed};
use super::validate::next_field;
use crate::SchemaError;
use prost::Message;
use prost::encoding::{bytes, string};
use prost_types::{DescriptorProto, FieldDescriptorProto};
use std::collections::BTreeSet;

type Encoded = Result<Vec<u8>, SchemaError>;
type Rename = fn(&FieldDescriptorProto) -> String;

// Field numbers in `descriptor.proto`.
const FILE_MESSAGES: u32 = 4;
const MESSAGE_FIELDS: u32 = 2;
const NESTED_MESSAGES: u32 = 3;
const JSON_NAME: u32 = 10;

pub fn is_needed(source: &Source) -> bool {
    source.syntax.is_edition() || source.file.message_type.iter().any(|it| has_similar_names(it, source.syntax))
}

fn has_similar_names(message: &DescriptorProto, syntax: Syntax) -> bool {
    let collide = |key: Rename| message.field.iter().map(key).collect::<BTreeSet<_>>().len() < message.field.len();
    collide(declared)
        || (syntax == Syntax::Proto3 && collide(|field| field.name().replace('_', "").to_ascii_lowercase()))
        || message.nested_type.iter().any(|nested| has_similar_names(nested, syntax))
}

/// Makes the JSON names of an encoded file unique.
pub fn mask(file: &[u8]) -> Encoded {
    rename(file, FILE_MESSAGES, |field| format!("{} {}", field.number(), declared(field)))
}

pub fn unmask(file: &[u8]) -> Encoded {
    rename(file, FILE_MESSAGES, |field| unmasked(field).to_owned())
}

/// The JSON name of a linked field.
pub fn json_name(field: &FieldDescriptorProto, dialect: Dialect) -> &str {
    if dialect.is_lowered { unmasked(field) } else { field.json_name() }
}

fn declared(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| camel_case(field.name()))
}

fn unmasked(field: &FieldDescriptorProto) -> &str {
    field.json_name().split_once(' ').map_or("", |(_, name)| name)
}

/// Replaces the JSON names in a file or a message. It edits the bytes, since decoding them would
/// lose the custom options.
fn rename(scope: &[u8], messages: u32, name: Rename) -> Encoded {
    edit(scope, |number, content, result| {
        let content = if number == messages {
            rename(content, NESTED_MESSAGES, name)?
        } else if number == MESSAGE_FIELDS && messages == NESTED_MESSAGES {
            let field = FieldDescriptorProto::decode(content).map_err(|_| malformed())?;
            let mut content = edit(content, |number, _, _| Ok(number == JSON_NAME))?;
            string::encode(JSON_NAME, &name(&field), &mut content);
            content
        } else {
            return Ok(false);
        };
        bytes::encode(number, &content, result);
        Ok(true)
    })
}

/// Copies each field, unless `replaces` returns true for its number, its content and the output.
pub fn edit(mut encoded: &[u8], replaces: impl Fn(u32, &[u8], &mut Vec<u8>) -> Result<bool, SchemaError>) -> Encoded {
    let mut result = Vec::new();
    while !encoded.is_empty() {
        let start = encoded;
        let (number, content) = next_field(&mut encoded).map_err(|_| malformed())?;
        if !replaces(number, content, &mut result)? {
            result.extend_from_slice(&start[..start.len() - encoded.len()]);
        }
    }
    Ok(result)
}
