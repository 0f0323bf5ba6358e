//! Makes text from clients (group ids, client ids, config values) safe to print on one line.
//!
//! Escape text where it is displayed, never where it is stored or compared. The log formatter and
//! the command line's output functions do so for their callers.

use std::borrow::Cow;
use std::fmt::Write;

/// The error message, without an error code, with which a broker describes a paused group. Kafka's
/// clients know no such state, and ignore the message.
pub const GROUP_IS_PAUSED: &str = "The group is paused.";

/// Replaces each character that could end a line, control a terminal or reorder the text around it
/// with its JSON escape: `\n`, `\r`, `\t` or `\u001b`.
///
/// Backslashes are kept. Escaping twice is therefore the same as escaping once, and a line of
/// serialized JSON keeps its value.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            other if needs_escape(other) => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(other));
            }
            other => escaped.push(other),
        }
    }
    Cow::Owned(escaped)
}

/// Like [`escape`], and writes bytes that are not UTF-8 as `\xff`.
pub fn escape_bytes(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let _ = write!(escaped, "{}{}", escape(chunk.valid()), chunk.invalid().escape_ascii());
    }
    escaped
}

/// Control characters, the line and paragraph separators, and the explicit directional formatting
/// characters of Unicode Annex 9.
fn needs_escape(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_and_terminal_controls_are_escaped() {
        assert_eq!(escape("a\r\n\tb\x1b[2J\0\x7f"), r"a\r\n\tb\u001b[2J\u0000\u007f");
        assert_eq!(escape("\u{85}\u{9b}\u{2028}\u{202e}\u{2066}"), r"\u0085\u009b\u2028\u202e\u2066");
        assert_eq!(escape_bytes(b"caf\xe9\n\xc3\xa9"), r"caf\xe9\né");
    }

    #[test]
    fn printable_text_is_unchanged() {
        let text = "DOMAIN\\user \"cafe\u{301}\" 注文 👩\u{200d}💻";
        assert_eq!(escape(text), text);
    }

    #[test]
    fn escaping_is_idempotent_and_keeps_the_value_of_json() {
        let text: String = ('\0'..='\u{2100}').flat_map(|character| ['\\', character]).collect();
        assert_eq!(escape(&escape(&text)), escape(&text));
        let json = serde_json::to_string(&text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&escape(&json)).unwrap(), text);
    }
}
