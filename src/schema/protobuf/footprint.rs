//! Estimates the memory that the declarations of one file take while it is parsed.

use super::guard::NAME_BYTES;
use super::source::{from_base64, plain, scan};
use super::validate::next_field;

const DECLARATION_BYTES: usize = 3700;
/// A full name is copied into indexes, type names and printed texts.
const NAME_COPIES: usize = 16;
/// The recursion limit of `prost`.
const DEPTH: usize = 100;

pub fn parse_bytes(text: &str) -> usize {
    let text = plain(text);
    match from_base64(&text) {
        Some(encoded) => descriptor(&encoded, 0, 0),
        // The parse stops at the same error.
        None => scan(&text).map_or(0, |text| statements(&text)),
    }
}

fn declaration(scope_bytes: usize) -> usize {
    DECLARATION_BYTES + NAME_COPIES * scope_bytes.min(NAME_BYTES)
}

fn statements(text: &str) -> usize {
    let mut declarations = 0;
    let mut package = 0;
    let mut scopes = Vec::new();
    let mut longest = 0;
    for piece in text.split_inclusive([';', ',', ':', '{', '}', '[', '<']).map(str::trim) {
        if piece.starts_with("package") {
            package = package.max(piece.len());
        }
        declarations += match piece.bytes().last() {
            Some(b'{') => {
                let scope = scopes.last().unwrap_or(&0) + piece.len();
                scopes.push(scope);
                longest = longest.max(scope);
                2
            }
            Some(b'}') => {
                scopes.pop();
                0
            }
            // A map is a message with two fields.
            Some(b'<') => 2,
            // In proto3, it has a oneof of its own.
            _ if piece.starts_with("optional") => 2,
            _ => 1,
        };
    }
    declarations * declaration(package + longest)
}

/// Counts each value that looks like a message as a declaration.
fn descriptor(encoded: &[u8], scope_bytes: usize, depth: usize) -> usize {
    // The field number of a file's `package`, or of any other declaration's `name`.
    let name = if depth == 0 { 2 } else { 1 };
    let names = delimited(encoded).filter(|(number, _)| *number == name);
    let scope_bytes = scope_bytes + names.map(|(_, text)| text.len()).max().unwrap_or(0);
    let weight = |(number, value): (u32, &[u8])| match (depth, number) {
        // The file's `source_code_info`.
        (0, 9) => 128 * value.len(),
        _ if depth == DEPTH || (!value.is_empty() && value.iter().all(u8::is_ascii_graphic)) => 100 + 8 * value.len(),
        _ => declaration(scope_bytes) * 5 / 4 + descriptor(value, scope_bytes, depth + 1),
    };
    delimited(encoded).map(weight).sum()
}

/// The length-delimited fields before the first error.
fn delimited(mut encoded: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    // The low three bits of a tag are its wire type, and 2 means length-delimited.
    std::iter::from_fn(move || Some((encoded.first()? & 7, next_field(&mut encoded).ok()?)))
        .filter_map(|(wire_type, field)| (wire_type == 2).then_some(field))
}
