//! Explains a broker's state: why it does not serve, and which partitions that affects. A `Scene`
//! is this node's view of the cluster, and a `Chain` collects the events and conditions that the
//! explanation lists.

use super::chain::{Chain, NumberedEvent, clause};
use super::{Scene, Why};
use crate::Problem;
use crate::events::{because, concerns_broker, what};
use crate::previews::words::counted;
use rookery_api::{regain_vote, rfc3339};
use rookery_broker::VoterState;
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::NodeId;
use rookery_raft::image::BrokerRegistration;
use rookery_raft::image::events::{Event, EventDetail};
use rookery_raft::record::{DirectoryState, PartitionRegistration};

/// Counts of one broker's partitions.
#[derive(Default)]
struct PartitionCounts {
    replicas: usize,
    leads: usize,
    /// Leaderless partitions that have the broker in their ISR or ELR.
    waiting: usize,
    out_of_sync: usize,
    /// Partitions that it leads but cannot serve, because its leadership is unconfirmed.
    unconfirmed_leads: usize,
}

/// Explains a broker's state. Fails with 404 if it is not registered.
pub fn broker(scene: &Scene, id: NodeId) -> Result<Why, Problem> {
    let Some(broker) = scene.image.cluster.broker(id) else { return Err(unknown(scene, id)) };
    let mut chain = Chain::default();
    let counts = count_partitions(scene, id);
    let mut troubles = troubles(scene, broker, &mut chain);
    if broker.is_active() && scene.image.cluster.has_slow_disk(id) {
        troubles.push(format!("broker {id} has a slow disk, so it leads and joins ISRs only if needed"));
    }
    let last = scene.newest(|event| is_about(event, id));
    if !troubles.is_empty() {
        chain.undecided(scene, [id]);
    }
    let effects =
        [(counts.waiting, "without a leader until it is back"), (counts.out_of_sync, "out of sync on this broker")];
    for (count, effect) in effects.into_iter().filter(|(count, _)| *count > 0) {
        chain.now(format!("it has {count} of {} {effect}", counted(counts.replicas, "partition")));
    }
    if let Some(until) = maintenance_deadline(&scene.image, id).map(rfc3339) {
        chain.now(format!("it is in maintenance until {until}: it keeps its replicas, and leads only if it must"));
    }
    let address = broker.record.peer_address.clone();
    let quorum_problem = scene.controller_outage().filter(|_| troubles.is_empty());
    let healthy = troubles.is_empty() && quorum_problem.is_none();
    let PartitionCounts { leads, replicas, out_of_sync, unconfirmed_leads, .. } = counts;
    let summary = if let Some(why) = quorum_problem {
        match unconfirmed_leads {
            0 => format!("broker {id} still serves the {} that it leads; {why}", counted(leads, "partition")),
            _ => format!(
                "as node {} sees it, broker {id} cannot serve {unconfirmed_leads} of the {} that it \
                 leads: not all in-sync replicas confirm its leadership, and {why}",
                scene.node,
                counted(leads, "partition")
            ),
        }
    } else if healthy {
        let behind = if out_of_sync > 0 { format!(", and is out of sync on {out_of_sync}") } else { String::new() };
        format!("broker {id} is in service: it leads {leads} of its {}{behind}", counted(replicas, "partition"))
    } else {
        troubles.join("; ")
    };
    let (waiting_for, what_to_do) = match () {
        () if healthy => (None, None),
        () if quorum_problem.is_some() => (Some("the metadata quorum".to_owned()), scene.quorum_remedy()),
        () if broker.fenced && scene.image.is_drained(id) && !scene.voters.contains_key(&id) => {
            (None, Some(format!("broker {id} is drained: `rookery broker remove {id}` unregisters it")))
        }
        () if broker.fenced && !has_just_registered(scene, id) => (
            Some(format!("broker {id} to register again, or to send heartbeats")),
            Some(format!(
                "start broker {id}, or check why the controller cannot reach {address}; if it is running, `rookery \
                 health` on that node shows why it does not join"
            )),
        ),
        () if broker.fenced => (Some(format!("broker {id} to apply the metadata log up to its registration")), None),
        () if broker.shutting_down => (Some("partition leadership to move to other brokers".to_owned()), None),
        () if scene.down_evidence(id).is_some() => {
            (Some("the active controller to check whether the broker is down".to_owned()), scene.quorum_remedy())
        }
        () => (None, Some(format!("check the disk and the server log of broker {id}"))),
    };
    let what_to_do = scene.quorum_remedy().or(what_to_do);
    let mut explanation = chain.into_why(scene, format!("broker {id}"), summary, last);
    if healthy && scene.voters.get(&id) == Some(&VoterState::NoVote) {
        explanation.summary += "; but it has no vote in the metadata quorum: its metadata log was replaced";
        return Ok(Why { what_to_do: Some(regain_vote(id)), ..explanation });
    }
    Ok(Why { healthy, waiting_for, what_to_do, ..explanation })
}

