//! Validates a payload against a JSON Schema, in time that is linear in its size.
//!
//! All work is counted in steps. A payload that exceeds the steps or the depth is refused. The
//! results of expensive subschemas are cached, so recursive unions stay far below the limit.
//!
//! A failure is certain. A success may be a guess, if it depends on an unchecked pattern, an
//! [`Optional`] keyword or an inexact token. `not`, `oneOf`, `if` and `maxContains` never turn a
//! guess into a failure, and a child that may have been evaluated counts as evaluated.

use std::collections::{HashMap, HashSet};

use super::format::StringFormat;
use super::graph::{Assertions, Count, Graph, Node, NodeId, ROOT, types};
use super::number::{Bound, Number};
use super::optional::Optional;
use super::pattern::Pattern;
use super::payload::{Payload, Token};
use crate::{PayloadError, StringFormats, interrupt};

/// Subschemas that are being applied at once. A debug build takes 3.5 KiB of stack for each.
pub const DEPTH: usize = 320;
const STEPS_PER_BYTE: usize = 200;
/// A large schema gets further steps up to this, since a batch can have many tiny payloads.
const STEPS_PER_BYTE_MAX: usize = 1000;
/// The step limit for a payload of any size. Callers can check their deadlines only between
/// payloads.
const STEPS_MAX: usize = 100_000_000;
/// A result that took fewer steps is not cached.
const CACHED_STEPS: usize = 256;
const CACHED_RESULTS: usize = 50_000;
/// Up to this many required names, scanning an object for each is faster than hashing its keys.
const SCANNED_NAMES: usize = 24;

pub fn validate(
    graph: &Graph,
    payload: &Payload<'_>,
    bytes: usize,
    formats: StringFormats,
) -> Result<(), PayloadError> {
    let steps = (8 * graph.weight + STEPS_PER_BYTE * (bytes + 100)).min(STEPS_PER_BYTE_MAX * (bytes + 5));
    let mut validation = Validation::new(graph, payload, steps.min(STEPS_MAX), 0);
    validation.formats = Some(formats);
    let result = validation.apply(ROOT, 0, &mut []);
    if validation.steps == 0 {
        return Err(PayloadError::new("validation against this schema exceeds the limit on steps or depth"));
    }
    result.map_err(|Failure { at, keyword, expected }| {
        let violation = format!("the value violates \"{keyword}\"");
        let error = match expected {
            Some(Expected::Property(name)) => {
                PayloadError::new(format!("is missing, which violates \"{keyword}\"")).within(name)
            }
            Some(Expected::Types(0)) | None => PayloadError::new(violation),
            Some(Expected::Types(set)) => PayloadError::new(format!("{violation}: expected {}", type_names(set))),
            Some(Expected::Format(format)) => PayloadError::new(format!("{violation}: expected {}", format.name)),
        };
        payload.locate(error, 0, at)
    })
}

fn type_names(set: u8) -> String {
    let is_listed = |bits: u8| set & bits == bits && (bits != types::INTEGER || set & types::FRACTION == 0);
    types::NAMES.iter().filter(|(_, bits)| is_listed(*bits)).map(|(name, _)| *name).collect::<Vec<_>>().join(" or ")
}

#[derive(Clone, Copy)]
pub struct Failure<'a> {
    at: usize,
    pub keyword: &'static str,
    expected: Option<Expected<'a>>,
}

#[derive(Clone, Copy)]
enum Expected<'a> {
    Property(&'a String),
    Types(u8),
    Format(&'static StringFormat),
}

type CheckResult<'a, T = ()> = Result<T, Failure<'a>>;

fn ensure<'a>(holds: bool, at: usize, keyword: &'static str) -> CheckResult<'a> {
    if holds { Ok(()) } else { Err(Failure { at, keyword, expected: None }) }
}

fn within<'a>(count: usize, bounds: Count, at: usize, keywords: [&'static str; 2]) -> CheckResult<'a> {
    ensure(count >= bounds.min, at, keywords[0]).and(ensure(count <= bounds.max, at, keywords[1]))
}

