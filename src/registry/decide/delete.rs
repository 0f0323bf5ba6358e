//! Deletion. A version goes from live to soft-deleted, where its id is still served, and then to
//! hard-deleted. Deleting a subject, or hard-deleting its last version, removes its settings.

use super::Decision;
use crate::change::Version;
use crate::error::{Code, Result, quoted};
use crate::records::Key;
use crate::state::{Deleted, StoredVersion};
use crate::subject::Subject;
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn delete_version(&mut self, subject: &Subject, version: Version, permanent: bool) -> Result<i32> {
        let visible = if version == Version::Latest && !permanent { Deleted::Exclude } else { Deleted::Include };
        let found = self.catalog.copy_version(subject, version, visible)?;
        self.check_writable(subject)?;
        // A permanent delete needs a soft-deleted version, and a soft delete needs a live one.
        if found.deleted != permanent {
            let code = if permanent { Code::VersionNotSoftDeleted } else { Code::VersionSoftDeleted };
            let name = format!("Version {} of subject {}", found.version, subject.quoted());
            return Err(code.error(format!("{name} {}", wrong_step(permanent))));
        }
        self.delete(std::slice::from_ref(&found), permanent)?;
        let state = self.catalog.read();
        let is_last = state.keys_in(subject, false).chain(state.keys_in(subject, true)).nth(1).is_none();
        drop(state);
        if permanent && is_last && !subject.is_context() {
            self.delete_settings(subject);
        }
        Ok(found.version)
    }

    pub(super) fn delete_subject(&mut self, subject: &Subject, permanent: bool) -> Result<Vec<i32>> {
        let mut versions = self.catalog.copy_versions(subject, Deleted::Include)?;
        self.check_writable(subject)?;
        if versions.iter().all(|version| version.deleted) != permanent {
            let code = if permanent { Code::SubjectNotSoftDeleted } else { Code::SubjectSoftDeleted };
            return Err(code.error(format!("Subject {} {}", subject.quoted(), wrong_step(permanent))));
        }
        versions.retain(|version| version.deleted == permanent);
        self.delete(&versions, permanent)?;
        // Another registry may have stored versions under an empty name.
        if !subject.is_context() {
            self.delete_settings(subject);
        }
        Ok(versions.iter().map(|version| version.version).collect())
    }

    /// Deletes an empty context. Its ids stay reserved.
    pub(super) fn delete_context(&mut self, context: &str) -> Result<()> {
        let scope = Subject::new(context, "");
        if scope.is_global() {
            return Err(Code::NotPermitted.error("The default context cannot be deleted"));
        }
        self.check_writable(&scope)?;
        let state = self.catalog.read();
        if let Some(subject) = state.subjects(&scope.to_string(), Deleted::Include).next() {
            let message = format!("Context {} is not empty: delete {} permanently", quoted(context), subject.quoted());
            return Err(Code::ContextNotEmpty.error(message));
        }
        if state.is_declared(scope.context()) {
            self.records.extend(state.tombstones(Key::Context(scope.clone())));
        }
        drop(state);
        self.delete_settings(&scope);
        Ok(())
    }

    fn delete_settings(&mut self, scope: &Subject) {
        self.remove_config(scope);
        self.remove_mode(scope);
    }

    /// Deletes sorted versions of one subject, each after those that reference it.
    fn delete(&mut self, versions: &[StoredVersion], permanent: bool) -> Result<()> {
        let mut visited = BTreeSet::new();
        let mut stack: Vec<_> = versions.iter().map(|version| (version, false)).collect();
        while let Some((version, is_ready)) = stack.pop() {
            if is_ready && permanent {
                self.pin(version);
                let key = Key::Schema(version.subject.clone(), version.version);
                self.records.extend(self.catalog.read().tombstones(key));
            } else if is_ready {
                self.set_deleted(version, true);
            } else if visited.insert(version.version) {
                stack.push((version, true));
                let state = self.catalog.read();
                for referrer in state.dependents(version).into_iter().filter(|referrer| permanent || !referrer.deleted)
                {
                    let index = versions.binary_search_by_key(&referrer.key(), StoredVersion::key);
                    // Another registry may have stored a cycle, in which no version could go first.
                    if index.is_err() && referrer.deleted == permanent && state.depends_on(version, referrer) {
                        continue;
                    }
                    // The message has only the id, because the caller may not see the subject.
                    let index = index.map_err(|_| {
                        Code::ReferenceExists.error(format!(
                            "Version {} of subject {} is referenced by schema id {} (see its /referencedby route); delete that {}",
                            version.version,
                            version.subject.quoted(),
                            referrer.schema.id,
                            if permanent { "permanently first" } else { "first" }
                        ))
                    })?;
                    stack.push((&versions[index], false));
                }
            }
        }
        Ok(())
    }
}

fn wrong_step(permanent: bool) -> &'static str {
    if permanent {
        "must be soft-deleted before it is deleted permanently"
    } else {
        "is already soft-deleted; use permanent=true to remove it"
    }
}
