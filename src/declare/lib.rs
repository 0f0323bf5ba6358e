//! Resources that are declared in files: `rookery apply` and `rookery export`.
//!
//! [`Reader`] turns files into [`Declarations`], [`plan`] compares those with a cluster, and
//! [`Plan::apply`] makes the changes. [`export`] goes the other way. Everything reaches the cluster
//! as a client's request through [`Admin`], so ACLs, quotas and the audit log apply. The crate
//! never prints.
//!
//! An *owner* is the name under which a set of files is applied. *Drift* is a resource or config of
//! the owner's that its files do not declare.
//!
//! | module | job |
//! |---|---|
//! | `yaml`, `fields` | text to a bounded tree with line numbers; typed access to that tree |
//! | `read`, `resources`, `strimzi` | files to declarations, in Rookery's format and in Strimzi's |
//! | `state` | reads the cluster |
//! | `marks`, `ownership` | hashes of resources; the record of those that an owner holds |
//! | `holding` | decides what an owner keeps, removes or leaves to another owner |
//! | `plan`, `plan_topics`, `members`, `passwords`, `schemas` | the difference, as a list of changes |
//! | `losses` | the cluster's preview of the config changes and deletions |
//! | `apply` | validates and sends the changes, in batches |
//! | `export` | the cluster as a document |
//! | `entries`, `startup`, `test_node` | what a broker applies when it starts |
//!
//! # Invariants
//!
//! 1. The command changes nothing until all files are valid and the cluster has validated what it
//!    can.
//! 2. A plan depends only on the files and the cluster, so running again completes a failed run.
//! 3. A plan without changes and drift means that the cluster matches the files (`holding`).
//! 4. Internal and mirrored topics are neither changed nor deleted.
//! 5. No message, plan or export holds a password.

mod admin;
mod apply;
mod change;
mod entries;
mod export;
mod fields;
mod holding;
#[cfg(test)]
mod json_schema;
mod losses;
mod marks;
mod members;
mod model;
mod ownership;
mod passwords;
mod plan;
mod plan_topics;
mod read;
mod resources;
mod schemas;
mod startup;
mod state;
mod strimzi;
mod test_node;
#[cfg(test)]
mod tests;
mod yaml;

pub use admin::{Admin, Method};
pub use change::{Action, Change};
pub use export::{Export, SECTIONS, export};
pub use holding::other_owners;
pub use model::Declarations;
pub use passwords::compare_password;
pub use plan::{Options, Plan, Undeclared, plan};
pub use plan_topics::KEYS_MOVE;
pub use read::Reader;
pub use startup::Startup;
pub use test_node::TestNode;

use rookery_client::ClientError;
use rookery_raft::image::config_def::words::counted;
use std::fmt;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The files are wrong whatever the cluster holds.
    #[error("the files are invalid; nothing was changed")]
    Invalid(Vec<Problem>),
    /// The cluster cannot become what the files declare.
    #[error("the files cannot be applied to this cluster; nothing was changed")]
    Conflict(Vec<Problem>),
    /// Some changes failed, and later ones were not attempted.
    #[error("stopped after {done} of {}; remove the cause and run the command again", counted(total, "change"))]
    Incomplete { done: usize, total: usize, failures: Vec<Problem>, source: ClientError },
    #[error("cannot {what}")]
    Request { what: String, source: ClientError },
}

impl Error {
    /// The details, one per line.
    pub fn problems(&self) -> &[Problem] {
        match self {
            Self::Invalid(problems) | Self::Conflict(problems) => problems,
            Self::Incomplete { failures, .. } => failures,
            Self::Request { .. } => &[],
        }
    }

    /// The first causes, on one line.
    pub fn summary(&self) -> String {
        const SHOWN: usize = 3;
        if let Self::Request { source, .. } = self {
            return format!("{self}: {source}");
        }
        let mut causes = Vec::from_iter(self.problems().iter().take(SHOWN).map(ToString::to_string));
        causes.extend((self.problems().len() > SHOWN).then(|| format!("and {} more", self.problems().len() - SHOWN)));
        causes.join("; ")
    }

    /// Whether the same files may succeed without any other change.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Incomplete { source, .. } | Self::Request { source, .. } if source.is_retriable())
    }

    /// For `map_err`. `what` completes "cannot".
    fn cannot(what: impl Into<String>) -> impl FnOnce(ClientError) -> Self {
        move |source| Self::Request { what: what.into(), source }
    }
}

/// A cause, after its file and line if it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Problem(String);

#[derive(Clone, Debug)]
struct Place {
    file: Arc<str>,
    /// From 1; 0 for the whole file.
    line: usize,
}

impl Place {
    fn problem(&self, cause: impl fmt::Display) -> Problem {
        Problem(format!("{self}: {cause}"))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}
