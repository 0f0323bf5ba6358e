//! Finds the versions that are served but do not work, which an import or the adoption of another
//! registry's `_schemas` topic can bring.
//!
//! Replay parses nothing, so this runs on request. A schema remembers that it has parsed, and stays
//! out of the cache, so that old versions do not evict those in use.

use crate::catalog::{Catalog, Dependencies};
use crate::error::Result;
use crate::state::StoredVersion;
use crate::subject::Subject;
use rookery_api::{SubjectVersion, UnusableVersion, UnusableVersions};
use rookery_schema::Strictness;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::Instant;

const PAGE_VERSIONS: usize = 200;
const REASON_CHARS: usize = 500;

const NOT_PARSED: &str = "payload validation fails for its records, this cluster cannot decode them, and no new \
                          version can be compared with it";
const NOT_FOUND: &str = "clients find and get it only as its exact text";
const NOT_SERVED: &str = "consumers get the other schema for its records, and producers do not find this version";

fn describe(version: &StoredVersion, reason: &str, consequence: String) -> UnusableVersion {
    UnusableVersion {
        subject: version.subject.to_string(),
        version: version.version,
        id: version.schema.id,
        deleted: version.deleted,
        reason: reason.chars().take(REASON_CHARS).collect(),
        consequence,
    }
}

/// Why the schema does not parse as it must for validating records, or `None` if it does.
pub(super) fn parse_failure(version: &StoredVersion, dependencies: &Result<Dependencies>) -> Option<UnusableVersion> {
    let failure = |strictness| match dependencies {
        Ok(found) => found.parse(&version.schema, strictness).err().map(|error| error.to_string()),
        Err(error) => Some(error.message.clone()),
    };
    let reason = failure(Strictness::Stored)?;
    let consequence = match failure(Strictness::TextOnly) {
        Some(_) => format!("{NOT_FOUND}, {NOT_PARSED}"),
        None => NOT_PARSED.to_owned(),
    };
    Some(describe(version, &reason, consequence))
}

impl Catalog {
    /// Checks the versions that follow `after`, for one time slice. Blocks while it parses.
    pub fn unusable_versions(&self, mut after: Option<(Subject, i32)>) -> UnusableVersions {
        let deadline = Instant::now() + self.time_slice;
        let mut page = UnusableVersions::default();
        while page.next.is_none() {
            let Some(version) = self.read().version_after(after.as_ref()).cloned() else { break };
            page.versions.extend(self.id_conflict(&version).or_else(|| self.stored_parse_failure(&version)));
            if page.versions.len() == PAGE_VERSIONS || Instant::now() >= deadline {
                page.next = Some(SubjectVersion { subject: version.subject.to_string(), version: version.version });
            }
            after = Some(version.key());
        }
        page
    }

    fn id_conflict(&self, version: &StoredVersion) -> Option<UnusableVersion> {
        let schema = &version.schema;
        let served = self.read().ids.get(schema.context(), schema.id).cloned()?;
        (served.digest != schema.digest && !self.is_equivalent(schema, &served, true))
            .then(|| describe(version, "another registry gave its id to a different schema too", NOT_SERVED.to_owned()))
    }

    fn stored_parse_failure(&self, version: &StoredVersion) -> Option<UnusableVersion> {
        let schema = &version.schema;
        let generation = self.generation(schema);
        if schema.parsed_in.load(Relaxed) == generation {
            return None;
        }
        let failure = parse_failure(version, &self.dependencies(schema));
        if failure.is_none() {
            schema.parsed_in.store(generation, Relaxed);
        }
        failure
    }
}