/// The state of one validation. In the methods, `at` is a value's token index, and `evaluated` has
/// a flag for each of its children. It is empty unless an `unevaluated` keyword needs it.
pub struct Validation<'a> {
    graph: &'a Graph,
    payload: &'a Payload<'a>,
    /// The remaining steps. At 0, results are meaningless.
    pub steps: usize,
    depth: usize,
    /// `None` in a compatibility check, which ignores all optional keywords.
    formats: Option<StringFormats>,
    /// Whether the success so far depends on something unchecked; see the module doc.
    guessed: bool,
    /// Whether a caller distinguishes a guess from a certain success. It is part of a cache key.
    needs_certainty: bool,
    cache: HashMap<(NodeId, usize, bool), CheckResult<'a, bool>>,
    canonical: String,
}

impl<'a> Validation<'a> {
    pub fn new(graph: &'a Graph, payload: &'a Payload<'a>, steps: usize, depth: usize) -> Self {
        Self {
            graph,
            payload,
            steps,
            depth,
            formats: None,
            guessed: false,
            needs_certainty: false,
            cache: HashMap::new(),
            canonical: String::new(),
        }
    }

    fn optional(&self, node: &Node) -> Optional {
        if self.formats.is_some() { node.optional } else { Optional::default() }
    }

    fn spend(&mut self, steps: usize) -> CheckResult<'a> {
        self.steps = if self.depth < DEPTH { self.steps.saturating_sub(steps) } else { 0 };
        ensure(self.steps > 0, 0, "")
    }

    /// Applies a subschema that may fail. Returns whether the success is certain.
    pub fn attempt(&mut self, id: NodeId, at: usize, evaluated: &mut [bool]) -> CheckResult<'a, bool> {
        let outer = std::mem::replace(&mut self.needs_certainty, true);
        let result = self.alternative(id, at, evaluated);
        self.needs_certainty = outer;
        result
    }

    /// Like [`Self::attempt`], for a subschema whose success cannot cause a failure.
    fn alternative(&mut self, id: NodeId, at: usize, evaluated: &mut [bool]) -> CheckResult<'a, bool> {
        self.spend(1 + evaluated.len() / 16)?;
        let mut marked = evaluated.to_vec();
        let outer = std::mem::take(&mut self.guessed);
        let result = self.apply(id, at, &mut marked);
        let guessed = std::mem::replace(&mut self.guessed, outer);
        result.map(|()| {
            evaluated.copy_from_slice(&marked);
            self.guessed |= guessed && !evaluated.is_empty();
            !guessed
        })
    }

    fn apply(&mut self, id: NodeId, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        let id = if self.formats.is_some() { self.graph.payload_target(id) } else { self.graph.target(id) };
        let node = &self.graph[id];
        let children = self.assertions(node, at)?;
        if children == 0 && !node.combines && node.contains.is_none() {
            return Ok(());
        }
        let cacheable = evaluated.is_empty();
        if cacheable && let Some(known) = self.cache.get(&(id, at, self.needs_certainty)) {
            return known.map(|guessed| self.guessed |= guessed);
        }
        let steps = self.steps;
        let outer = std::mem::take(&mut self.guessed);
        self.depth += 1;
        let result = self.subschemas(node, at, children, evaluated);
        self.depth -= 1;
        if cacheable && self.depth > 0 && steps - self.steps >= CACHED_STEPS {
            if self.cache.len() == CACHED_RESULTS {
                self.cache.clear();
            }
            self.cache.insert((id, at, self.needs_certainty), result.map(|()| self.guessed));
        }
        self.guessed |= outer;
        result
    }

    /// Applies a subschema to a child, and names `keyword` if that subschema is `false`.
    fn descend(&mut self, id: NodeId, child: usize, keyword: &'static str) -> CheckResult<'a> {
        ensure(!self.graph[id].allows_nothing(), child, keyword)?;
        self.apply(id, child, &mut [])
    }

    /// Checks the keywords that have no subschema. Returns the number of the value's children.
    fn assertions(&mut self, node: &'a Node, at: usize) -> CheckResult<'a, usize> {
        self.spend(1)?;
        let asserts = &node.asserts;
        let token = &self.payload.tokens[at];
        let (kind, children) = match token {
            Token::Null => (types::NULL, 0),
            Token::Boolean(_) => (types::BOOLEAN, 0),
            Token::Number(n) if n.is_f64() && n.as_f64().is_some_and(|n| n.fract() != 0.0) => (types::FRACTION, 0),
            Token::Rounded(float) if float.abs() < 1.0 => (types::FRACTION, 0),
            Token::Number(_) | Token::Rounded(_) => (types::INTEGER, 0),
            Token::String(_) | Token::Lossy(_) => (types::STRING, 0),
            Token::Array { len, .. } => (types::ARRAY, *len),
            Token::Object { len, .. } => (types::OBJECT, *len),
        };
        let expected = Some(Expected::Types(types::ALL ^ asserts.refused_types));
        ensure(asserts.refused_types & kind == 0, at, if node.allows_nothing() { "false" } else { "type" })
            .map_err(|failure| Failure { expected, ..failure })?;
        self.guessed |= self.optional(node).unchecked_types & kind != 0;
        self.spend(children)?;
        if let Some(values) = &asserts.values {
            ensure(values.contains(self.canonical(at)?), at, if node.has_const { "const" } else { "enum" })?;
            self.guessed |= !self.payload.is_exact(at);
        }
        match token {
            Token::Null | Token::Boolean(_) => {}
            Token::Number(number) => self.number(asserts, || number.into(), at)?,
            Token::Rounded(float) => self.number(asserts, || Number::from(*float), at)?,
            Token::String(_) | Token::Lossy(_) => self.string(node, token.text(), at)?,
            Token::Array { .. } => {
                within(children, asserts.items, at, ["minItems", "maxItems"])?;
                if asserts.unique {
                    let mut seen = HashSet::new();
                    for child in self.payload.children(at) {
                        self.spend(8)?;
                        let value = self.canonical(child)?.to_owned();
                        let is_exact = self.payload.is_exact(child);
                        self.guessed |= !is_exact;
                        ensure(!is_exact || seen.insert(value), child, "uniqueItems")?;
                    }
                }
            }
            Token::Object { .. } => {
                within(children, asserts.properties, at, ["minProperties", "maxProperties"])?;
                self.required(asserts, at)?;
            }
        }
        Ok(children)
    }

    fn string(&mut self, node: &Node, text: &str, at: usize) -> CheckResult<'a> {
        if node.asserts.length != Count::default() {
            self.spend(text.len() / 64)?;
            within(text.chars().count(), node.asserts.length, at, ["minLength", "maxLength"])?;
        }
        if let Some(pattern) = &node.asserts.pattern {
            ensure(self.matches(pattern, text)? != Some(false), at, "pattern")?;
        }
        let Some(format) = self.optional(node).format else { return Ok(()) };
        if self.formats != Some(StringFormats::Checked) {
            self.guessed = true;
            return Ok(());
        }
        self.spend(4 + text.len() / 4)?;
        let expected = Some(Expected::Format(format));
        if (format.allows)(text) { Ok(()) } else { Err(Failure { at, keyword: "format", expected }) }
    }

    fn number(&mut self, asserts: &Assertions, number: impl Fn() -> Number, at: usize) -> CheckResult<'a> {
        let is_rounded = matches!(self.payload.tokens[at], Token::Rounded(_));
        let mut allows = |bound: Bound, number: Number| {
            let is_unknown = is_rounded && number == bound.limit;
            self.guessed |= is_unknown;
            is_unknown || bound.allows(number)
        };
        if let Some(bound) = asserts.minimum {
            ensure(allows(bound, number()), at, if bound.exclusive { "exclusiveMinimum" } else { "minimum" })?;
        }
        if let Some(bound) = asserts.maximum {
            let keyword = if bound.exclusive { "exclusiveMaximum" } else { "maximum" };
            ensure(allows(bound, number().negated()), at, keyword)?;
        }
        let Some(divisor) = asserts.multiple_of else { return Ok(()) };
        self.spend(32)?;
        self.guessed |= is_rounded;
        ensure(is_rounded || number().is_multiple_of(divisor), at, "multipleOf")
    }

    fn required(&mut self, asserts: &'a Assertions, at: usize) -> CheckResult<'a> {
        let payload = self.payload;
        let mut keys = None;
        if asserts.required.len() > SCANNED_NAMES {
            let names = || payload.children(at).map(|child| payload.name(child));
            self.spend(names().map(|name| 2 + name.len() / 16).sum())?;
            keys = Some(names().collect::<HashSet<_>>());
        }
        for name in &asserts.required {
            let present = match &keys {
                Some(keys) => self.spend(name.len() / 16).map(|()| keys.contains(name.as_str()))?,
                None => self.has(at, name)?,
            };
            if !present {
                return Err(Failure { at, keyword: "required", expected: Some(Expected::Property(name)) });
            }
        }
        Ok(())
    }

    fn has(&mut self, at: usize, name: &str) -> CheckResult<'a, bool> {
        let Token::Object { len, .. } = self.payload.tokens[at] else { return self.spend(1).map(|()| false) };
        self.spend((1 + len / 4) * (1 + name.len() / 64))?;
        Ok(self.payload.children(at).any(|child| self.payload.name(child) == name))
    }

    fn canonical(&mut self, at: usize) -> CheckResult<'a, &str> {
        self.canonical.clear();
        self.payload.write_canonical(at, &mut self.canonical);
        let text = self.canonical.starts_with('"');
        self.spend(self.canonical.len() / if text { 16 } else { 1 })?;
        Ok(&self.canonical)
    }

    fn matches(&mut self, pattern: &Pattern, text: &str) -> CheckResult<'a, Option<bool>> {
        // A compatibility check validates the values of an enum.
        self.spend(if interrupt::is_due() { usize::MAX } else { pattern.steps(text) })?;
        let matches = pattern.matches(text);
        self.guessed |= matches.is_none();
        Ok(matches)
    }

    fn subschemas(&mut self, node: &'a Node, at: usize, children: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        let token = &self.payload.tokens[at];
        let (rest, keyword) = match token {
            Token::Object { .. } => (node.unevaluated_properties, "unevaluatedProperties"),
            _ => (node.unevaluated_items, "unevaluatedItems"),
        };
        let mut own = rest.map(|_| vec![false; children]);
        let marks = own.as_deref_mut().unwrap_or(evaluated);
        if self.optional(node).may_evaluate && !marks.is_empty() {
            self.guessed = true;
            marks.fill(true);
        }
        match token {
            Token::Object { .. } => self.members(node, at, marks),
            Token::Array { .. } => self.items(node, at, marks),
            _ => Ok(()),
        }?;
        if node.combines {
            self.in_place(node, at, marks)?;
        }
        let Some(rest) = rest else { return Ok(()) };
        for (index, child) in self.payload.children(at).enumerate() {
            if !marks[index] {
                self.descend(rest, child, keyword)?;
            }
        }
        evaluated.fill(true);
        Ok(())
    }

    fn members(&mut self, node: &'a Node, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        let optional = self.optional(node);
        self.guessed |= optional.hides_properties && node.additional.is_some();
        for (index, child) in self.payload.children(at).enumerate() {
            let name = self.payload.name(child);
            self.spend(name.len() / 64)?;
            if let Some(names) = node.names {
                ensure(self.apply(names, child - 1, &mut []).is_ok(), child, "propertyNames")?;
            }
            let mut declared = optional.hides_properties;
            if let Some(&id) = node.properties.get(name) {
                declared = true;
                self.descend(id, child, "properties")?;
            }
            for (pattern, id) in &node.patterns {
                let matches = self.matches(pattern, name)?;
                declared |= matches != Some(false);
                if matches == Some(true) {
                    self.descend(*id, child, "patternProperties")?;
                }
            }
            if !declared && let Some(id) = node.additional {
                self.descend(id, child, "additionalProperties")?;
            }
            if let Some(mark) = evaluated.get_mut(index) {
                *mark |= declared || node.additional.is_some();
            }
        }
        Ok(())
    }

    fn items(&mut self, node: &'a Node, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        let optional = self.optional(node);
        self.guessed |= optional.hidden_items > 0 && node.items.is_some();
        let hidden = node.tuple.len()..optional.hidden_items;
        let mut found = Count { min: 0, max: 0 };
        for (index, child) in self.payload.children(at).enumerate() {
            if let Some(id) = node.item(index)
                && !hidden.contains(&index)
            {
                self.descend(id, child, "items")?;
            }
            let contained = node.contains.and_then(|id| self.attempt(id, child, &mut []).ok());
            found.min += usize::from(contained == Some(true));
            found.max += usize::from(contained.is_some());
            if let Some(mark) = evaluated.get_mut(index) {
                *mark |= node.item(index).is_some() || contained.is_some();
            }
        }
        self.guessed |= found.min != found.max;
        let needs_none = node.contains.is_none() || optional.hides_min_contains;
        ensure(needs_none || found.max >= node.asserts.contained.min, at, "contains")?;
        ensure(found.min <= node.asserts.contained.max, at, "maxContains")
    }

    fn in_place(&mut self, node: &'a Node, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        for &id in &node.all_of {
            self.apply(id, at, evaluated)?;
        }
        for (name, id) in &node.dependencies {
            if self.has(at, name)? {
                self.apply(*id, at, evaluated)?;
            }
        }
        self.union(&node.any_of, false, at, evaluated)?;
        self.union(&node.one_of, true, at, evaluated)?;
        if let Some(id) = node.not
            && let Ok(certain) = self.attempt(id, at, &mut [])
        {
            ensure(!certain, at, "not")?;
            self.guessed = true;
        }
        let Some(condition) = node.condition else { return Ok(()) };
        let branch = match self.attempt(condition, at, evaluated) {
            Ok(true) => node.then,
            Err(_) => node.otherwise,
            Ok(false) => return self.either_branch(node, at, evaluated),
        };
        branch.map_or(Ok(()), |id| self.apply(id, at, evaluated))
    }

    /// Applies `then` and `else` after a guess for `if`. The value fails only if it fails both.
    fn either_branch(&mut self, node: &Node, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        self.guessed = true;
        evaluated.fill(true);
        let (Some(then), Some(otherwise)) = (node.then, node.otherwise) else { return Ok(()) };
        let result = self.apply(then, at, &mut []);
        if result.is_err() && self.apply(otherwise, at, &mut []).is_ok() { Ok(()) } else { result }
    }

    /// Applies `anyOf`, or `oneOf` if `exclusive`. If only one branch allows the value's type, its
    /// failure is the most precise to report.
    fn union(&mut self, branches: &[NodeId], exclusive: bool, at: usize, evaluated: &mut [bool]) -> CheckResult<'a> {
        if branches.is_empty() {
            return Ok(());
        }
        let general = Failure { at, keyword: if exclusive { "oneOf" } else { "anyOf" }, expected: None };
        let mut reported = None;
        let mut matched = false;
        let mut guessed = false;
        for &id in branches {
            let result = if exclusive { self.attempt(id, at, evaluated) } else { self.alternative(id, at, evaluated) };
            match result {
                Ok(certain) if !exclusive && evaluated.is_empty() && (certain || !self.needs_certainty) => {
                    return Ok(());
                }
                Ok(true) if exclusive && matched => return Err(general),
                Ok(true) => matched = true,
                Ok(false) => guessed = true,
                Err(failure) if failure.at == at && failure.keyword == "type" => {}
                Err(failure) => reported = Some(if reported.is_none() { failure } else { general }),
            }
        }
        self.guessed |= guessed;
        if matched || guessed { Ok(()) } else { Err(reported.unwrap_or(general)) }
    }
}
