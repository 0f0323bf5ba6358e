//! Reports replicas that hold records which their leader lacks, and *saved tails*: files with the
//! records that a follower has truncated.
//!
//! Such a replica *holds* its log, instead of truncating it, until an operator decides. Saved tails
//! do not fail the check, because most contain no acknowledged record.

use super::{HealthCheck, HealthStatus};
use crate::stalls::ClusterStalls;

const NAME: &str = "divergence";
const QUOTED_MAX: usize = 3;

/// `None` if there is nothing to report.
pub fn check(stalls: &ClusterStalls) -> Option<HealthCheck> {
    let held = stalls.held();
    if let Some(choices) = held.choices() {
        let check = HealthCheck::new(NAME, HealthStatus::Degraded, held.sentences(QUOTED_MAX).join("; "));
        return Some(check.with_repair(choices).with_topics(&held.topics()));
    }
    let saved = stalls.saved_tail_sentences(1);
    (!saved.is_empty()).then(|| HealthCheck::new(NAME, HealthStatus::Healthy, saved.join("; ")))
}
