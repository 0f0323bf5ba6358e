//! Compiles JSON Schema's regular expressions to matchers that take linear time.
//!
//! A pattern that needs backtracking or exceeds the limits is *unchecked*. The schema stays usable,
//! and no payload is refused because of that pattern.

use std::collections::HashMap;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;

use super::alphabet::Alphabet;

const SOURCE_BYTES: usize = 4096;
const GROUP_DEPTH: usize = 20;
/// Groups, repetitions and sequences inside each other. The compiler recurses on them.
const NESTING: u32 = 50;
/// The library does not report the size of an automaton, so these limits are tried in turn.
const SIZES: [usize; 4] = [8 << 10, 32 << 10, 128 << 10, 512 << 10];
/// The sizes of all attempts for one schema, which bounds both memory and time.
const TOTAL_SIZE: usize = 16 << 20;

pub struct Pattern {
    pub source: String,
    matcher: Option<Regex>,
    /// Maps the text to the bytes that the matcher reads. Without an alphabet, it reads UTF-8.
    alphabet: Option<Alphabet>,
    size: usize,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Pattern {
    /// Whether `text` matches. `None` if the pattern is unchecked.
    pub fn matches(&self, text: &str) -> Option<bool> {
        let matcher = self.matcher.as_ref()?;
        Some(match &self.alphabet {
            Some(alphabet) if !text.is_ascii() => matcher.is_match(&alphabet.encode(text)),
            _ => matcher.is_match(text.as_bytes()),
        })
    }

    /// The cost of a match. At worst, it takes time in proportion to both the text and the
    /// automaton.
    pub fn steps(&self, text: &str) -> usize {
        1 + text.len() * (self.size / SIZES[0])
    }
}

/// The patterns of one schema.
pub struct Patterns<'a> {
    /// The caller's memory limit. Once it refuses `memory_bytes`, nothing more is compiled.
    admits: &'a dyn Fn(usize) -> bool,
    known: HashMap<String, Arc<Pattern>>,
    attempted: usize,
    pub memory_bytes: usize,
}

impl<'a> Patterns<'a> {
    pub fn new(admits: &'a dyn Fn(usize) -> bool) -> Self {
        Self { admits, known: HashMap::new(), attempted: 0, memory_bytes: 0 }
    }

    /// Compiles a pattern. `None` if brackets are unbalanced. Other errors leave it unchecked,
    /// because they may be valid syntax in Java or Python.
    pub fn compile(&mut self, source: &str) -> Option<Arc<Pattern>> {
        if let Some(pattern) = self.known.get(source) {
            return Some(pattern.clone());
        }
        // The size limit does not bound the time that `(?i)` takes to fold large classes.
        let has_flags =
            source.split("(?").skip(1).any(|rest| rest.starts_with(|c: char| c.is_alphabetic() && c != 'P'));
        let eligible = group_depth(source)? <= GROUP_DEPTH && source.len() <= SOURCE_BYTES && !has_flags;
        let mut pattern = Pattern { source: source.to_owned(), matcher: None, alphabet: None, size: 0 };
        for size in SIZES {
            let attempted = self.attempted + size.max(source.len() * 128);
            if !eligible || attempted > TOTAL_SIZE || !(self.admits)(self.memory_bytes) {
                break;
            }
            self.attempted = attempted;
            let Ok(translated) = jsonschema_regex::to_standard_regex(source) else { break };
            let Ok(parsed) = ParserBuilder::new().nest_limit(NESTING).build().parse(&translated) else { break };
            let (alphabet, rewritten) = Alphabet::rewrite(&parsed).unzip();
            self.attempted += alphabet.as_ref().map_or(0, Alphabet::memory_bytes);
            let mut builder = RegexBuilder::new(rewritten.as_deref().unwrap_or(&translated));
            match builder.unicode(alphabet.is_none()).size_limit(size).dfa_size_limit(2 * size).build() {
                Ok(matcher) => pattern = Pattern { matcher: Some(matcher), alphabet, size, ..pattern },
                Err(regex::Error::CompiledTooBig(_)) => continue,
                Err(_) => {}
            }
            break;
        }
        self.memory_bytes += size_of::<Pattern>() + 3 * pattern.size;
        self.memory_bytes += pattern.alphabet.as_ref().map_or(0, Alphabet::memory_bytes);
        Some(self.known.entry(source.to_owned()).or_insert(Arc::new(pattern)).clone())
    }
}

/// The deepest nesting of groups. `None` if brackets are unbalanced.
fn group_depth(source: &str) -> Option<usize> {
    let mut bytes = source.bytes();
    let mut in_class = false;
    let mut depth = 0usize;
    let mut deepest = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next()?,
            b'[' | b']' => in_class = byte == b'[',
            b'(' if !in_class => depth += 1,
            b')' if !in_class => depth = depth.checked_sub(1)?,
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    (depth == 0 && !in_class).then_some(deepest)
}
