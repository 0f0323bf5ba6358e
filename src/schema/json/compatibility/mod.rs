//! Proves that a reader accepts every value that a writer allows, or reports an incompatibility.
//!
//! Each keyword of the reader must follow from the writer's keywords, so it is always safe to
//! ignore one of the writer's. There are two exceptions to the guarantee:
//!
//! - An object, or a value from the writer's `oneOf`, is assumed to match only one branch of the
//!   reader's `oneOf`. Otherwise no event type could be added to a union of open objects.
//! - [`Policy::Lenient`] assumes that an open writer sends no undeclared property and that a reader
//!   fills in the `default` of a required one, and reads `oneOf` as `anyOf`.
//!
//! A comparison that is in progress is assumed to succeed, which ends recursion. If it fails, the
//! successes recorded since its start are discarded.
//!
//! In this module, `ours` and `node` belong to the reader, and `theirs` and `written` to the
//! writer.

mod combined;
mod finding;
mod objects;
mod values;

use std::collections::{BTreeSet, HashMap, HashSet};

use self::finding::{Findings, Rule};
use super::graph::{Graph, Node, NodeId, ROOT, types};
use crate::limits::CHECK_STEPS;
use crate::{Incompatibility, Policy, interrupt};

/// Comparisons that are in progress at once. It bounds the stack.
const DEPTH: usize = 200;

pub fn check(reader: &Graph, writer: &Graph, policy: Policy) -> Vec<Incompatibility> {
    let mut check = Check { lenient: policy == Policy::Lenient, tolerant: true, ..Check::exact(reader, writer) };
    let findings = check.reads_all(ROOT, [ROOT]);
    if check.steps == 0 { Rule::TooComplex.into() } else { findings }.report()
}

/// Whether the check succeeds without its exceptions.
#[cfg(test)]
pub fn includes(reader: &Graph, writer: &Graph) -> bool {
    let mut check = Check::exact(reader, writer);
    check.reads_all(ROOT, [ROOT]).is_empty() && check.steps > 0
}

/// A set of the writer's values: those of `types` that match all `parts`.
#[derive(Clone, PartialEq, Eq, Hash)]
struct WriterValues {
    types: u8,
    /// Includes what each part has in `allOf` and `$ref`.
    parts: BTreeSet<NodeId>,
    /// The unions that the check has split, each with the branch that is among the parts.
    chosen: Vec<(Union, NodeId)>,
}

/// The `anyOf`, or if `exclusive` the `oneOf`, of one of the writer's subschemas.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Union {
    owner: NodeId,
    exclusive: bool,
}

impl WriterValues {
    const ANY: Self = Self { types: types::ALL, parts: BTreeSet::new(), chosen: Vec::new() };

    fn only(&self, types: u8) -> Self {
        Self { types: self.types & types, ..self.clone() }
    }
}

struct Check<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    lenient: bool,
    /// Whether a value is assumed to match only one branch of the reader's `oneOf` (the first
    /// exception in the module doc).
    tolerant: bool,
    /// The remaining steps. At 0, results are meaningless.
    steps: usize,
    depth: usize,
    results: HashMap<(NodeId, WriterValues), Findings>,
    /// The keys of the proven and assumed successes in `results`, oldest first.
    successes: Vec<(NodeId, WriterValues)>,
    /// The cached results of [`Self::same`].
    unchanged: HashMap<(NodeId, NodeId), bool>,
}

impl<'a> Check<'a> {
    fn exact(reader: &'a Graph, writer: &'a Graph) -> Self {
        Self {
            reader,
            writer,
            lenient: false,
            tolerant: false,
            steps: CHECK_STEPS,
            depth: 0,
            results: HashMap::new(),
            successes: Vec::new(),
            unchanged: HashMap::new(),
        }
    }

    /// Uses up `steps`, and returns whether the check may continue.
    fn spend(&mut self, steps: usize) -> bool {
        self.steps = if self.depth < DEPTH && !interrupt::is_due() { self.steps.saturating_sub(steps) } else { 0 };
        self.steps > 0
    }

