//! A schema and its references as numbered subschemas, in one form for all drafts.
//!
//! An edge is *in place* if it applies a subschema to the same value, as `$ref` and `anyOf` do.
//! Those edges form no cycle, and stay within [`CHAIN`] and [`FAN_OUT`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

use super::number::{Bound, Number};
use super::optional::Optional;
use super::pattern::Pattern;

/// The most subschemas on one path of in-place edges.
const CHAIN: usize = 64;
/// The most subschemas that one subschema applies in place, counting repeats.
const FAN_OUT: usize = 10_000;

pub type NodeId = usize;
pub const ROOT: NodeId = 0;

/// Sets of types, as bits.
pub mod types {
    pub const NULL: u8 = 1;
    pub const BOOLEAN: u8 = 2;
    pub const INTEGER: u8 = 4;
    pub const FRACTION: u8 = 8;
    pub const STRING: u8 = 16;
    pub const ARRAY: u8 = 32;
    pub const OBJECT: u8 = 64;
    pub const NUMBER: u8 = INTEGER | FRACTION;
    pub const ALL: u8 = 127;
    pub const NAMES: [(&str, u8); 7] = [
        ("null", NULL),
        ("boolean", BOOLEAN),
        ("integer", INTEGER),
        ("number", NUMBER),
        ("string", STRING),
        ("array", ARRAY),
        ("object", OBJECT),
    ];
}

/// Inclusive bounds on a length or a count.
#[derive(Clone, Copy, PartialEq)]
pub struct Count {
    pub min: usize,
    pub max: usize,
}

impl Default for Count {
    fn default() -> Self {
        Self { min: 0, max: usize::MAX }
    }
}

/// The keywords that have no subschema.
#[derive(Default, PartialEq)]
pub struct Assertions {
    /// The bits of the [`types`] that are not allowed; all of them for the schema `false`.
    pub refused_types: u8,
    /// `enum` and `const`, as canonical JSON.
    pub values: Option<BTreeSet<String>>,
    pub minimum: Option<Bound>,
    /// A lower bound on the negated number.
    pub maximum: Option<Bound>,
    pub multiple_of: Option<Number>,
    pub length: Count,
    pub pattern: Option<Arc<Pattern>>,
    pub items: Count,
    /// `uniqueItems`.
    pub unique: bool,
    /// `minContains` and `maxContains`.
    pub contained: Count,
    pub properties: Count,
    pub required: BTreeSet<String>,
}

#[derive(Default, PartialEq)]
pub struct Node {
    pub asserts: Assertions,
    pub optional: Optional,
    pub has_default: bool,
    pub has_const: bool,
    pub properties: BTreeMap<String, NodeId>,
    pub patterns: Vec<(Arc<Pattern>, NodeId)>,
    pub additional: Option<NodeId>,
    /// `propertyNames`.
    pub names: Option<NodeId>,
    pub unevaluated_properties: Option<NodeId>,
    /// `prefixItems`, or `items` if it is an array.
    pub tuple: Vec<NodeId>,
    /// The items after the tuple.
    pub items: Option<NodeId>,
    pub contains: Option<NodeId>,
    pub unevaluated_items: Option<NodeId>,
    /// Includes the target of `$ref`.
    pub all_of: Vec<NodeId>,
    pub any_of: Vec<NodeId>,
    pub one_of: Vec<NodeId>,
    pub not: Option<NodeId>,
    /// `if`. The next two are `then` and `else`.
    pub condition: Option<NodeId>,
    pub then: Option<NodeId>,
    pub otherwise: Option<NodeId>,
    /// A list of names becomes a subschema with `required`.
    pub dependencies: Vec<(String, NodeId)>,
    /// Whether there are in-place edges. [`Node::weigh`] sets this and `weight`.
    pub combines: bool,
    /// The steps that it takes to read this node.
    pub weight: usize,
}

pub struct Edge<'a> {
    /// The keyword, and the property or pattern under it.
    pub label: (&'static str, &'a str),
    pub to: NodeId,
}

fn unnamed<'a>(lists: &[(&'static str, &[NodeId])]) -> Vec<Edge<'a>> {
    lists.iter().flat_map(|&(keyword, ids)| ids.iter().map(move |&to| Edge { label: (keyword, ""), to })).collect()
}

impl Node {
    pub fn weigh(&mut self) {
        let Assertions { values, required, pattern, .. } = &self.asserts;
        let texts = values.iter().flatten().chain(required).chain(pattern.iter().map(|pattern| &pattern.source));
        let lengths = texts.map(String::len).chain(self.edges().into_iter().map(|edge| edge.label.1.len()));
        self.weight = 1 + lengths.map(|length| 1 + length / 64).sum::<usize>();
        self.combines = !self.in_place().is_empty();
    }

    /// The node's memory, without its names and values. A B-tree allocates 11 entries at once.
    fn fixed_bytes(&self) -> usize {
        let trees = [self.asserts.values.is_some(), !self.asserts.required.is_empty(), !self.properties.is_empty()];
        size_of::<Self>() + 32 + 288 * trees.into_iter().filter(|is_used| *is_used).count()
    }

