//! Builds the [`Graph`] of the subschemas that the root uses, without recursion.
//!
//! A keyword with an invalid value is an error in a new schema, and unchecked in a stored one.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use referencing::Draft::{self, Draft4, Draft6, Draft7, Draft201909, Draft202012};
use serde_json::Value;

use super::graph::{Graph, Node, NodeId, types};
use super::number::{Bound, Number};
use super::pattern::Patterns;
use super::payload::Payload;
use super::resolve::{Place, Resolver};
use crate::error::excerpt;
use crate::limits::RESOLVED_BYTES;
use crate::{Strictness, interrupt};

const SUBSCHEMAS: usize = 50_000;
/// The distinct nodes that a new one is compared with. Most properties repeat a few subschemas.
const RECENT_NODES: usize = 32;

pub fn graph(
    root: &Value,
    references: &[(&str, Value)],
    strictness: Strictness,
    admits: &dyn Fn(usize) -> bool,
) -> Result<Graph, String> {
    let resolver = Resolver::new(root, references)?;
    let current = resolver.root();
    let may_compile = |bytes: usize| !interrupt::is_due() && admits(bytes);
    let patterns = Patterns::new(&may_compile);
    let mut parser = Parser { resolver, current, places: Vec::new(), ids: HashMap::new(), patterns, value_bytes: 0 };
    parser.enqueue(current);
    let mut nodes = Vec::new();
    let mut recent = VecDeque::new();
    while let Some(&place) = parser.places.get(nodes.len()) {
        interrupt::check()?;
        parser.current = place;
        let node = parser.node(strictness).map_err(|problem| {
            let mut documents =
                std::iter::once(("", root)).chain(references.iter().map(|(name, value)| (*name, value)));
            let at = documents.find_map(|(name, document)| Some(format!("{name}#{}", pointer(document, place.value)?)));
            format!("at {}: {problem}", excerpt(&at.unwrap_or_default()))
        })?;
        nodes.push(share(node, &mut recent));
        if !admits(parser.patterns.memory_bytes) {
            return Err("its patterns need too much memory; raise memory.budget, or use fewer".to_owned());
        }
        if parser.places.len() > SUBSCHEMAS {
            return Err(format!("the schema has more than {SUBSCHEMAS} subschemas"));
        }
        if parser.value_bytes > RESOLVED_BYTES {
            return Err(format!("the values of enum and const exceed {RESOLVED_BYTES} bytes"));
        }
    }
    Graph::new(nodes, parser.patterns.memory_bytes)
}

/// Reuses an equal node among the recent ones, to save memory.
fn share(node: Node, recent: &mut VecDeque<Arc<Node>>) -> Arc<Node> {
    let equal = recent.iter().position(|known| **known == node).and_then(|at| recent.remove(at));
    let node = equal.unwrap_or_else(|| Arc::new(node));
    recent.push_front(node.clone());
    recent.truncate(RECENT_NODES);
    node
}

struct Parser<'a> {
    resolver: Resolver<'a>,
    current: Place<'a>,
    /// By [`NodeId`].
    places: Vec<Place<'a>>,
    ids: HashMap<*const Value, NodeId>,
    patterns: Patterns<'a>,
    /// The size of all `enum` and `const` values. It is limited, because a `$ref` into a `const`
    /// makes the parser copy the same text again.
    value_bytes: usize,
}

impl<'a> Parser<'a> {
    fn enqueue(&mut self, place: Place<'a>) -> NodeId {
        *self.ids.entry(place.value).or_insert_with(|| {
            self.places.push(place);
            self.places.len() - 1
        })
    }

    fn schema(&mut self, value: &'a Value) -> Option<NodeId> {
        is_schema(value).then(|| self.enqueue(self.resolver.child(self.current, value)))
    }

    fn schemas(&mut self, value: &'a Value) -> Option<Vec<NodeId>> {
        value.as_array()?.iter().map(|item| self.schema(item)).collect()
    }

