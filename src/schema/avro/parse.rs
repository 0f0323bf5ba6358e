//! Parses an Avro schema's JSON text, and those of its references, into an arena of [`Node`]s.
//!
//! A name can be used before its definition in the same text, and can be defined again with the
//! same structure. `{"type":"SomeName"}` is that name, and loses its other attributes.
//! [`Strictness::Stored`], which also applies to references, accepts any characters in names, as
//! older releases of Avro did.
//!
//! As in Confluent's registry, a namespace can have any characters, and a field's default need not
//! match its type. Connectors generate both. Encoding and the compatibility check report such a
//! default if they need it, and `AvroSchema::check_defaults` reports any.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::AvroSchema;
use super::decimal::Decimal;
use super::document::{Json, KeyOrder, Member, write_members};
use super::types::{Enum, Field, Kind, Name, Node, NodeId, PRIMITIVES, Record, SortedIndex, Union, primitive};
use crate::error::excerpt;
use crate::limits::{AVRO_NAME_BYTES, SCHEMA_DEPTH};
use crate::{Reference, Strictness, interrupt};

const TYPE_ATTRIBUTES: [&str; 10] =
    ["type", "name", "namespace", "aliases", "doc", "fields", "symbols", "size", "items", "values"];
const FIELD_ATTRIBUTES: [&str; 6] = ["type", "name", "aliases", "doc", "default", "order"];

