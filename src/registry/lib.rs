//! The schema registry: a *catalog* (the schemas in memory) on every node, replayed from
//! `_schemas`, and one writer.
//!
//! In: changes and lookups that the caller has authorized, and the metadata. Out: records of
//! `_schemas`. Only the controller decides who owns that topic (`rookery_raft::schemas`). Until the
//! registry *claims* it, it is an ordinary topic.
//!
//! | module | job |
//! |---|---|
//! | `service`, `context` | [`Registry`], the entry point; what its tasks share |
//! | `reader`, `replay`, `log` | tails the topic; applies batches; serves them on the leader |
//! | `barrier` | catches up with the leader before a response |
//! | `forward`, `writer` | takes a change to the leader; decides and appends it there |
//! | `rpc` | calls between nodes |
//! | `records`, `state`, `catalog`, `cache` | the log's format, its content, and parsed schemas |
//! | `change`, `decide` | turns a change into records, without I/O |
//!
//! # Invariants
//!
//! 1. **A catalog holds only committed records**, and is served only after it has reached the
//!    leader's high watermark once. So a known id needs no other node.
//! 2. **[`Registry::current`] includes every change that was acknowledged before the call.**
//! 3. **A change is decided on the whole log, and acknowledged after its commit.**
//! 4. **An unclaimed topic is never written**, and is not read before its first use.
//! 5. **Until a claim or a first use, no task has a timer or watches the metadata.**
//! 6. **No tenant waits behind another's backlog**, for a thread or for the writer. A tenant is a
//!    principal, or an address without a login.

mod barrier;
mod cache;
mod catalog;
mod change;
mod context;
mod decide;
mod error;
mod forward;
mod log;
mod reader;
mod records;
mod replay;
mod rpc;
mod service;
mod state;
mod subject;
mod writer;

pub use catalog::Catalog;
pub use change::{Change, Conditions, Mode, Outcome, Record, Version};
pub use context::RegistryParts;
pub use error::{Code, RegistryError, Result};
pub use service::{Registry, Workload};
pub use state::{Deleted, State, StoredSchema, StoredVersion};
pub use subject::{DEFAULT_CONTEXT, Subject};
