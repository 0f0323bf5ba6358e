//! Describes what a plan loses by lowering replication factors.

use crate::previews::words::counted;
use rookery_api::Move;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use std::collections::{BTreeMap, BTreeSet};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FactorReduction {
    topic: String,
    from: usize,
    to: usize,
}

/// One line per topic and change of factor in `moves`. Empty if none is lowered.
pub(super) fn describe(moves: &[Move]) -> Vec<String> {
    let mut lowered: BTreeMap<FactorReduction, Vec<&Move>> = BTreeMap::new();
    for planned in moves {
        let [to, adding, removing] = [&planned.to, &planned.adding, &planned.removing].map(Vec::len);
        if removing > adding {
            let lowering = FactorReduction { topic: planned.topic.clone(), from: to + removing - adding, to };
            lowered.entry(lowering).or_default().push(planned);
        }
    }
    lowered.iter().map(|(lowering, partitions)| lowering.describe(partitions)).collect()
}

impl FactorReduction {
    fn describe(&self, partitions: &[&Move]) -> String {
        let Self { topic, from, to } = self;
        let removing: BTreeSet<_> = partitions.iter().flat_map(|planned| &planned.removing).collect();
        let brokers = Vec::from_iter(removing.iter().map(ToString::to_string)).join(", ");
        let content = if topic == GROUP_METADATA_TOPIC { "committed offsets of consumer groups" } else { "records" };
        let risk = match to {
            1 => format!("the loss of one disk then loses {content}"),
            _ => format!("one stopped broker then blocks acks=all writes if min.insync.replicas is {to} or more"),
        };
        format!(
            "{topic}: lowering {} from {from} replicas to {to} deletes replicas on broker{} {brokers}; {risk}",
            counted(partitions.len(), "partition"),
            if removing.len() == 1 { "" } else { "s" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_partitions_that_end_with_fewer_replicas_are_reported() {
        let planned =
            |topic: &str, to, adding, removing| Move { topic: topic.into(), to, adding, removing, ..Move::default() };
        let moves = [
            planned("moved", vec![1, 4], vec![4], vec![2]),
            planned("raised", vec![1, 2], vec![2], vec![]),
            planned("t", vec![1], vec![], vec![2, 3]),
            planned("t", vec![4], vec![4], vec![1, 2, 3]),
        ];
        let expected = "t: lowering 2 partitions from 3 replicas to 1 deletes replicas on brokers 1, 2, 3; the \
                        loss of one disk then loses records";
        assert_eq!(describe(&moves), [expected]);
    }
}
