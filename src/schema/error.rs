//! Why a schema, a change or a payload is refused.

use thiserror::Error;

/// A longer path in a [`PayloadError`] is cut off at the front, which keeps each error cheap.
const PATH_BYTES: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SchemaError {
    /// The schema is malformed, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// Possibly valid, such as a future Protobuf edition. It can be imported and served as text.
    #[error("{0}")]
    Unsupported(String),
}

/// One reason why a reader cannot read what a writer may have written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{rule} at {field}: {problem}; {remedy}")]
pub struct Incompatibility {
    /// A stable name, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// Such as `Order.items[].price`.
    pub field: String,
    /// What is wrong. It speaks of "the reader" and "the writer". The caller says which versions
    /// those are.
    pub problem: String,
    pub remedy: String,
}

/// A payload that does not match its schema. It is logged, so it never quotes a value.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}{problem}", if .field.is_empty() { String::new() } else { format!("field {}: ", .field) })]
pub struct PayloadError {
    /// Such as `items[2].price`; empty for the whole payload.
    pub field: String,
    pub problem: String,
}

impl PayloadError {
    pub(crate) fn new(problem: impl Into<String>) -> Self {
        Self { field: String::new(), problem: problem.into() }
    }

    /// Prepends a field name, or an index such as `[2]`, while the error unwinds.
    pub(crate) fn within(mut self, parent: &str) -> Self {
        if self.field.len() > PATH_BYTES {
            if !self.field.starts_with('…') {
                self.field.insert(0, '…');
            }
            return self;
        }
        let dot = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        self.field = format!("{}{dot}{}", excerpt(parent), self.field);
        self
    }
}

/// A user's text for a message: shortened, and without control characters.
pub(crate) fn excerpt(text: &str) -> String {
    let mut characters = text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c });
    let start: String = characters.by_ref().take(200).collect();
    if characters.next().is_some() { start + "…" } else { start }
}
