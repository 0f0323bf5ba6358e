//! Lets a compaction pass skip the keys that another replica has already cleaned.
//!
//! The pass still rewrites from the log start. So it finds the tombstones and malformed batches
//! itself, and its last write advances the clean offset as usual.

use super::{CleanerPass, Phase};
use crate::partition_log::version::LogVersion;
use rookery_base::mutation::mutation;

impl CleanerPass {
    /// Maps no key below `end`, if the log still has `version`. The caller guarantees that no
    /// record below `end` superseded another in that version. Call it before the first step.
    pub fn skip_clean_prefix(&mut self, end: i64, version: LogVersion) {
        if let Phase::Mapping { cleanable_end } = self.phase
            && (self.log.version() == version || mutation!(InheritAfterChange))
        {
            self.dirty_start = self.dirty_start.max(end.min(cleanable_end));
            self.filter.mapped_end = self.dirty_start;
            self.filter.end = self.dirty_start;
        }
    }
}
