//! Reads one file, from `.proto` text or from a `FileDescriptorProto` in base64.

use super::guard::{DECLARATIONS, NAME_BYTES, NESTING};
use super::validate::next_field;
use super::{at_most, invalid};
use crate::SchemaError;
use crate::error::excerpt;
use crate::limits::SCHEMA_BYTES;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use prost::Message;
use prost_types::{FileDescriptorProto, SourceCodeInfo};

pub struct Source {
    /// Lacks the custom options of a descriptor, which only `encoded` has.
    pub file: FileDescriptorProto,
    pub encoded: Vec<u8>,
    /// Present for text. The linker never sees it, since it would scan it for each option.
    pub positions: Option<SourceCodeInfo>,
}

impl Source {
    pub fn read(text: &str) -> Result<Self, SchemaError> {
        let text = plain(text);
        if text.trim().is_empty() {
            return Err(invalid("the schema is empty"));
        }
        match from_base64(&text) {
            Some(encoded) => Self::descriptor(encoded),
            None => Self::text(&scan(&text)?),
        }
    }

    pub fn descriptor(encoded: Vec<u8>) -> Result<Self, SchemaError> {
        let file = FileDescriptorProto::decode(&*encoded).map_err(|_| malformed())?;
        match file.syntax() {
            "" | "proto2" | "proto3" => Ok(Self { file, encoded, positions: None }),
            "editions" => Err(editions()),
            other => Err(invalid(format!("unknown syntax '{}'", excerpt(other)))),
        }
    }

    fn text(text: &str) -> Result<Self, SchemaError> {
        if text.trim_start().strip_prefix("edition").is_some_and(|rest| rest.trim_start().starts_with('=')) {
            return Err(editions());
        }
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
        let positions = file.source_code_info.take();
        Ok(Self { encoded: file.encode_to_vec(), file, positions })
    }
}

/// Without a byte order mark and carriage returns.
pub fn plain(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

/// Every statement has a character that base64 lacks.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD_NO_PAD.decode(text.replace('\n', "").trim().trim_end_matches('=')).ok()
}

/// Replaces the name, imports, positions and syntax of a descriptor, and keeps its custom options.
pub fn with_header(mut descriptor: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, SchemaError> {
    let mut result = header.encode_to_vec();
    while !descriptor.is_empty() {
        let start = descriptor;
        // The package, the four kinds of declaration and the options.
        if let (2 | 4..=8, _) = next_field(&mut descriptor).map_err(|_| malformed())? {
            result.extend_from_slice(&start[..start.len() - descriptor.len()]);
        }
    }
    Ok(result)
}

/// Blanks the comments, and refuses text that would cost the parsers too much stack or memory.
pub fn scan(text: &str) -> Result<String, SchemaError> {
    let mut result = String::with_capacity(text.len());
    // The closing bracket, the offset of the opening one, and the commas before that.
    let mut open = Vec::new();
    let mut commas = 0;
    let mut copied_bytes = 0;
    let mut items = 0;
    let mut name_bytes = 0;
    let mut name_dots = 0;
    while let Some(first) = text[result.len()..].chars().next() {
        let offset = result.len();
        let rest = &text[offset..];
        let (length, is_comment) =
            token(rest, first).ok_or_else(|| error_at(text, offset, "unterminated string or comment"))?;
        if is_comment || first.is_ascii_whitespace() || first == '\x0b' {
            result.extend(rest[..length].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
            continue;
        }
        result.push_str(&rest[..length]);
        match first {
            '{' => open.push(('}', offset, 0)),
            '<' => open.push(('>', offset, 0)),
            '[' => open.push((']', offset, commas)),
            '}' | '>' | ']' => match open.pop() {
                // The parser copies the options of `extensions 1, 2 [...]` for each range.
                Some((closing, start, copies)) if closing == first => copied_bytes += copies * (offset - start),
                _ => return Err(error_at(text, offset, &format!("unexpected '{first}'"))),
            },
            ',' => commas += 1,
            ';' | ':' | '=' => commas = 0,
            _ => {}
        }
        if first.is_ascii_alphanumeric() || "_.()".contains(first) {
            // Each dot in an option's name nests its value.
            name_dots += usize::from(first == '.');
            name_bytes += 1;
        } else {
            name_dots = 0;
            name_bytes = 0;
            items += usize::from(";,:{".contains(first));
        }
        at_most(open.len(), NESTING, "nested brackets")?;
        at_most(name_dots, NESTING, "parts in a name")?;
        at_most(name_bytes, 2 * NAME_BYTES, "bytes in the names of a declaration")?;
        at_most(items, DECLARATIONS, "declarations")?;
        at_most(copied_bytes, SCHEMA_BYTES / 8, "bytes in the options of extension ranges")?;
    }
    Ok(result)
}

/// The length of the comment, string or character that starts `text`, and whether it is a comment.
fn token(text: &str, first: char) -> Option<(usize, bool)> {
    match text.as_bytes() {
        [b'/', b'/', ..] | [b'#', ..] => Some((text.find('\n').unwrap_or(text.len()), true)),
        [b'/', b'*', ..] => Some((text[2..].find("*/")? + 4, true)),
        [quote @ (b'"' | b'\''), rest @ ..] => {
            let mut escaped = false;
            let length = rest.iter().take_while(|byte| **byte != b'\n').position(|byte| {
                let closes = !escaped && byte == quote;
                escaped = !escaped && *byte == b'\\';
                closes
            })?;
            Some((length + 2, false))
        }
        _ => Some((first.len_utf8(), false)),
    }
}

fn error_at(text: &str, offset: usize, problem: &str) -> SchemaError {
    let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    invalid(format!("line {line}: {}", excerpt(problem)))
}

fn malformed() -> SchemaError {
    invalid("the schema is neither .proto text nor a FileDescriptorProto in base64")
}

fn editions() -> SchemaError {
    SchemaError::Unsupported("Protobuf editions are not supported; use the syntax proto2 or proto3".to_owned())
}
