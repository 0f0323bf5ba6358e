//! Reads one file, from `.proto` text or from a `FileDescriptorProto` in base64.

use super::dialect::{Syntax, unsupported_keywords};
use super::guard::{DECLARATIONS, NAME_BYTES, NESTING};
use super::validate::next_field;
use super::{at_most, grammar, invalid, lower};
use crate::SchemaError;
use crate::error::excerpt;
use crate::limits::SCHEMA_BYTES;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use prost::Message;
use prost::encoding::{decode_varint, uint64};
use prost_types::{FileDescriptorProto, SourceCodeInfo};

/// The numbers of fields that the libraries' descriptors lack.
const EDITION: u32 = 14;
const OPTION_IMPORTS: u32 = 15;
const MESSAGE_VISIBILITY: u32 = 11;
const ENUM_VISIBILITY: u32 = 6;

/// The numbers of the fields that list messages and enums, in a file and in a message.
const FILE_MESSAGES: u32 = 4;
const FILE_ENUMS: u32 = 5;
const NESTED_MESSAGES: u32 = 3;
const NESTED_ENUMS: u32 = 4;

pub struct Source {
    pub syntax: Syntax,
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
        let syntax = if file.syntax() == "editions" { edition(&encoded)? } else { Syntax::named(file.syntax())? };
        Ok(Self { syntax, file, encoded, positions: None })
    }

    fn text(text: &str) -> Result<Self, SchemaError> {
        let (mut file, syntax) = grammar::parse(text)?;
        let positions = file.source_code_info.take();
        Ok(Self { syntax, encoded: file.encode_to_vec(), file, positions })
    }
}

fn edition(file: &[u8]) -> Result<Syntax, SchemaError> {
    let number = values(file, EDITION).last().and_then(|mut bytes| decode_varint(&mut bytes).ok());
    let syntax = Syntax::of_number(number.unwrap_or_default())?;
    if values(file, OPTION_IMPORTS).next().is_some() || has_visibility(file, FILE_MESSAGES, FILE_ENUMS) {
        return Err(unsupported_keywords());
    }
    Ok(syntax)
}

/// Whether a message or enum is declared `export` or `local`. `messages` and `enums` are the
/// numbers of those lists in `scope`, a file or a message.
fn has_visibility(scope: &[u8], messages: u32, enums: u32) -> bool {
    let is_set = |declaration, number| values(declaration, number).any(|value| value != [0]);
    values(scope, enums).any(|enumeration| is_set(enumeration, ENUM_VISIBILITY))
        || values(scope, messages).any(|message| {
            is_set(message, MESSAGE_VISIBILITY) || has_visibility(message, NESTED_MESSAGES, NESTED_ENUMS)
        })
}

fn values(mut encoded: &[u8], field_number: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || next_field(&mut encoded).ok())
        .filter_map(move |(number, content)| (number == field_number).then_some(content))
}

/// The text without a byte order mark and carriage returns.
pub fn plain(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

/// Decodes a descriptor in base64. `None` for `.proto` text, because every statement has a
/// character that base64 lacks.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD_NO_PAD.decode(text.replace('\n', "").trim().trim_end_matches('=')).ok()
}

/// Replaces the name, imports, positions and syntax of a descriptor, and keeps its custom options.
pub fn with_header(descriptor: &[u8], header: &FileDescriptorProto, syntax: Syntax) -> Result<Vec<u8>, SchemaError> {
    let name = match syntax {
        Syntax::Proto2 => None,
        Syntax::Proto3 => Some("proto3".to_owned()),
        Syntax::Edition { .. } => Some("editions".to_owned()),
    };
    let mut result = FileDescriptorProto { syntax: name, ..header.clone() }.encode_to_vec();
    if let Syntax::Edition { number, .. } = syntax {
        uint64::encode(EDITION, &number, &mut result);
    }
    // Keeps the package, the four kinds of declaration and the options.
    result.extend(lower::edit(descriptor, |number, _, _| Ok(!matches!(number, 2 | 4..=8)))?);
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
pub fn token(text: &str, first: char) -> Option<(usize, bool)> {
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

pub fn error_at(text: &str, offset: usize, problem: &str) -> SchemaError {
    let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    invalid(format!("line {line}: {}", excerpt(problem)))
}

pub fn malformed() -> SchemaError {
    invalid("the schema is neither .proto text nor a FileDescriptorProto in base64")
}