    pub fn in_place(&self) -> Vec<Edge<'_>> {
        let mut edges = unnamed(&[
            ("allOf", &self.all_of),
            ("anyOf", &self.any_of),
            ("oneOf", &self.one_of),
            ("not", self.not.as_slice()),
            ("if", self.condition.as_slice()),
            ("then", self.then.as_slice()),
            ("else", self.otherwise.as_slice()),
        ]);
        edges.extend(self.dependencies.iter().map(|(name, to)| Edge { label: ("dependencies", name), to: *to }));
        edges
    }

    pub fn edges(&self) -> Vec<Edge<'_>> {
        let mut edges = unnamed(&[
            ("additionalProperties", self.additional.as_slice()),
            ("propertyNames", self.names.as_slice()),
            ("unevaluatedProperties", self.unevaluated_properties.as_slice()),
            ("prefixItems", &self.tuple),
            ("items", self.items.as_slice()),
            ("contains", self.contains.as_slice()),
            ("unevaluatedItems", self.unevaluated_items.as_slice()),
        ]);
        edges.extend(self.properties.iter().map(|(name, &to)| Edge { label: ("properties", name), to }));
        edges.extend(self.patterns.iter().map(|(key, to)| Edge { label: ("patternProperties", &key.source), to: *to }));
        edges.extend(self.in_place());
        edges
    }

    pub fn item(&self, index: usize) -> Option<NodeId> {
        self.tuple.get(index).copied().or(self.items)
    }

    /// Whether this is the schema `true`. A weight of 1 means that there is no subschema.
    pub fn allows_all(&self) -> bool {
        self.weight == 1 && self.asserts == Assertions::default()
    }

    pub fn allows_nothing(&self) -> bool {
        self.asserts.refused_types == types::ALL
    }

    /// The target, if this is only a `$ref`.
    fn alias(&self) -> Option<NodeId> {
        self.all_of.first().copied().filter(|_| self.weight == 2 && self.asserts == Assertions::default())
    }
}

pub struct Graph {
    /// Equal subschemas may share a node.
    nodes: Vec<Arc<Node>>,
    /// The last of each node's aliases.
    targets: Vec<NodeId>,
    /// The first of each node's aliases that has optional keywords, or else the last.
    payload_targets: Vec<NodeId>,
    pattern_bytes: usize,
    pub weight: usize,
}

#[derive(Clone, Copy)]
enum Reach {
    Unvisited,
    Visiting,
    Known { chain: usize, fan_out: usize },
}

impl Graph {
    pub fn new(mut nodes: Vec<Arc<Node>>, pattern_bytes: usize) -> Result<Self, String> {
        nodes.shrink_to_fit();
        let weight = nodes.iter().map(|node| node.weight).sum();
        let mut graph = Self { targets: Vec::new(), payload_targets: Vec::new(), weight, nodes, pattern_bytes };
        let mut reaches = vec![Reach::Unvisited; graph.nodes.len()];
        for id in 0..graph.nodes.len() {
            graph.reach(id, 0, &mut reaches)?;
        }
        graph.targets = (0..graph.nodes.len()).map(|id| graph.aliases(id).last().unwrap_or(id)).collect();
        let optional = |id| graph.aliases(id).find(|alias| graph[*alias].optional != Optional::default());
        graph.payload_targets = (0..graph.nodes.len()).map(|id| optional(id).unwrap_or(graph.target(id))).collect();
        Ok(graph)
    }

    /// The graph of the schema `false`.
    pub fn rejecting_all() -> Self {
        let mut root = Node::default();
        root.asserts.refused_types = types::ALL;
        root.weigh();
        Self {
            weight: root.weight,
            nodes: vec![Arc::new(root)],
            targets: vec![ROOT],
            payload_targets: vec![ROOT],
            pattern_bytes: 0,
        }
    }

    /// The longest chain and the fan-out of `id`.
    fn reach(&self, id: NodeId, depth: usize, reaches: &mut [Reach]) -> Result<(usize, usize), String> {
        match reaches[id] {
            Reach::Visiting => return Err("a $ref cycle passes through no property or item".to_owned()),
            Reach::Known { chain, fan_out } if depth + chain <= CHAIN => return Ok((chain, fan_out)),
            Reach::Unvisited if depth < CHAIN => reaches[id] = Reach::Visiting,
            _ => return Err(format!("a chain of $ref and combined schemas is longer than {CHAIN}")),
        }
        let mut chain = 1;
        let mut fan_out = 1;
        for edge in self[id].in_place() {
            let (length, count) = self.reach(edge.to, depth + 1, reaches)?;
            chain = chain.max(length + 1);
            fan_out += count;
        }
        if fan_out > FAN_OUT {
            return Err(format!("$ref and combined schemas apply more than {FAN_OUT} subschemas to one value"));
        }
        reaches[id] = Reach::Known { chain, fan_out };
        Ok((chain, fan_out))
    }

    /// `id`, and the subschemas that it is only a `$ref` to.
    pub fn aliases(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        std::iter::successors(Some(id), |id| self[*id].alias())
    }

    pub fn target(&self, id: NodeId) -> NodeId {
        self.targets[id]
    }

    /// Like [`Self::target`], but stops at a subschema with keywords that are unchecked by default
    /// (`Optional`).
    pub fn payload_target(&self, id: NodeId) -> NodeId {
        self.payload_targets[id]
    }

    pub fn memory_bytes(&self) -> usize {
        let share = |node: &Arc<Node>| (node.fixed_bytes() + 96 * (node.weight - 1)).div_ceil(Arc::strong_count(node));
        self.nodes.iter().map(|node| 3 * size_of::<NodeId>() + share(node)).sum::<usize>() + self.pattern_bytes
    }
}

impl Index<NodeId> for Graph {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }
}
