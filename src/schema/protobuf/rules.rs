//! Checks the rules of `protoc` that the linker cannot apply, because it sees the file
//! [rewritten](super::lower) as proto2.
//!
//! Invariant: only a file and a field can set the features that decide a field's encoding. So
//! [`super::model`] need not look at the scopes between them.

use super::dialect::{Dialect, Dialects, features};
use super::printer::camel_case;
use super::{invalid, lower};
use crate::SchemaError;
use crate::error::excerpt;
use prost_reflect::{DynamicMessage, EnumDescriptor, ExtensionDescriptor, FileDescriptor, Kind, MessageDescriptor};
use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};
use std::collections::BTreeMap;

type CheckResult = Result<(), SchemaError>;

pub struct Rules<'a> {
    dialects: &'a Dialects,
    /// Whether an enum is open, by name. Its options can be too large to decode for each field.
    open: BTreeMap<String, bool>,
}

impl<'a> Rules<'a> {
    pub fn check(file: &FileDescriptor, dialects: &'a Dialects) -> CheckResult {
        let mut rules = Self { dialects, open: BTreeMap::new() };
        let dialect = dialects[file.name()];
        check_features("the file", dialect, &file.options(), |_, value| value != "LEGACY_REQUIRED")?;
        file.enums().try_for_each(|enumeration| rules.enumeration(&enumeration, dialect))?;
        file.extensions().try_for_each(|extension| rules.extension(&extension, dialect))?;
        file.messages().try_for_each(|message| rules.message(&message, dialect))
    }

    fn message(&mut self, message: &MessageDescriptor, dialect: Dialect) -> CheckResult {
        check_features(message.full_name(), dialect, &message.options(), |feature, _| feature == "json_format")?;
        let dialect = dialect.within(|| message.options());
        check_json_names(message, dialect)?;
        message.oneofs().try_for_each(|it| check_features(it.full_name(), dialect, &it.options(), |_, _| false))?;
        // An entry has copies of its map's features.
        for field in message.fields().filter(|_| !message.is_map_entry()) {
            self.field(field.full_name(), field.field_descriptor_proto(), &field.kind(), field.options(), dialect)?;
        }
        message.child_enums().try_for_each(|enumeration| self.enumeration(&enumeration, dialect))?;
        message.child_extensions().try_for_each(|extension| self.extension(&extension, dialect))?;
        message.child_messages().try_for_each(|nested| self.message(&nested, dialect))
    }

    fn extension(&mut self, field: &ExtensionDescriptor, dialect: Dialect) -> CheckResult {
        self.field(field.full_name(), field.field_descriptor_proto(), &field.kind(), field.options(), dialect)
    }

    fn field(
        &mut self,
        name: &str,
        field: &FieldDescriptorProto,
        kind: &Kind,
        options: DynamicMessage,
        dialect: Dialect,
    ) -> CheckResult {
        if !dialect.syntax.is_edition() {
            return Ok(());
        }
        let is_repeated = field.label() == Label::Repeated;
        let is_plain = !is_repeated && field.oneof_index.is_none() && field.extendee.is_none();
        let is_message = kind.as_message().is_some();
        let is_map = kind.as_message().is_some_and(MessageDescriptor::is_map_entry);
        check_features(name, dialect, &options, |feature, value| match (feature, value) {
            ("field_presence", "IMPLICIT") => is_plain && !is_message,
            ("field_presence", _) => is_plain,
            ("repeated_field_encoding", "PACKED") => {
                is_repeated && !is_message && !matches!(kind, Kind::String | Kind::Bytes)
            }
            ("repeated_field_encoding", _) => is_repeated,
            ("message_encoding", _) => is_message && !is_map,
            ("utf8_validation", _) => is_map || *kind == Kind::String,
            _ => false,
        })?;
        let is_implicit = !is_repeated && !dialect.within(|| options).has_presence(field);
        let problem = if field.label() == Label::Required || field.proto3_optional() {
            "needs features.field_presence instead of its label"
        } else if field.r#type() == Type::Group {
            "needs features.message_encoding instead of a group"
        } else if field.options.as_ref().is_some_and(|options| options.packed.is_some()) {
            "needs features.repeated_field_encoding instead of the option packed"
        } else if is_implicit && field.default_value.is_some() {
            "has implicit presence, so it cannot have a default"
        } else if is_implicit && kind.as_enum().is_some_and(|enumeration| !self.is_open(enumeration)) {
            "has implicit presence, so it cannot have a closed enum"
        } else {
            return Ok(());
        };
        Err(invalid(format!("the field {name} {problem}")))
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor, dialect: Dialect) -> CheckResult {
        let name = enumeration.full_name();
        check_features(name, dialect, &enumeration.options(), |feature, _| {
            matches!(feature, "enum_type" | "json_format")
        })?;
        if enumeration.default_value().number() != 0 && self.is_open(enumeration) {
            return Err(invalid(format!("the first value of the open enum {name} must be zero")));
        }
        Ok(())
    }

    fn is_open(&mut self, enumeration: &EnumDescriptor) -> bool {
        let resolve = || self.dialects[enumeration.parent_file().name()].within(|| enumeration.options()).open_enums;
        *self.open.entry(enumeration.full_name().to_owned()).or_insert_with(resolve)
    }
}

fn check_features(
    name: &str,
    dialect: Dialect,
    options: &DynamicMessage,
    allows: impl Fn(&str, &str) -> bool,
) -> CheckResult {
    for (feature, value) in features(options) {
        if value.is_empty() {
            return Err(invalid(format!("{name} has an unknown value for features.{feature}")));
        }
        if !(dialect.syntax.is_edition() && (feature == "enforce_naming_style" || allows(&feature, &value))) {
            return Err(invalid(format!("{name} cannot have features.{feature} = {value}")));
        }
    }
    Ok(())
}

/// The default names must differ, as must the effective ones. Proto2 compares only custom names.
fn check_json_names(message: &MessageDescriptor, dialect: Dialect) -> CheckResult {
    let options = message.options();
    if options.get_field_by_name("deprecated_legacy_json_field_conflicts").is_some_and(|it| it.as_bool() == Some(true))
    {
        return Ok(());
    }
    let mut defaults = BTreeMap::new();
    let mut effective = BTreeMap::new();
    for field in &message.descriptor_proto().field {
        let claim = |names: &mut BTreeMap<_, _>, name: &str| match names.insert(name.to_owned(), field.name()) {
            Some(other) => Err(invalid(format!(
                "the fields {other} and {} of {} both have the JSON name {}",
                field.name(),
                message.full_name(),
                excerpt(name)
            ))),
            None => Ok(()),
        };
        let default = camel_case(field.name());
        let name = lower::json_name(field, dialect);
        if dialect.unique_json_names {
            claim(&mut defaults, &default)?;
        }
        if dialect.unique_json_names || name != default {
            claim(&mut effective, name)?;
        }
    }
    Ok(())
}
