//! Health checks for current failures of the node, the voters, brokers and partitions.
//!
//! They read a `Scene`, which is this node's view of the cluster at the time of the request.

use super::HealthStatus::{AtRisk, Degraded, Healthy, Unavailable};
use super::{HealthCheck, list};
use crate::why::{Scene, broker_troubles};
use rookery_api::regain_vote;
use rookery_broker::VoterState;
use rookery_raft::ids::{DirectoryId, NodeId};
use rookery_raft::record::FeatureLevel;
use rookery_raft::shell;
use std::collections::{BTreeMap, BTreeSet};

/// The readiness and the warnings of the responding node.
pub fn node(id: NodeId, not_ready: &[String], warnings: &[String]) -> HealthCheck {
    let details = [not_ready, warnings].concat().join("; ");
    match (not_ready, warnings) {
        ([], []) => HealthCheck::new("node", Healthy, format!("node {id} is ready")),
        ([], _) => HealthCheck::new("node", AtRisk, format!("node {id} has warnings: {details}")),
        _ => HealthCheck::new("node", Degraded, format!("node {id} is not ready: {details}")),
    }
}

pub fn voters(scene: &Scene, lagging: &[NodeId]) -> HealthCheck {
    let in_state = |expected: VoterState| -> Vec<NodeId> {
        scene.voters.iter().filter(|(_, state)| **state == expected).map(|(id, _)| *id).collect()
    };
    let voting = in_state(VoterState::Votes);
    let unreachable = in_state(VoterState::Unreachable);
    let without_vote = in_state(VoterState::NoVote);
    let lagging: Vec<NodeId> = voting.iter().copied().filter(|id| lagging.contains(id)).collect();
    // The formation is the cluster's first metadata record.
    let is_formed = scene.image.cluster.formation().is_some();
    let (status, summary) = match () {
        () if !is_formed => (Unavailable, "this node has no cluster metadata yet"),
        () if scene.has_lost_majority() => (Unavailable, "no majority"),
        () if scene.controller.is_none() => (Unavailable, "no active controller"),
        () if voting.len() < scene.voters.len() || !lagging.is_empty() => (Degraded, "majority available"),
        () => return HealthCheck::new("voters", Healthy, "all voters are up"),
    };
    let mut found = vec![format!("{summary}: {} of {} voting", voting.len(), scene.voters.len())];
    let mut repairs = Vec::new();
    if !unreachable.is_empty() {
        found.push(format!("unreachable: {}", list(&unreachable)));
        let if_lost = if is_formed { " (with an empty data directory only if the disk is lost)" } else { "" };
        repairs.push(format!("start the unreachable voters{if_lost}, or restore the network to them"));
    }
    if is_formed && !without_vote.is_empty() {
        found.push(format!("without a vote: {}", list(&without_vote)));
        repairs.extend(without_vote.into_iter().map(regain_vote));
    }
    if !lagging.is_empty() {
        found.push(format!("behind the controller's log: {}", list(&lagging)));
    }
    if repairs.is_empty() {
        repairs.push("run `rookery health` against each voter".to_owned());
    }
    HealthCheck::new("voters", status, found.join("; ")).with_repair(repairs.join("; "))
}

/// Checks that all brokers are in service. A drained one may stop, as in a scale-down; [`voters`]
/// reports it if it also has a vote.
pub fn brokers(scene: &Scene) -> HealthCheck {
    let all: Vec<NodeId> = scene.image.cluster.brokers().map(|broker| broker.id()).collect();
    if all.is_empty() {
        return HealthCheck::new("brokers", Unavailable, "no broker is registered");
    }
    let (up, down): (Vec<NodeId>, Vec<NodeId>) = all.iter().partition(|id| broker_troubles(scene, **id).is_empty());
    let serving = up.len();
    let is_drained = |id: &NodeId| scene.image.is_drained(*id);
    let (drained_and_down, failed): (Vec<_>, Vec<_>) = down.into_iter().partition(|id| serving > 0 && is_drained(id));
    let Some(first) = failed.first() else {
        let mut found = format!("{serving} of {serving} in service");
        let idle: Vec<NodeId> = up.into_iter().filter(is_drained).collect();
        for (ids, state, command) in [(idle, "running", "restore"), (drained_and_down, "down", "remove")] {
            if let Some(first) = ids.first() {
                found += &format!("; drained and {state}: {} (`rookery broker {command} {first}`)", list(&ids));
            }
        }
        return HealthCheck::new("brokers", Healthy, found);
    };
    let found = format!("{serving} of {} in service; down or impaired: {}", serving + failed.len(), list(&failed));
    HealthCheck::new("brokers", if serving == 0 { Unavailable } else { Degraded }, found)
        .with_repair(format!("`rookery why broker {first}` shows the cause"))
}