/// Parses a schema with its references, and leaves its canonical text empty.
pub fn parse(text: &str, references: &[Reference<'_>], strictness: Strictness) -> Result<AvroSchema, String> {
    let mut parser = Parser::default();
    parser.nodes.extend(PRIMITIVES.map(|kind| Node { kind, ..Node::default() }));
    for reference in references {
        parser.document(reference.text).map_err(|error| format!("reference {}: {error}", excerpt(reference.name)))?;
    }
    let first_own = parser.nodes.len();
    parser.strict = strictness == Strictness::New;
    let root = parser.document(text)?;
    parser.nodes.shrink_to_fit();
    Ok(AvroSchema { nodes: parser.nodes, root, first_own, canonical: String::new() })
}

#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    /// The names whose definitions have begun.
    defined: BTreeMap<Name, NodeId>,
    /// The names that have only been used, each with its reserved node and its first field.
    undefined: BTreeMap<Name, (NodeId, Option<Arc<str>>)>,
    /// Later definitions, each with the node of the first.
    repeated: Vec<(NodeId, Node)>,
    /// The fields being parsed. After an error, they are its location.
    path: Vec<Arc<str>>,
    strict: bool,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<NodeId, String> {
        let json = Json::parse(text.trim_start_matches('\u{feff}'), SCHEMA_DEPTH)?;
        let root = self.schema(&json, &Arc::default()).map_err(|error| {
            if self.path.is_empty() { error } else { format!("field {}: {error}", excerpt(&self.path.join("."))) }
        })?;
        if let Some((name, (_, field))) = self.undefined.first_key_value() {
            let at = field.as_ref().map(|field| format!("field {}: ", excerpt(field))).unwrap_or_default();
            return Err(format!(
                "{at}the type {} is unknown; define it, or add a reference",
                excerpt(&name.to_string())
            ));
        }
        for (first, again) in std::mem::take(&mut self.repeated) {
            interrupt::check()?;
            if !self.same_structure(&self.nodes[first], &again) {
                return Err(format!("the type {} has two different definitions", excerpt(&again.label())));
            }
        }
        Ok(root)
    }

    fn schema(&mut self, json: &Json, space: &Arc<str>) -> Result<NodeId, String> {
        interrupt::check()?;
        let keyword = match json {
            Json::String(name) => return self.lookup(name, space),
            Json::Array(branches) => return self.union(branches, space),
            Json::Object(_) => required_text(json, "type")?,
            _ => return Err("a type must be a string, an object or an array".to_owned()),
        };
        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.definition(json, keyword, space),
            "array" => Kind::Array(self.schema(json.get("items").ok_or("an array needs \"items\"")?, space)?),
            "map" => Kind::Map(self.schema(json.get("values").ok_or("a map needs \"values\"")?, space)?),
            _ => match PRIMITIVES.into_iter().find(|kind| kind.keyword() == keyword) {
                Some(kind) => kind,
                None => return self.lookup(keyword, space),
            },
        };
        let node = with_properties(kind, json);
        Ok(primitive(keyword).filter(|_| node.properties.is_empty()).unwrap_or_else(|| self.push(node)))
    }

    fn push(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// The node for a type's name. `space` is the enclosing namespace, here and below.
    fn lookup(&mut self, text: &str, space: &Arc<str>) -> Result<NodeId, String> {
        if let Some(id) = primitive(text) {
            return Ok(id);
        }
        let name = Name::new(text, space);
        check_length(&name.space)?;
        let found = self.defined.get(&name).or_else(|| self.defined.get(&Name::new(text, &Arc::default())));
        Ok(found.copied().unwrap_or_else(|| self.reserve(name)))
    }

    /// An empty node for a name that is not defined yet. Its definition fills it in.
    fn reserve(&mut self, name: Name) -> NodeId {
        let (id, _) = self.undefined.entry(name).or_insert_with_key(|name| {
            self.nodes.push(Node { name: Some(name.clone()), ..Node::default() });
            (self.nodes.len() - 1, self.path.last().cloned())
        });
        *id
    }

    fn union(&mut self, items: &[Json], space: &Arc<str>) -> Result<NodeId, String> {
        if items.iter().any(|item| matches!(item, Json::Array(_))) {
            return Err("a union cannot directly contain a union".to_owned());
        }
        let branches = items.iter().map(|item| self.schema(item, space)).collect::<Result<Box<[_]>, _>>()?;
        let index = SortedIndex::new(branches.len(), |at| self.nodes[branches[at]].label_parts())
            .map_err(|at| format!("a union contains {} twice", excerpt(&self.nodes[branches[at]].label())))?;
        Ok(self.push(Node { kind: Kind::Union(Union { branches, index }), ..Node::default() }))
    }

    fn definition(&mut self, json: &Json, keyword: &str, space: &Arc<str>) -> Result<NodeId, String> {
        let space = json.text("namespace").map_or_else(|| space.clone(), Arc::from);
        let name = self.name(required_text(json, "name")?, &space)?;
        if name.space.is_empty() && primitive(&name.simple).is_some() {
            return Err(format!("{name} is the name of a primitive type"));
        }
        let first = self.defined.get(&name).copied();
        let id = first.unwrap_or_else(|| self.reserve(name.clone()));
        self.undefined.remove(&name);
        self.defined.insert(name.clone(), id);
        let kind = match keyword {
            "enum" => Kind::Enum(self.enumeration(json)?),
            "fixed" => {
                let size = json.get("size").and_then(Json::number::<i32>).and_then(|size| size.try_into().ok());
                Kind::Fixed(size.ok_or("\"size\" must be an int that is not negative")?)
            }
            _ => Kind::Record(self.record(json, &name.space)?),
        };
        let aliases = aliases(json, |alias| self.name(alias, &name.space))?;
        let node =
            Node { name: Some(name), aliases, doc: json.text("doc").map(Box::from), ..with_properties(kind, json) };
        match first {
            Some(_) => self.repeated.push((id, node)),
            None => self.nodes[id] = node,
        }
        Ok(id)
    }

    fn enumeration(&self, json: &Json) -> Result<Enum, String> {
        let symbols: Box<[Box<str>]> = strings(json, "symbols")?.into_iter().map(Box::from).collect();
        symbols.iter().try_for_each(|symbol| self.check_name(symbol))?;
        let index = SortedIndex::new(symbols.len(), |at| &symbols[at])
            .map_err(|at| format!("an enum has the symbol {} twice", excerpt(&symbols[at])))?;
        let mut values = Enum { symbols, index, default: None };
        if let Some(default) = json.text("default") {
            values.default = values.position(default);
            if self.strict && values.default.is_none() {
                return Err(format!("the default {} is not a symbol of its enum", excerpt(default)));
            }
        }
        Ok(values)
    }

    fn record(&mut self, json: &Json, space: &Arc<str>) -> Result<Record, String> {
        let Some(Json::Array(items)) = json.get("fields") else {
            return Err("a record needs the array \"fields\"".to_owned());
        };
        let fields = items.iter().map(|item| self.field(item, space)).collect::<Result<Box<[_]>, _>>()?;
        let index = SortedIndex::new(fields.len(), |at| &fields[at].name)
            .map_err(|at| format!("a record has the field {} twice", excerpt(&fields[at].name)))?;
        Ok(Record { fields, index, is_error: json.text("type") == Some("error") })
    }

    fn field(&mut self, json: &Json, space: &Arc<str>) -> Result<Field, String> {
        let name = json.text("name").ok_or("each field needs the string \"name\"")?;
        self.check_name(name)?;
        self.path.push(name.into());
        let node = self.schema(json.get("type").ok_or("a field needs \"type\"")?, space)?;
        let order = json.get("order").map_or("ascending", |order| order.as_str().unwrap_or_default());
        let order = ["ascending", "descending", "ignore"].into_iter().find(|known| known.eq_ignore_ascii_case(order));
        let field = Field {
            name: name.into(),
            node,
            default: json.get("default").map(|default| self.default_value(node, default)).transpose()?,
            aliases: aliases(json, |alias| check_length(alias).map(|()| alias.to_owned()))?,
            doc: json.text("doc").map(Box::from),
            order: order.ok_or("\"order\" must be ascending, descending or ignore")?,
            properties: properties(json, |key| FIELD_ATTRIBUTES.contains(&key)),
        };
        self.path.pop();
        Ok(field)
    }

    /// A field's default as it is stored. A floating-point field can give its default as a string,
    /// which Java's parser must convert.
    fn default_value(&self, node: NodeId, default: &Json) -> Result<Json, String> {
        let is_float = matches!(self.nodes[node].kind, Kind::Float | Kind::Double);
        match default.as_str().filter(|_| is_float).map(|text| text.trim().parse::<f64>()) {
            Some(Ok(value)) if value.is_finite() => Ok(Json::Number(format!("{value:?}").into())),
            Some(Err(_)) if self.strict => Err("the default is not a number".to_owned()),
            _ => Ok(default.clone()),
        }
    }

    fn name(&self, text: &str, space: &Arc<str>) -> Result<Name, String> {
        let name = Name::new(text, space);
        check_length(&name.space)?;
        self.check_name(&name.simple)?;
        Ok(name)
    }

    fn check_name(&self, name: &str) -> Result<(), String> {
        let starts_well = name.starts_with(|c: char| c.is_alphabetic() || c == '_');
        if self.strict && !(starts_well && name.chars().all(|c| c.is_alphanumeric() || c == '_')) {
            let name = excerpt(name);
            return Err(format!("the name \"{name}\" must be a letter or _, followed by letters, digits and _"));
        }
        check_length(name)
    }

    /// Whether two definitions are equal, apart from docs and aliases. It never follows a name, so
    /// the text's depth bounds the recursion.
    fn same_structure(&self, a: &Node, b: &Node) -> bool {
        let same = |a: NodeId, b: NodeId| {
            a == b || self.nodes[a].name.is_none() && self.same_structure(&self.nodes[a], &self.nodes[b])
        };
        let same_field = |a: &Field, b: &Field| {
            a.name == b.name
                && a.order == b.order
                && same(a.node, b.node)
                && comparable(a.default.as_ref(), &a.properties) == comparable(b.default.as_ref(), &b.properties)
        };
        let same_kind = match (&a.kind, &b.kind) {
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(*a, *b),
            (Kind::Union(a), Kind::Union(b)) => pairwise(&a.branches, &b.branches, |a, b| same(*a, *b)),
            (Kind::Record(a), Kind::Record(b)) => pairwise(&a.fields, &b.fields, same_field),
            (a, b) => a.keyword() == b.keyword(),
        };
        same_kind && comparable(None, &a.properties) == comparable(None, &b.properties)
    }
}

