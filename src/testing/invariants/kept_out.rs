use super::{Record, Violation};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use std::collections::BTreeMap;

/// A broker that has acted on metadata which the quorum lacks neither serves nor changes its logs.
pub fn kept_out(
    node: NodeId,
    serves: bool,
    before: &BTreeMap<TopicIdPartition, Vec<Record>>,
    now: &BTreeMap<TopicIdPartition, Vec<Record>>,
) -> Result<(), Violation> {
    let what = if before != now {
        "has changed or deleted a log"
    } else if serves {
        "serves clients"
    } else {
        return Ok(());
    };
    Err(Violation::new("kept_out", format!("{node} {what}, although the quorum lacks metadata that it acted on")))
}
