//! Tokenizes, checks and reformats JSON text without building a tree. Unlike `serde_json::Value`,
//! this keeps key order and the spelling of numbers.
//!
//! No function recurses or needs valid syntax: each accepts any text.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer, Visitor};

/// Deeper lines are not indented further, which bounds the growth of a text.
const INDENT_LEVELS: usize = 20;

/// `serde_json::Value` parses the string under this key as JSON, with a new recursion limit.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// Fails if more than `max` brackets are open at once, or if a key hides further nesting.
pub fn check_depth(text: &str, max: usize) -> Result<(), String> {
    let hides = |key: &str| {
        key.len() > RAW_VALUE_KEY.len() && serde_json::from_str::<String>(key).is_ok_and(|key| key == RAW_VALUE_KEY)
    };
    if tokens(text).zip(tokens(text).skip(1)).any(|(key, next)| next == ":" && hides(key)) {
        return Err(format!("the key {RAW_VALUE_KEY} is reserved"));
    }
    check_brackets(text, max)
}

/// Like [`check_depth`], for a text that never becomes a `serde_json::Value`.
pub fn check_brackets(text: &str, max: usize) -> Result<(), String> {
    let mut depth = 0usize;
    for token in tokens(text) {
        match token {
            "{" | "[" if depth == max => return Err(format!("the JSON is nested more than {max} levels deep")),
            "{" | "[" => depth += 1,
            "}" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

/// The content of a JSON string.
pub struct Unquoted<'a> {
    pub text: Cow<'a, str>,
    /// Whether U+FFFD has replaced an unpaired surrogate, which JSON allows and `str` does not.
    pub is_lossy: bool,
}

/// Decodes a string token. `None` without quotes, or for an invalid escape. Only a string with
/// escapes is copied.
#[inline]
pub fn unquote(token: &str) -> Option<Unquoted<'_>> {
    let inner = token.strip_prefix('"')?.strip_suffix('"')?;
    if !inner.as_bytes().contains(&b'\\') {
        return Some(Unquoted { text: inner.into(), is_lossy: false });
    }
    serde_json::Deserializer::from_str(token).deserialize_bytes(Wtf8).ok()
}

/// As bytes, `serde_json` returns WTF-8: an unpaired surrogate is 0xED and two more bytes.
struct Wtf8;

impl Visitor<'_> for Wtf8 {
    type Value = Unquoted<'static>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        if let Ok(text) = std::str::from_utf8(bytes) {
            return Ok(Unquoted { text: text.to_owned().into(), is_lossy: false });
        }
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().starts_with(&[0xed]).then_some(char::REPLACEMENT_CHARACTER));
        }
        Ok(Unquoted { text: text.into(), is_lossy: true })
    }
}

/// Removes the whitespace outside strings. Check the syntax first: `1 2` becomes `12`.
pub fn minify(text: &str) -> String {
    tokens(text).collect()
}

/// Puts each member and item on its own line.
pub fn indent(text: &str) -> String {
    let mut indented = String::new();
    let mut depth = 0usize;
    let mut previous = "";
    for token in tokens(text) {
        let opened = matches!(previous, "{" | "[");
        let closes = matches!(token, "}" | "]");
        depth = (depth + usize::from(opened)).saturating_sub(usize::from(closes));
        if opened != closes || previous == "," {
            indented.push('\n');
            indented.extend(std::iter::repeat_n("  ", depth.min(INDENT_LEVELS)));
        } else if previous == ":" {
            indented.push(' ');
        }
        indented.push_str(token);
        previous = token;
    }
    indented
}

/// Punctuation, strings with their quotes, and other literals.
pub fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    let delimits =
        |byte: u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"') || byte.is_ascii_whitespace();
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let bytes = text.as_bytes();
        let length = match *bytes.first()? {
            b'"' => string_length(bytes),
            first if delimits(first) => 1,
            _ => text.bytes().position(delimits).unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(length);
        text = rest;
        Some(token)
    })
}

/// The length of the string that starts `bytes`, with both quotes. A string that is not closed ends
/// with the text.
fn string_length(bytes: &[u8]) -> usize {
    let mut at = 1;
    while let Some(plain) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if bytes[at + plain] == b'"' {
            return at + plain + 1;
        }
        at += plain + 2;
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_keeps_order_numbers_and_strings() {
        let indented = "{\n  \"z\": [\n    1.0e3,\n    {}\n  ],\n  \"a\": \"é \\\" [[[[ \\\\\"\n}";
        let minified = r#"{"z":[1.0e3,{}],"a":"é \" [[[[ \\"}"#;
        assert_eq!(minify(indented), minified);
        assert_eq!(indent(minified), indented);
        assert!(check_depth(minified, 3).is_ok());
        assert!(check_depth(minified, 2).is_err());
    }

    #[test]
    fn nesting_cannot_hide_in_a_string() {
        let text = r#"{"\u0024serde_json::private::RawValue" : "[[[1]]]"}"#;
        assert_eq!(serde_json::from_str::<serde_json::Value>(text).unwrap(), serde_json::json!([[[1]]]));
        assert!(check_depth(text, 2).is_err());
    }

    #[test]
    fn broken_text_is_tolerated() {
        for text in ["", "]]", "\"", "\"\\", "\"\\é", "é{"] {
            assert_eq!(minify(&indent(text)), text);
        }
    }
}
