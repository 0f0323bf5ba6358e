//! Decides whether a record matches a search's filter, in time linear in its size.

use super::expression::Expression;
use crate::Problem;
use regex::bytes::{Regex, RegexBuilder};
use rookery_protocol::batch::RecordRef;
use rookery_schema::unquote;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::BTreeMap;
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
    /// The substring, the regular expression, or what the JSON field is compared with. For `JSON`
    /// without a `path`: comparisons such as `status = paid and (total >= 20 or tier = gold)`.
    text: String,
    /// Default: `SUBSTRING`.
    mode: Option<RecordFilterMode>,
    /// Where to search (default: everywhere). `HEADERS` covers names and values.
    parts: Option<Vec<RecordPart>>,
    /// Applies to substrings, regular expressions and `CONTAINS` (default false).
    ignore_case: Option<bool>,
    /// For `JSON`: field names and array indexes with dots between them, such as `items.0.sku`.
    /// A dot may also be part of a name.
    path: Option<String>,
    /// With a `path` (default `EQUALS`). A record without the field never matches.
    operator: Option<JsonOperator>,
}

impl RecordFilter {
    pub fn compares_fields(&self) -> bool {
        self.mode == Some(RecordFilterMode::Json)
    }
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
pub enum JsonOperator {
    Equals,
    NotEquals,
    Contains,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

/// A validated [`RecordFilter`].
#[derive(Clone)]
pub struct Matcher {
    parts: Vec<RecordPart>,
    condition: Condition,
}

#[derive(Clone)]
enum Condition {
    /// Matches the stored bytes.
    Bytes(Regex),
    /// Matches them as stored, or with JSON's escapes decoded.
    Text(Regex),
    Fields(Expression<Comparison>),
}

#[derive(Clone)]
struct Comparison {
    path: String,
    operator: JsonOperator,
    text: String,
    /// Finds `text`, for `Contains`.
    pattern: Regex,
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
        let mode = mode.unwrap_or(RecordFilterMode::Substring);
        let ignore_case = ignore_case.unwrap_or(false);
        let compare = |path, operator, text| Comparison::new(path, operator, text, ignore_case);
        let in_text = |error: String| invalid(format!("text: {error}"));
        let condition = match (mode, path, operator) {
            (RecordFilterMode::Substring, None, None) => Condition::Text(literal(&text, ignore_case).map_err(in_text)?),
            (RecordFilterMode::Regex, None, None) => {
                // Without Unicode, `.` and `\xff` match binary data, and `\w` stays small.
                let mut builder = RegexBuilder::new(&text);
                builder.case_insensitive(ignore_case).unicode(false).size_limit(REGEX_BYTES_MAX);
                let pattern = builder.build().map_err(|error| in_text(error.to_string()))?;
                // An expression such as `[\x80-\xff]` is about the stored bytes.
                if text.is_ascii() { Condition::Bytes(pattern) } else { Condition::Text(pattern) }
            }
            (RecordFilterMode::Json, None, None) => {
                Condition::Fields(Expression::parse(&text, &compare).map_err(in_text)?)
            }
            (RecordFilterMode::Json, Some(path), operator) => {
                let comparison = compare(path, operator.unwrap_or(JsonOperator::Equals), text);
                Condition::Fields(Expression::One(comparison.map_err(invalid)?))
            }
            _ => return Err(invalid("mode: only JSON takes a path, and an operator needs a path".into())),
        };
        Ok(Self { parts, condition })
    }

    /// Whether the record passes the filter. If `is_decoded`, numbers in strings compare by value:
    /// that is how Protobuf's 64-bit integers and Avro's decimals appear.
    pub fn matches(&self, record: RecordRef<'_>, is_decoded: bool) -> bool {
        match &self.condition {
            Condition::Bytes(pattern) => self.any_part(record, |bytes| pattern.is_match(bytes)),
            Condition::Text(pattern) => self.any_part(record, |bytes| contains_text(pattern, bytes)),
            Condition::Fields(expression) => expression.holds(&|comparison: &Comparison| {
                self.any_part(record, |bytes| {
                    std::str::from_utf8(bytes)
                        .is_ok_and(|json| comparison.holds_below(json, &comparison.path, is_decoded))
                })
            }),
        }
    }