    /// The nodes of `written.parts`. Empty once the steps are spent, which ends every loop over
    /// them.
    fn parts(&mut self, written: &WriterValues) -> Vec<&'a Node> {
        let count = if self.spend(written.parts.len()) { usize::MAX } else { 0 };
        written.parts.iter().take(count).map(|id| &self.writer[*id]).collect()
    }

    /// The values of `written` that also match the writer's subschemas `ids`.
    fn narrow(&mut self, written: &WriterValues, ids: impl IntoIterator<Item = NodeId>) -> WriterValues {
        let mut written = if self.spend(written.parts.len()) { written.clone() } else { WriterValues::ANY };
        let mut pending: Vec<_> = ids.into_iter().collect();
        while let Some(id) = pending.pop().filter(|_| self.spend(1)) {
            let id = self.writer.target(id);
            let node = &self.writer[id];
            if !node.allows_all() && written.parts.insert(id) {
                written.types &= !node.asserts.refused_types;
                pending.extend(&node.all_of);
            }
        }
        written
    }

    /// Compares the reader's subschema `id` with the values that match all of the writer's `ids`.
    fn reads_all(&mut self, id: NodeId, ids: impl IntoIterator<Item = NodeId>) -> Findings {
        let written = self.narrow(&WriterValues::ANY, ids);
        self.reads(id, &written)
    }

    /// The reasons why the reader's subschema `id` may refuse a value of `written`. Results are
    /// cached.
    fn reads(&mut self, id: NodeId, written: &WriterValues) -> Findings {
        let id = self.reader.target(id);
        if !self.spend(1 + written.parts.len()) || written.types == 0 || self.reader[id].allows_all() {
            return Findings::default();
        }
        if written.parts.iter().any(|part| self.same(id, *part)) {
            return Findings::default();
        }
        let key = (id, written.clone());
        let findings = match self.results.get(&key) {
            Some(known) => known.clone(),
            None => {
                let start = self.successes.len();
                self.successes.push(key.clone());
                self.results.insert(key.clone(), Findings::default());
                self.depth += 1;
                let findings = self.compare(id, written);
                self.depth -= 1;
                if !findings.is_empty() {
                    self.successes.drain(start..).for_each(|key| _ = self.results.remove(&key));
                    self.results.insert(key, findings.clone());
                }
                findings
            }
        };
        self.spend(findings.weight());
        findings
    }

    fn compare(&mut self, id: NodeId, written: &WriterValues) -> Findings {
        let node = &self.reader[id];
        let weight: usize = self.parts(written).iter().map(|part| part.weight).sum();
        if !self.spend(node.weight + weight) {
            return Findings::default();
        }
        if let Some(findings) = self.enumerated(id, written) {
            return findings;
        }
        let mut findings = self.assertions(&node.asserts, written);
        let shared = written.only(!node.asserts.refused_types);
        if shared.types & types::ARRAY != 0 {
            findings.add(self.arrays(node, &shared));
        }
        if shared.types & types::OBJECT != 0 {
            findings.add(self.objects(node, &shared.only(types::OBJECT)));
        }
        if shared.types != 0 && node.combines {
            findings.add(self.combined(node, &shared));
        }
        match self.unsplit(written) {
            Some(union) if !findings.is_empty() => self.split(id, written, union),
            _ => findings,
        }
    }

    /// Whether two subschemas differ only in annotations and in where `$ref` is used.
    fn same(&mut self, reader: NodeId, writer: NodeId) -> bool {
        // Each pair has the index of the pair that led to it.
        let mut pairs = vec![((self.reader.target(reader), self.writer.target(writer)), None)];
        let mut seen = HashSet::new();
        for index in 0.. {
            let Some(&(pair, _)) = pairs.get(index) else { break };
            let known = self.unchanged.get(&pair).copied();
            if known == Some(true) || !seen.insert(pair) {
                continue;
            }
            let ours = &self.reader[pair.0];
            let theirs = &self.writer[pair.1];
            if known.is_none()
                && ours.weight == theirs.weight
                && self.spend(ours.weight)
                && ours.asserts == theirs.asserts
            {
                let [ours, theirs] = [ours.edges(), theirs.edges()];
                if ours.iter().map(|edge| edge.label).eq(theirs.iter().map(|edge| edge.label)) {
                    for (ours, theirs) in ours.iter().zip(theirs) {
                        pairs.push(((self.reader.target(ours.to), self.writer.target(theirs.to)), Some(index)));
                    }
                    continue;
                }
            }
            let path = std::iter::successors(Some(index), |index| pairs[*index].1);
            self.unchanged.extend(path.map(|index| (pairs[index].0, false)));
            self.spend(1);
            return false;
        }
        self.unchanged.extend(pairs.into_iter().map(|(pair, _)| (pair, true)));
        self.spend(1)
    }
}
