//! Decides whether a record matches, in time linear in its size.

use crate::Problem;
use regex::bytes::{Regex, RegexBuilder};
use rookery_protocol::batch::RecordRef;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use utoipa::ToSchema;

const TEXT_BYTES_MAX: usize = 1024;
const PATH_DEPTH_MAX: usize = 16;
/// The compiled size of a regular expression, which bounds its cost per byte.
const REGEX_BYTES_MAX: usize = 64 << 10;

/// Selects records by their content.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordFilter {
    /// The substring, the regular expression, or what the JSON field is compared with.
    text: String,
    /// Default: `SUBSTRING`.
    mode: Option<RecordFilterMode>,
    /// Where to search (default: everywhere). `HEADERS` covers names and values.
    parts: Option<Vec<RecordPart>>,
    /// Applies to substrings, regular expressions and `CONTAINS` (default false).
    ignore_case: Option<bool>,
    /// For `JSON`: field names and array indexes with dots between them, such as `items.0.sku`.
    path: Option<String>,
    /// For `JSON` (default `EQUALS`). A record without the field never matches.
    operator: Option<JsonOperator>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum RecordFilterMode {
    Substring,
    Regex,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum RecordPart {
    Key,
    Value,
    Headers,
}

/// Numbers compare by value, strings by their content, and other fields by their JSON text.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum JsonOperator {
    Equals,
    NotEquals,
    Contains,
    Greater,
    Less,
}

/// A validated [`RecordFilter`].
#[derive(Clone)]
pub struct Matcher {
    parts: Vec<RecordPart>,
    pattern: Regex,
    text: String,
    path: Option<Vec<String>>,
    operator: JsonOperator,
}

impl Matcher {
    pub fn new(filter: RecordFilter) -> Result<Self, Problem> {
        let RecordFilter { text, mode, parts, ignore_case, path, operator } = filter;
        let invalid = |detail: String| Problem::bad_request(format!("filter.{detail}"));
        if text.len() > TEXT_BYTES_MAX {
            return Err(invalid(format!("text must have at most {TEXT_BYTES_MAX} bytes")));
        }
        let all = [RecordPart::Key, RecordPart::Value, RecordPart::Headers];
        let parts: Vec<_> = all.into_iter().filter(|part| parts.as_ref().is_none_or(|p| p.contains(part))).collect();
        if parts.is_empty() {
            return Err(invalid("parts must not be empty".into()));
        }
        let is_json = mode == Some(RecordFilterMode::Json);
        if is_json != path.is_some() || (!is_json && operator.is_some()) {
            return Err(invalid("mode: JSON needs a path, and no other mode takes a path or an operator".into()));
        }
        if path.as_ref().is_some_and(|path| path.len() > TEXT_BYTES_MAX || path.split('.').count() > PATH_DEPTH_MAX) {
            return Err(invalid(format!("path must have at most {PATH_DEPTH_MAX} fields and {TEXT_BYTES_MAX} bytes")));
        }
        let ignore_case = ignore_case.unwrap_or(false);
        let pattern = if mode == Some(RecordFilterMode::Regex) {
            // Without Unicode, `.` and `\xff` match binary data, and `\w` stays small.
            RegexBuilder::new(&text).case_insensitive(ignore_case).unicode(false).size_limit(REGEX_BYTES_MAX).build()
        } else {
            RegexBuilder::new(&regex::escape(&text)).case_insensitive(ignore_case).build()
        };
        Ok(Self {
            pattern: pattern.map_err(|error| invalid(format!("text: {error}")))?,
            path: path.map(|path| path.split('.').map(str::to_owned).collect()),
            operator: operator.unwrap_or(JsonOperator::Equals),
            parts,
            text,
        })
    }

    pub fn matches(&self, mut record: RecordRef<'_>) -> bool {
        let matches = |bytes: Option<&[u8]>| {
            bytes.is_some_and(|bytes| match &self.path {
                Some(path) => self.field_matches(bytes, path) == Some(true),
                None => self.pattern.is_match(bytes),
            })
        };
        self.parts.iter().any(|part| match part {
            RecordPart::Key => matches(record.key),
            RecordPart::Value => matches(record.value),
            RecordPart::Headers => record.headers.any(|(name, value)| matches(Some(name.as_bytes())) || matches(value)),
        })
    }

    fn field_matches(&self, bytes: &[u8], path: &[String]) -> Option<bool> {
        let mut json = std::str::from_utf8(bytes).ok()?;
        for name in path {
            json = serde_json::Deserializer::from_str(json).deserialize_any(Child(name)).ok()??.get();
        }
        let content = if json.starts_with('"') { serde_json::from_str::<Text>(json).ok()?.0 } else { json.into() };
        let order = || {
            if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
                return compare_numbers(json, &self.text);
            }
            let order = str::cmp(&content, &self.text);
            (json.starts_with('"') || order.is_eq()).then_some(order)
        };
        Some(match self.operator {
            JsonOperator::Equals => order() == Some(Ordering::Equal),
            JsonOperator::NotEquals => order() != Some(Ordering::Equal),
            JsonOperator::Greater => order() == Some(Ordering::Greater),
            JsonOperator::Less => order() == Some(Ordering::Less),
            JsonOperator::Contains => self.pattern.is_match(content.as_bytes()),
        })
    }
}

/// Exact for integers, which `f64` would round beyond 2^53.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => left.parse::<f64>().ok()?.partial_cmp(&right.parse::<f64>().ok()?),
    }
}

/// A JSON string, which is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Finds a field of an object or an element of an array, without building the others.
struct Child<'a>(&'a str);

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Text(name)) = fields.next_key::<Text<'de>>()? {
            if name == self.0 {
                found = Some(fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let wanted = self.0.parse::<usize>().ok();
        let mut found = None;
        let mut index = 0;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            if wanted == Some(index) {
                found = Some(element);
            }
            index += 1;
        }
        Ok(found)
    }
}
