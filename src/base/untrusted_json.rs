//! Deserializes free-form JSON to a bounded depth.
//!
//! `serde_json::Value` parses the string under one private key as JSON, with a new recursion limit,
//! so crafted input can overflow the stack. A `Value` from the network must come from here.

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

const DEPTH: usize = 32;

pub fn parse(text: &str) -> serde_json::Result<Value> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let parsed = value(&mut deserializer)?;
    deserializer.end().map(|()| parsed)
}

pub fn value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    Depth(0).deserialize(deserializer)
}

pub fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    value(deserializer).map(|value| (!value.is_null()).then_some(value))
}

pub fn fields<'de, D: Deserializer<'de>, M: FromIterator<(String, Value)>>(deserializer: D) -> Result<M, D::Error> {
    match deserializer.deserialize_map(Depth(0))? {
        Value::Object(fields) => Ok(fields.into_iter().collect()),
        _ => Err(Error::custom("expected an object")),
    }
}

/// Estimates the memory of `json` as a `Value`, without its strings. It can be 100 times the text.
pub fn tree_bytes(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut in_string = false;
    let mut total = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            _ if in_string => {}
            // A B-tree node has space for 11 keys and values, and a new vector for 4 values.
            b'{' => total += 20 * size_of::<Value>(),
            b'[' => total += 4 * size_of::<Value>(),
            b',' => total += 2 * size_of::<Value>(),
            _ => {}
        }
    }
    total
}

struct Depth(usize);

impl<'de> DeserializeSeed<'de> for Depth {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.0 > DEPTH {
            return Err(Error::custom(format!("a value is nested more than {DEPTH} levels deep")));
        }
        deserializer.deserialize_any(self)
    }
}

macro_rules! visit_scalars {
    ($($method:ident: $scalar:ty),*) => {
        $(fn $method<E: Error>(self, scalar: $scalar) -> Result<Value, E> {
            Ok(scalar.into())
        })*
    };
}

impl<'de> Visitor<'de> for Depth {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(Depth(self.0 + 1)).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = entries.next_key::<String>()? {
            if name.starts_with("$serde_json::") {
                return Err(Error::custom("keys that start with $serde_json:: are reserved"));
            }
            fields.insert(name, entries.next_value_seed(Depth(self.0 + 1))?);
        }
        Ok(Value::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_and_hidden_nesting_is_refused() {
        let deep = "[".repeat(40) + &"]".repeat(40);
        for text in [deep.as_str(), r#"{"\u0024serde_json::private::RawValue":"[]"}"#, "1 2"] {
            assert!(parse(text).is_err(), "{text}");
        }
        let valid = r#"{"a":[-1,0.5,null,true,"b"]}"#;
        assert_eq!(parse(valid).unwrap().to_string(), valid);
    }

    #[test]
    fn only_punctuation_outside_strings_counts() {
        assert_eq!(tree_bytes(br#"["\"{[,\\",{}]"#), 26 * size_of::<Value>());
    }
}
