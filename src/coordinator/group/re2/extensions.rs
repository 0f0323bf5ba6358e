//! The syntax beyond RE2's that stored subscriptions can have, such as `(?x)` and `a*+`.

use regex_lite::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 4096;
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The most capture groups. The matcher allocates memory for each pair of a capture group and a
/// state.
const CAPTURE_GROUPS_MAX: usize = 64;

pub(super) fn compile(pattern: &str) -> Option<Regex> {
    let build = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build().ok();
    let pattern = (pattern.len() <= PATTERN_BYTES_MAX).then(|| expand_quotes(pattern))?;
    // It must be valid by itself, or `a)|(b` would escape the anchors.
    build(&pattern).filter(|regex| regex.captures_len() <= CAPTURE_GROUPS_MAX + 1)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Escapes the text within `\Q` and `\E`, which Java's `Pattern.quote` writes.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern;
    while let Some((before, escaped)) = rest.split_once('\\') {
        expanded.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex_lite::escape(literal));
            rest = after;
        } else {
            let mut characters = escaped.chars();
            expanded.push('\\');
            expanded.extend(characters.next());
            rest = characters.as_str();
        }
    }
    expanded + rest
}
