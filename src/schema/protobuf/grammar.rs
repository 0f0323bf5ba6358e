//! Parses the text that `protoc` accepts, with a parser that knows only most of proto2 and proto3.
//!
//! Statements are rewritten before the parse, on their own lines, and the result is corrected:
//!
//! - An edition becomes proto2, with `optional` before each field that needs a label.
//! - A reserved name becomes a placeholder, since the parser refuses names such as `_id`.
//! - `extensions 5 [...]` becomes a range.
//! - In options, `inf` and `nan` become numbers, and a list of messages gets its optional colon.

use super::dialect::{Syntax, unsupported_keywords};
use super::invalid;
use super::source::{error_at, token};
use crate::SchemaError;
use crate::error::excerpt;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption};
use std::collections::{BTreeMap, BTreeSet};

/// Gives the options of these declarations to [`add_float`]. Their types share no trait.
macro_rules! add_floats {
    ($($declarations:expr),+) => {$(
        for options in IntoIterator::into_iter($declarations).filter_map(|it| it.options.as_mut()) {
            options.uninterpreted_option.iter_mut().for_each(add_float);
        }
    )+};
}

/// Returns the file's descriptor and syntax. `text` must have passed [`super::source::scan`].
pub fn parse(text: &str) -> Result<(FileDescriptorProto, Syntax), SchemaError> {
    let mut rewriter = Rewriter::default();
    statements(text).try_for_each(|statement| rewriter.statement(statement))?;
    let text = &rewriter.text;
    let mut file = protox_parse::parse("", text).map_err(|error| match error.span() {
        // The library gives an invalid import path this message too.
        Some(span)
            if error.to_string() == "invalid group name"
                && matches!(text.as_bytes().get(span.start), Some(b'"' | b'\'')) =>
        {
            error_at(text, span.start, "an import path must be relative, without ./, ../, // or backslashes")
        }
        Some(span) => error_at(text, span.start, &error.to_string()),
        None => invalid(excerpt(&error.to_string())),
    })?;
    file.message_type.iter_mut().for_each(|message| rewriter.correct(message));
    file.enum_type.iter_mut().for_each(|enumeration| rewriter.correct_enum(enumeration));
    add_floats!([&mut file], &mut file.extension, &mut file.service);
    add_floats!(file.service.iter_mut().flat_map(|service| &mut service.method));
    let syntax = rewriter.edition.map_or_else(|| Syntax::named(file.syntax()), Ok)?;
    Ok((file, syntax))
}

#[derive(Default)]
struct Rewriter<'a> {
    text: String,
    edition: Option<Syntax>,
    /// The first word of each open block.
    blocks: Vec<&'a str>,
    /// The reserved names, by placeholder.
    reserved: BTreeMap<String, String>,
}

impl<'a> Rewriter<'a> {
    fn statement(&mut self, spaced: &'a str) -> Result<(), SchemaError> {
        let is_first = self.text.is_empty();
        let statement = spaced.trim_ascii_start();
        self.text += &spaced[..spaced.len() - statement.len()];
        let mut head = words(statement);
        let head = [(); 3].map(|()| head.next().unwrap_or_default());
        let is_edition = self.edition.is_some();
        let block = self.blocks.last().copied().unwrap_or_default();
        let has_fields = is_edition && matches!(block, "message" | "extend");
        let rewritten = match head {
            ["edition", "=", _] if is_first => {
                let year = statement.split_once('=').and_then(|(_, value)| string(value.strip_suffix(';')?));
                self.edition = Some(Syntax::of_year(&year.ok_or_else(|| self.error("expected a string and ';'"))?)?);
                Some("syntax = 'proto2';".to_owned())
            }
            ["export" | "local", "message" | "enum", name] | ["import", "option", name]
                if is_edition && name != "=" =>
            {
                return Err(unsupported_keywords());
            }
            ["reserved", name, _]
                if is_string(name) || (is_edition && is_name(name) && matches!(block, "message" | "enum")) =>
            {
                Some(self.reserve(statement)?)
            }
            ["extensions", number, _] if number.starts_with(|first: char| first.is_ascii_digit()) => {
                as_range(statement)
            }
            ["optional" | "required", ..] if has_fields => {
                return Err(self.error("editions use features.field_presence instead of this label"));
            }
            ["repeated", ..] | ["map", "<", _] => None,
            ["message" | "enum" | "oneof" | "extend" | "option" | "reserved", ..] if block == "message" => None,
            [first, ..] if has_fields && (first == "." || is_name(first)) => Some(format!("optional {statement}")),
            _ => None,
        };
        let rewritten = rewritten.as_deref().unwrap_or(statement);
        push_with_plain_values(&mut self.text, rewritten);
        self.text.extend(statement.matches('\n').skip(rewritten.matches('\n').count()));
        if statement.ends_with('{') {
            self.blocks.push(head[0]);
        } else if statement.ends_with('}') {
            self.blocks.pop();
        }
        Ok(())
    }

