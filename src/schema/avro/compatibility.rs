//! Checks whether an Avro reader schema can resolve all data of a writer schema, with the rules of
//! Java's `SchemaCompatibility`. It also refuses what a reader would fail on or misread: an invalid
//! default for a field that the writer lacks, another scale of a decimal, and another logical type
//! of a date or time. A reader's decimal may have a higher precision, which changes no value.
//!
//! The check has three passes, and none recurses:
//! 1. Compare each reachable pair of a reader's and a writer's type once, and link it to the pairs
//!    that it depends on. A reader's union needs any of them; every other pair needs all.
//! 2. Spread failure from pairs with a mismatch to their dependents. A cycle without one passes.
//! 3. Report the mismatches that made the root fail, each at its shortest path.

use std::collections::{BTreeMap, VecDeque};

use super::AvroSchema;
use super::branch::StepBudget;
use super::decimal::Decimal;
use super::encode::is_valid_default;
use super::types::{Field, Kind, Node, NodeId, Record, Union};
use crate::error::excerpt;
use crate::limits::{CHECK_STEPS, INCOMPATIBILITIES};
use crate::{Incompatibility, interrupt};

/// The steps that a new pair counts as, which bounds the memory.
const PAIR_STEPS: usize = 8;
/// A reported path keeps only this many of its last segments.
const PATH_SEGMENTS: usize = 30;
/// The logical types that give an int or a long its unit and origin.
const TIME_TYPES: [&str; 9] = [
    "date",
    "time-millis",
    "time-micros",
    "timestamp-millis",
    "timestamp-micros",
    "timestamp-nanos",
    "local-timestamp-millis",
    "local-timestamp-micros",
    "local-timestamp-nanos",
];

pub fn check(reader: &AvroSchema, writer: &AvroSchema) -> Vec<Incompatibility> {
    let mut graph = PairGraph { readers: &reader.nodes, writers: &writer.nodes, ..PairGraph::default() };
    let mut next = graph.pair(reader.root, writer.root);
    while next < graph.pairs.len() {
        if graph.steps > CHECK_STEPS || interrupt::is_due() {
            return vec![Incompatibility {
                rule: "CHECK_TOO_COMPLEX",
                field: graph.path(0),
                problem: format!("the comparison takes more than {CHECK_STEPS} steps"),
                remedy: "simplify the schema, or set the compatibility level to NONE".to_owned(),
            }];
        }
        graph.compare(next);
        next += 1;
    }
    graph.spread_failure();
    graph.report()
}

#[derive(Clone, Copy)]
enum Mismatch<'a> {
    Type,
    Name,
    Size { reader: usize, writer: usize },
    Decimal { reader: Decimal, writer: Decimal },
    Time { reader: &'a str, writer: &'a str },
    Symbol(&'a str),
    Branch,
    NoDefault(&'a Field),
    InvalidDefault(&'a Field),
    AmbiguousAlias(&'a Field),
}

#[derive(Clone, Copy)]
struct Link<'a> {
    pair: usize,
    /// A field's name, `[]` for items and values, or empty for a branch.
    segment: &'a str,
}

#[derive(Default)]
struct Pair<'a> {
    reader: NodeId,
    writer: NodeId,
    mismatches: Vec<Mismatch<'a>>,
    needs: Vec<Link<'a>>,
    dependents: Vec<usize>,
    /// For a reader's union, the branches that have not failed.
    alternatives: Option<usize>,
    failed: bool,
    /// Set when the report reaches a pair other than the root.
    parent: Option<Link<'a>>,
}

#[derive(Default)]
struct PairGraph<'a> {
    readers: &'a [Node],
    writers: &'a [Node],
    /// Each compared pair of types. The first is the root.
    pairs: Vec<Pair<'a>>,
    positions: BTreeMap<(NodeId, NodeId), usize>,
    /// The branches of the reader's unions, by the simple names that they may match.
    branches: BTreeMap<NodeId, BTreeMap<Option<&'a str>, Vec<NodeId>>>,
    steps: usize,
    /// Shared by all defaults, each of which can expand exponentially.
    defaults: StepBudget,
}

