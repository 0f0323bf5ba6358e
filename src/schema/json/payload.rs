//! A parsed JSON payload: one flat list of tokens that borrow from the text.
//!
//! A value is identified by the index of its token. Every occurrence of a repeated key is kept,
//! because consumers differ in which one they use.
//!
//! `serde_json` checks only the syntax, because it cannot represent all valid values: neither an
//! unpaired surrogate nor `1e400`. Those become *inexact* tokens. Two of them can be equal although
//! their values differ.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use super::number::Number;
use crate::PayloadError;
use crate::json_text::{self, Unquoted};
use crate::limits::{JSON_VALUES, PAYLOAD_DEPTH};

/// One JSON value. `end` is the index after a container's contents. A member is a string followed
/// by a value.
pub enum Token<'a> {
    Null,
    Boolean(bool),
    Number(serde_json::Number),
    /// Inexact: an integer beyond 64 bits, or a number beyond the range of `f64`. May be infinite.
    Rounded(f64),
    String(Cow<'a, str>),
    /// Inexact: a string with U+FFFD for each unpaired surrogate.
    Lossy(Box<str>),
    Array {
        len: usize,
        end: usize,
    },
    Object {
        len: usize,
        end: usize,
    },
}

impl<'a> Token<'a> {
    fn scalar(text: &'a str) -> Option<Self> {
        Some(match text.as_bytes().first()? {
            b'n' => Self::Null,
            b't' => Self::Boolean(true),
            b'f' => Self::Boolean(false),
            b'"' => match json_text::unquote(text)? {
                Unquoted { text, is_lossy: true } => Self::Lossy(text.into()),
                Unquoted { text, is_lossy: false } => Self::String(text),
            },
            _ => Self::number(text)?,
        })
    }

    fn number(text: &str) -> Option<Self> {
        if text.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit()) {
            let exact = text.parse::<i64>().map(Into::into).or_else(|_| text.parse::<u64>().map(Into::into));
            return exact.map(Self::Number).or_else(|_| text.parse().map(Self::Rounded)).ok();
        }
        let float: f64 = text.parse().ok()?;
        // A number that underflows to zero keeps its sign, and stays different from zero.
        if float == 0.0 && text.trim_start_matches(['-', '0', '.']).starts_with(|c: char| c.is_ascii_digit()) {
            return Some(Self::Rounded(0f64.next_up().copysign(float)));
        }
        Some(serde_json::Number::from_f64(float).map_or(Self::Rounded(float), Self::Number))
    }

    /// Empty unless this is a string.
    pub fn text(&self) -> &str {
        match self {
            Self::String(text) => text,
            Self::Lossy(text) => text,
            _ => "",
        }
    }
}

/// Checks that `text` is JSON. An error has a position, and quotes no input.
pub fn check_syntax(text: &str) -> Result<(), PayloadError> {
    serde_json::from_str::<IgnoredAny>(text).map(|_| ()).map_err(invalid)
}

fn invalid(problem: impl std::fmt::Display) -> PayloadError {
    PayloadError::new(format!("invalid JSON: {problem}"))
}

pub struct Payload<'a> {
    pub tokens: Vec<Token<'a>>,
}

impl<'a> Payload<'a> {
    pub fn parse(text: &'a str) -> Result<Self, PayloadError> {
        check_syntax(text)?;
        let mut tokens = Vec::with_capacity((text.len() / 6).min(4096));
        // The token of each open container, and the `count` of the one around it.
        let mut open = Vec::new();
        // The keys and values in the innermost container.
        let mut count = 0;
        for piece in json_text::tokens(text) {
            let end = tokens.len();
            match piece {
                "," | ":" => {}
                "]" | "}" => {
                    let (at, outer) = open.pop().ok_or_else(|| invalid("unbalanced brackets"))?;
                    let len = std::mem::replace(&mut count, outer);
                    tokens[at] =
                        if piece == "]" { Token::Array { len, end } } else { Token::Object { len: len / 2, end } };
                }
                _ if end == JSON_VALUES => return Err(invalid(format!("more than {JSON_VALUES} keys and values"))),
                "[" | "{" if open.len() == PAYLOAD_DEPTH => {
                    return Err(invalid(format!("nested more than {PAYLOAD_DEPTH} levels deep")));
                }
                "[" | "{" => {
                    open.push((end, count + 1));
                    count = 0;
                    tokens.push(Token::Null);
                }
                _ => {
                    count += 1;
                    tokens.push(Token::scalar(piece).ok_or_else(|| invalid("expected a value"))?);
                }
            }
        }
        Ok(Self { tokens })
    }

    /// Whether a value has no inexact token.
    pub fn is_exact(&self, at: usize) -> bool {
        !self.tokens[at..self.end(at)].iter().any(|token| matches!(token, Token::Rounded(_) | Token::Lossy(_)))
    }

    fn end(&self, at: usize) -> usize {
        match self.tokens[at] {
            Token::Array { end, .. } | Token::Object { end, .. } => end,
            _ => at + 1,
        }
    }

    /// The items of an array, or the values of an object.
    pub fn children(&self, at: usize) -> impl Iterator<Item = usize> {
        let key = usize::from(matches!(self.tokens[at], Token::Object { .. }));
        let end = self.end(at);
        let starting = move |start: usize| (start < end).then_some(start + key);
        std::iter::successors(starting(at + 1), move |child| starting(self.end(*child)))
    }

    /// The key of a value in an object.
    pub fn name(&self, child: usize) -> &str {
        self.tokens[child - 1].text()
    }

    /// Appends JSON that is the same for equal values.
    pub fn write_canonical(&self, at: usize, out: &mut String) {
        match &self.tokens[at] {
            Token::Null => out.push_str("null"),
            Token::Boolean(value) => out.push_str(if *value { "true" } else { "false" }),
            Token::Number(number) => out.push_str(&Number::from(number).to_string()),
            Token::Rounded(float) => out.push_str(&Number::from(*float).to_string()),
            Token::String(text) => write_string(text, out),
            Token::Lossy(text) => write_string(text, out),
            container => {
                let object = matches!(container, Token::Object { .. });
                let mut children: Vec<_> = self.children(at).collect();
                if object {
                    children.sort_by_key(|child| self.name(*child));
                }
                out.push(if object { '{' } else { '[' });
                for (index, child) in children.into_iter().enumerate() {
                    out.extend((index > 0).then_some(','));
                    if object {
                        self.write_canonical(child - 1, out);
                        out.push(':');
                    }
                    self.write_canonical(child, out);
                }
                out.push(if object { '}' } else { ']' });
            }
        }
    }

    /// Adds the path from the value `from` to its descendant `to`.
    pub fn locate(&self, error: PayloadError, from: usize, to: usize) -> PayloadError {
        match self.children(from).enumerate().find(|(_, child)| from < to && to < self.end(*child)) {
            None => error,
            Some((index, child)) => match self.tokens[from] {
                Token::Object { .. } => self.locate(error, child, to).within(self.name(child)),
                _ => self.locate(error, child, to).within(&format!("[{index}]")),
            },
        }
    }
}

fn write_string(text: &str, out: &mut String) {
    if text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        out.push_str(&serde_json::Value::from(text).to_string());
    } else {
        out.extend(["\"", text, "\""]);
    }
}
