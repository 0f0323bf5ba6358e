//! The compatibility rules for `allOf`, `anyOf`, `oneOf`, `not` and `if`.

use super::finding::{Findings, Rule};
use super::{Check, Union, WriterValues};
use crate::json::graph::{Node, NodeId, types};

/// How many levels of subschemas are searched for a proof that two have no value in common.
const DISJOINT_LEVELS: usize = 4;

impl<'a> Check<'a> {
    fn branches(&self, union: Union) -> &'a [NodeId] {
        let owner = &self.writer[union.owner];
        if union.exclusive { &owner.one_of } else { &owner.any_of }
    }

    /// A union of the writer for which no branch is chosen yet.
    pub(super) fn unsplit(&mut self, written: &WriterValues) -> Option<Union> {
        self.spend(written.parts.len()).then_some(())?;
        let mut unions =
            written.parts.iter().flat_map(|&owner| [false, true].map(|exclusive| Union { owner, exclusive }));
        unions.find(|union| !self.branches(*union).is_empty() && written.chosen.iter().all(|(split, _)| split != union))
    }

    /// Compares each branch of the writer's union separately.
    pub(super) fn split(&mut self, id: NodeId, written: &WriterValues, union: Union) -> Findings {
        let mut findings = Findings::default();
        for &branch in self.branches(union) {
            let mut case = self.narrow(written, [branch]);
            case.chosen.push((union, branch));
            findings.add(self.reads(id, &case));
        }
        findings
    }

    pub(super) fn combined(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        for &id in &node.all_of {
            findings.add(self.reads(id, written));
        }
        findings.add(self.union(&node.any_of, false, written));
        findings.add(self.union(&node.one_of, true, written));
        if node.not.is_some_and(|id| !self.excludes(id, written)) {
            findings.add(Rule::Stricter("NOT_TYPE_EXTENDED", "not"));
        }
        if let Some(condition) = node.condition {
            findings.add(self.conditional(node, condition, written));
        }
        findings
    }

    fn conditional(&mut self, node: &Node, condition: NodeId, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        let mut parts = self.parts(written);
        parts.retain(|part| part.condition.is_some_and(|theirs| self.same(condition, theirs)));
        if let Some(id) = node.then.filter(|_| !self.disjoint(condition, written, DISJOINT_LEVELS)) {
            let case = self.narrow(written, parts.iter().flat_map(|part| [part.condition, part.then]).flatten());
            findings.add(self.reads(id, &case));
        }
        if let Some(id) = node.otherwise {
            let case = self.narrow(written, parts.iter().filter_map(|part| part.otherwise));
            findings.add(self.reads(id, &case));
        }
        if parts.is_empty() { findings.summarized(Rule::Unanalysed("if")) } else { findings }
    }

    /// For each type of the writer, one of the reader's branches must accept all values.
    fn union(&mut self, branches: &[NodeId], exclusive: bool, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        let unchanged = |&owner: &NodeId| {
            let theirs = self.branches(Union { owner, exclusive });
            theirs.len() == branches.len()
                && branches.iter().zip(theirs).all(|(ours, theirs)| self.same(*ours, *theirs))
        };
        if branches.is_empty() || written.parts.iter().any(unchanged) {
            return findings;
        }
        for kind in (0..u8::BITS).map(|bit| 1 << bit).filter(|kind| written.types & kind != 0) {
            findings.add(self.some_branch(branches, exclusive, &written.only(kind)));
        }
        findings
    }

    /// Looks for a branch of the reader's union that accepts all of `written`, which has one type.
    fn some_branch(&mut self, branches: &[NodeId], exclusive: bool, written: &WriterValues) -> Findings {
        let narrowed = Rule::Stricter("SUM_TYPE_NARROWED", if exclusive { "oneOf" } else { "anyOf" });
        if self.unsplit(written).is_some() {
            // The caller then splits the writer's union once, instead of once for each branch.
            return narrowed.into();
        }
        let chosen = written.chosen.last();
        let assumed_distinct = written.types == types::OBJECT || chosen.is_some_and(|(union, _)| union.exclusive);
        let may_overlap = !exclusive || self.lenient || self.tolerant && assumed_distinct;
        // An unchanged branch is the likely match, and much cheaper to find.
        let unchanged = chosen.and_then(|(_, theirs)| branches.iter().find(|id| self.same(**id, *theirs)));
        if may_overlap && unchanged.is_some() {
            return Findings::default();
        }
        let mut candidates = branches.to_vec();
        candidates.retain(|id| !self.disjoint(*id, written, DISJOINT_LEVELS));
        if let [only] = candidates[..] {
            return self.reads(only, written);
        }
        let Some(found) = unchanged.or_else(|| candidates.iter().find(|id| self.reads(**id, written).is_empty()))
        else {
            // If no branch was removed, the one at the same position can name the changed property.
            let position = chosen.and_then(|(union, theirs)| {
                let all = self.branches(*union);
                (all.len() <= branches.len()).then(|| all.iter().position(|id| id == theirs))?
            });
            let counterpart = position.map(|at| branches[at]).filter(|id| candidates.contains(id));
            return counterpart.map_or_else(|| narrowed.into(), |id| self.reads(id, written));
        };
        if !may_overlap && !candidates.iter().all(|id| id == found || self.excludes(*id, written)) {
            return Rule::Overlap.into();
        }
        Findings::default()
    }

    /// Like [`Self::disjoint`], but it also uses what the writer's `not` and `oneOf` rule out.
    fn excludes(&mut self, id: NodeId, written: &WriterValues) -> bool {
        let negated: Vec<_> = self.parts(written).iter().filter_map(|part| part.not).collect();
        let mut unions = written.chosen.iter().filter(|(union, _)| union.exclusive);
        unions.any(|&(union, chosen)| self.branches(union).iter().any(|&other| other != chosen && self.same(id, other)))
            || self.disjoint(id, written, DISJOINT_LEVELS)
            || negated.into_iter().any(|theirs| {
                let mut reverse =
                    Check { steps: self.steps, depth: self.depth, ..Check::exact(self.writer, self.reader) };
                let contained = reverse.reads_all(theirs, [id]).is_empty();
                self.steps = reverse.steps;
                contained
            })
    }

    /// Whether the reader's subschema `id` is known to refuse every value of `written`.
    fn disjoint(&mut self, id: NodeId, written: &WriterValues, levels: usize) -> bool {
        let node = &self.reader[self.reader.target(id)];
        let shared = written.types & !node.asserts.refused_types;
        if !self.spend(1) || shared == 0 {
            return true;
        }
        if let Some(values) = self.values(written) {
            return values.iter().all(|json| self.accepts(self.reader, id, json).is_err());
        }
        if let Some(values) = &node.asserts.values {
            return values
                .iter()
                .all(|json| written.parts.iter().any(|id| self.accepts(self.writer, *id, json).is_err()));
        }
        let Some(levels) = levels.checked_sub(1) else { return false };
        let mut refuses = |id: &NodeId| self.disjoint(*id, written, levels);
        node.all_of.iter().any(&mut refuses)
            || [&node.any_of, &node.one_of].iter().any(|union| !union.is_empty() && union.iter().all(&mut refuses))
            || (shared == types::OBJECT && self.discriminated(node, written, levels))
    }

    /// Whether a property that one side requires has no value that both sides allow.
    fn discriminated(&mut self, node: &Node, written: &WriterValues, levels: usize) -> bool {
        let theirs = self.parts(written).into_iter().flat_map(|part| &part.asserts.required);
        node.asserts.required.iter().chain(theirs).any(|name| {
            let values = self.property(written, name);
            let ours = node.properties.get(name).copied().or(node.additional.filter(|_| node.patterns.is_empty()));
            !self.spend(1 + name.len() / 64)
                || values.types == 0
                || ours.is_some_and(|id| self.disjoint(id, &values, levels))
        })
    }
}