impl<'a> PairGraph<'a> {
    /// The position of a pair in `pairs`. A new pair is appended, and compared later.
    fn pair(&mut self, reader: NodeId, writer: NodeId) -> usize {
        *self.positions.entry((reader, writer)).or_insert_with(|| {
            self.steps += PAIR_STEPS;
            self.pairs.push(Pair { reader, writer, ..Pair::default() });
            self.pairs.len() - 1
        })
    }

    /// Records that the pair `at` depends on the pair of `reader` and `writer`.
    fn link(&mut self, at: usize, segment: &'a str, reader: NodeId, writer: NodeId) {
        let pair = self.pair(reader, writer);
        self.steps += 1;
        self.pairs[at].needs.push(Link { pair, segment });
        self.pairs[pair].dependents.push(at);
    }

    fn compare(&mut self, at: usize) {
        let reader_id = self.pairs[at].reader;
        let reader = &self.readers[reader_id];
        let writer = &self.writers[self.pairs[at].writer];
        self.steps += reader.aliases.len() + (reader.properties.len() + writer.properties.len()) / PAIR_STEPS;
        if kinds_match(&reader.kind, &writer.kind) && !names_match(reader, writer) {
            self.pairs[at].mismatches.push(Mismatch::Name);
        }
        if let Some((reader, writer)) = reader.decimal.zip(writer.decimal)
            && (reader.scale != writer.scale || reader.precision < writer.precision)
        {
            self.pairs[at].mismatches.push(Mismatch::Decimal { reader, writer });
        }
        if let Some((reader, writer)) = time_type(reader).zip(time_type(writer))
            && reader != writer
        {
            self.pairs[at].mismatches.push(Mismatch::Time { reader, writer });
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(union)) => union.branches.iter().for_each(|branch| self.link(at, "", reader_id, *branch)),
            (Kind::Union(union), _) => self.compare_branches(at, union),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.link(at, "[]", *reader, *writer);
            }
            (Kind::Record(reader), Kind::Record(writer)) => self.compare_fields(at, reader, writer),
            (&Kind::Fixed(reader), &Kind::Fixed(writer)) if reader != writer => {
                self.pairs[at].mismatches.push(Mismatch::Size { reader, writer });
            }
            (Kind::Enum(reader), Kind::Enum(writer)) if reader.default.is_none() => {
                self.steps += writer.symbols.len();
                let missing = writer.symbols.iter().filter(|symbol| reader.position(symbol).is_none());
                self.pairs[at].mismatches.extend(missing.map(|symbol| Mismatch::Symbol(symbol)));
            }
            (reader, writer) if !kinds_match(reader, writer) => self.pairs[at].mismatches.push(Mismatch::Type),
            _ => {}
        }
    }

    fn compare_fields(&mut self, at: usize, reader: &'a Record, writer: &Record) {
        for field in &reader.fields {
            self.steps += 1 + field.aliases.len();
            let names = field.aliases.iter().map(String::as_str).chain([&*field.name]);
            let mut sources = names.filter_map(|name| writer.position(name));
            match sources.next() {
                Some(source) if sources.all(|other| other == source) => {
                    self.link(at, &field.name, field.node, writer.fields[source].node);
                }
                Some(_) => self.pairs[at].mismatches.push(Mismatch::AmbiguousAlias(field)),
                None => match &field.default {
                    Some(default) if is_valid_default(self.readers, field.node, default, &mut self.defaults) => {}
                    Some(_) => self.pairs[at].mismatches.push(Mismatch::InvalidDefault(field)),
                    None => self.pairs[at].mismatches.push(Mismatch::NoDefault(field)),
                },
            }
        }
    }

    fn compare_branches(&mut self, at: usize, union: &Union) {
        let readers = self.readers;
        let writer_id = self.pairs[at].writer;
        let writer = &self.writers[writer_id];
        let by_name = self.branches.entry(self.pairs[at].reader).or_insert_with(|| {
            let mut by_name = BTreeMap::<_, Vec<_>>::new();
            for &branch in &union.branches {
                let aliases = readers[branch].aliases.iter().map(|alias| Some(&*alias.simple));
                for name in aliases.chain([simple_name(&readers[branch])]) {
                    self.steps += 1;
                    by_name.entry(name).or_default().push(branch);
                }
            }
            by_name.values_mut().for_each(Vec::dedup);
            by_name
        });
        for branch in by_name.get(&simple_name(writer)).cloned().unwrap_or_default() {
            self.steps += 1 + readers[branch].aliases.len();
            if kinds_match(&readers[branch].kind, &writer.kind) && names_match(&readers[branch], writer) {
                self.link(at, "", branch, writer_id);
            }
        }
        let pair = &mut self.pairs[at];
        pair.alternatives = Some(pair.needs.len());
        pair.mismatches.extend(pair.needs.is_empty().then_some(Mismatch::Branch));
    }

    fn spread_failure(&mut self) {
        let mut failing: Vec<_> = (0..self.pairs.len()).filter(|at| !self.pairs[*at].mismatches.is_empty()).collect();
        while let Some(at) = failing.pop() {
            self.pairs[at].failed = true;
            for dependent in std::mem::take(&mut self.pairs[at].dependents) {
                match &mut self.pairs[dependent].alternatives {
                    Some(left) if *left > 1 => *left -= 1,
                    _ => failing.push(dependent),
                }
            }
        }
    }

    fn report(&mut self) -> Vec<Incompatibility> {
        let mut found = Vec::new();
        // Java's rule for a union whose matching branch fails. The mismatches inside it come first.
        let mut unions = Vec::new();
        let mut queue = VecDeque::from_iter(self.pairs[0].failed.then_some(0));
        while let Some(at) = queue.pop_front() {
            found.extend(self.pairs[at].mismatches.iter().map(|mismatch| (at, *mismatch)));
            let queued = queue.len();
            for Link { pair, segment } in std::mem::take(&mut self.pairs[at].needs) {
                let parent = Some(Link { pair: at, segment });
                let needed = &mut self.pairs[pair];
                if !needed.failed || pair == 0 || found.len() >= INCOMPATIBILITIES {
                    continue;
                }
                if needed.parent.is_none() {
                    needed.parent = parent;
                    queue.push_back(pair);
                } else if let [mismatch @ Mismatch::Type] = needed.mismatches[..]
                    && queue.len() < INCOMPATIBILITIES
                {
                    // Fields share the nodes of their types, but each has to be changed by itself.
                    let copy = Pair { reader: needed.reader, writer: needed.writer, parent, ..Pair::default() };
                    queue.push_back(self.pairs.len());
                    self.pairs.push(Pair { mismatches: vec![mismatch], ..copy });
                }
            }
            if self.pairs[at].alternatives.is_some() && queue.len() > queued {
                unions.push((at, Mismatch::Branch));
            }
        }
        found
            .into_iter()
            .chain(unions)
            .take(INCOMPATIBILITIES)
            .map(|(at, mismatch)| self.describe(at, mismatch))
            .collect()
    }

    fn path(&self, at: usize) -> String {
        let links = std::iter::successors(self.pairs[at].parent, |link| self.pairs[link.pair].parent);
        let mut outward = links.map(|link| link.segment).filter(|segment| !segment.is_empty());
        let segments: Vec<_> = outward.by_ref().take(PATH_SEGMENTS).collect();
        // Below a top-level union, the branch names the path.
        let chain = std::iter::successors(Some(at), |at| self.pairs[*at].parent.map(|link| link.pair));
        let readers = chain.map(|at| &self.readers[self.pairs[at].reader]);
        let top = readers.filter(|node| !matches!(node.kind, Kind::Union(_))).last();
        let start = if outward.next().is_some() { "…" } else { top.map_or("union", |node| node.label_parts().1) };
        let dot = |segment: &str| if segment == "[]" { "" } else { "." };
        segments.iter().rev().fold(excerpt(start), |path, segment| path + dot(segment) + &excerpt(segment))
    }

    fn describe(&self, at: usize, mismatch: Mismatch<'_>) -> Incompatibility {
        let type_title = |node: &Node| match &node.name {
            Some(name) => excerpt(&format!("{} {name}", node.kind.keyword())),
            None => node.label(),
        };
        let reader = type_title(&self.readers[self.pairs[at].reader]);
        let writer = type_title(&self.writers[self.pairs[at].writer]);
        let (rule, problem, remedy) = match mismatch {
            Mismatch::Type => (
                "TYPE_MISMATCH",
                format!("the reader's {reader} cannot read the writer's {writer}"),
                "keep the type, or add a field with a new name and a default",
            ),
            Mismatch::Name => (
                "NAME_MISMATCH",
                format!("the reader has {reader}, and the writer has {writer}"),
                "keep the name, or add the writer's full name to the reader's aliases",
            ),
            Mismatch::Size { reader, writer } => (
                "FIXED_SIZE_MISMATCH",
                format!("the reader expects {reader} bytes, and the writer writes {writer}"),
                "keep the size",
            ),
            Mismatch::Decimal { reader, writer } => (
                "DECIMAL_MISMATCH",
                format!(
                    "the reader's decimal has precision {} and scale {}, and the writer's has {} and {}",
                    reader.precision, reader.scale, writer.precision, writer.scale
                ),
                "keep the scale and do not lower the precision, or add a field with a new name and a default",
            ),
            Mismatch::Time { reader, writer } => (
                "LOGICAL_TYPE_MISMATCH",
                format!("the reader would take the writer's {writer} for {reader}"),
                "keep the logical type, or add a field with a new name and a default",
            ),
            Mismatch::Symbol(symbol) => (
                "MISSING_ENUM_SYMBOLS",
                format!("the reader's {reader} lacks the writer's symbol {}", excerpt(symbol)),
                "keep the symbol in both versions, or give the reader's enum a default",
            ),
            Mismatch::Branch => (
                "MISSING_UNION_BRANCH",
                format!("no branch of the reader's union can read the writer's {writer}"),
                "keep a compatible branch for it in the reader's union",
            ),
            Mismatch::NoDefault(field) => (
                match &self.readers[field.node].kind {
                    // An enum's default does not replace the field's. This is Java's name for it.
                    Kind::Enum(values) if values.default.is_some() => "TYPE_MISMATCH",
                    _ => "READER_FIELD_MISSING_DEFAULT_VALUE",
                },
                "the writer lacks the field, and the reader has no default for it".to_owned(),
                "give the reader's field a default, or keep the field in both versions",
            ),
            Mismatch::InvalidDefault(field) => (
                "INVALID_DEFAULT_VALUE",
                format!(
                    "the writer lacks the field, and the reader's default is not a usable {}",
                    type_title(&self.readers[field.node])
                ),
                "give the field a default of its type; for the default null, make the type a union with null",
            ),
            // Java throws an exception here.
            Mismatch::AmbiguousAlias(_) => (
                "AMBIGUOUS_FIELD_ALIAS",
                "the reader's field matches several of the writer's fields".to_owned(),
                "remove the alias that names another field",
            ),
        };
        let field = match mismatch {
            Mismatch::NoDefault(field) | Mismatch::InvalidDefault(field) | Mismatch::AmbiguousAlias(field) => {
                self.path(at) + "." + &excerpt(&field.name)
            }
            _ => self.path(at),
        };
        Incompatibility { rule, field, problem, remedy: remedy.to_owned() }
    }
}