    fn reserve(&mut self, statement: &str) -> Result<String, SchemaError> {
        let mut placeholders = Vec::new();
        let mut rest = &statement["reserved".len()..];
        while !rest.is_empty() || !statement.ends_with(';') {
            let length = tokens(rest).take_while(|token| !matches!(*token, "," | ";")).map(str::len).sum();
            let item = rest[..length].trim_ascii();
            let name = match self.edition {
                Some(_) => is_name(item).then(|| item.to_owned()).ok_or("expected names without quotes, and ';'"),
                None => string(item).ok_or("expected names in quotes, and ';'"),
            };
            let name = name.map_err(|problem| self.error(problem))?;
            let placeholder = format!("r{}", self.reserved.len());
            placeholders.push(format!("'{placeholder}'"));
            self.reserved.insert(placeholder, name);
            rest = rest.get(length + 1..).unwrap_or_default();
        }
        Ok(format!("reserved {};", placeholders.join(",")))
    }

    fn restore(&mut self, names: &mut [String]) {
        for name in names {
            if let Some(original) = self.reserved.remove(name) {
                *name = original;
            }
        }
    }

    fn correct(&mut self, message: &mut DescriptorProto) {
        self.restore(&mut message.reserved_name);
        add_floats!([&mut *message], &mut message.field, &mut message.oneof_decl);
        add_floats!(&mut message.extension, &mut message.extension_range);
        name_synthetic_oneofs(message);
        if self.edition.is_some() {
            copy_features_to_entries(message);
        }
        message.enum_type.iter_mut().for_each(|enumeration| self.correct_enum(enumeration));
        message.nested_type.iter_mut().for_each(|nested| self.correct(nested));
    }

    fn correct_enum(&mut self, enumeration: &mut EnumDescriptorProto) {
        self.restore(&mut enumeration.reserved_name);
        add_floats!([&mut *enumeration], &mut enumeration.value);
    }

    fn error(&self, problem: &str) -> SchemaError {
        error_at(&self.text, self.text.len(), problem)
    }
}

/// Spells the values of options as the libraries expect them.
fn push_with_plain_values(text: &mut String, statement: &str) {
    let mut before = ["", ""];
    let mut rest = statement;
    for token in tokens(statement) {
        rest = &rest[token.len()..];
        *text += match (before, token) {
            (["=", "-"], "inf") => "1e999",
            ([_, name], "[") if is_name(name) && matches!(words(rest).next(), Some("{" | "<" | "]")) => ":[",
            _ => token,
        };
        if !matches!(token, " " | "\n") {
            before = [before[1], token];
        }
    }
}

/// Gives `inf` and `nan` their numeric value. The identifier stays, since only the linker knows
/// whether it names an enum value.
fn add_float(option: &mut UninterpretedOption) {
    if matches!(option.identifier_value(), "inf" | "nan") {
        option.double_value = option.identifier_value().parse().ok();
    }
}

