//! Reads the nodes of a YAML document as the types that their keys need.

use crate::yaml::{Node, Value};
use crate::{Place, Problem};
use std::borrow::Cow;
use std::fmt::Display;
use std::rc::Rc;

const QUOTED_CHARS_MAX: usize = 80;

/// A node, with the key under which errors name it.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub key: &'a str,
    pub node: &'a Node,
}

/// A mapping.
#[derive(Clone, Copy)]
pub struct Fields<'a> {
    pub place: &'a Place,
    entries: &'a [(Rc<str>, Node)],
}

impl<'a> Field<'a> {
    pub fn place(self) -> &'a Place {
        &self.node.place
    }

    pub fn problem(self, cause: impl Display) -> Problem {
        self.place().problem(format_args!("{}: {cause}", self.key))
    }

    fn expected(self, what: &str) -> Problem {
        let found = match &self.node.value {
            Value::Null => "an empty value".to_owned(),
            Value::Text(text) => quoted(text),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
            Value::Flawed(problem) => return Problem::clone(problem),
        };
        self.problem(format_args!("expected {what}, not {found}"))
    }

    /// Any scalar, also an empty string.
    pub fn text(self) -> Result<&'a str, Problem> {
        match &self.node.value {
            Value::Text(text) => Ok(text),
            _ => Err(self.expected("a value")),
        }
    }

    pub fn name(self) -> Result<&'a str, Problem> {
        let text = self.text()?;
        if text.trim().is_empty() { Err(self.problem("it must not be empty")) } else { Ok(text) }
    }

    /// [`Self::name`] without a copy.
    pub fn shared_name(self) -> Result<Rc<str>, Problem> {
        match &self.node.value {
            Value::Text(text) => self.name().map(|_| text.clone()),
            _ => Err(self.expected("a value")),
        }
    }

    pub fn flag(self) -> Result<bool, Problem> {
        self.text().ok().and_then(boolean).ok_or_else(|| self.expected("true or false"))
    }

    /// A whole number from 1 to `max`.
    pub fn count(self, max: i32) -> Result<i32, Problem> {
        let number = self.text().ok().and_then(|text| plain_number(text).parse().ok());
        let number = number.filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| self.expected(&format!("a whole number from 1 to {max}")))
    }

    /// One of `words`, in any case.
    pub fn word(self, words: &[&'static str]) -> Result<&'static str, Problem> {
        let text = self.text()?.trim();
        let found = words.iter().find(|word| word.eq_ignore_ascii_case(text));
        found.copied().ok_or_else(|| self.expected(&format!("one of {}", words.join(", "))))
    }

    /// The items of a list. Any other value is a list of one, and an empty value has no items.
    pub fn items(self) -> impl Iterator<Item = Field<'a>> {
        let nodes = match &self.node.value {
            Value::Null => &[],
            Value::List(nodes) => &nodes[..],
            _ => std::slice::from_ref(self.node),
        };
        nodes.iter().map(move |node| Field { key: self.key, node })
    }

    /// A mapping with any keys. An empty value has none.
    pub fn entries(self) -> Result<Fields<'a>, Problem> {
        match &self.node.value {
            Value::Null => Ok(Fields { place: self.place(), entries: &[] }),
            Value::Map(entries) => Ok(Fields { place: self.place(), entries }),
            Value::Flawed(problem) => Err(Problem::clone(problem)),
            // The text is not quoted, because it may be a password or a file that holds one.
            _ => Err(self.problem("expected a mapping, with `KEY: VALUE` on each line")),
        }
    }

    /// A mapping with only `known` keys.
    pub fn fields(self, known: &[&str]) -> Result<Fields<'a>, Problem> {
        let fields = self.entries()?;
        fields.all().find(|field| !known.contains(&field.key)).map_or(Ok(fields), |field| Err(field.unknown(known)))
    }

    pub fn unknown(self, known: &[&str]) -> Problem {
        let key = if self.key.starts_with("replication") { "replicas" } else { self.key };
        let hint = match nearest(key, known.iter().copied()) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("expected one of {}", known.join(", ")),
        };
        self.place().problem(format_args!("unknown key {}; {hint}", quoted(self.key)))
    }
}

impl<'a> Fields<'a> {
    /// All fields, also those without a value.
    pub fn all(self) -> impl Iterator<Item = Field<'a>> {
        self.entries.iter().map(|(key, node)| Field { key, node })
    }

    /// The fields that have a value. As in Kubernetes, a key without one is absent. Templates print
    /// such keys.
    pub fn iter(self) -> impl Iterator<Item = Field<'a>> {
        self.all().filter(|field| !matches!(field.node.value, Value::Null))
    }

    pub fn get(self, key: &str) -> Option<Field<'a>> {
        self.iter().find(|field| field.key == key)
    }

    pub fn required(self, key: &str) -> Result<Field<'a>, Problem> {
        self.get(key).ok_or_else(|| self.place.problem(format_args!("the key `{key}` is missing")))
    }

    pub fn optional<T>(
        self,
        key: &str,
        read: impl FnOnce(Field<'a>) -> Result<T, Problem>,
    ) -> Result<Option<T>, Problem> {
        self.get(key).map(read).transpose()
    }

    /// The only one of `keys` that is present.
    pub fn one_of(self, keys: &[&str]) -> Result<Field<'a>, Problem> {
        let mut present = self.iter().filter(|field| keys.contains(&field.key));
        match (present.next(), present.next()) {
            (Some(field), None) => Ok(field),
            _ => Err(self.place.problem(format_args!("expected exactly one of the keys {}", keys.join(", ")))),
        }
    }
}

pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Rewrites a whole number that Helm or a JSON encoder has printed as a float, such as `6.048e+08`.
/// `1.000` stays, because its point may separate thousands.
pub fn plain_number(text: &str) -> Cow<'_, str> {
    const EXACT_MAX: f64 = (1u64 << 53) as f64;
    let text = text.trim();
    let is_float = text.contains(['e', 'E']) || text.ends_with(".0");
    match text.parse::<f64>() {
        Ok(number) if is_float && number.fract() == 0.0 && number.abs() <= EXACT_MAX => number.to_string().into(),
        _ => text.into(),
    }
}

/// The known word that `text` probably misspells.
pub fn nearest<'k>(text: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let letters = |text: &str| {
        text.chars().filter(|c| c.is_alphanumeric()).take(QUOTED_CHARS_MAX).collect::<String>().to_lowercase()
    };
    let text = letters(text);
    let (distance, word) = known.map(|word| (strsim::osa_distance(&text, &letters(word)), word)).min()?;
    (distance <= 1 + text.len() / 4).then_some(word)
}

/// A user's text in a message, shortened.
pub fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    format!("`{start}{}`", if start.len() < text.len() { "..." } else { "" })
}
