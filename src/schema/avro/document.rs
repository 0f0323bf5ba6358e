//! [`Json`]: a tree that keeps the order of keys and the digits of numbers.
//!
//! `serde_json::Value` keeps neither, but Kafka Connect depends on the order of properties, and
//! decimals must be exact. The parser accepts comments, as Java's does.

use serde::de::IgnoredAny;

use crate::limits::AVRO_DIGITS;

/// An estimate of the allocator's overhead for one allocation.
pub const ALLOCATION_BYTES: usize = 16;

#[derive(Clone)]
pub enum Json {
    Null,
    Bool(bool),
    Number(Box<str>),
    String(Box<str>),
    Array(Box<[Json]>),
    /// A key can repeat. Its last value counts.
    Object(Box<[Member]>),
}

pub type Member = (Box<str>, Json);

#[derive(Clone, Copy, PartialEq)]
pub enum KeyOrder {
    Written,
    Sorted,
}

impl Json {
    /// Parses one value. An error gives a position, and never quotes the text.
    pub fn parse(text: &str, max_depth: usize) -> Result<Self, String> {
        let mut scanner = Scanner { rest: text, max_depth };
        let value = scanner.value(0).and_then(|value| {
            scanner.skip_space();
            if scanner.rest.is_empty() { Ok(value) } else { Err("text follows the value".to_owned()) }
        });
        value.map_err(|problem| {
            let before = &text[..text.len() - scanner.rest.len()];
            let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
            format!("invalid JSON at line {}, column {column}: {problem}", before.split('\n').count())
        })
    }

    pub fn members(&self) -> &[Member] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        self.members().iter().rfind(|(name, _)| &**name == key).map(|(_, value)| value)
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub fn number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// Appends the JSON without whitespace, and with one spelling for each string and
    /// floating-point number.
    pub fn write(&self, out: &mut String, order: KeyOrder) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(digits) if is_integer(digits) => out.push_str(digits),
            Self::Number(digits) => match digits.parse::<f64>() {
                Ok(value) if value.is_finite() => out.push_str(&format!("{value:?}")),
                _ => out.push_str(digits),
            },
            Self::String(text) => write_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for item in items {
                    separate(out);
                    item.write(out, order);
                }
                out.push(']');
            }
            Self::Object(members) => {
                out.push('{');
                write_members(out, members, order);
                out.push('}');
            }
        }
    }

    pub fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES
            + match self {
                Self::Null | Self::Bool(_) => 0,
                Self::Number(text) | Self::String(text) => text.len(),
                Self::Array(items) => items.iter().map(|item| size_of::<Self>() + item.heap_bytes()).sum(),
                Self::Object(members) => members_bytes(members),
            }
    }
}

pub fn members_bytes(members: &[Member]) -> usize {
    members.iter().map(|(key, value)| size_of::<Member>() + ALLOCATION_BYTES + key.len() + value.heap_bytes()).sum()
}

pub fn is_integer(digits: &str) -> bool {
    !digits.contains(['.', 'e', 'E'])
}

/// Writes the comma before a member or item, unless it is the first.
pub fn separate(out: &mut String) {
    if !out.ends_with(['{', '[']) {
        out.push(',');
    }
}

pub fn write_key(out: &mut String, key: &str) {
    separate(out);
    write_string(out, key);
    out.push(':');
}

pub fn write_members(out: &mut String, members: &[Member], order: KeyOrder) {
    let mut members: Vec<_> = members.iter().collect();
    if order == KeyOrder::Sorted {
        members.sort_by_key(|member| &member.0);
    }
    for (key, value) in members {
        write_key(out, key);
        value.write(out, order);
    }
}

/// Appends a JSON string. Escapes every control character, since the text may reach a terminal.
pub fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if character.is_control() => out.push_str(&format!("\\u{:04X}", u32::from(character))),
            _ => out.push(character),
        }
    }
    out.push('"');
}

struct Scanner<'a> {
    rest: &'a str,
    max_depth: usize,
}

impl Scanner<'_> {
    fn value(&mut self, depth: usize) -> Result<Json, String> {
        self.skip_space();
        if depth == self.max_depth && self.rest.starts_with(['[', '{']) {
            Err(format!("it is nested more than {depth} levels deep"))
        } else if self.rest.starts_with('"') {
            self.string().map(Json::String)
        } else if self.take('[') {
            self.list(']', |scanner| scanner.value(depth + 1)).map(Json::Array)
        } else if self.take('{') {
            self.list('}', |scanner| Ok((scanner.key()?, scanner.value(depth + 1)?))).map(Json::Object)
        } else {
            self.literal()
        }
    }

    fn list<T>(&mut self, close: char, item: impl Fn(&mut Self) -> Result<T, String>) -> Result<Box<[T]>, String> {
        let mut items = Vec::new();
        while !self.take(close) {
            if !items.is_empty() && !self.take(',') {
                return Err(format!("expected ',' or '{close}'"));
            }
            items.push(item(self)?);
        }
        Ok(items.into())
    }

    fn key(&mut self) -> Result<Box<str>, String> {
        self.skip_space();
        let key = self.string()?;
        if self.take(':') { Ok(key) } else { Err("expected ':'".to_owned()) }
    }

    fn string(&mut self) -> Result<Box<str>, String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        let text = strings.next().and_then(Result::ok).ok_or("expected a valid string")?;
        self.rest = &self.rest[strings.byte_offset()..];
        Ok(text)
    }

    fn literal(&mut self) -> Result<Json, String> {
        let rest = self.rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'));
        let value = match &self.rest[..self.rest.len() - rest.len()] {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            // The margin is for a sign, a point and an exponent.
            digits if digits.len() > AVRO_DIGITS + 10 => return Err(format!("a number exceeds {AVRO_DIGITS} digits")),
            digits if serde_json::from_str::<IgnoredAny>(digits).is_ok() => Json::Number(digits.into()),
            _ => return Err("expected a value".to_owned()),
        };
        self.rest = rest;
        Ok(value)
    }

    fn take(&mut self, punctuation: char) -> bool {
        self.skip_space();
        self.rest.strip_prefix(punctuation).inspect(|rest| self.rest = rest).is_some()
    }

    fn skip_space(&mut self) {
        loop {
            self.rest = self.rest.trim_ascii_start();
            if self.rest.starts_with("//") {
                self.rest = self.rest.trim_start_matches(|c| c != '\n' && c != '\r');
            } else if let Some((_, rest)) = self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/")) {
                self.rest = rest;
            } else {
                return;
            }
        }
    }
}
