//! JSON Schema, drafts 4 to 2020-12. Without a known `$schema`, a document is draft 7.
//!
//! [`parse`] turns a schema and its references into one [`Graph`], which [`validate`] and
//! [`compatibility`] walk with limits on steps and depth. The validator of the `jsonschema` crate
//! has no such limits, so only the tests use it, to compare results.
//!
//! [`optional`] lists the keywords that are not checked. Unknown keywords are annotations.

mod alphabet;
mod compatibility;
mod format;
mod graph;
mod meta;
mod number;
mod optional;
mod parse;
mod pattern;
mod payload;
mod resolve;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use self::graph::Graph;
use self::payload::Payload;
use crate::error::excerpt;
use crate::limits::{DECODED_BYTES, PAYLOAD_DEPTH, SCHEMA_DEPTH};
use crate::{Incompatibility, PayloadError, Policy, Reference, SchemaError, Strictness, StringFormats, json_text};

pub const TOKEN_BYTES: usize = size_of::<payload::Token<'_>>();

pub struct JsonSchema {
    canonical: String,
    title: Option<String>,
    graph: Graph,
}

impl JsonSchema {
    pub fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
        admits: &dyn Fn(usize) -> bool,
    ) -> Result<Self, SchemaError> {
        let root = document(text).map_err(SchemaError::Invalid)?;
        let mut documents = Vec::new();
        for Reference { name, text } in references {
            let invalid = |problem| SchemaError::Invalid(format!("reference {}: {problem}", excerpt(name)));
            documents.push((*name, document(text.trim_start_matches('\u{feff}')).map_err(invalid)?));
        }
        let graph = match strictness {
            Strictness::New => parse::graph(&root, &documents, strictness, admits).map_err(SchemaError::Invalid)?,
            // Another registry may have fetched a URL, or have other limits.
            Strictness::Stored => {
                parse::graph(&root, &documents, strictness, admits).map_err(SchemaError::Unsupported)?
            }
            Strictness::TextOnly => Graph::rejecting_all(),
        };
        Ok(Self { canonical: json_text::minify(text), title: root["title"].as_str().map(str::to_owned), graph })
    }

    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    pub fn normalized(&self) -> String {
        sort_keys(&self.canonical).map_or_else(|_| self.canonical.clone(), |sorted| sorted.get().to_owned())
    }

    pub fn memory_bytes(&self) -> usize {
        self.canonical.capacity() + self.title.as_ref().map_or(0, String::len) + self.graph.memory_bytes()
    }

    pub fn check_reads(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        compatibility::check(&self.graph, &writer.graph, policy)
    }

    pub fn record_name(&self) -> Option<String> {
        self.title.clone()
    }

    pub fn validate(&self, payload: &[u8], formats: StringFormats) -> Result<(), PayloadError> {
        validate::validate(&self.graph, &Payload::parse(text(payload)?)?, payload.len(), formats)
    }

    /// Returns the minified payload. Any JSON is readable, also if it does not match the schema.
    pub fn decode(&self, payload: &[u8]) -> Result<String, PayloadError> {
        let text = text(payload)?;
        json_text::check_brackets(text, PAYLOAD_DEPTH).map_err(PayloadError::new)?;
        payload::check_syntax(text)?;
        Ok(json_text::minify(text))
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, PayloadError> {
        self.validate(json.as_bytes(), StringFormats::Unchecked)?;
        Ok(json_text::minify(json).into_bytes())
    }
}

fn document(text: &str) -> Result<Value, String> {
    json_text::check_depth(text, SCHEMA_DEPTH)?;
    match serde_json::from_str(text).map_err(|error| format!("the schema is not JSON: {error}"))? {
        schema @ (Value::Object(_) | Value::Bool(_)) => Ok(schema),
        _ => Err("a JSON Schema must be an object or a boolean".to_owned()),
    }
}

/// Sorts the keys of all objects. Unlike a round trip through `Value`, this rounds no number.
fn sort_keys(minified: &str) -> serde_json::Result<Box<RawValue>> {
    if minified.starts_with('{') {
        let mut sorted = BTreeMap::new();
        for (key, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(minified)? {
            sorted.insert(key, sort_keys(value.get())?);
        }
        serde_json::value::to_raw_value(&sorted)
    } else if minified.starts_with('[') {
        let mut items = Vec::new();
        for item in serde_json::from_str::<Vec<&RawValue>>(minified)? {
            items.push(sort_keys(item.get())?);
        }
        serde_json::value::to_raw_value(&items)
    } else if let Ok(text) = serde_json::from_str::<String>(minified) {
        // Libraries escape different characters.
        serde_json::value::to_raw_value(&text)
    } else {
        RawValue::from_string(minified.to_owned())
    }
}

fn text(payload: &[u8]) -> Result<&str, PayloadError> {
    if payload.len() > DECODED_BYTES {
        return Err(PayloadError::new(format!("the JSON exceeds {DECODED_BYTES} bytes")));
    }
    std::str::from_utf8(payload).map_err(|_| PayloadError::new("the payload is not UTF-8"))
}
