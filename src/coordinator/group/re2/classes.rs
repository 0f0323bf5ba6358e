//! Parses the parts of a pattern that match one character: literals, escapes and classes.

use super::Alphabet;
use super::parser::{ParseResult, Parser, is_word};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

const ASCII: (char, char) = ('\0', '\x7f');
/// ASCII, plus the long s and the Kelvin sign, which equal `s` and `k` if case is ignored.
const ASCII_IN_ANY_CASE: [(char, char); 3] = [ASCII, ('\u{17f}', '\u{17f}'), ('\u{212a}', '\u{212a}')];
const INVALID_ESCAPE: &str = "invalid escape sequence";
const UNKNOWN_CLASS: &str = "unknown character class";

impl<'a> Parser<'a> {
    pub fn one_character(&mut self) -> ParseResult<Hir> {
        let class = if self.eat(r"\C") || (self.flags.dot_matches_newline && self.eat(".")) {
            ranges(&[('\0', char::MAX)])
        } else if self.eat(".") {
            negated_if(true, ranges(&[('\n', '\n')]))
        } else if self.eat("[") {
            self.bracketed_class()?
        } else if let Some(class) = self.escaped_class()? {
            class
        } else {
            let code = self.code_point()?;
            return self.literal(code);
        };
        Ok(self.within_alphabet(class))
    }

    pub fn literal(&mut self, code: u32) -> ParseResult<Hir> {
        let class = self.apply_case(code_points(code, code))?;
        Ok(self.within_alphabet(class))
    }

    fn within_alphabet(&self, mut class: ClassUnicode) -> Hir {
        if self.alphabet == Alphabet::Ascii {
            class.intersect(&ranges(&[ASCII]));
        }
        Hir::class(Class::Unicode(class))
    }

    /// Adds the other case of each character if case is ignored. Must precede a negation:
    /// `(?i)[^a]` does not match `A`.
    fn apply_case(&mut self, mut class: ClassUnicode) -> ParseResult<ClassUnicode> {
        if self.flags.ignores_case {
            if self.alphabet == Alphabet::Ascii {
                class.intersect(&ranges(&ASCII_IN_ANY_CASE));
            }
            self.charge(class.iter().map(ClassUnicodeRange::len).sum())?;
            class.case_fold_simple();
        }
        Ok(class)
    }

    /// Parses what follows `[`. The first item may be `]`.
    fn bracketed_class(&mut self) -> ParseResult<ClassUnicode> {
        let is_negated = self.eat("^");
        let mut items = Vec::new();
        while !self.rest.is_empty() {
            items.extend_from_slice(self.class_item()?.ranges());
            if self.eat("]") {
                return Ok(negated_if(is_negated, ClassUnicode::new(items)));
            }
        }
        Err("missing ]")
    }

    fn class_item(&mut self) -> ParseResult<ClassUnicode> {
        if let Some(inner) = self.rest.strip_prefix("[:") {
            if let Some((name, rest)) = inner.split_once(":]") {
                self.rest = rest;
                return self.named_class(name, false, posix_class);
            }
            self.charge(inner.len())?;
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let first = self.code_point()?;
        let last = if !self.rest.starts_with("-]") && self.eat("-") { self.code_point()? } else { first };
        if last < first { Err("invalid character range") } else { self.apply_case(code_points(first, last)) }
    }

    /// `\d`, `\s`, `\w` or `\p`. The capital letters negate them.
    fn escaped_class(&mut self) -> ParseResult<Option<ClassUnicode>> {
        let letter = match *self.rest.as_bytes() {
            [b'\\', letter, ..] if b"dswpDSWP".contains(&letter) => letter,
            _ => return Ok(None),
        };
        self.rest = &self.rest[2..];
        let is_negated = letter.is_ascii_uppercase();
        let class = match letter.to_ascii_lowercase() {
            b'd' => self.named_class("digit", is_negated, posix_class)?,
            b'w' => self.named_class("word", is_negated, posix_class)?,
            b's' => negated_if(is_negated, ranges(&[('\t', '\n'), ('\x0c', '\r'), (' ', ' ')])),
            _ => {
                let name = self.argument(1).ok_or(UNKNOWN_CLASS)?;
                self.named_class(name, is_negated, unicode_class)?
            }
        };
        Ok(Some(class))
    }

    fn named_class(
        &mut self,
        name: &str,
        is_negated: bool,
        find: fn(&str) -> Option<ClassUnicode>,
    ) -> ParseResult<ClassUnicode> {
        let bare_name = name.strip_prefix('^').unwrap_or(name);
        let class = Some(bare_name).filter(|name| is_word(name)).and_then(find).ok_or(UNKNOWN_CLASS)?;
        self.charge(size_of_val(class.ranges()))?;
        Ok(negated_if(is_negated != name.starts_with('^'), self.apply_case(class)?))
    }

    /// The text in braces or, without braces, the next `length` bytes.
    fn argument(&mut self, length: usize) -> Option<&'a str> {
        if self.eat("{") {
            return self.until("}");
        }
        let (text, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(text)
    }

    /// A plain or escaped character. An escape can also name a surrogate.
    fn code_point(&mut self) -> ParseResult<u32> {
        if !self.eat("\\") {
            return self.next_char().map(u32::from);
        }
        let octal_digits = self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        // `\1` alone would be a backreference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return self.numeric_escape(octal_digits, 8);
        }
        let escaped = match self.next_char()? {
            'x' => return self.numeric_escape(2, 16),
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other if other.is_ascii_alphanumeric() => return Err(INVALID_ESCAPE),
            other => other,
        };
        Ok(escaped.into())
    }

    fn numeric_escape(&mut self, length: usize, radix: u32) -> ParseResult<u32> {
        let digits = self.argument(length).filter(|digits| is_word(digits)).ok_or(INVALID_ESCAPE)?;
        u32::from_str_radix(digits, radix).ok().filter(|code| *code <= u32::from(char::MAX)).ok_or(INVALID_ESCAPE)
    }
}

fn ranges(ranges: &[(char, char)]) -> ClassUnicode {
    ClassUnicode::new(ranges.iter().map(|&(first, last)| ClassUnicodeRange::new(first, last)))
}

/// The class `first..=last` without the surrogates, which no name contains.
fn code_points(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    if first <= last { ranges(&[(first, last)]) } else { ClassUnicode::empty() }
}

fn negated_if(is_negated: bool, mut class: ClassUnicode) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

fn posix_class(name: &str) -> Option<ClassUnicode> {
    regex_syntax::ast::ClassAsciiKind::from_name(name).and_then(|_| library_class(&format!("[:{name}:]")))
}

/// A general category or a script. Unlike RE2, this also knows aliases such as `Letter`.
fn unicode_class(name: &str) -> Option<ClassUnicode> {
    match name {
        "Any" => Some(ranges(&[('\0', char::MAX)])),
        "Cs" => Some(ClassUnicode::empty()),
        _ => library_class(&format!(r"\p{{gc={name}}}")).or_else(|| library_class(&format!(r"\p{{sc={name}}}"))),
    }
}

/// The class that `regex_syntax` has for `item`. It looks up the complement, because the library
/// turns a class of one character into a literal.
fn library_class(item: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!("[^{item}]")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(negated_if(true, class)),
        _ => None,
    }
}
