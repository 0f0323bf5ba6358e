//! Describes what keeps a broker's compacted logs from shrinking.

use super::list;
use rookery_base::findings::{Code, Finding};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::CompactionProblem;
use std::collections::BTreeMap;

pub fn findings(problems: &[(TopicIdPartition, CompactionProblem)], image: &MetadataImage) -> Vec<Finding> {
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
        let names = list(&uncleanable);
        Finding::new(Code::CompactionFailed, format!("cannot compact {names}; the first error is: {error}"))
            .about(names)
    });
    let held_back = held_back.iter().map(|(broker, partitions)| {
        let names = list(partitions);
        let cause = format!(
            "tombstones and transaction markers stay in {names} until broker {broker} has compacted its replicas"
        );
        Finding::new(Code::CompactionHeldBack, cause).about(names)
    });
    uncleanable.into_iter().chain(held_back).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_replica::testing::{Log, ME, OTHER, P, Q, TOPIC, topic};

    #[test]
    fn findings_name_the_partition_and_the_cause_and_skip_deleted_topics() {
        let mut log = Log::new();
        log.entry(&topic("prices", TOPIC, ME));
        let problems = [
            (Q, CompactionProblem::Uncleanable("deleted".into())),
            (P, CompactionProblem::Uncleanable("the disk is full".into())),
            (P, CompactionProblem::HeldBackBy(OTHER)),
        ];
        let [failed, held_back] = &findings(&problems, &log.0)[..] else { panic!("expected two findings") };
        assert_eq!(failed.cause, "cannot compact prices-0; the first error is: the disk is full");
        assert!(held_back.cause.contains("prices-0 until broker 2 "), "{held_back}");
    }
}
