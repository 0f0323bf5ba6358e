//! The compatibility rules for types, enums, bounds and arrays.

use super::finding::{Findings, Rule};
use super::{Check, DEPTH, WriterValues};
use crate::error::excerpt;
use crate::json::graph::types::{self, ARRAY, FRACTION, NUMBER, OBJECT, STRING};
use crate::json::graph::{Assertions, Graph, Node, NodeId};
use crate::json::number::{Bound, Number};
use crate::json::payload::Payload;
use crate::json::validate::{self, Validation};

impl<'a> Check<'a> {
    /// Validates `json` against the subschema `id`. Returns whether the success is certain, or the
    /// violated keyword.
    pub(super) fn accepts(&mut self, graph: &Graph, id: NodeId, json: &str) -> Result<bool, &'static str> {
        let Some(Ok(payload)) = self.spend(1 + json.len() / 16).then(|| Payload::parse(json)) else { return Ok(false) };
        // The validation shares the stack with the check.
        let mut validation = Validation::new(graph, &payload, self.steps, self.depth * validate::DEPTH / DEPTH);
        let result = validation.attempt(id, 0, &mut []);
        self.steps = validation.steps;
        result.map_err(|failure| failure.keyword)
    }

    /// The writer's values, if it lists them.
    pub(super) fn values(&mut self, written: &WriterValues) -> Option<Vec<&'a str>> {
        let lists = self.parts(written).into_iter().filter_map(|part| part.asserts.values.as_ref());
        let values = lists.min_by_key(|values| values.len())?.iter().map(String::as_str);
        let mut allows = |id: NodeId, json| self.steps > 0 && self.accepts(self.writer, id, json).is_ok();
        Some(values.filter(|json| written.parts.iter().all(|id| allows(*id, *json))).collect())
    }

    /// Validates each of the writer's values. `None` without a list, or if a result depends on
    /// something unchecked.
    pub(super) fn enumerated(&mut self, id: NodeId, written: &WriterValues) -> Option<Findings> {
        let mut findings = Findings::default();
        for json in self.values(written)? {
            match self.accepts(self.reader, id, json) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(keyword) => findings.add(Rule::Value { json: excerpt(json), keyword }),
            }
        }
        Some(findings)
    }

    pub(super) fn assertions(&mut self, ours: &Assertions, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        let shared = written.types & !ours.refused_types;
        if let Some((name, _)) = types::NAMES.iter().find(|(_, bits)| bits & written.types & ours.refused_types != 0) {
            findings.add(Rule::Type { name, overlaps: shared != 0 });
        }
        let parts = self.parts(written);
        let longest = self.max_items(&parts);
        let integers = shared & FRACTION == 0;
        let bound = |bound: Option<Bound>| if integers { bound.map(Bound::for_integers) } else { bound };
        // Reports `rule` unless one of the writer's parts implies the reader's `keyword`.
        let mut require = |types: u8, rule, keyword, implied: &dyn Fn(&Assertions) -> bool| {
            if shared & types != 0
                && !implied(&Assertions::default())
                && !parts.iter().any(|theirs| implied(&theirs.asserts))
            {
                findings.add(Rule::Stricter(rule, keyword));
            }
        };
        if let Some(values) = &ours.values {
            require(types::ALL, "ENUM_ARRAY_NARROWED", "enum", &|theirs| {
                theirs.values.as_ref().is_some_and(|theirs| theirs.is_subset(values))
            });
        }
        if let Some(divisor) = ours.multiple_of.filter(|by| !(integers && Number::integer(1).is_multiple_of(*by))) {
            let implied = |theirs: &Assertions| theirs.multiple_of.is_some_and(|theirs| theirs.is_multiple_of(divisor));
            require(NUMBER, "MULTIPLE_OF_CHANGED", "multipleOf", &implied);
        }
        require(NUMBER, "MINIMUM_INCREASED", "minimum", &|theirs| bound(theirs.minimum) >= ours.minimum);
        require(NUMBER, "MAXIMUM_DECREASED", "maximum", &|theirs| bound(theirs.maximum) >= ours.maximum);
        require(STRING, "MIN_LENGTH_INCREASED", "minLength", &|theirs| theirs.length.min >= ours.length.min);
        require(STRING, "MAX_LENGTH_DECREASED", "maxLength", &|theirs| theirs.length.max <= ours.length.max);
        require(STRING, "PATTERN_CHANGED", "pattern", &|theirs| {
            ours.pattern.is_none() || theirs.pattern == ours.pattern
        });
        require(ARRAY, "MIN_ITEMS_INCREASED", "minItems", &|theirs| theirs.items.min >= ours.items.min);
        require(ARRAY, "MAX_ITEMS_DECREASED", "maxItems", &|_| longest <= ours.items.max);
        require(ARRAY, "UNIQUE_ITEMS_ADDED", "uniqueItems", &|theirs| theirs.unique || !ours.unique);
        require(OBJECT, "MIN_PROPERTIES_INCREASED", "minProperties", &|theirs| {
            theirs.properties.min >= ours.properties.min
        });
        require(OBJECT, "MAX_PROPERTIES_DECREASED", "maxProperties", &|theirs| {
            theirs.properties.max <= ours.properties.max
        });
        findings
    }

    fn max_items(&self, parts: &[&Node]) -> usize {
        let closed = parts.iter().filter(|part| part.items.is_some_and(|id| self.writer[id].allows_nothing()));
        let limits = closed.map(|part| part.tuple.len()).chain(parts.iter().map(|part| part.asserts.items.max));
        limits.min().unwrap_or(usize::MAX)
    }

    pub(super) fn arrays(&mut self, node: &Node, written: &WriterValues) -> Findings {
        let mut findings = Findings::default();
        let parts = self.parts(written);
        // This index stands for all later ones.
        let rest = parts.iter().map(|part| part.tuple.len()).fold(node.tuple.len(), usize::max);
        for index in 0..self.max_items(&parts).min(rest + 1) {
            let Some(id) = node.item(index) else { break };
            let theirs: Vec<_> = self.parts(written).iter().filter_map(|part| part.item(index)).collect();
            let added = theirs.is_empty() && index < node.tuple.len();
            let mut found = self.reads_all(id, theirs);
            if self.reader[id].allows_nothing() {
                let rule =
                    if index < rest { "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL" } else { "ADDITIONAL_ITEMS_REMOVED" };
                found = found.summarized(Rule::Stricter(rule, "items"));
            } else if added {
                found = found.summarized(Rule::Stricter("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", "items"));
            }
            findings.add(found.within("", &if index < rest { format!("[{index}]") } else { "[]".to_owned() }));
        }
        if node.contains.is_some_and(|id| !parts.iter().any(|part| self.implies_contains(node, id, part))) {
            findings.add(Rule::Stricter("CONTAINS_NARROWED", "contains"));
        }
        if node.unevaluated_items.is_some_and(|id| !self.reader[id].allows_all()) {
            findings.add(Rule::Unanalysed("unevaluatedItems"));
        }
        findings
    }

    fn implies_contains(&mut self, node: &Node, id: NodeId, part: &Node) -> bool {
        let ours = node.asserts.contained;
        let theirs = part.asserts.contained;
        match part.contains.filter(|_| theirs.min >= ours.min && theirs.max <= ours.max) {
            Some(contains) if ours.max == usize::MAX => self.reads_all(id, [contains]).is_empty(),
            Some(contains) => self.same(id, contains),
            None => false,
        }
    }
}
