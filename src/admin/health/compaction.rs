//! Describes what keeps a broker's compacted logs from shrinking. The texts are warnings of that
//! node, so both its own health and the cluster's `node` check show them.

use super::list;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::CompactionProblem;
use std::collections::BTreeMap;

pub fn warnings(problems: &[(TopicIdPartition, CompactionProblem)], image: &MetadataImage) -> Vec<String> {
    let mut held_back: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    let mut uncleanable = Vec::new();
    let mut first_error = None;
    for (id, problem) in problems {
        let Some(topic) = image.topics.by_id(id.topic_id) else { continue };
        let name = format!("{}-{}", topic.name, id.partition);
        match problem {
            CompactionProblem::HeldBackBy(broker) => held_back.entry(*broker).or_default().push(name),
            CompactionProblem::Uncleanable(error) => {
                uncleanable.push(name);
                first_error.get_or_insert(error);
            }
        }
    }
    let uncleanable = first_error.map(|error| {
        format!("cannot compact {} (docs/develop/compaction.md); the first error is: {error}", list(&uncleanable))
    });
    let held_back = held_back.iter().map(|(broker, partitions)| {
        format!(
            "tombstones and transaction markers stay in {} until broker {broker} has compacted its \
             replicas: start that broker, check its cleaner, or reassign the replicas",
            list(partitions)
        )
    });
    uncleanable.into_iter().chain(held_back).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_replica::testing::{Log, ME, OTHER, P, Q, TOPIC, topic};

    #[test]
    fn warnings_name_the_partition_and_the_cause_and_skip_deleted_topics() {
        let mut log = Log::new();
        log.entry(&topic("prices", TOPIC, ME));
        let problems = [
            (Q, CompactionProblem::Uncleanable("deleted".into())),
            (P, CompactionProblem::Uncleanable("the disk is full".into())),
            (P, CompactionProblem::HeldBackBy(OTHER)),
        ];
        let [uncleanable, held_back] = &warnings(&problems, &log.0)[..] else { panic!("expected two warnings") };
        assert!(uncleanable.contains("compact prices-0 (") && uncleanable.ends_with("the disk is full"));
        assert!(held_back.contains("prices-0 until broker 2 "), "{held_back}");
    }
}
