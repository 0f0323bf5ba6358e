//! Selects the versions that a schema must be compatible with, and explains the result.

use super::lookup::Candidate;
use crate::catalog::Catalog;
use crate::change::Version;
use crate::error::Result;
use crate::state::{Deleted, StoredVersion};
use crate::subject::Subject;
use rookery_api::SchemaBody;
use rookery_schema::{Policy, Schema, Strictness};

impl Catalog {
    /// Tests a schema against one version, or else against those that the subject's level selects.
    /// Returns no messages if it is compatible, as a subject's first schema always is. Blocks.
    pub fn check(
        &self,
        subject: &Subject,
        version: Option<Version>,
        body: &SchemaBody,
        normalize: bool,
    ) -> Result<Vec<String>> {
        let versions = match version {
            None => self.copy_versions(subject, Deleted::Exclude).unwrap_or_default(),
            Some(Version::Latest) => Vec::from_iter(self.copy_version(subject, Version::Latest, Deleted::Exclude)),
            Some(number) => vec![self.copy_version(subject, number, Deleted::Exclude)?],
        };
        let candidate = self.candidate(subject, body, normalize)?;
        let parsed = self.parse(&candidate.schema, Strictness::New)?;
        Ok(self.incompatibilities(subject, &candidate, &parsed, &versions))
    }

    /// The problems with the latest of `versions` that has any.
    pub(super) fn incompatibilities(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        new: &Schema,
        versions: &[StoredVersion],
    ) -> Vec<String> {
        let level = self.read().level(subject);
        if !level.is_backward() && !level.is_forward() {
            return Vec::new();
        }
        let is_lenient = candidate.config.compatibility_policy.as_deref() == Some("LENIENT");
        let policy = if is_lenient { Policy::Lenient } else { Policy::Strict };
        let contract = candidate.contract_after(versions.last());
        let group = candidate.config.compatibility_group.as_deref();
        let group = group.and_then(|name| Some((name, contract.property(name)?)));
        let peers = versions
            .iter()
            .rev()
            .filter(|old| group.is_none_or(|(name, value)| old.schema.contract().property(name) == Some(value)));

        let mut messages = Vec::new();
        for version in peers.take(if level.is_transitive() { usize::MAX } else { 1 }) {
            let old_name = format!("version {}", version.version);
            let old = match self.parsed(&version.schema) {
                Ok(old) => old,
                Err(error) => {
                    return vec![format!(
                        "Cannot compare with {old_name} ({error}); delete it, or set the level to NONE"
                    )];
                }
            };
            let mut check = |reader: &Schema, writer: &Schema, roles: String| {
                let problems = reader.check_reads(writer, policy);
                messages.extend(problems.iter().map(|problem| format!("{problem} ({}: {roles})", level.name())));
            };
            if level.is_backward() {
                check(new, &old, format!("the reader is the new schema, and the writer is {old_name}"));
            }
            if level.is_forward() {
                check(&old, new, format!("the reader is {old_name}, and the writer is the new schema"));
            }
            if !messages.is_empty() {
                break;
            }
        }
        messages
    }
}
