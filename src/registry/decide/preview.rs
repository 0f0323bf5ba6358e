//! A dry run of an import: checks it as the leader of `_schemas` would, and writes no records.
//!
//! A large import takes many requests, and the node keeps nothing between them. So each brings the
//! earlier versions that it depends on, and the memory that all earlier ones would take.

use super::Decision;
use super::import::Origin;
use super::unusable::parse_failure;
use crate::catalog::Catalog;
use crate::change::Conditions;
use crate::error::Result;
use crate::subject::Subject;
use rookery_api::{ImportPreview, PreviewImport};

impl Catalog {
    /// Checks an import, and fails as the import would. Blocks while it parses.
    pub(crate) fn preview_import(&self, request: &PreviewImport, conditions: &Conditions) -> Result<ImportPreview> {
        let mut decision = Decision::new(self, conditions, true);
        decision.import_versions(&request.assumed, Origin::Assumed)?;
        let repeated_bytes = self.read().growth(&decision.added);
        decision.assumed_bytes = request.assumed_bytes.saturating_sub(repeated_bytes);
        let counts = decision.import_all(&request.schemas, &request.settings)?;
        let bytes = self.read().growth(&decision.added).saturating_sub(repeated_bytes);
        let unusable = request.schemas.iter().filter_map(|body| {
            let key = (Subject::parse(body.subject.as_deref()?), body.version?);
            let mut version = decision.find(|state| state.resolve(&key).cloned())?;
            version.deleted = body.deleted;
            parse_failure(&version, &decision.dependencies(&version.schema))
        });
        Ok(ImportPreview { counts, bytes, unusable: unusable.collect() })
    }
}
