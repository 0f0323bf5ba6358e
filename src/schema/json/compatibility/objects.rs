//! The compatibility rules for objects. A content model is *open* if undeclared properties may have
//! any value, *closed* if there may be none, and otherwise *partially open*.

use std::collections::BTreeSet;

use super::finding::{Findings, Rule};
use super::{Check, WriterValues};
use crate::json::graph::{Node, NodeId, types};
use crate::json::pattern::Pattern;

impl Check<'_> {
    pub(super) fn objects(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        let parts = self.parts(written);
        let declared = parts.iter().flat_map(|part| part.properties.keys().chain(&part.asserts.required));
        for name in declared.chain(node.properties.keys()).collect::<BTreeSet<_>>() {
            if self.spend(1) {
                findings.add(self.reads_property(node, written, name).within(".", name));
            }
        }
        findings.add(self.required(node, written));
        findings.add(self.undeclared(node, written));
        findings.add(self.dependencies(node, written));
        if let Some(id) = node.names {
            let names = self.narrow(&WriterValues::ANY.only(types::STRING), parts.iter().filter_map(|part| part.names));
            findings.add(self.reads(id, &names).summarized(Rule::Stricter("PROPERTY_NAMES_NARROWED", "propertyNames")));
        }
        if node.unevaluated_properties.is_some_and(|id| !self.reader[id].allows_all()) {
            findings.add(Rule::Unanalysed("unevaluatedProperties"));
        }
        findings
    }

    fn required(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        for name in &node.asserts.required {
            let has_default = |id: &NodeId| self.reader.aliases(*id).any(|id| self.reader[id].has_default);
            let default = self.lenient && node.properties.get(name).is_some_and(has_default);
            if !default && !self.parts(written).iter().any(|part| part.asserts.required.contains(name)) {
                findings.add(Findings::from(Rule::Required).within(".", name));
            }
        }
        findings
    }

    fn dependencies(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        for (name, id) in &node.dependencies {
            let theirs: Vec<_> = self.parts(written).into_iter().flat_map(|part| &part.dependencies).collect();
            if self.spend(theirs.len()) && self.property(written, name).types != 0 {
                let present = self.narrow(written, theirs.iter().filter(|(key, _)| key == name).map(|(_, id)| *id));
                let rule = Rule::Stricter("DEPENDENCY_EXTENDED", "dependencies");
                findings.add(self.reads(*id, &present).summarized(rule).within(".", name));
            }
        }
        findings
    }

    fn matches(&mut self, pattern: &Pattern, name: &str) -> Option<bool> {
        self.spend(pattern.steps(name)).then(|| pattern.matches(name))?
    }

    /// Whether the policy rules out undeclared properties. A union's branches may declare more.
    fn assumes_closed(&mut self, written: &WriterValues) -> bool {
        self.lenient && self.unsplit(written).is_none()
    }

    /// The values that the writer allows for a property. No types if it is always absent.
    pub(super) fn property(&mut self, written: &WriterValues, name: &str) -> WriterValues {
        let mut ids = Vec::new();
        let mut mentioned = false;
        for part in self.parts(written) {
            let mut declared = part.properties.contains_key(name);
            ids.extend(part.properties.get(name));
            for (pattern, id) in &part.patterns {
                let matches = self.matches(pattern, name);
                declared |= matches != Some(false);
                ids.extend((matches == Some(true)).then_some(id));
            }
            ids.extend(part.additional.filter(|_| !declared));
            mentioned |= declared || part.asserts.required.contains(name);
        }
        let values = self.narrow(&WriterValues::ANY, ids);
        if !mentioned && values == WriterValues::ANY && self.assumes_closed(written) { values.only(0) } else { values }
    }

    /// The writer's subschemas under the same key of `patternProperties`.
    fn under_pattern(&mut self, written: &WriterValues, pattern: &Pattern) -> Vec<NodeId> {
        let theirs = self.parts(written).into_iter().flat_map(|part| &part.patterns);
        theirs
            .filter(|(key, _)| self.spend(1 + key.source.len() / 64) && **key == *pattern)
            .map(|(_, id)| *id)
            .collect()
    }

    fn reads_property(&mut self, node: &Node, written: &WriterValues, name: &str) -> Findings {
        let values = self.property(written, name);
        let ours = node.properties.get(name);
        let mut findings = ours.map(|id| self.reads(*id, &values)).unwrap_or_default();
        let mut additional = node.additional.filter(|_| ours.is_none());
        for (pattern, id) in &node.patterns {
            let matches = self.matches(pattern, name);
            additional = additional.filter(|_| matches != Some(true));
            if matches != Some(false) {
                let theirs = self.under_pattern(written, pattern);
                let values = self.narrow(&values, theirs);
                findings.add(self.reads(*id, &values));
            }
        }
        if let Some(id) = additional {
            findings.add(self.reads(id, &values));
        }
        let rule = match ours {
            Some(_) if self.parts(written).iter().any(|part| part.properties.contains_key(name)) => return findings,
            Some(_) if values == WriterValues::ANY && self.lenient => return findings,
            Some(_) if values == WriterValues::ANY => Rule::AddedToOpen,
            Some(_) => Rule::AddedToPartiallyOpen,
            None if additional.is_some_and(|id| self.reader[id].allows_nothing()) => Rule::RemovedFromClosed,
            None => Rule::RemovedFromPartiallyOpen,
        };
        findings.summarized(rule)
    }

    /// Compares the properties that neither schema names.
    fn undeclared(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        for (pattern, id) in &node.patterns {
            let theirs = self.under_pattern(written, pattern);
            let found =
                if theirs.is_empty() { self.reads_rest(*id, written, &[]) } else { self.reads_all(*id, theirs) };
            findings.add(found.within(".", &format!("/{}/", pattern.source)));
        }
        if let Some(id) = node.additional {
            let covered: Vec<_> = node.patterns.iter().map(|(pattern, _)| &pattern.source).collect();
            findings.add(self.reads_rest(id, written, &covered).within(".", "*"));
        }
        findings
    }

    /// Compares `id` with the unnamed properties that match none of the sorted patterns `covered`.
    fn reads_rest(&mut self, id: NodeId, written: &WriterValues, covered: &[&String]) -> Findings {
        let mut parts = self.parts(written);
        let restricts = |part: &&Node| part.additional.is_some_and(|id| !self.writer[id].allows_all());
        let mut findings = if let Some(part) = parts.iter().copied().find(restricts) {
            parts = vec![part];
            self.reads_all(id, part.additional)
        } else if self.assumes_closed(written) {
            Findings::default()
        } else {
            return self.reads(id, &WriterValues::ANY).summarized(Rule::Closed);
        };
        for (pattern, theirs) in parts.iter().flat_map(|part| &part.patterns) {
            if covered.binary_search(&&pattern.source).is_err() {
                findings.add(self.reads_all(id, [*theirs]));
            }
        }
        findings
    }
}
