//! Parses the structure of a pattern: alternatives, groups, flags and repetitions.
//!
//! Captures and greediness do not affect whether a name matches, so they are checked and dropped.

use super::Alphabet;
use regex_syntax::hir::{Hir, Look, Repetition};
use std::collections::BTreeSet;

/// Bounds the recursion here and in the compiler.
const DEPTH_MAX: usize = 64;
/// RE2's limit for the numbers in `{n,m}`.
const COUNT_MAX: u32 = 1000;
/// See [`Parser::charge`].
const WORK_MAX: usize = 4 << 20;

pub(super) type ParseResult<T> = Result<T, &'static str>;

#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub ignores_case: bool,
    pub dot_matches_newline: bool,
    is_multiline: bool,
}

pub(super) struct Parser<'a> {
    pub rest: &'a str,
    pub alphabet: Alphabet,
    pub flags: Flags,
    depth: usize,
    work: usize,
    group_names: BTreeSet<&'a str>,
}

pub(super) fn parse(pattern: &str, alphabet: Alphabet) -> Result<Hir, String> {
    let mut parser =
        Parser { rest: pattern, alphabet, flags: Flags::default(), depth: 0, work: 0, group_names: BTreeSet::new() };
    let parsed = parser.alternatives().and_then(|hir| if parser.eat(")") { Err("unexpected )") } else { Ok(hir) });
    parsed.map_err(|reason| format!("{reason} at byte {}", pattern.len() - parser.rest.len()))
}

impl<'a> Parser<'a> {
    pub fn eat(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    pub fn next_char(&mut self) -> ParseResult<char> {
        let next = self.rest.chars().next().ok_or("unexpected end")?;
        self.rest = &self.rest[next.len_utf8()..];
        Ok(next)
    }

    /// Consumes the text through the next `end`, and returns it without `end`.
    pub fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// Counts the bytes or characters of a step whose cost the pattern's length does not bound.
    pub fn charge(&mut self, work: usize) -> ParseResult<()> {
        self.work += work;
        if self.work > WORK_MAX { Err("too many large character classes") } else { Ok(()) }
    }

    fn descend(&mut self) -> ParseResult<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err("nested too deeply") } else { Ok(()) }
    }

    fn alternatives(&mut self) -> ParseResult<Hir> {
        let mut branches = vec![self.sequence()?];
        while self.eat("|") {
            branches.push(self.sequence()?);
        }
        Ok(Hir::alternation(branches))
    }

    fn sequence(&mut self) -> ParseResult<Hir> {
        let mut items = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            if self.repetition()?.is_some() {
                return Err("nothing to repeat");
            }
            let before = items.len();
            self.push_items(&mut items)?;
            if let Some((min, max)) = self.repetition()? {
                if items.len() == before {
                    // `a*(?i)*` nests without a group.
                    self.descend()?;
                }
                let sub = Box::new(items.pop().ok_or("nothing to repeat")?);
                items.push(Hir::repetition(Repetition { min, max, greedy: true, sub }));
                self.eat("?");
            }
        }
        Ok(Hir::concat(items))
    }

    /// Adds one item, except that flags add none and quoted text adds one for each character.
    fn push_items(&mut self, items: &mut Vec<Hir>) -> ParseResult<()> {
        let assertions = [
            ("^", if self.flags.is_multiline { Look::StartLF } else { Look::Start }),
            ("$", if self.flags.is_multiline { Look::EndLF } else { Look::End }),
            (r"\A", Look::Start),
            (r"\z", Look::End),
            (r"\b", Look::WordAscii),
            (r"\B", Look::WordAsciiNegate),
        ];
        if let Some((_, look)) = assertions.into_iter().find(|(text, _)| self.eat(text)) {
            items.push(Hir::look(look));
        } else if self.eat("(") {
            items.extend(self.group()?);
        } else if self.eat(r"\Q") {
            for quoted in self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest)).chars() {
                items.push(self.literal(quoted.into())?);
            }
        } else {
            items.push(self.one_character()?);
        }
        Ok(())
    }

    /// The bounds of a repetition operator. A brace that does not begin one is a literal.
    fn repetition(&mut self) -> ParseResult<Option<(u32, Option<u32>)>> {
        for (operator, bounds) in [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))] {
            if self.eat(operator) {
                return Ok(Some(bounds));
            }
        }
        let start = self.rest;
        if self.eat("{")
            && let Some(min) = self.count()
        {
            let max = if self.eat(",") { self.count() } else { Some(min) };
            if self.eat("}") {
                let is_valid = (min..=COUNT_MAX).contains(&max.unwrap_or(min));
                return if is_valid { Ok(Some((min, max))) } else { Err("invalid repeat count") };
            }
        }
        self.rest = start;
        Ok(None)
    }

    /// A decimal number without leading zeros.
    fn count(&mut self) -> Option<u32> {
        if self.eat("0") {
            return Some(0);
        }
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
    }

    /// Parses what follows `(`; `None` if it only sets flags for the rest of the enclosing group.
    fn group(&mut self) -> ParseResult<Option<Hir>> {
        let outer_flags = self.flags;
        if ["?=", "?!", "?<=", "?<!"].iter().any(|prefix| self.eat(prefix)) {
            return Err("lookaround is not supported");
        } else if self.eat("?P<") || self.eat("?<") {
            if !self.until(">").is_some_and(|name| is_word(name) && self.group_names.insert(name)) {
                return Err("invalid or repeated group name");
            }
        } else if self.eat("?") {
            self.set_flags(true);
            if self.eat("-") && !self.set_flags(false) {
                return Err("invalid flags");
            }
            match self.next_char()? {
                ')' => return Ok(None),
                ':' => {}
                _ => return Err("invalid flags"),
            }
        }
        self.descend()?;
        let inner = self.alternatives()?;
        self.depth -= 1;
        self.flags = outer_flags;
        if self.eat(")") { Ok(Some(inner)) } else { Err("missing )") }
    }

    /// Parses flag letters and sets them to `value`. Returns whether there was one.
    fn set_flags(&mut self, value: bool) -> bool {
        let before = self.rest.len();
        loop {
            if self.eat("i") {
                self.flags.ignores_case = value;
            } else if self.eat("m") {
                self.flags.is_multiline = value;
            } else if self.eat("s") {
                self.flags.dot_matches_newline = value;
            } else if !self.eat("U") {
                return self.rest.len() < before;
            }
        }
    }
}

pub(super) fn is_word(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
