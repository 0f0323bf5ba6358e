//! The parsed form of an Avro schema: a list of nodes, the *arena*. A named type has one node,
//! which all its uses share.

use std::fmt;
use std::sync::Arc;

use super::decimal::Decimal;
use super::document::{ALLOCATION_BYTES, Json, Member, members_bytes};

/// A position in the arena.
pub type NodeId = usize;

/// Every arena starts with these, which all uses without properties share.
pub const PRIMITIVES: [Kind; 8] =
    [Kind::Null, Kind::Boolean, Kind::Int, Kind::Long, Kind::Float, Kind::Double, Kind::Bytes, Kind::String];

#[derive(Default)]
pub struct Node {
    pub kind: Kind,
    /// Records, enums and fixed types have one.
    pub name: Option<Name>,
    pub aliases: Vec<Name>,
    pub doc: Option<Box<str>>,
    /// The attributes that Avro does not reserve, including those of logical types.
    pub properties: Box<[Member]>,
    pub decimal: Option<Decimal>,
}

#[derive(Default)]
pub enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Array(NodeId),
    Map(NodeId),
    Enum(Enum),
    Record(Record),
    Union(Union),
}

pub struct Enum {
    pub symbols: Box<[Box<str>]>,
    pub index: SortedIndex,
    pub default: Option<usize>,
}

pub struct Record {
    pub fields: Box<[Field]>,
    pub index: SortedIndex,
    pub is_error: bool,
}

pub struct Field {
    pub name: Box<str>,
    pub node: NodeId,
    pub default: Option<Json>,
    pub aliases: Vec<String>,
    pub doc: Option<Box<str>>,
    pub order: &'static str,
    pub properties: Box<[Member]>,
}

/// No branch is a union.
pub struct Union {
    pub branches: Box<[NodeId]>,
    /// By [`Node::label_parts`].
    pub index: SortedIndex,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub simple: Box<str>,
    /// Empty for no namespace. Shared, since many names can inherit a long one.
    pub space: Arc<str>,
}

/// The positions of a list's items, sorted by a unique key.
pub struct SortedIndex(Box<[usize]>);

impl Node {
    /// The namespace and name that identify it in a union.
    pub fn label_parts(&self) -> (&str, &str) {
        self.name.as_ref().map_or(("", self.kind.keyword()), |name| (&name.space, &name.simple))
    }

    pub fn label(&self) -> String {
        self.name.as_ref().map_or_else(|| self.kind.keyword().to_owned(), Name::to_string)
    }

    pub fn memory_bytes(&self) -> usize {
        let text = |text: &str| size_of::<String>() + ALLOCATION_BYTES + text.len();
        let name = |name: &Name| text(&name.simple) + text(&name.space) / Arc::strong_count(&name.space);
        let field = |field: &Field| {
            let texts = field.aliases.iter().map(String::as_str).chain([&*field.name]).chain(field.doc.as_deref());
            let default = field.default.as_ref().map_or(0, Json::heap_bytes);
            size_of::<Field>() + texts.map(text).sum::<usize>() + default + members_bytes(&field.properties)
        };
        let parts = match &self.kind {
            Kind::Enum(values) => values.symbols.iter().map(|symbol| text(symbol)).sum(),
            Kind::Record(record) => record.fields.iter().map(field).sum(),
            Kind::Union(union) => 2 * (ALLOCATION_BYTES + size_of_val(&*union.branches)),
            _ => 0,
        };
        let names: usize = self.name.iter().chain(&self.aliases).map(name).sum();
        size_of::<Self>() + parts + names + self.doc.as_deref().map_or(0, text) + members_bytes(&self.properties)
    }
}

impl Kind {
    pub fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Enum(_) => "enum",
            Self::Record(_) => "record",
            Self::Union(_) => "union",
        }
    }
}

pub fn primitive(keyword: &str) -> Option<NodeId> {
    PRIMITIVES.iter().position(|kind| kind.keyword() == keyword)
}

impl Enum {
    pub fn position(&self, symbol: &str) -> Option<usize> {
        self.index.find(symbol, |at| &*self.symbols[at])
    }
}

impl Record {
    pub fn position(&self, name: &str) -> Option<usize> {
        self.index.find(name, |at| &*self.fields[at].name)
    }

    /// Each field with its value in `members`.
    pub fn pair<'a>(&'a self, members: &'a [Member]) -> impl Iterator<Item = (&'a Field, Option<&'a Json>)> {
        let mut values = vec![None; self.fields.len()];
        for (key, value) in members {
            if let Some(at) = self.position(key) {
                values[at] = Some(value);
            }
        }
        self.fields.iter().zip(values)
    }
}

impl Union {
    pub fn position(&self, nodes: &[Node], label: &str) -> Option<usize> {
        self.index.find(label.rsplit_once('.').unwrap_or(("", label)), |at| nodes[self.branches[at]].label_parts())
    }
}

impl Name {
    /// Splits a full name. A `text` without a dot inherits `space`.
    pub fn new(text: &str, space: &Arc<str>) -> Self {
        match text.rsplit_once('.') {
            Some((space, simple)) => Self { simple: simple.into(), space: space.into() },
            None => Self { simple: text.into(), space: space.clone() },
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.space, if self.space.is_empty() { "" } else { "." }, self.simple)
    }
}

impl SortedIndex {
    /// Sorts the positions `0..len` by `key`. Fails with the position of a key that repeats.
    pub fn new<K: Ord>(len: usize, key: impl Fn(usize) -> K) -> Result<Self, usize> {
        let mut positions: Box<[usize]> = (0..len).collect();
        positions.sort_by_key(|at| key(*at));
        match positions.windows(2).find(|pair| key(pair[0]) == key(pair[1])) {
            Some(pair) => Err(pair[0]),
            None => Ok(Self(positions)),
        }
    }

    fn find<K: Ord>(&self, target: K, key: impl Fn(usize) -> K) -> Option<usize> {
        self.0.binary_search_by_key(&target, |at| key(*at)).ok().map(|found| self.0[found])
    }
}
