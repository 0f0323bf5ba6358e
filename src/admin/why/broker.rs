//! Why a broker does not serve, and what hangs on it.

use super::chain::{Chain, Found, clause};
use super::{Scene, Why};
use crate::Problem;
use crate::events::{because, concerns_broker, what};
use rookery_api::{regain_vote, rfc3339};
use rookery_broker::VoterState;
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::NodeId;
use rookery_raft::image::BrokerRegistration;
use rookery_raft::image::events::{Event, Happening};
use rookery_raft::record::{DirectoryState, PartitionRegistration};

/// What hangs on one broker.
#[derive(Default)]
struct Share {
    replicas: usize,
    leads: usize,
    /// Partitions without leader that wait for it.
    waiting: usize,
    out_of_sync: usize,
    /// Partitions that it leads without being allowed to speak for them.
    silenced: usize,
}

/// Why a broker is as it is.
pub fn broker(scene: &Scene, id: NodeId) -> Result<Why, Problem> {
    let Some(broker) = scene.image.cluster.broker(id) else { return Err(unknown(scene, id)) };
    let mut chain = Chain::default();
    let share = share(scene, id);
    let mut troubles = troubles(scene, broker, &mut chain);
    if broker.is_active() && scene.image.cluster.has_slow_disk(id) {
        troubles.push(format!("broker {id} has a slow disk, so it leads and joins ISRs only if needed"));
    }
    let last = scene.newest(|event| is_about(event, id));
    if !troubles.is_empty() {
        chain.undecided(scene, [id]);
    }
    let hangs = [
        (share.waiting, "partitions have no leader until it is back"),
        (share.out_of_sync, "partitions are out of sync on this broker"),
    ];
    for (count, how) in hangs.into_iter().filter(|(count, _)| *count > 0) {
        chain.now(format!("{count} of its {} {how}", share.replicas));
    }
    if let Some(until) = maintenance_deadline(&scene.image, id).map(rfc3339) {
        chain.now(format!("it is in maintenance until {until}: it keeps its replicas, and leads only if it must"));
    }
    let place = broker.record.peer_address.clone();
    let is_undecidable = scene.undecidable().filter(|_| troubles.is_empty());
    let healthy = troubles.is_empty() && is_undecidable.is_none();
    let Share { leads, replicas, out_of_sync, silenced, .. } = share;
    let summary = if let Some(why) = is_undecidable {
        match silenced {
            0 => format!("broker {id} still serves the {leads} partitions that it leads; {why}"),
            _ => format!(
                "as node {} sees it, broker {id} cannot serve {silenced} of the {leads} partitions that it \
                 leads: not all in-sync replicas confirm its leadership, and {why}",
                scene.node
            ),
        }
    } else if healthy {
        let behind = if out_of_sync > 0 { format!(", and is out of sync on {out_of_sync}") } else { String::new() };
        format!("broker {id} is in service: it leads {leads} of its {replicas} partitions{behind}")
    } else {
        troubles.join("; ")
    };
    let (waiting_for, what_to_do) = match () {
        () if healthy => (None, None),
        () if is_undecidable.is_some() => (Some("the metadata quorum".to_owned()), scene.quorum_remedy()),
        () if broker.fenced && scene.image.is_drained(id) && !scene.voters.contains_key(&id) => {
            (None, Some(format!("broker {id} is drained: `rookery broker remove {id}` unregisters it")))
        }
        () if broker.fenced && !has_just_registered(scene, id) => (
            Some(format!("broker {id} to register again, or to send heartbeats")),
            Some(format!(
                "start broker {id}, or check why the controller cannot reach {place}; if it is running, `rookery \
                 health` on that node shows why it does not join"
            )),
        ),
        () if broker.fenced => (Some(format!("broker {id} to apply the metadata log up to its registration")), None),
        () if broker.shutting_down => (Some("partition leadership to move to other brokers".to_owned()), None),
        () if scene.accused(id).is_some() => {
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

/// What is wrong with a broker, each in a clause; nothing if it serves, or is not registered.
pub fn broker_troubles(scene: &Scene, id: NodeId) -> Vec<String> {
    let broker = scene.image.cluster.broker(id);
    broker.map_or_else(Vec::new, |broker| troubles(scene, broker, &mut Chain::default()))
}

fn unknown(scene: &Scene, id: NodeId) -> Problem {
    let gone = |event: &Event| matches!(event.what, Happening::BrokerUnregistered { id: of, .. } if of == id);
    let was = scene.newest(gone).map(|(_, event)| {
        let time = rfc3339(event.provenance.unix_ms);
        format!(": {time} {}, because {}", what(&event.what), because(event))
    });
    Problem::not_found(format!("broker {id} is not registered{}", was.unwrap_or_default()))
}

fn is_about(event: &Event, id: NodeId) -> bool {
    !matches!(event.what, Happening::PartitionsChanged { .. }) && concerns_broker(&event.what, id)
}

fn has_just_registered(scene: &Scene, id: NodeId) -> bool {
    let by: Option<Found<'_>> = scene.fenced_by(id);
    by.is_some_and(|(_, event)| matches!(event.what, Happening::BrokerRegistered { .. }))
}

/// Everything that is wrong with a broker, each in a clause; the chain gets how it came to that.
pub(super) fn troubles(scene: &Scene, broker: &BrokerRegistration, chain: &mut Chain) -> Vec<String> {
    let id = broker.id();
    let mut troubles = Vec::new();
    if broker.fenced {
        chain.fence(scene, id);
        let by = scene.fenced_by(id).map(|(_, event)| clause(event));
        troubles.push(by.unwrap_or_else(|| format!("broker {id} is fenced")));
        return troubles;
    }
    if broker.shutting_down {
        let begun = |event: &Event| matches!(event.what, Happening::BrokerShuttingDown { id: of, epoch } if (of, epoch) == (id, broker.epoch()));
        if let Some(found) = scene.newest(begun) {
            chain.event(found);
        }
        troubles.push(format!("broker {id} is shutting down"));
    }
    if let Some(accused) = scene.accused(id) {
        troubles.push(format!("{accused}; it is not fenced"));
    }
    for directory in broker.record.directories.iter().filter(|d| d.state != DirectoryState::Online) {
        let is_relevant = |event: &Event| match &event.what {
            Happening::BrokerRegistered { id: of, directories, .. }
            | Happening::DirectoriesChanged { id: of, directories, .. } => {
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

fn share(scene: &Scene, id: NodeId) -> Share {
    let mut share = Share::default();
    for (_, partition) in scene.image.topics.partitions() {
        let p: &PartitionRegistration = partition;
        if !p.replicas.contains(&id) {
            continue;
        }
        share.replicas += 1;
        share.leads += usize::from(p.leader == id);
        share.waiting += usize::from(!p.has_leader() && (p.isr.contains(&id) || p.elr.contains(&id)));
        share.out_of_sync += usize::from(!p.isr.contains(&id));
        share.silenced += usize::from(p.leader == id && scene.unconfirmed(p).is_some());
    }
    share
}
