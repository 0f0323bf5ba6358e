//! Converts keys and values between their schema's format and JSON, as the caller.
//!
//! A schema that the caller may not read is treated as unknown. A known id needs no leader of
//! `_schemas`, so both directions work while the registry cannot be written.

mod decoder;
mod encoder;

pub use decoder::{Decode, Decoder, DecodingPass, Encoded, decoded_bytes, temporary_failure, truncate};
pub use encoder::{SubjectNameStrategy, encode};

use crate::registry::access::{may_read, may_read_schema};
use crate::{Caller, Problem};
use rookery_registry::{Catalog, Deleted, Registry, StoredVersion, Subject};
use rookery_schema::wire::{Part, SchemaId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's copy of the schema registry, once it has all that was registered before this call.
async fn catch_up(registry: &Arc<Registry>) -> Result<Arc<Catalog>, Problem> {
    let late = |_| Problem::unavailable("the schema registry is unavailable: see /admin/v1/schemas");
    Ok(timeout(BARRIER_TIMEOUT, registry.current()).await.map_err(late)??)
}

/// The subject under the topic name strategy, in the topic's context.
fn topic_subject(caller: &Caller, topic: &str, part: Part) -> Subject {
    Subject::new(caller.image().schema_context(topic), &format!("{topic}-{}", part.name()))
}

/// A version with schema `id` that the caller may read, preferably in the subject `preferred`.
fn readable_version(caller: &Caller, catalog: &Catalog, preferred: &Subject, id: SchemaId) -> Option<StoredVersion> {
    let state = catalog.read();
    let schema = state.schema(preferred.context(), id).filter(|schema| may_read_schema(caller, &state, schema))?;
    let uses = || state.uses(schema, Deleted::Include);
    let mut versions = uses().filter(|version| version.subject == *preferred).chain(uses());
    versions.find(|version| may_read(caller, &state, version)).cloned()
}

fn unknown(id: SchemaId) -> String {
    format!("schema {id} is not registered, or you may not read its subject")
}
