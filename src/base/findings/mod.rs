//! [`Finding`]: something on one node that needs an operator.
//!
//! A finding has a [`Code`], and the code's row in the catalogue gives its severity and its remedy.
//! The health check, the commands `rookery why` and `rookery doctor`, the console, the metric
//! `rookery_findings` and the troubleshooting page all read findings, so a component that reports
//! one knows none of them.
//!
//! | the problem is | report it by | it ends |
//! |---|---|---|
//! | work that keeps failing | a [stall](crate::stalls) | when the work succeeds |
//! | a state, such as an old certificate | returning it to the node's [`Source`] | with the state |
//!
//! A finding never changes readiness or a decision.

mod catalogue;
#[cfg(test)]
mod page;

pub use catalogue::{Code, Entry};

use std::fmt;

/// What a finding means for the cluster's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The status does not change.
    Notice,
    /// Everything works, so this holds up no rolling restart.
    AtRisk,
    Degraded,
}

impl Severity {
    /// The name in metrics, in JSON and between nodes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::AtRisk => "at_risk",
            Self::Degraded => "degraded",
        }
    }
}

/// A state that needs attention. Its texts may contain text from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub code: Code,
    /// The listener, directory, setting or other part concerned; `None` for the whole node.
    pub subject: Option<String>,
    /// What is wrong, as a sentence that names the subject.
    pub cause: String,
    /// The clients concerned. A `*` stands for the varying part of several ids.
    pub client_id: Option<String>,
    pub group: Option<String>,
    pub topic: Option<String>,
}

impl Finding {
    pub fn new(code: Code, cause: impl Into<String>) -> Self {
        Self { code, subject: None, cause: cause.into(), client_id: None, group: None, topic: None }
    }

    pub fn about(self, subject: impl fmt::Display) -> Self {
        Self { subject: Some(subject.to_string()), ..self }
    }

    pub fn severity(&self) -> Severity {
        self.code.entry().severity
    }
}

/// The cause and the remedy, as a warning or a log line.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.code.entry().remedy)
    }
}

/// Checks the states of a node's components.
pub trait Source: Send + Sync {
    /// The current findings. Runs for each probe, scrape and health check, so it must not block.
    fn findings(&self) -> Vec<Finding>;
}
