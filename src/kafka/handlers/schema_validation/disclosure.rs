//! Keeps a schema out of the errors of a producer that may not read it.
//!
//! With a record name strategy or an alias, a record can carry the id of any schema. Its errors
//! would quote that schema's record name and fields.

use super::BatchCheck;
use rookery_raft::record::AclOperation::Describe;
use rookery_registry::{Catalog, Deleted, StoredSchema};
use rookery_security::acl::Action;
use std::sync::Arc;

/// A schema whose content the messages about a batch may quote.
pub struct QuotedSchema {
    pub(super) catalog: Arc<Catalog>,
    pub(super) stored: Arc<StoredSchema>,
}

impl BatchCheck<'_> {
    /// The refused records, with messages for this producer. The log has the original ones.
    pub(super) fn for_producer(&self, mut refused: Vec<(usize, String)>) -> Vec<(usize, String)> {
        if let Some(denied) = self.quoted.iter().find(|schema| !self.may_read(schema)) {
            for (index, message) in &mut refused {
                *message = format!(
                    "record {index} fails schema validation; the details need Describe on the subject of schema {}",
                    denied.stored.id
                );
            }
        }
        refused
    }

    fn may_read(&self, schema: &QuotedSchema) -> bool {
        let Some(access) = self.access else { return true };
        let state = schema.catalog.read();
        let mut uses = state.uses(&schema.stored, Deleted::Include);
        uses.any(|version| access.allows_silently(self.acls, Action::topic(Describe, version.subject.topic())))
    }
}
