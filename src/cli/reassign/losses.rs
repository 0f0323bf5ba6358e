//! Describes what a plan loses by lowering replication factors.

use crate::http::{rows, text};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lowering {
    topic: String,
    from: usize,
    to: usize,
}

/// One line per topic and change of factor in the `moves` of a dry run. Empty if none is lowered.
pub(super) fn describe(moves: &Value) -> Vec<String> {
    let mut lowered: BTreeMap<Lowering, Vec<&Value>> = BTreeMap::new();
    for planned in rows(moves) {
        let [to, adding, removing] = ["to", "adding", "removing"].map(|list| rows(&planned[list]).count());
        if removing > adding {
            let lowering = Lowering { topic: text(&planned["topic"]), from: to + removing - adding, to };
            lowered.entry(lowering).or_default().push(planned);
        }
    }
    lowered.iter().map(|(lowering, partitions)| lowering.describe(partitions)).collect()
}

impl Lowering {
    fn describe(&self, partitions: &[&Value]) -> String {
        let Self { topic, from, to } = self;
        let brokers: BTreeSet<i64> =
            partitions.iter().flat_map(|planned| rows(&planned["removing"])).filter_map(Value::as_i64).collect();
        let brokers = brokers.iter().map(i64::to_string).collect::<Vec<_>>().join(", ");
        let content = if topic == GROUP_METADATA_TOPIC { "committed offsets of consumer groups" } else { "records" };
        let risk = match to {
            1 => format!("the loss of one disk then loses {content}"),
            _ => format!("one stopped broker then blocks acks=all writes if min.insync.replicas is {to} or more"),
        };
        format!(
            "{topic}: lowering {} partition(s) from {from} replicas to {to} deletes replicas on broker(s) {brokers}; \
             {risk}",
            partitions.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_partitions_that_end_with_fewer_replicas_are_reported() {
        let moves = json!([
            { "topic": "moved", "to": [1, 4], "adding": [4], "removing": [2] },
            { "topic": "raised", "to": [1, 2], "adding": [2], "removing": [] },
            { "topic": "t", "to": [1], "adding": [], "removing": [2, 3] },
            { "topic": "t", "to": [4], "adding": [4], "removing": [1, 2, 3] },
        ]);
        let expected = "t: lowering 2 partition(s) from 3 replicas to 1 deletes replicas on broker(s) 1, 2, 3; the \
                        loss of one disk then loses records";
        assert_eq!(describe(&moves), [expected]);
    }
}