    fn node(&mut self, strictness: Strictness) -> Result<Node, String> {
        let schema = self.current.value;
        let draft = self.resolver.draft(self.current);
        let mut node = Node { has_default: schema.get("default").is_some(), ..Node::default() };
        node.asserts.refused_types = if *schema == false { types::ALL } else { 0 };
        // Only a dependency is a list.
        node.asserts.required = strings(schema).unwrap_or_default();
        // Up to draft 7, the siblings of `$ref` are ignored.
        let only_ref = draft <= Draft7 && schema["$ref"].is_string();
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            if draft < introduced(keyword) || (only_ref && keyword != "$ref") {
                if !self.resolver.declares_draft(self.current) {
                    node.optional.skip(keyword, value);
                }
                continue;
            }
            node.optional.read(keyword, value);
            let valid = match (keyword.as_str(), value) {
                ("$ref" | "$recursiveRef" | "$dynamicRef", Value::String(reference)) => {
                    let target = self.resolver.resolve(self.current, keyword, reference)?;
                    is_schema(target.value).then(|| node.all_of.push(self.enqueue(target)))
                }
                ("$ref", _) => None,
                _ => self.assertion(&mut node, keyword, value).and(self.applicator(&mut node, keyword, value)),
            };
            if valid.is_none() && strictness == Strictness::New {
                return Err(format!("{keyword} cannot be {}", excerpt(&value.to_string())));
            }
            if valid.is_none() {
                node.optional.skip(keyword, value);
            }
        }
        // The compatibility check can analyse the older keywords, which here mean the same.
        if node.in_place().is_empty() && node.contains.is_none() {
            if node.optional.may_evaluate {
                node.optional.hides_properties |= node.additional.is_none();
                if node.items.is_none() {
                    node.optional.hidden_items = usize::MAX;
                }
            }
            node.additional = node.additional.or(node.unevaluated_properties.take());
            node.items = node.items.or(node.unevaluated_items.take());
        }
        node.weigh();
        Ok(node)
    }

    /// Stores a keyword that has no subschema. `None` if its value is invalid.
    fn assertion(&mut self, node: &mut Node, keyword: &str, value: &Value) -> Option<()> {
        let asserts = &mut node.asserts;
        let count = || value.as_f64().filter(|count| *count >= 0.0 && count.fract() == 0.0).map(|count| count as usize);
        let number = || value.as_number().map(Number::from);
        // In draft 4, `exclusiveMinimum` and `exclusiveMaximum` are flags beside the bound.
        let tighten = |bound: &mut Option<Bound>, limit, flag: &str| {
            let new = Some(Bound { limit, exclusive: keyword == flag || self.current.value[flag] == true });
            if new > *bound {
                *bound = new;
            }
        };
        let as_single_item = std::slice::from_ref(value);
        match keyword {
            "type" => {
                let add = |set, name: &Value| Some(set | types::NAMES.iter().find(|(known, _)| name == known)?.1);
                asserts.refused_types =
                    types::ALL ^ value.as_array().map_or(as_single_item, Vec::as_slice).iter().try_fold(0, add)?;
            }
            "const" | "enum" => {
                node.has_const |= keyword == "const";
                let listed = if keyword == "const" { as_single_item } else { value.as_array()? };
                let mut values = BTreeSet::new();
                for value in listed {
                    let mut canonical = String::new();
                    Payload::parse(&value.to_string()).ok()?.write_canonical(0, &mut canonical);
                    self.value_bytes += canonical.len();
                    values.insert(canonical);
                }
                values.retain(|value| asserts.values.as_ref().is_none_or(|others| others.contains(value)));
                asserts.values = Some(values);
            }
            "exclusiveMinimum" | "exclusiveMaximum" if value.is_boolean() => {}
            "minimum" | "exclusiveMinimum" => tighten(&mut asserts.minimum, number()?, "exclusiveMinimum"),
            "maximum" | "exclusiveMaximum" => tighten(&mut asserts.maximum, number()?.negated(), "exclusiveMaximum"),
            "multipleOf" => asserts.multiple_of = Some(number().filter(|number| *number > Number::integer(0))?),
            "minLength" => asserts.length.min = count()?,
            "maxLength" => asserts.length.max = count()?,
            "pattern" => asserts.pattern = Some(self.patterns.compile(value.as_str()?)?),
            "minItems" => asserts.items.min = count()?,
            "maxItems" => asserts.items.max = count()?,
            "uniqueItems" => asserts.unique = value.as_bool()?,
            // Keywords arrive sorted, so `minContains` overrides this.
            "contains" => asserts.contained.min = 1,
            "minContains" => asserts.contained.min = count()?,
            "maxContains" => asserts.contained.max = count()?,
            "minProperties" => asserts.properties.min = count()?,
            "maxProperties" => asserts.properties.max = count()?,
            "required" => asserts.required = strings(value)?,
            _ => {}
        }
        Some(())
    }

    /// Stores a keyword that has subschemas. `None` if its value is invalid.
    fn applicator(&mut self, node: &mut Node, keyword: &str, value: &'a Value) -> Option<()> {
        match keyword {
            "properties" => {
                let declared = value.as_object()?;
                node.properties
                    .extend(declared.iter().filter_map(|(name, value)| Some((name.clone(), self.schema(value)?))));
                return (node.properties.len() == declared.len()).then_some(());
            }
            "patternProperties" => {
                for (source, value) in value.as_object()? {
                    node.patterns.push((self.patterns.compile(source)?, self.schema(value)?));
                }
            }
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                for (name, value) in value.as_object()? {
                    let list = strings(value).map(|_| self.enqueue(self.resolver.child(self.current, value)));
                    node.dependencies.push((name.clone(), list.or_else(|| self.schema(value))?));
                }
            }
            "additionalProperties" => node.additional = Some(self.schema(value)?),
            "propertyNames" => node.names = Some(self.schema(value)?),
            "unevaluatedProperties" => node.unevaluated_properties = Some(self.schema(value)?),
            "items" if !value.is_array() => node.items = Some(self.schema(value)?),
            "items" | "prefixItems" => node.tuple = self.schemas(value)?,
            "additionalItems" if self.current.value["items"].is_array() => node.items = Some(self.schema(value)?),
            "contains" => node.contains = Some(self.schema(value)?),
            "unevaluatedItems" => node.unevaluated_items = Some(self.schema(value)?),
            "allOf" | "anyOf" | "oneOf" if value.as_array()?.is_empty() => return None,
            "allOf" => node.all_of.extend(self.schemas(value)?),
            "anyOf" => node.any_of = self.schemas(value)?,
            "oneOf" => node.one_of = self.schemas(value)?,
            "not" => node.not = Some(self.schema(value)?),
            "if" => node.condition = Some(self.schema(value)?),
            "then" => node.then = Some(self.schema(value)?),
            "else" => node.otherwise = Some(self.schema(value)?),
            _ => {}
        }
        Some(())
    }
}

/// The first draft that has `keyword`.
fn introduced(keyword: &str) -> Draft {
    match keyword {
        "const" | "contains" | "propertyNames" => Draft6,
        "if" | "then" | "else" => Draft7,
        "$recursiveRef" | "dependentRequired" | "dependentSchemas" | "maxContains" | "minContains" => Draft201909,
        "unevaluatedItems" | "unevaluatedProperties" => Draft201909,
        "$dynamicRef" | "prefixItems" => Draft202012,
        _ => Draft4,
    }
}

fn is_schema(value: &Value) -> bool {
    value.is_object() || value.is_boolean()
}

fn strings(value: &Value) -> Option<BTreeSet<String>> {
    value.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

/// The path from `value` to `target`, for a message.
fn pointer(value: &Value, target: &Value) -> Option<String> {
    match value {
        _ if std::ptr::eq(value, target) => Some(String::new()),
        Value::Object(map) => map.iter().find_map(|(key, value)| Some(format!("/{key}{}", pointer(value, target)?))),
        Value::Array(list) => (0..list.len()).find_map(|at| Some(format!("/{at}{}", pointer(&list[at], target)?))),
        _ => None,
    }
}