fn pairwise<T>(a: &[T], b: &[T], same: impl Fn(&T, &T) -> bool) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
}

fn comparable(default: Option<&Json>, properties: &[Member]) -> String {
    let mut text = String::new();
    if let Some(default) = default {
        default.write(&mut text, KeyOrder::Sorted);
    }
    write_members(&mut text, properties, KeyOrder::Sorted);
    text
}

fn with_properties(kind: Kind, json: &Json) -> Node {
    let reserved = |key: &str| TYPE_ATTRIBUTES.contains(&key) || key == "default" && matches!(kind, Kind::Enum(_));
    Node { properties: properties(json, reserved), decimal: Decimal::of(&kind, json), kind, ..Node::default() }
}

fn properties(json: &Json, reserved: impl Fn(&str) -> bool) -> Box<[Member]> {
    json.members().iter().filter(|member| !reserved(&member.0)).cloned().collect()
}

fn aliases<T: Clone + Ord>(json: &Json, parse: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    if json.get("aliases").is_none() {
        return Ok(Vec::new());
    }
    let mut aliases = strings(json, "aliases")?.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    aliases.shrink_to_fit();
    Ok(aliases)
}

fn strings<'a>(json: &'a Json, key: &str) -> Result<Vec<&'a str>, String> {
    let strings: Option<_> = match json.get(key) {
        Some(Json::Array(items)) => items.iter().map(Json::as_str).collect(),
        _ => None,
    };
    strings.ok_or_else(|| format!("\"{key}\" must be an array of strings"))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, String> {
    json.text(key).ok_or_else(|| format!("a type needs the string \"{key}\""))
}

fn check_length(name: &str) -> Result<(), String> {
    if name.len() > AVRO_NAME_BYTES {
        return Err(format!("the name {} exceeds {AVRO_NAME_BYTES} bytes", excerpt(name)));
    }
    Ok(())
}
