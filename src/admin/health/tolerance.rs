//! Checks for what would not survive the loss of one node.

use super::HealthStatus::{AtRisk, Healthy};
use super::{HealthCheck, NAMED_MAX, list};
use crate::why::Scene;
use rookery_broker::VoterState;
use rookery_protocol::topics::is_internal;
use rookery_raft::image::MetadataImage;
use rookery_raft::shell;

/// The smallest number of voters that survives one failure. With the default `min.insync.replicas`,
/// it is also the smallest such replication factor.
const SAFE_COUNT: usize = 3;

pub fn checks(scene: &Scene) -> [HealthCheck; 4] {
    let image = &*scene.image;
    let topics = image.topics.iter_by_name().filter_map(|topic| {
        let replicas = topic.iter().map(|(_, partition)| partition.replication_factor()).min()?;
        Some(TopicReplicas { name: &topic.name, replicas })
    });
    let (single, replicated): (Vec<_>, Vec<_>) = topics.partition(|topic| topic.replicas < 2);
    let (internal, others): (Vec<_>, Vec<_>) = names(&single).into_iter().partition(|name| is_internal(name));
    [
        quorum_size(scene),
        single_replicas(image, "internal topics", &internal, "consumer groups, their offsets and transactions"),
        single_replicas(image, "replication", &others, "records"),
        min_isr(image, replicated),
    ]
}

/// A topic with the lowest replication factor among its partitions.
struct TopicReplicas<'i> {
    name: &'i str,
    replicas: usize,
}

fn names<'i>(topics: &[TopicReplicas<'i>]) -> Vec<&'i str> {
    topics.iter().map(|topic| topic.name).collect()
}

fn quorum_size(scene: &Scene) -> HealthCheck {
    const NAME: &str = "quorum size";
    let count = scene.voters.len();
    if count >= SAFE_COUNT {
        let voting = scene.voters.values().filter(|state| **state == VoterState::Votes).count();
        // The voters beyond a majority are those that can be lost.
        return match voting.saturating_sub(count / 2 + 1) {
            0 if voting <= count / 2 => {
                HealthCheck::new(NAME, AtRisk, format!("{voting} of {count} voters are up; not a majority"))
            }
            0 => HealthCheck::new(NAME, AtRisk, format!("{voting} of {count} voters are up; none can be lost")),
            spare => HealthCheck::new(NAME, Healthy, format!("{voting} of {count} voters are up; {spare} can be lost")),
        };
    }
    let missing = SAFE_COUNT - count;
    let brokers = scene.image.cluster.brokers();
    let candidates = brokers.filter(|b| b.record.is_controller && !b.fenced && !scene.voters.contains_key(&b.id()));
    let mut steps: Vec<String> = candidates.take(missing).map(|b| format!("`rookery quorum add {}`", b.id())).collect();
    if steps.len() < missing {
        let nodes = more(missing - steps.len(), "node");
        steps.push(format!("`rookery quorum add ID` for {nodes} with the controller role"));
    }
    let lost = if count == 2 { "either of the 2 voters" } else { "the only voter" };
    HealthCheck::new(NAME, AtRisk, format!("losing {lost} stops leader elections and metadata changes"))
        .with_repair(steps.join(", then "))
}

fn single_replicas(image: &MetadataImage, name: &str, topics: &[&str], lost: &str) -> HealthCheck {
    if topics.is_empty() {
        return HealthCheck::new(name, Healthy, "no partition has only one replica");
    }
    HealthCheck::new(name, AtRisk, format!("only one replica, so losing a broker loses {lost}: {}", list(topics)))
        .with_repair(raise_replication_factor(image, topics))
        .with_topics(topics)
}

fn min_isr(image: &MetadataImage, mut topics: Vec<TopicReplicas<'_>>) -> HealthCheck {
    const NAME: &str = "min ISR";
    topics.retain(|topic| image.min_isr(topic.name, topic.replicas) >= topic.replicas);
    if topics.is_empty() {
        return HealthCheck::new(NAME, Healthy, "no replicated topic needs all its replicas for acks=all");
    }
    let too_few: Vec<&str> = topics.iter().filter(|t| t.replicas < SAFE_COUNT).map(|t| t.name).collect();
    let lower = topics.iter().filter_map(|topic| {
        let replicas = topic.replicas.max(SAFE_COUNT);
        (image.min_isr(topic.name, replicas) >= replicas).then(|| {
            let set =
                shell::command("rookery config set topic {} min.insync.replicas={}", &[&topic.name, &(replicas - 1)]);
            format!("`{set}`")
        })
    });
    let raise = (!too_few.is_empty()).then(|| raise_replication_factor(image, &too_few));
    let steps: Vec<String> = raise.into_iter().chain(lower).collect();
    let topics = names(&topics);
    let found =
        format!("min.insync.replicas needs every replica, so losing a broker stops acks=all: {}", list(&topics));
    HealthCheck::new(NAME, AtRisk, found).with_repair(list(&steps)).with_topics(&topics)
}

fn raise_replication_factor(image: &MetadataImage, topics: &[&str]) -> String {
    let mut command = shell::command("rookery reassign replication-factor {}", &[&SAFE_COUNT]);
    // Naming a topic would also lower those of its partitions that have more replicas.
    let mut named = topics.iter().filter_map(|name| image.topics.by_name(name));
    let would_lower = named.any(|topic| topic.iter().any(|(_, partition)| partition.target().len() > SAFE_COUNT));
    if topics.len() <= NAMED_MAX && !would_lower {
        command.extend(topics.iter().map(|topic| format!(" {}", shell::command("--topic {}", &[topic]))));
    }
    let usable = image.cluster.brokers().filter(|broker| !broker.fenced && !image.is_cordoned(broker.id())).count();
    // New replicas copy from the leader, so the command would wait without end.
    let mut affected = topics.iter().filter_map(|name| image.topics.by_name(name));
    let is_offline = affected.any(|topic| topic.iter().any(|(_, partition)| !partition.has_leader()));
    let first = if is_offline { "repair the partitions without a leader, then " } else { "" };
    match SAFE_COUNT.saturating_sub(usable) {
        0 => format!("{first}`{command}`"),
        missing => format!("start {}, then {first}`{command}`", more(missing, "broker")),
    }
}

fn more(count: usize, noun: &str) -> String {
    format!("{count} more {noun}{}", if count == 1 { "" } else { "s" })
}