/// One clause for each of a broker's problems; empty if it is healthy or not registered.
pub fn broker_troubles(scene: &Scene, id: NodeId) -> Vec<String> {
    let broker = scene.image.cluster.broker(id);
    broker.map_or_else(Vec::new, |broker| troubles(scene, broker, &mut Chain::default()))
}

fn unknown(scene: &Scene, id: NodeId) -> Problem {
    let is_unregistration =
        |event: &Event| matches!(event.what, EventDetail::BrokerUnregistered { id: of, .. } if of == id);
    let removal = scene.newest(is_unregistration).map(|(_, event)| {
        let time = rfc3339(event.provenance.unix_ms);
        format!(": {time} {}, because {}", what(&event.what), because(event))
    });
    Problem::not_found(format!("broker {id} is not registered{}", removal.unwrap_or_default()))
}

fn is_about(event: &Event, id: NodeId) -> bool {
    !matches!(event.what, EventDetail::PartitionsChanged { .. }) && concerns_broker(&event.what, id)
}

fn has_just_registered(scene: &Scene, id: NodeId) -> bool {
    let fencing: Option<NumberedEvent<'_>> = scene.fenced_by(id);
    fencing.is_some_and(|(_, event)| matches!(event.what, EventDetail::BrokerRegistered { .. }))
}

/// Returns one clause for each of a broker's problems, and adds their causes to `chain`.
pub(super) fn troubles(scene: &Scene, broker: &BrokerRegistration, chain: &mut Chain) -> Vec<String> {
    let id = broker.id();
    let mut troubles = Vec::new();
    if broker.fenced {
        chain.fence(scene, id);
        let fencing = scene.fenced_by(id).map(|(_, event)| clause(event));
        troubles.push(fencing.unwrap_or_else(|| format!("broker {id} is fenced")));
        return troubles;
    }
    if broker.shutting_down {
        let is_shutdown = |event: &Event| matches!(event.what, EventDetail::BrokerShuttingDown { id: of, epoch } if (of, epoch) == (id, broker.epoch()));
        if let Some(found) = scene.newest(is_shutdown) {
            chain.event(found);
        }
        troubles.push(format!("broker {id} is shutting down"));
    }
    if let Some(evidence) = scene.down_evidence(id) {
        troubles.push(format!("{evidence}; it is not fenced"));
    }
    for directory in broker.record.directories.iter().filter(|d| d.state != DirectoryState::Online) {
        let is_relevant = |event: &Event| match &event.what {
            EventDetail::BrokerRegistered { id: of, directories, .. }
            | EventDetail::DirectoriesChanged { id: of, directories, .. } => {
                *of == id && directories.listed.iter().any(|d| d.id == directory.id)
            }
            _ => false,
        };
        if let Some(found) = scene.newest(is_relevant) {
            chain.event(found);
        }
        troubles.push(match directory.state {
            DirectoryState::Offline => format!("data directory {} of broker {id} is offline", directory.id),
            _ => format!("data directory {} of broker {id} lost synced data", directory.id),
        });
    }
    if let Some((found, finding)) = scene.bad_disk(id) {
        chain.event(found);
        troubles.push(format!("broker {id} {finding}"));
    }
    troubles
}

fn count_partitions(scene: &Scene, id: NodeId) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    for (_, partition) in scene.image.topics.partitions() {
        let p: &PartitionRegistration = partition;
        if !p.replicas.contains(&id) {
            continue;
        }
        counts.replicas += 1;
        counts.leads += usize::from(p.leader == id);
        counts.waiting += usize::from(!p.has_leader() && (p.isr.contains(&id) || p.elr.contains(&id)));
        counts.out_of_sync += usize::from(!p.isr.contains(&id));
        counts.unconfirmed_leads += usize::from(p.leader == id && scene.unconfirmed(p).is_some());
    }
    counts
}
