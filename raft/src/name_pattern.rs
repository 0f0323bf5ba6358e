//! Compiles the regular expression that new topics' names must match
//! ([`crate::controller::topic_rules`]).

use regex_lite::{Regex, RegexBuilder};
use std::fmt;
use std::sync::OnceLock;

/// The longest pattern. With [`COMPILED_BYTES_MAX`], it bounds the time to match a name.
const PATTERN_BYTES_MAX: usize = 1024;
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// A pattern, which is compiled at its first use.
pub(crate) struct NamePattern {
    text: String,
    /// Holds `None` if the text is invalid. Then no name matches.
    compiled: OnceLock<Option<Regex>>,
}

impl NamePattern {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceLock::new() }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    #[cfg(test)]
    pub(crate) fn is_compiled(&self) -> bool {
        self.compiled.get().is_some()
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.compiled.get_or_init(|| compile(&self.text).ok()).as_ref().is_some_and(|regex| regex.is_match(name))
    }
}

impl PartialEq for NamePattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NamePattern {}

impl fmt::Debug for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

/// The expression that matches whole names. The error says what the pattern must be.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    // Refusals quote the pattern, and no topic name has other characters.
    if pattern.len() > PATTERN_BYTES_MAX || !pattern.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("must have at most {PATTERN_BYTES_MAX} ASCII characters, and no spaces"));
    }
    let build = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
    // On its own first, because `a)|(b` would escape from the anchors.
    let anchored = build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")));
    anchored.map_err(|error| format!("must be a regular expression ({error})"))
}
