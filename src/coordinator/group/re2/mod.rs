//! Regular expressions in the [syntax of RE2](https://github.com/google/re2/wiki/Syntax), which
//! Kafka uses for subscriptions and in ListTransactions. A pattern must match a whole name.
//!
//! Rust's dialect refuses some of that syntax (`[\w-.]`, `{env}`, `\Q`) and gives some another
//! meaning (`[a&&b]`, `\<`). So `parser` and `classes` read it, and `regex_automata` only matches.
//! A pattern that RE2 refuses may still be valid with `extensions`.
//!
//! Every pattern compiles in bounded time, memory and stack. Matching takes time linear in the name
//! and in the compiled size.

mod classes;
mod extensions;
mod parser;
#[cfg(test)]
mod tests;

use super::modern::GroupError;
use super::types::STRING_BYTES_MAX;
use regex_automata::meta::Regex;
use regex_syntax::hir::{Hir, Look};
use rookery_protocol::error::ErrorCode;

const COMPILED_BYTES_MAX: usize = 1 << 20;

/// The characters that names can have. Classes are reduced to them, so that `\pL` stays small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alphabet {
    Ascii,
    Unicode,
}

/// A compiled pattern. The constructors fail with INVALID_REGULAR_EXPRESSION.
#[derive(Debug)]
pub struct Pattern(Matcher);

#[derive(Debug)]
enum Matcher {
    Re2(Regex),
    Extended(regex_lite::Regex),
}

impl Pattern {
    /// A pattern for any text.
    pub fn new(pattern: &str) -> Result<Self, GroupError> {
        Self::compile(pattern, Alphabet::Unicode)
    }

    pub(super) fn for_topics(pattern: &str) -> Result<Self, GroupError> {
        Self::compile(pattern, Alphabet::Ascii)
    }

    pub fn is_match(&self, name: &str) -> bool {
        match &self.0 {
            Matcher::Re2(regex) => regex.is_match(name),
            Matcher::Extended(regex) => regex.is_match(name),
        }
    }

    fn compile(pattern: &str, alphabet: Alphabet) -> Result<Self, GroupError> {
        Self::compile_re2(pattern, alphabet)
            .or_else(|error| extensions::compile(pattern).map(Matcher::Extended).map(Self).ok_or(error))
    }

    fn compile_re2(pattern: &str, alphabet: Alphabet) -> Result<Self, GroupError> {
        let invalid = |reason: String| {
            let message = format!("SubscribedTopicRegex is not a valid regular expression: {reason}.");
            GroupError::new(ErrorCode::InvalidRegularExpression, message)
        };
        // A subscription's pattern is part of a record key.
        if pattern.len() > STRING_BYTES_MAX {
            return Err(invalid(format!("it is longer than {STRING_BYTES_MAX} bytes")));
        }
        let parsed = parser::parse(pattern, alphabet).map_err(invalid)?;
        let whole = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
        let config = Regex::config().nfa_size_limit(Some(COMPILED_BYTES_MAX)).dfa(false).onepass(false);
        match Regex::builder().configure(config).build_from_hir(&whole) {
            Ok(regex) => Ok(Self(Matcher::Re2(regex))),
            Err(_) => Err(invalid(format!("it exceeds {COMPILED_BYTES_MAX} bytes when compiled"))),
        }
    }
}
