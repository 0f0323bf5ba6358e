//! Shares `schema.registry.max.bytes` among topics. Its last eighth is a reserve.
//!
//! | growth of | must leave free |
//! |---|---|
//! | a topic | [`FREE_PER_HELD`] times what it then holds, up to the reserve |
//! | a name that no topic has | the same, and at least half of the reserve |
//! | an import, or the settings of a context | nothing |
//!
//! So the heaviest topic is refused first, and each further one takes a fifth of the rest at most.
//! The second row covers a prefixed ACL, which allows any number of names. The third needs Alter on
//! the cluster, and lets a copy of a full registry fit in any order.
//!
//! An error names no other topic, because the caller may not see it.

use super::Decision;
use crate::error::{Code, Result, quoted};
use crate::subject::Subject;

const FREE_PER_HELD: usize = 4;
const REMEDY: &str = "Delete versions permanently, or raise schema.registry.max.bytes.";

impl Decision<'_> {
    /// Checks what this decision has added, all of which belongs to `scope`.
    pub(super) fn check_memory(&self, scope: &Subject) -> Result<()> {
        if self.is_import {
            return Ok(());
        }
        let free = self.check_limit()?;
        let limit = self.conditions.bytes_max;
        let held = self.catalog.read().holdings.of_topic(scope) + self.added.holdings.of_topic(scope);
        let reserve = limit / 8;
        // A shared schema takes memory once, but the log and an export have it for each version.
        let problem = if scope.is_context() {
            return Ok(());
        } else if held > limit || free < reserve.min(held.saturating_mul(FREE_PER_HELD)) {
            format!("its subjects would hold {held} of {limit} bytes, and the rest is reserved for smaller topics")
        } else if !self.conditions.has_topic && free < reserve / 2 {
            format!("the last {free} of {limit} bytes are reserved for topics that exist")
        } else {
            return Ok(());
        };
        let topic = quoted(scope.topic());
        Err(Code::NotPermitted.error(format!("The schema registry is full for topic {topic}: {problem}. {REMEDY}")))
    }

    /// Returns the bytes that are free after this decision.
    pub(super) fn check_limit(&self) -> Result<usize> {
        let state = self.catalog.read();
        let limit = self.conditions.bytes_max;
        let used = state.bytes().saturating_add(self.assumed_bytes);
        let growth = state.growth(&self.added);
        limit.saturating_sub(used).checked_sub(growth).ok_or_else(|| {
            Code::NotPermitted.error(format!(
                "The schema registry is full: it uses {used} of {limit} bytes, and this change needs {growth}. {REMEDY}"
            ))
        })
    }
}
