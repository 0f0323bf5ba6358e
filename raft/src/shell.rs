//! Builds the commands that messages suggest.
//!
//! A client chooses a name, and an operator pastes the command into a shell. Neither the shell nor
//! the program may read the name as syntax. `tests/it/suggested_commands.rs` checks that no other
//! code puts a name into a command.

use std::fmt::{Display, Write};

/// Replaces each `{}` in `template` with the next value, and quotes the words that need it.
///
/// The template has single spaces between its words, and its positional arguments before its
/// options. A value with a leading dash is joined to its option by `=`, or moves behind `--`.
/// The values add no backtick or control character, so a message can put the result in backticks.
pub fn command(template: &str, values: &[&dyn Display]) -> String {
    debug_assert_eq!(template.matches("{}").count(), values.len(), "{template}");
    let mut values = values.iter();
    let mut leading = Vec::new();
    let mut options: Vec<String> = Vec::new();
    let mut trailing = Vec::new();
    for pattern in template.split(' ') {
        let mut parts = pattern.split("{}");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for (part, value) in parts.zip(&mut values) {
            let _ = write!(text, "{value}{part}");
        }
        let word = if pattern.contains("{}") { quote(&text) } else { text.clone() };
        match options.last_mut() {
            _ if pattern.starts_with('-') => options.push(word),
            Some(option) => option.extend([if text.starts_with('-') { "=" } else { " " }, word.as_str()]),
            None if !trailing.is_empty() => trailing.push(word),
            None if text.starts_with('-') => trailing = vec!["--".to_owned(), word],
            None => leading.push(word),
        }
    }
    [leading, options, trailing].concat().join(" ")
}

/// Quotes `word` for a shell, if it needs that. `console/lib/shell-word.js` is the inverse.
fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,:/@+=".contains(c);
    let is_printable = |c: char| c.is_alphanumeric() || c == ' ' || (c.is_ascii_graphic() && c != '`');
    if word.contains('\0') {
        // No argument can hold a NUL. A shell would cut the word there, which gives another name.
        return "NAME_WITH_NUL".to_owned();
    }
    // zsh expands a leading `=`.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    // A web page would collapse two spaces into one.
    let needs_octal = !word.chars().all(is_printable) || word.contains("  ");
    let mut quoted = String::from(if needs_octal { "$'" } else { "'" });
    for character in word.chars() {
        if needs_octal && !is_plain(character) {
            // Quotes too, so that a shell without `$'…'` still reads one word.
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(quoted, "\\{byte:03o}");
            }
        } else if matches!(character, '\'' | '\\') {
            // In fish, a backslash is special even between single quotes.
            let _ = write!(quoted, "'\\{character}'");
        } else {
            quoted.push(character);
        }
    }
    quoted + "'"
}
