//! A parsed payload: one flat list of tokens that borrow from the text.
//!
//! A value is identified by the index of its token. Every occurrence of a repeated key is kept,
//! because consumers differ in which one they use.
//!
//! `jsonschema`'s `JsonText` is similar, but it parses a number again on every access, and it
//! passes invalid text to `serde_json::Value`, whose depth is not bounded (see `json_text`).

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::number::Number;
use crate::PayloadError;
use crate::limits::{JSON_VALUES, PAYLOAD_DEPTH};

/// `end` is the index after a container's contents. A member is a string followed by a value.
pub enum Token<'a> {
    Null,
    Boolean(bool),
    Number(serde_json::Number),
    String(Cow<'a, str>),
    Array { len: usize, end: usize },
    Object { len: usize, end: usize },
}

pub struct Payload<'a> {
    pub tokens: Vec<Token<'a>>,
}

impl<'a> Payload<'a> {
    pub fn parse(text: &'a str) -> serde_json::Result<Self> {
        let mut tokens = Vec::with_capacity((text.len() / 6).min(4096));
        let mut deserializer = serde_json::Deserializer::from_str(text);
        Append { tokens: &mut tokens, depth: 0 }.deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(Self { tokens })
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
        if let Token::String(name) = &self.tokens[child - 1] { name } else { "" }
    }

    /// Appends JSON that is the same for equal values.
    pub fn write_canonical(&self, at: usize, out: &mut String) {
        match &self.tokens[at] {
            Token::Null => out.push_str("null"),
            Token::Boolean(value) => out.push_str(if *value { "true" } else { "false" }),
            Token::Number(number) => out.push_str(&Number::from(number).to_string()),
            Token::String(text) if text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) => {
                out.push_str(&serde_json::Value::from(text.as_ref()).to_string());
            }
            Token::String(text) => out.extend(["\"", text, "\""]),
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

/// Appends the tokens of one value.
struct Append<'t, 'a> {
    tokens: &'t mut Vec<Token<'a>>,
    depth: usize,
}

impl<'a> Append<'_, 'a> {
    fn push<E>(self, token: Token<'a>) -> Result<(), E> {
        self.tokens.push(token);
        Ok(())
    }

    /// Reserves the token of a container.
    fn open<E: Error>(&mut self) -> Result<usize, E> {
        if self.depth == PAYLOAD_DEPTH {
            return Err(E::custom(format!("nested more than {PAYLOAD_DEPTH} levels deep")));
        }
        self.tokens.push(Token::Null);
        Ok(self.tokens.len() - 1)
    }

    fn child(&mut self) -> Append<'_, 'a> {
        Append { tokens: self.tokens, depth: self.depth + 1 }
    }
}

impl<'a> DeserializeSeed<'a> for Append<'_, 'a> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.tokens.len() == JSON_VALUES {
            return Err(D::Error::custom(format!("more than {JSON_VALUES} keys and values")));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Append<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.push(Token::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.push(Token::Boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.push(Token::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.push(Token::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.push(serde_json::Number::from_f64(value).map_or(Token::Null, Token::Number))
    }

    fn visit_borrowed_str<E>(self, value: &'a str) -> Result<(), E> {
        self.push(Token::String(Cow::Borrowed(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.push(Token::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<(), A::Error> {
        let at = self.open()?;
        let mut len = 0;
        while items.next_element_seed(self.child())?.is_some() {
            len += 1;
        }
        self.tokens[at] = Token::Array { len, end: self.tokens.len() };
        Ok(())
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut members: A) -> Result<(), A::Error> {
        let at = self.open()?;
        let mut len = 0;
        while members.next_key_seed(self.child())?.is_some() {
            members.next_value_seed(self.child())?;
            len += 1;
        }
        self.tokens[at] = Token::Object { len, end: self.tokens.len() };
        Ok(())
    }
}
