//! Validates the names and limits the size of each Protobuf file before it is linked.
//!
//! The linker (`prost-reflect`) accepts any string as a name, copies each scope into the names
//! within it, and searches some lists linearly. The counts here cover a schema together with its
//! imports.

use super::grammar::is_name;
use super::source::Source;
use super::{at_most, invalid};
use crate::SchemaError;
use crate::error::excerpt;
use prost::Message;
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, UninterpretedOption};
use std::collections::BTreeSet;
use std::ops::Range;

/// Nested brackets, and the parts of a full name.
pub const NESTING: usize = 40;
/// A full name or an import path.
pub const NAME_BYTES: usize = 512;
/// Types, fields, enum values, ranges, options and imports.
pub const DECLARATIONS: usize = 100_000;
/// An upper estimate of the list elements that the linker visits.
const LINK_STEPS: usize = 50_000_000;

#[derive(Default)]
pub struct Guard {
    is_text: bool,
    declarations: usize,
    defaults: usize,
    extensions: usize,
    option_bytes: usize,
    most_ranges: usize,
    most_oneof_fields: usize,
    most_enum_values: usize,
}

/// A declaration's uninterpreted options. A macro, because the types of options share no trait.
macro_rules! options {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

impl Guard {
    pub fn check(&mut self, source: &Source) -> Result<(), SchemaError> {
        let file = &source.file;
        self.is_text = source.positions.is_some();
        self.option_bytes += source.encoded.len().saturating_sub(file.encoded_len());
        self.options(options!(file))?;
        let scope = file.package();
        if !scope.is_empty() {
            scope.split('.').try_fold(String::new(), |scope, part| self.declare(&scope, part, &[]))?;
        }
        file.message_type.iter().try_for_each(|message| self.message(scope, message))?;
        file.enum_type.iter().try_for_each(|enumeration| self.enumeration(scope, enumeration))?;
        file.extension.iter().try_for_each(|field| self.field(scope, field))?;
        for service in &file.service {
            let scope = self.declare(scope, service.name(), options!(service))?;
            for method in &service.method {
                self.declare(&scope, method.name(), options!(method))?;
            }
        }
        let steps = self.declarations * self.most_ranges
            + self.defaults * self.most_enum_values
            + self.option_bytes * (self.extensions + self.most_oneof_fields);
        at_most(steps, LINK_STEPS, "steps to resolve its ranges, defaults and options")
    }

    pub fn imports(&mut self, count: usize) {
        self.declarations += count;
    }

    /// Checks and counts one declaration, and returns its full name.
    fn declare(&mut self, scope: &str, name: &str, options: &[UninterpretedOption]) -> Result<String, SchemaError> {
        if !is_name(name) {
            return Err(invalid(format!("'{}' is not a valid name", excerpt(name))));
        }
        let name = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
        at_most(name.len(), NAME_BYTES, "bytes in a full name")?;
        at_most(name.split('.').count(), NESTING, "parts in a name")?;
        self.declarations += 1;
        self.options(options)?;
        Ok(name)
    }

    fn options(&mut self, options: &[UninterpretedOption]) -> Result<(), SchemaError> {
        // Compilers never leave these in a descriptor, and their nesting has not been checked.
        if !self.is_text && !options.is_empty() {
            return Err(invalid("the descriptor has uninterpreted options"));
        }
        self.option_bytes += options.iter().map(Message::encoded_len).sum::<usize>();
        self.declarations += options.len();
        at_most(self.declarations, DECLARATIONS, "declarations")
    }

    fn message(&mut self, scope: &str, message: &DescriptorProto) -> Result<(), SchemaError> {
        let scope = &self.declare(scope, message.name(), options!(message))?;
        for oneof in &message.oneof_decl {
            self.declare(scope, oneof.name(), options!(oneof))?;
        }
        let in_oneofs = message.field.iter().filter(|field| field.oneof_index.is_some()).count();
        self.most_oneof_fields = self.most_oneof_fields.max(in_oneofs);
        let reserved = message.reserved_range.iter().map(|range| range.start().into()..range.end().into());
        let extensible = message.extension_range.iter().map(|range| range.start().into()..range.end().into());
        self.ranges(scope, reserved.chain(extensible).collect())?;
        check_reserved(scope, &message.reserved_name, message.field.iter().map(|field| field.name()))?;
        message.extension_range.iter().try_for_each(|range| self.options(options!(range)))?;
        message.field.iter().chain(&message.extension).try_for_each(|field| self.field(scope, field))?;
        message.enum_type.iter().try_for_each(|enumeration| self.enumeration(scope, enumeration))?;
        message.nested_type.iter().try_for_each(|nested| self.message(scope, nested))
    }

    fn field(&mut self, scope: &str, field: &FieldDescriptorProto) -> Result<(), SchemaError> {
        let name = self.declare(scope, field.name(), options!(field))?;
        self.extensions += usize::from(field.extendee.is_some());
        self.defaults += usize::from(field.default_value.is_some());
        if field.r#type() == Type::Bytes && !is_escaped(field.default_value()) {
            return Err(invalid(format!("the field {name} has an invalid default")));
        }
        // The accessor returns `double` for a missing or unknown type.
        if field.type_name().is_empty() && field.r#type != Some(field.r#type().into()) {
            return Err(invalid(format!("the field {name} has no valid type")));
        }
        Ok(())
    }

    fn enumeration(&mut self, scope: &str, enumeration: &EnumDescriptorProto) -> Result<(), SchemaError> {
        let name = self.declare(scope, enumeration.name(), options!(enumeration))?;
        for value in &enumeration.value {
            self.declare(scope, value.name(), options!(value))?;
        }
        self.most_enum_values = self.most_enum_values.max(enumeration.value.len());
        let ranges = enumeration.reserved_range.iter().map(|range| range.start().into()..i64::from(range.end()) + 1);
        self.ranges(&name, ranges.collect())?;
        check_reserved(&name, &enumeration.reserved_name, enumeration.value.iter().map(|value| value.name()))
    }

    fn ranges(&mut self, scope: &str, mut ranges: Vec<Range<i64>>) -> Result<(), SchemaError> {
        self.declarations += ranges.len();
        self.most_ranges = self.most_ranges.max(ranges.len());
        ranges.sort_by_key(|range| range.start);
        if ranges.iter().any(Range::is_empty) || ranges.windows(2).any(|pair| pair[0].end > pair[1].start) {
            return Err(invalid(format!("{scope} has empty or overlapping ranges of numbers")));
        }
        Ok(())
    }
}

fn check_reserved<'a>(
    scope: &str,
    reserved: &[String],
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), SchemaError> {
    let reserved: BTreeSet<_> = reserved.iter().map(String::as_str).collect();
    match names.find(|name| reserved.contains(name)) {
        Some(name) => Err(invalid(format!("{scope} uses the reserved name {}", excerpt(name)))),
        None => Ok(()),
    }
}

/// Whether the default of a `bytes` field is safe to link. The linker can panic on other characters
/// than ASCII, and on an octal escape above 255.
fn is_escaped(default: &str) -> bool {
    let overflows = |text: &[u8]| matches!(text, [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7']);
    default.is_ascii() && !default.split(r"\\").any(|part| part.as_bytes().windows(4).any(overflows))
}