/// Names the synthetic oneofs. That of proto3's `optional id` is `_id`. Like `protoc`, prepends `X`
/// until that is free.
fn name_synthetic_oneofs(message: &mut DescriptorProto) {
    let optional = message.field.iter().filter(|field| field.proto3_optional());
    let declared = message.oneof_decl.len().saturating_sub(optional.clone().count());
    let (declared, synthetic) = message.oneof_decl.split_at_mut(declared);
    let mut taken: BTreeSet<_> = message.field.iter().map(|field| field.name().to_owned()).collect();
    // The linker refuses duplicate fields, for which the names would grow without a bound.
    if taken.len() < message.field.len() {
        return;
    }
    taken.extend(declared.iter().map(|oneof| oneof.name().to_owned()));
    for (field, oneof) in optional.zip(synthetic) {
        let mut name = format!("_{}", field.name().strip_prefix('_').unwrap_or(field.name()));
        while !taken.insert(name.clone()) {
            name.insert(0, 'X');
        }
        oneof.name = Some(name);
    }
}

/// Copies the features of each map to its key and its value, where clients read them.
fn copy_features_to_entries(message: &mut DescriptorProto) {
    let maps = message.field.iter().filter(|field| field.r#type.is_some());
    let mut maps: BTreeMap<_, _> =
        maps.filter_map(|field| Some((field.type_name(), field.options.as_ref()?))).collect();
    for entry in message.nested_type.iter_mut().filter(|it| it.options.as_ref().is_some_and(|it| it.map_entry())) {
        let options = maps.remove(entry.name()).into_iter().flat_map(|options| &options.uninterpreted_option);
        for option in
            options.filter(|it| it.name.first().is_some_and(|it| it.name_part == "features" && !it.is_extension))
        {
            for field in &mut entry.field {
                field.options.get_or_insert_default().uninterpreted_option.push(option.clone());
            }
        }
    }
}

/// Rewrites an `extensions` statement that has a single number before its options.
fn as_range(statement: &str) -> Option<String> {
    let (ranges, options) = statement.split_once('[')?;
    let last = ranges.strip_prefix("extensions")?.rsplit(',').next()?.trim_ascii();
    last.chars().all(is_word).then(|| format!("{ranges} to {last} [{options}"))
}

/// The value of adjacent string literals.
fn string(literals: &str) -> Option<String> {
    let option = words(literals).all(is_string).then(|| format!("option a = {literals};"))?;
    String::from_utf8(protox_parse::parse("", &option).ok()?.options?.uninterpreted_option.pop()?.string_value?).ok()
}

/// Splits after each `;`, `{` and `}` that is not part of an option's value.
fn statements(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut length = 0;
        let mut depth = 0;
        let mut previous = "";
        for token in tokens(text) {
            length += token.len();
            match token {
                " " | "\n" => continue,
                "{" if depth > 0 || previous == "=" => depth += 1,
                "}" if depth > 0 => depth -= 1,
                ";" | "{" | "}" if depth == 0 => break,
                _ => {}
            }
            previous = token;
        }
        take(&mut text, length)
    })
}

/// Words, strings, and each other character.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let length = match text.len() - text.trim_start_matches(is_word).len() {
            0 => token(text, text.chars().next()?).map_or(text.len(), |(length, _)| length),
            length => length,
        };
        take(&mut text, length)
    })
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    tokens(text).filter(|token| !matches!(*token, " " | "\n"))
}

fn take<'a>(text: &mut &'a str, length: usize) -> Option<&'a str> {
    let (start, rest) = text.split_at(length);
    *text = rest;
    (length > 0).then_some(start)
}

fn is_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

pub fn is_name(text: &str) -> bool {
    text.chars().all(is_word) && text.starts_with(|first: char| !first.is_ascii_digit())
}

fn is_string(token: &str) -> bool {
    token.starts_with(['"', '\''])
}
