//! Records the JSON Schema keywords that a producer's validator may check, although this one by
//! default does not:
//!
//! - `format` and the `content` keywords;
//! - a keyword with an invalid value, which only a stored schema has;
//! - without a known `$schema`, what later drafts add to draft 7, and the siblings of a `$ref`.
//!
//! In a payload's validation, they make a success uncertain, so that `not` or `oneOf` cannot turn
//! it into a failure. The compatibility check ignores them.

use serde_json::Value;

use super::format::{self, StringFormat};
use super::graph::types;

/// The optional keywords of one subschema.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Optional {
    pub format: Option<&'static StringFormat>,
    /// The types that an unchecked keyword may restrict.
    pub unchecked_types: u8,
    /// Whether an unchecked keyword may evaluate properties or items.
    pub may_evaluate: bool,
    /// Whether it is unknown which properties are additional.
    pub hides_properties: bool,
    /// The leading items that an unchecked keyword may exempt from the schema of the rest.
    pub hidden_items: usize,
    /// Whether `contains` may need no match.
    pub hides_min_contains: bool,
}

impl Optional {
    /// Records `keyword` if its check is optional in every draft.
    pub fn read(&mut self, keyword: &str, value: &Value) {
        if keyword == "format" {
            self.format = value.as_str().and_then(format::find);
        }
        if keyword.starts_with("content") || (keyword == "format" && self.format.is_none()) {
            self.skip(keyword, value);
        }
    }

    /// Records that `keyword` is not checked. An annotation or an unknown keyword changes nothing.
    pub fn skip(&mut self, keyword: &str, value: &Value) {
        let (restricted, may_evaluate) = match keyword {
            "type" | "const" | "enum" | "not" => (types::ALL, false),
            "$ref" | "$recursiveRef" | "$dynamicRef" => (types::ALL, true),
            "allOf" | "anyOf" | "oneOf" | "if" | "then" | "else" => (types::ALL, true),
            // OpenAPI has formats for numbers, such as `int32`.
            "format" => (types::STRING | types::NUMBER, false),
            "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => (types::NUMBER, false),
            "minLength" | "maxLength" | "pattern" => (types::STRING, false),
            "contentEncoding" | "contentMediaType" | "contentSchema" => (types::STRING, false),
            "minItems" | "maxItems" | "uniqueItems" | "minContains" | "maxContains" => (types::ARRAY, false),
            "items" | "prefixItems" | "additionalItems" | "unevaluatedItems" | "contains" => (types::ARRAY, true),
            "minProperties" | "maxProperties" | "propertyNames" | "dependentRequired" => (types::OBJECT, false),
            "required" => (types::OBJECT, false),
            "properties" | "patternProperties" | "additionalProperties" => (types::OBJECT, true),
            "unevaluatedProperties" | "dependencies" | "dependentSchemas" => (types::OBJECT, true),
            _ => return,
        };
        self.unchecked_types |= restricted;
        self.may_evaluate |= may_evaluate;
        self.hides_properties |= matches!(keyword, "properties" | "patternProperties");
        if let ("items" | "prefixItems", Value::Array(tuple)) = (keyword, value) {
            self.hidden_items = self.hidden_items.max(tuple.len());
        }
        self.hides_min_contains |= keyword == "minContains" && value.as_f64().is_none_or(|min| min < 1.0);
    }
}
