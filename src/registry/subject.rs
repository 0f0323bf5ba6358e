//! Subject names and their contexts.

use crate::error::{Code, Result, quoted};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

pub const DEFAULT_CONTEXT: &str = ".";
/// Confluent's name for the scope above all contexts.
const GLOBAL_CONTEXT: &str = ".__GLOBAL";
/// The limit for a new subject, with its context.
const SUBJECT_BYTES: usize = 1024;

/// A name in a context, written `:.context:name`, or `name` in the default context.
///
/// With an empty name it is the context itself, as the scope of a config or a mode. The default
/// context's scope is the global one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject {
    /// `None` is the default context, which sorts first.
    context: Option<Arc<str>>,
    name: Arc<str>,
}

impl Subject {
    /// `context` may be spelled `.a`, `a` or `:.a:`.
    pub fn new(context: &str, name: &str) -> Self {
        let context = context.trim_matches(':');
        let context = context.strip_prefix('.').unwrap_or(context);
        Self { context: (!context.is_empty()).then(|| format!(".{context}").into()), name: name.into() }
    }

    pub fn global() -> Self {
        Self::new(DEFAULT_CONTEXT, "")
    }

    pub fn parse(text: &str) -> Self {
        Self::parse_in(DEFAULT_CONTEXT, text)
    }

    /// An unqualified `text` belongs to `context`.
    pub fn parse_in(context: &str, text: &str) -> Self {
        let qualified = text.strip_prefix(':').filter(|rest| rest.starts_with('.'));
        let (context, name) = qualified.map_or((context, text), |rest| rest.split_once(':').unwrap_or((rest, "")));
        Self::new(context, name)
    }

    /// The name of its context, which starts with a dot.
    pub fn context(&self) -> &str {
        self.context.as_deref().unwrap_or(DEFAULT_CONTEXT)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The topic whose ACLs apply, and whose share of the memory the subject uses. It may not
    /// exist, and is the same in all contexts.
    pub fn topic(&self) -> &str {
        let parts =
            self.name.rsplit_once('-').filter(|(_, end)| matches!(*end, "key" | "value") || is_record_name(end));
        parts.map_or(self.name(), |(topic, _)| topic)
    }

    pub fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether a setting in this scope applies to all contexts.
    pub fn is_global(&self) -> bool {
        self.is_context() && matches!(self.context(), DEFAULT_CONTEXT | GLOBAL_CONTEXT)
    }

    /// The scopes whose settings apply, the narrowest first. Some may be equal.
    pub(crate) fn scopes(&self) -> [Self; 4] {
        [self.clone(), Self::new(self.context(), ""), Self::global(), Self::new(GLOBAL_CONTEXT, "")]
    }

    pub(crate) fn bytes(&self) -> usize {
        self.context().len() + self.name.len()
    }

    pub fn quoted(&self) -> String {
        quoted(&self.to_string())
    }

    /// Checks a scope that gets a config or a mode.
    pub(crate) fn check_scope(&self) -> Result<()> {
        let text = self.to_string();
        if text.len() > SUBJECT_BYTES {
            return self.invalid(&format!("it exceeds {SUBJECT_BYTES} bytes"));
        }
        if text.contains(char::is_control) {
            return self.invalid("it has a control character");
        }
        if self.name.starts_with(":*:") || Self::parse(&text) != *self {
            return self.invalid("write a context as :.context:subject");
        }
        Ok(())
    }

    /// Checks a subject that gets a version.
    pub(crate) fn check(&self) -> Result<()> {
        if matches!(self.name(), "" | "__GLOBAL" | "__EMPTY") || self.context() == GLOBAL_CONTEXT {
            return self.invalid("the name is empty or reserved");
        }
        self.check_scope()
    }

    fn invalid(&self, reason: &str) -> Result<()> {
        Err(Code::InvalidSubject.error(format!("Invalid subject {}: {reason}", self.quoted())))
    }
}

/// Whether `text` looks like a record name. The capital letter distinguishes one from the end of
/// `shared-types` or `shared-types.proto`.
fn is_record_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'))
        && text.rsplit('.').next().is_some_and(|name| name.starts_with(|first: char| first.is_ascii_uppercase()))
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.context.is_some() || self.name.starts_with(":.") {
            write!(formatter, ":{}:", self.context())?;
        }
        formatter.write_str(&self.name)
    }
}