fn simple_name(node: &Node) -> Option<&str> {
    node.name.as_ref().map(|name| &*name.simple)
}

fn time_type(node: &Node) -> Option<&'static str> {
    let name = node.properties.iter().find(|member| &*member.0 == "logicalType")?.1.as_str()?;
    TIME_TYPES.into_iter().find(|known| *known == name).filter(|_| matches!(node.kind, Kind::Int | Kind::Long))
}

/// Whether the simple names are equal, or the writer's full name is one of the reader's aliases.
fn names_match(reader: &Node, writer: &Node) -> bool {
    simple_name(reader) == simple_name(writer) || writer.name.as_ref().is_some_and(|name| reader.aliases.contains(name))
}

/// The same kind, or one that the writer's is promoted to.
fn kinds_match(reader: &Kind, writer: &Kind) -> bool {
    match writer {
        Kind::Int => matches!(reader, Kind::Int | Kind::Long | Kind::Float | Kind::Double),
        Kind::Long => matches!(reader, Kind::Long | Kind::Float | Kind::Double),
        Kind::Float => matches!(reader, Kind::Float | Kind::Double),
        Kind::Bytes | Kind::String => matches!(reader, Kind::Bytes | Kind::String),
        _ => reader.keyword() == writer.keyword(),
    }
}
