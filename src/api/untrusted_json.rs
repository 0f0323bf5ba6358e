//! Deserializes free-form JSON to a bounded depth.
//!
//! `serde_json::Value` parses the string under one private key as JSON, with a new recursion limit,
//! so crafted input can overflow the stack.

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

const DEPTH: usize = 16;

pub(crate) fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Depth(0).deserialize(deserializer).map(|value| (!value.is_null()).then_some(value))
}

pub(crate) fn fields<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Value>, D::Error> {
    match deserializer.deserialize_map(Depth(0))? {
        Value::Object(fields) => Ok(fields.into_iter().collect()),
        _ => Err(Error::custom("expected an object")),
    }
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
    use crate::SchemaConfig;

    #[test]
    fn deep_and_hidden_nesting_is_refused() {
        let deep = "[".repeat(20) + &"]".repeat(20);
        let hidden = r#"{"$serde_json::private::RawValue":"[]"}"#;
        for (value, is_valid) in [(r#"{"a":[1,null,"b"]}"#, true), (deep.as_str(), false), (hidden, false)] {
            for field in ["defaultMetadata", "unknown"] {
                assert_eq!(
                    serde_json::from_str::<SchemaConfig>(&format!(r#"{{"{field}":{value}}}"#)).is_ok(),
                    is_valid
                );
            }
        }
    }
}
