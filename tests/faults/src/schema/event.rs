//! The history lines of the schema workload. Each `since` is a time before the request was sent.

use crate::history::{Time, Value};
use serde::{Deserialize, Serialize};

/// Identifies a schema's text; -1 for a text that no client has sent.
pub type Number = Value;

/// One event of the workload.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// A node acknowledged a registration.
    Register { node: i32, registered: Registered },
    /// A request to delete the version of a schema has ended.
    Delete { schema: Number, since: Time, is_permanent: bool, is_confirmed: bool },
    /// A node returned the schema of an acknowledged id, or 404.
    Fetch { node: i32, since: Time, id: i32, found: Option<Number> },
    /// A node looked an acknowledged schema up in its subject, and returned a live version or 404.
    Lookup { node: i32, since: Time, schema: Number, found: Option<Registered> },
}

/// A version of a subject, as a response describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// The schema of the request.
    pub schema: Number,
    /// The subject of the request.
    pub subject: String,
    pub version: i32,
    /// The id of the schema.
    pub id: i32,
}