pub fn slow_disks(scene: &Scene) -> Option<HealthCheck> {
    let cluster = &scene.image.cluster;
    let mut slow: Vec<NodeId> = cluster.brokers().map(|broker| broker.id()).collect();
    slow.retain(|id| cluster.has_slow_disk(*id) && cluster.is_active(*id));
    let first = slow.first()?;
    let found = format!("brokers with slow disks, which lead and join ISRs only if needed: {}", list(&slow));
    let repair = format!("check the disk of broker {first} and its I/O limits; it returns once the disk is fast");
    Some(HealthCheck::new("slow disks", Degraded, found).with_repair(repair))
}

/// What is wrong with a partition, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    NoCompleteReplica,
    NoLeader,
    Electing,
    LeaderFails,
    BelowMinIsr,
    UnderReplicated,
}

impl Fault {
    fn describe(self) -> &'static str {
        match self {
            Fault::NoCompleteReplica => "have no leader and no replica that is known to be complete",
            Fault::NoLeader => "have no leader",
            Fault::Electing => "have no leader until the controller has compared their logs",
            Fault::LeaderFails => "have a leader that is unreachable or refuses writes",
            Fault::BelowMinIsr => "are below min.insync.replicas and refuse acks=all",
            Fault::UnderReplicated => "are under-replicated",
        }
    }
}

pub fn partitions(scene: &Scene) -> HealthCheck {
    let image = &scene.image;
    let brokers = || image.cluster.brokers().map(|broker| broker.id());
    // Until a controller fences them, dead brokers stay leaders and ISR members in the metadata.
    let unreachable: BTreeSet<NodeId> = brokers().filter(|id| scene.is_unreachable(*id)).collect();
    let bad_disks: BTreeSet<NodeId> = brokers().filter(|id| scene.bad_disk(*id).is_some()).collect();
    let serving: BTreeSet<NodeId> = brokers().filter(|id| broker_troubles(scene, *id).is_empty()).collect();
    let compares_logs = image.features.is_finalized(FeatureLevel::METADATA_7);
    let mut total = 0;
    let mut faults: BTreeMap<Fault, Vec<(&str, i32)>> = BTreeMap::new();
    for topic in image.topics.iter_by_name() {
        for (number, p) in topic.iter() {
            total += 1;
            let in_sync = p.isr.iter().filter(|id| !unreachable.contains(id)).count();
            let fault = match () {
                () if p.isr.is_empty() && p.elr.is_empty() => Fault::NoCompleteReplica,
                () if !p.has_leader() && compares_logs && p.elr.iter().any(|id| serving.contains(id)) => {
                    Fault::Electing
                }
                () if !p.has_leader() => Fault::NoLeader,
                () if unreachable.contains(&p.leader) || bad_disks.contains(&p.leader) => Fault::LeaderFails,
                () if scene.unconfirmed(p).is_some() => Fault::LeaderFails,
                () if in_sync < image.min_isr(&topic.name, p.replication_factor()) => Fault::BelowMinIsr,
                () if in_sync < p.replication_factor() => Fault::UnderReplicated,
                () => continue,
            };
            faults.entry(fault).or_default().push((&topic.name, number));
        }
    }
    let Some((topic, number)) = faults.values().flatten().next() else {
        return match scene.controller_outage() {
            None => HealthCheck::new("partitions", Healthy, format!("all {total} are in sync")),
            Some(_) => HealthCheck::new("partitions", Degraded, "state unknown without an active controller"),
        };
    };
    let status = if faults.keys().all(|fault| *fault == Fault::UnderReplicated) { Degraded } else { Unavailable };
    let counts: Vec<String> =
        faults.iter().map(|(fault, affected)| format!("{} of {total} {}", affected.len(), fault.describe())).collect();
    let topics: BTreeSet<&str> = faults.values().flatten().map(|(topic, _)| *topic).collect();
    let topics = Vec::from_iter(topics);
    let why = shell::command("rookery why partition {} {}", &[&topic, &number]);
    let mut repair = format!("`{why}` shows the cause");
    if faults.contains_key(&Fault::NoCompleteReplica)
        && scene.controller_outage().is_none()
        && let Some(p) = image.topics.by_name(topic).and_then(|topic| topic.partition(*number))
    {
        let (running, absent): (Vec<NodeId>, Vec<NodeId>) = p.replicas.iter().partition(|id| serving.contains(*id));
        if !absent.is_empty() {
            repair += &format!("; first bring these brokers back: {}", list(&absent));
        }
        if running.iter().any(|id| p.directory_of(*id) != Some(DirectoryId::LOST)) {
            let elect = shell::command("rookery topic elect {} {} --unclean", &[&topic, &number]);
            repair += &format!("; `{elect}` accepts the loss of records");
        }
    }
    HealthCheck::new("partitions", status, format!("{}: {}", counts.join(", "), list(&topics)))
        .with_repair(repair)
        .with_topics(&topics)
}