    fn any_part(&self, mut record: RecordRef<'_>, test: impl Fn(&[u8]) -> bool) -> bool {
        self.parts.iter().any(|part| match part {
            RecordPart::Key => record.key.is_some_and(&test),
            RecordPart::Value => record.value.is_some_and(&test),
            RecordPart::Headers => {
                record.headers.any(|(name, value)| test(name.as_bytes()) || value.is_some_and(&test))
            }
        })
    }
}

fn literal(text: &str, ignore_case: bool) -> Result<Regex, String> {
    RegexBuilder::new(&regex::escape(text)).case_insensitive(ignore_case).build().map_err(|error| error.to_string())
}

fn contains_text(pattern: &Regex, bytes: &[u8]) -> bool {
    pattern.is_match(bytes) || (bytes.contains(&b'\\') && pattern.is_match(&unescape(bytes)))
}

/// Decodes JSON's escapes wherever they are, because JSON may follow a schema id or a log prefix.
fn unescape(mut bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some(start) = bytes.iter().position(|byte| *byte == b'\\') {
        let (character, length) = escaped_char(&bytes[start..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(&bytes[..start]);
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        bytes = &bytes[start + length..];
    }
    plain.extend_from_slice(bytes);
    plain
}

/// The character of the escape that `bytes` start with, and the length of that escape.
fn escaped_char(bytes: &[u8]) -> Option<(char, usize)> {
    if let Some(index) = br#""\/bfnrt"#.iter().position(|letter| Some(letter) == bytes.get(1)) {
        return Some((char::from(b"\"\\/\x08\x0c\n\r\t"[index]), 2));
    }
    let units = (0..2_usize).map_while(|index| {
        let digits = bytes.get(6 * index..6 * index + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

impl Comparison {
    fn new(path: String, operator: JsonOperator, text: String, ignore_case: bool) -> Result<Self, String> {
        if path.len() > TEXT_BYTES_MAX || path.split('.').count() > PATH_DEPTH_MAX {
            return Err(format!("path must have at most {PATH_DEPTH_MAX} fields and {TEXT_BYTES_MAX} bytes"));
        }
        Ok(Self { pattern: literal(&text, ignore_case)?, path, operator, text })
    }

    /// Whether the comparison holds at `path` in `json`. The children do not overlap, so each byte
    /// is parsed at most once for each field of the path.
    fn holds_below(&self, json: &str, path: &str, is_decoded: bool) -> bool {
        let children = serde_json::Deserializer::from_str(json).deserialize_any(Children(path)).unwrap_or_default();
        children.into_iter().any(|(length, child)| match path.get(length + 1..) {
            Some(rest) => self.holds_below(child.get(), rest, is_decoded),
            None => self.holds_for(child.get(), is_decoded) == Some(true),
        })
    }

    fn holds_for(&self, json: &str, is_decoded: bool) -> Option<bool> {
        let is_string = json.starts_with('"');
        let content = if is_string { unquote(json)?.text } else { json.into() };
        let order = || {
            if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
                return compare_numbers(json, &self.text);
            }
            if is_decoded && is_decimal(&content) && is_decimal(&self.text) {
                return compare_numbers(&content, &self.text);
            }
            let order = str::cmp(&content, &self.text);
            // Booleans, null, objects and arrays can be equal, but have no order.
            (is_string || order.is_eq()).then_some(order)
        };
        Some(match self.operator {
            JsonOperator::Equals => order()?.is_eq(),
            JsonOperator::NotEquals => order() != Some(Ordering::Equal),
            JsonOperator::Greater => order()?.is_gt(),
            JsonOperator::GreaterOrEqual => order()?.is_ge(),
            JsonOperator::Less => order()?.is_lt(),
            JsonOperator::LessOrEqual => order()?.is_le(),
            JsonOperator::Contains => contains_text(&self.pattern, content.as_bytes()),
        })
    }
}

/// Whether `text` is a plain decimal number, unlike codes such as `007` and `12e4`.
fn is_decimal(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| (1..=38).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'))
}

/// Compares two numbers. Exact for integers, which `f64` would round beyond 2^53.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => left.parse::<f64>().ok()?.partial_cmp(&right.parse::<f64>().ok()?),
    }
}

/// Finds the fields or the array element that a path starts with, without building the others.
struct Children<'a>(&'a str);

impl<'de> Visitor<'de> for Children<'_> {
    /// By the length of their name, so the last of duplicate fields counts.
    type Value = BTreeMap<usize, &'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = BTreeMap::new();
        while let Some(key) = fields.next_key::<&RawValue>()? {
            let name = unquote(key.get()).map(|name| name.text).unwrap_or_default();
            if self.0.strip_prefix(&*name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.')) {
                found.insert(name.len(), fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let name = self.0.split('.').next().unwrap_or_default();
        let target = name.parse::<usize>().ok();
        let mut found = BTreeMap::new();
        let mut index = 0;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            if target == Some(index) {
                found.insert(name.len(), element);
            }
            index += 1;
        }
        Ok(found)
    }
}
