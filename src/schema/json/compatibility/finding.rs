//! The compatibility rules that a change of a JSON Schema can break, and their messages. A
//! *finding* is one broken rule at one path.

use crate::Incompatibility;
use crate::error::excerpt;
use crate::limits::INCOMPATIBILITIES;

#[derive(Clone, PartialEq)]
pub enum Rule {
    Type {
        name: &'static str,
        overlaps: bool,
    },
    Value {
        json: String,
        keyword: &'static str,
    },
    /// The name of the rule, and the keyword.
    Stricter(&'static str, &'static str),
    Unanalysed(&'static str),
    Required,
    AddedToOpen,
    AddedToPartiallyOpen,
    RemovedFromClosed,
    RemovedFromPartiallyOpen,
    Closed,
    Overlap,
    TooComplex,
}

/// The broken rules. Each has a path such as `.items[].price`, relative to the compared subschemas.
#[derive(Clone, Default)]
pub struct Findings(Vec<(String, Rule)>);

impl From<Rule> for Findings {
    fn from(rule: Rule) -> Self {
        Self(vec![(String::new(), rule)])
    }
}

impl Findings {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The cost in steps of cloning these findings.
    pub fn weight(&self) -> usize {
        self.0.iter().map(|(path, _)| 2 + path.len() / 32).sum()
    }

    pub fn add(&mut self, others: impl Into<Self>) {
        for finding in others.into().0 {
            if self.0.len() < INCOMPATIBILITIES && !self.0.contains(&finding) {
                self.0.push(finding);
            }
        }
    }

    /// Prepends `separator` and `name` to the paths.
    pub fn within(mut self, separator: &str, name: &str) -> Self {
        for (path, _) in &mut self.0 {
            *path = format!("{separator}{}{path}", excerpt(name));
        }
        self
    }

    /// Replaces the findings, if there are any, with `rule`.
    pub fn summarized(self, rule: Rule) -> Self {
        if self.is_empty() { self } else { rule.into() }
    }

    pub fn report(self) -> Vec<Incompatibility> {
        let report = |(path, rule): (String, Rule)| {
            let (rule, problem, remedy) = rule.describe();
            Incompatibility { rule, field: format!("${path}"), problem, remedy: remedy.to_owned() }
        };
        self.0.into_iter().map(report).collect()
    }
}

impl Rule {
    /// The name, the problem and the remedy.
    fn describe(self) -> (&'static str, String, &'static str) {
        match self {
            Self::Type { name, overlaps } => (
                if overlaps { "TYPE_NARROWED" } else { "TYPE_CHANGED" },
                format!("the writer allows the type {name}, and the reader does not"),
                "keep the type, or use a new property",
            ),
            Self::Value { json, keyword } => (
                "ENUM_ARRAY_NARROWED",
                format!("the writer allows the value {json}, which violates the reader's \"{keyword}\""),
                "allow the value in both versions",
            ),
            Self::Stricter(rule, keyword) => (
                rule,
                format!("the reader's \"{keyword}\" may refuse values that the writer allows"),
                "keep the constraint as it was, or use a new property",
            ),
            Self::Unanalysed(keyword) => (
                "KEYWORD_NOT_COMPARABLE",
                format!("the effect of the change on the reader's \"{keyword}\" cannot be determined"),
                "keep this subschema as it was, or set the compatibility level to NONE",
            ),
            Self::Required => (
                "REQUIRED_ATTRIBUTE_ADDED",
                "the reader requires the property, and the writer may omit it".to_owned(),
                "require it in both versions or in neither; a default counts only with the policy LENIENT",
            ),
            Self::AddedToOpen => (
                "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                "only the reader declares the property, and the writer allows any value for it".to_owned(),
                "set compatibilityPolicy=LENIENT, or use \"additionalProperties\": false from the first version",
            ),
            Self::AddedToPartiallyOpen => (
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "only the reader declares the property, and the writer allows other values for it".to_owned(),
                "allow what the writer's additionalProperties or patternProperties allow",
            ),
            Self::RemovedFromClosed => (
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "only the writer declares the property, and the reader allows no additional ones".to_owned(),
                "declare the property in both versions, or allow additionalProperties in the reader",
            ),
            Self::RemovedFromPartiallyOpen => (
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "only the writer declares the property, and the reader may refuse its values".to_owned(),
                "declare the property in both versions, or widen additionalProperties or patternProperties",
            ),
            Self::Closed => (
                "ADDITIONAL_PROPERTIES_REMOVED",
                "the writer allows any additional property, and the reader restricts them".to_owned(),
                "keep additionalProperties and patternProperties as they were, or set compatibilityPolicy=LENIENT",
            ),
            Self::Overlap => (
                "ONE_OF_BRANCHES_OVERLAP",
                "a value of the writer may match several branches of the reader's \"oneOf\"".to_owned(),
                "use anyOf, require a property with a distinct const per branch, or set compatibilityPolicy=LENIENT",
            ),
            Self::TooComplex => (
                "CHECK_TOO_COMPLEX",
                "comparing the reader with the writer exceeds the limit on steps or depth".to_owned(),
                "simplify the schema, or set the compatibility level to NONE",
            ),
        }
    }
}
