//! The `metadata` and `ruleSet` of a schema. The registry stores and merges them, and clients
//! execute the rules.

use crate::error::{Code, Result};
use rookery_api::SchemaConfig;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The metadata property that holds a schema's version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";
/// The limit for new metadata, a new rule set or a new config, as JSON.
pub(crate) const CONTRACT_BYTES: usize = 256 << 10;

/// A schema's metadata and rule set. Both parts are in the form that [`simplify`] returns, so equal
/// contracts compare equal.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Contract {
    pub metadata: Option<Value>,
    pub rule_set: Option<Value>,
}

impl Contract {
    pub fn new(metadata: Option<Value>, rule_set: Option<Value>) -> Self {
        Self { metadata: metadata.and_then(simplify), rule_set: rule_set.and_then(simplify) }
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.get("properties")?.get(name)?.as_str()
    }

    /// Sets or removes [`VERSION_PROPERTY`].
    pub fn with_version(mut self, version: Option<i32>) -> Self {
        if version.is_some() || self.property(VERSION_PROPERTY).is_some() {
            let update = json!({ "properties": { VERSION_PROPERTY: version } });
            self.metadata = simplify(merge(self.metadata.take().unwrap_or_default(), update));
        }
        self
    }

    /// Merges the config's defaults below this contract, and its overrides above.
    pub fn configured(self, config: &SchemaConfig) -> Self {
        let merged = |layers: [Option<Value>; 3]| layers.into_iter().flatten().filter_map(simplify).reduce(merge);
        Self::new(
            merged([config.default_metadata.clone(), self.metadata, config.override_metadata.clone()]),
            merged([config.default_rule_set.clone(), self.rule_set, config.override_rule_set.clone()]),
        )
    }

    /// Refuses what clients could not deserialize.
    pub fn check(&self) -> Result<()> {
        if self.metadata.iter().chain(&self.rule_set).any(|part| part.to_string().len() > CONTRACT_BYTES) {
            return Err(Code::SchemaTooLarge.error(format!("The metadata or rule set exceeds {CONTRACT_BYTES} bytes")));
        }
        if !self.metadata.as_ref().is_none_or(is_metadata) {
            let shape = "properties maps to strings, tags maps to lists of strings, and sensitive lists strings";
            return Err(Code::InvalidSchema.error(format!("Invalid metadata: use an object in which {shape}")));
        }
        let is_rule_set = |set: &Value| {
            let phases = ["migrationRules", "domainRules", "encodingRules"];
            set.is_object() && phases.into_iter().filter_map(|phase| set.get(phase)).all(is_rule_list)
        };
        if !self.rule_set.as_ref().is_none_or(is_rule_set) {
            return Err(Code::InvalidRuleSet.error("Invalid rule set: use lists of rules, each with a unique name"));
        }
        Ok(())
    }
}

fn is_strings(value: &Value) -> bool {
    value.as_array().is_some_and(|items| items.iter().all(Value::is_string))
}

fn is_metadata(metadata: &Value) -> bool {
    let is_map = |name: &str, is_valid: fn(&Value) -> bool| {
        metadata.get(name).is_none_or(|map| map.as_object().is_some_and(|map| map.values().all(is_valid)))
    };
    metadata.is_object()
        && is_map("properties", Value::is_string)
        && is_map("tags", is_strings)
        && metadata.get("sensitive").is_none_or(is_strings)
}

fn is_rule_list(rules: &Value) -> bool {
    rules.as_array().is_some_and(|rules| {
        rules.iter().filter_map(|rule| rule["name"].as_str()).collect::<BTreeSet<_>>().len() == rules.len()
    })
}

/// Removes the differences between clients: nulls, empty collections, `"disabled":false`, the
/// order of sets, and unquoted property values. The JSON parser has bounded the depth.
fn simplify(value: Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().filter_map(simplify).collect();
            if items.iter().all(Value::is_string) {
                items.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
                items.dedup();
            }
            (!items.is_empty()).then_some(Value::Array(items))
        }
        Value::Object(mut fields) => {
            fields.retain(|name, value| {
                if let ("properties" | "params", Some(map)) = (name.as_str(), value.as_object_mut()) {
                    for scalar in map.values_mut().filter(|value| value.is_number() || value.is_boolean()) {
                        *scalar = Value::String(scalar.to_string());
                    }
                }
                *value = simplify(value.take()).unwrap_or_default();
                !(value.is_null() || (name == "disabled" && value.as_bool() == Some(false)))
            });
            (!fields.is_empty()).then_some(Value::Object(fields))
        }
        scalar => Some(scalar),
    }
}

/// Objects merge by field and sets by element. A rule replaces the one with its name.
fn merge(lower: Value, upper: Value) -> Value {
    match (lower, upper) {
        (Value::Object(mut fields), Value::Object(upper)) => {
            for (name, value) in upper {
                let field = fields.entry(name).or_insert(Value::Null);
                *field = merge(field.take(), value);
            }
            Value::Object(fields)
        }
        (Value::Array(mut items), Value::Array(upper)) => {
            let name = |item: &Value| item.get("name").unwrap_or(item).to_string();
            let positions: BTreeMap<String, usize> = items.iter().map(name).zip(0..).collect();
            for item in upper {
                match positions.get(&name(&item)) {
                    Some(position) => items[*position] = item,
                    None => items.push(item),
                }
            }
            Value::Array(items)
        }
        (_, upper) => upper,
    }
}
