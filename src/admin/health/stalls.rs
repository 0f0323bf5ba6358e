//! Reports *stalls* (work that keeps failing) on any node, and reassignments that make no progress.
//!
//! Both are `at risk`. The other checks decide whether the cluster is degraded, so a stall alone
//! never holds up a rolling restart.

use super::{HealthCheck, HealthStatus, list};
use crate::stalls::ClusterStalls;
use rookery_raft::image::MetadataImage;

const NAME: &str = "stalls";
const QUOTED_MAX: usize = 3;

pub fn check(stalls: &ClusterStalls) -> HealthCheck {
    let unchecked = match stalls.unchecked.as_slice() {
        [] => String::new(),
        nodes => format!("; nodes not checked: {}", list(nodes)),
    };
    let Some(next_step) = stalls.next_step() else {
        return HealthCheck::new(NAME, HealthStatus::Healthy, format!("nothing keeps failing{unchecked}"));
    };
    HealthCheck::new(NAME, HealthStatus::AtRisk, stalls.sentences(QUOTED_MAX).join("; ") + &unchecked)
        .with_repair(next_step)
        .with_topics(&stalls.topics())
}

/// Adds the stalled reassignments to the `partitions` check, which counts no replica that is still
/// being added.
pub fn add_reassignments(mut check: HealthCheck, image: &MetadataImage, stalls: &ClusterStalls) -> HealthCheck {
    let mut stalled = image.topics.partitions().filter(|(_, state)| state.is_reassigning()).filter_map(|(id, _)| {
        Some((&*image.topics.by_id(id.topic_id)?.name, id.partition, stalls.reassignment_cause(image, id)?))
    });
    let Some((topic, number, cause)) = stalled.next() else { return check };
    let others = match stalled.count() {
        0 => String::new(),
        count => format!("; other stalled reassignments: {count}"),
    };
    let found = format!("the reassignment of {topic}-{number} is stalled: {cause}{others}");
    if check.status == HealthStatus::Healthy {
        return HealthCheck::new(&check.name, HealthStatus::AtRisk, found)
            .with_repair("`rookery reassign status` shows each cause; `rookery reassign cancel` undoes all")
            .with_topics(&[topic]);
    }
    check.found = format!("{}; {found}", check.found);
    check
}
