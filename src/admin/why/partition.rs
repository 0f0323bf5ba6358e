//! Why a partition has no leader, or fewer in-sync replicas than it should, for `rookery why
//! partition`. A `Scene` is this node's view of the cluster, and a `Chain` collects the events and
//! conditions that the explanation lists.

use super::broker::troubles;
use super::chain::{Chain, NumberedEvent};
use super::{Scene, Why};
use crate::Problem;
use crate::events::{because, set, transition};
use crate::previews::words::counted;
use crate::stalls::ClusterStalls;
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::controller::log_election::{WAIT_FOR_ABSENT, WAIT_FOR_RUNNING};
use rookery_raft::ids::{DirectoryId, NodeId, TopicIdPartition};
use rookery_raft::image::events::{Event, EventDetail, PartitionChangeKind};
use rookery_raft::record::{FeatureLevel, Finding, LeaderRecoveryState, PartitionRegistration};
use rookery_raft::shell;

/// Explains a partition's state. A replica whose replication keeps failing, according to `stalls`,
/// is not reported as catching up.
pub(crate) fn partition(scene: &Scene, topic: &str, number: i32, stalls: &ClusterStalls) -> Result<Why, Problem> {
    let image = &scene.image;
    let found = image.topics.by_name(topic);
    let found = found.ok_or_else(|| Problem::not_found(format!("there is no topic `{topic}`")))?;
    let count = found.partitions.len();
    let p = found.partition(number).ok_or_else(|| {
        Problem::not_found(format!("topic {topic} has no partition {number} (valid range: 0 to {})", count - 1))
    })?;
    let stalled = stalls.stalled_replicas(TopicIdPartition { topic_id: found.id, partition: number }, p);
    let diagnosis =
        Diagnosis { scene, topic, number, p, stalled, min_isr: image.min_isr(topic, p.replication_factor()) };
    Ok(if p.has_leader() { diagnosis.with_leader() } else { diagnosis.without_leader() })
}

/// Whether the partition accepts `acks=all` writes, as far as this node knows.
pub(super) fn serves(scene: &Scene, topic: &str, p: &PartitionRegistration) -> bool {
    let in_sync = p.isr.len() >= scene.image.min_isr(topic, p.replication_factor());
    // A full disk still accepts offset commits, from its reserve.
    let can_write = scene.bad_disk(p.leader).is_none_or(|(_, finding)| finding != Finding::DiskStalled);
    p.has_leader() && in_sync && can_write && scene.down_evidence(p.leader).is_none() && scene.unconfirmed(p).is_none()
}

/// The partition that is being explained, and what is known about it.
struct Diagnosis<'s> {
    scene: &'s Scene,
    topic: &'s str,
    number: i32,
    p: &'s PartitionRegistration,
    stalled: Vec<NodeId>,
    min_isr: usize,
}

impl Diagnosis<'_> {
    fn subject(&self) -> String {
        format!("partition {}-{}", self.topic, self.number)
    }

    /// The newest event that lists this partition and passes `test`.
    fn newest(&self, test: impl Fn(PartitionChangeKind, &Event) -> bool) -> Option<NumberedEvent<'_>> {
        let (topic, number) = (self.topic, self.number);
        let lists = |event: &Event| event.what.partition(topic, number).is_some_and(|(kind, _)| test(kind, event));
        // Events before the creation concern an earlier topic of the same name.
        let creates =
            |event: &Event| matches!(event.what, EventDetail::TopicsCreated(_)) && event.what.concerns_topic(topic);
        self.scene.newest(|event| lists(event) || creates(event)).filter(|(_, event)| lists(event))
    }

    /// Adds the part of an event that concerns this partition to `chain`.
    fn add_event(&self, chain: &mut Chain, found: NumberedEvent<'_>) {
        if let Some((kind, change)) = found.1.what.partition(self.topic, self.number) {
            let head = match kind {
                PartitionChangeKind::UncleanLeader => "UNCLEAN election, committed records may be LOST: ",
                _ => "",
            };
            chain.event_as(found, format!("{head}{}, because {}", transition(kind, change), because(found.1)));
        }
    }

    /// The newest event about this partition or its topic.
    fn last(&self) -> Option<NumberedEvent<'_>> {
        let (topic, number) = (self.topic, self.number);
        self.scene.newest(|event| match &event.what {
            EventDetail::PartitionsChanged { .. } => event.what.partition(topic, number).is_some(),
            what => what.concerns_topic(topic),
        })
    }

    /// Describes a replica's problem in one clause; `None` if none is known.
    fn trouble(&self, chain: &mut Chain, replica: NodeId) -> Option<String> {
        let Some(broker) = self.scene.image.cluster.broker(replica) else {
            return Some(format!("broker {replica} is not registered"));
        };
        let troubles = troubles(self.scene, broker, chain);
        if !troubles.is_empty() {
            return Some(troubles.join("; "));
        }
        let directory = self.p.directory_of(replica).unwrap_or(DirectoryId::NONE);
        if directory == DirectoryId::LOST {
            return Some(format!(
                "broker {replica} marked its corrupt log as failed: it rebuilds the replica once another broker leads"
            ));
        }
        (!broker.can_host(directory))
            .then(|| format!("broker {replica} no longer has the data directory {directory} that held the replica"))
    }

    /// Whether the controller compares the replicas' logs before it elects a leader.
    fn compares_logs(&self) -> bool {
        self.p.replicas.len() > 1 && self.scene.image.features.is_finalized(FeatureLevel::METADATA_7)
    }

    fn without_leader(&self) -> Why {
        let (scene, p) = (self.scene, self.p);
        let mut chain = Chain::default();
        let lost = self.newest(|kind, _| kind == PartitionChangeKind::LeaderLost);
        let mut former_isr = p.isr.iter().chain(&p.elr).copied().collect::<Vec<_>>();
        if let Some(found) = lost {
            self.add_event(&mut chain, found);
            if let Some((_, change)) = found.1.what.partition(self.topic, self.number) {
                former_isr = change.isr_before.to_vec();
            }
        }
        let eligible: Vec<NodeId> = p.isr.iter().chain(&p.elr).copied().collect();
        let troubles: Vec<String> = eligible.iter().filter_map(|id| self.trouble(&mut chain, *id)).collect();
        chain.undecided(scene, eligible.iter().copied());
        let mut clauses = vec![format!("leader none: ISR was {}", set(&former_isr))];
        let has_ineligible_replicas = p.replicas.iter().any(|id| !eligible.contains(id));
        let unclean_command =
            format!("`{}`", shell::command("rookery topic elect {} {} --unclean", &[&self.topic, &self.number]));
        let is_lost = |id: &&NodeId| self.p.directory_of(**id) == Some(DirectoryId::LOST);
        let (failed, rest): (Vec<NodeId>, Vec<NodeId>) = p.replicas.iter().partition(is_lost);
        for replica in &failed {
            clauses.extend(self.trouble(&mut chain, *replica));
        }
        let can_lead = |id: &NodeId| {
            let broker = scene.image.cluster.broker(*id).zip(p.directory_of(*id));
            broker.is_some_and(|(broker, directory)| broker.is_active() && broker.can_host(directory))
        };
        let absent: Vec<NodeId> = rest.iter().copied().filter(|id| !can_lead(id)).collect();
        if self.compares_logs() && !p.last_known_elr.is_empty() {
            let replicas = set(&p.last_known_elr);
            chain.now(format!("replicas {replicas} are not eligible: they lagged, lost data or have an older disk"));
        }
        let (waiting_for, what_to_do) = if eligible.is_empty() {
            chain.now(match scene.image.cluster.history().is_recovering() {
                true => "after a quorum recovery, no replica is known to have all committed records",
                false => "no remaining replica has all committed records: the replicas lost data or their disks",
            });
            clauses.push("no remaining replica has all committed records".to_owned());
            let lost = format!("{unclean_command} elects a remaining replica, which loses committed records");
            let lost = match failed.is_empty() {
                true if absent.is_empty() => lost,
                true if absent == rest => format!(
                    "start brokers {}, with an empty data directory where the disk is lost; if no leader is elected \
                     then, {lost}",
                    set(&absent)
                ),
                true => format!(
                    "start brokers {}, which may have more records; if they are lost, or no leader is elected then, \
                     {lost}",
                    set(&absent)
                ),
                false => format!(
                    "{lost}; first start one of brokers {}, or start one of brokers {} with an empty data directory",
                    set(&rest),
                    set(&failed)
                ),
            };
            let waiting_for = match () {
                () if absent.is_empty() => "an unclean election".to_owned(),
                () if absent == rest => format!("brokers {}", set(&absent)),
                () => format!("brokers {}, or an unclean election", set(&absent)),
            };
            (waiting_for, lost)
        } else if self.compares_logs() && eligible.iter().any(can_lead) {
            clauses.push("the controller compares the replicas' logs, in case a disk was rolled back".to_owned());
            let brokers = set(if absent.is_empty() { &rest } else { &absent });
            let advice = format!(
                "wait: the election takes up to {} s if a broker is down, and {} s if one is starting",
                WAIT_FOR_ABSENT.as_secs(),
                WAIT_FOR_RUNNING.as_secs()
            );
            (format!("brokers {brokers} to report their logs"), advice)
        } else {
            chain.now(format!("only replicas {} have all committed records", set(&eligible)));
            let names = eligible.iter().map(|id| format!("broker {id}")).collect::<Vec<_>>().join(" or ");
            let or_unclean = if has_ineligible_replicas { ", or an unclean election" } else { "" };
            let alternative = if has_ineligible_replicas {
                let first = if absent == rest { "start another replica's broker; then " } else { "" };
                format!(
                    "; if that data is unrecoverable, {first}{unclean_command} elects another replica and loses the records \
                     that it lacks"
                )
            } else {
                format!(
                    "; no other broker has a replica, so if the data is lost, use `rookery restore`, or start with an \
                     empty data directory and give up the records with {unclean_command}"
                )
            };
            (format!("{names}{or_unclean}"), format!("bring {names} back{alternative}"))
        };
        if troubles.is_empty() && !eligible.is_empty() {
            clauses.push(scene.controller_outage().unwrap_or("an election is pending").to_owned());
        }
        clauses.extend(troubles);
        clauses.push(format!("waiting for {waiting_for}"));
        let explanation = chain.into_why(scene, self.subject(), clauses.join("; "), self.last());
        Why { waiting_for: Some(waiting_for), what_to_do: scene.quorum_remedy().or(Some(what_to_do)), ..explanation }
    }

    /// Adds what the reassignment waits for, and what blocks it. Returns a clause with its target.
    fn moving(&self, chain: &mut Chain, clauses: &mut Vec<String>, waiting: &mut Vec<String>) -> String {
        let p = self.p;
        for replica in p.adding.iter().copied().filter(|id| !p.isr.contains(id)) {
            waiting.push(match self.trouble(chain, replica) {
                Some(trouble) => {
                    clauses.push(format!("the reassignment is blocked: {trouble}"));
                    format!("broker {replica} to come back and copy the log")
                }
                None => format!("broker {replica} to copy the log"),
            });
        }
        format!("; being reassigned to {}", set(&p.target()))
    }

    fn with_leader(&self) -> Why {
        let (scene, p) = (self.scene, self.p);
        let mut chain = Chain::default();
        let mut clauses = Vec::new();
        let unrecovered = p.recovery_state == LeaderRecoveryState::Recovering;
        if unrecovered {
            clauses.push("its leader was elected UNCLEANLY: committed records may be lost".to_owned());
        }
        // Listed even after the recovery, because it explains missing records.
        if let Some(found) = self.newest(|kind, _| kind == PartitionChangeKind::UncleanLeader) {
            self.add_event(&mut chain, found);
        }
        let mut waiting = Vec::new();
        let is_expected = |r: &NodeId| !p.isr.contains(r) && !p.adding.contains(r) && !p.removing.contains(r);
        for replica in p.replicas.iter().copied().filter(is_expected) {
            let left = |_, event: &Event| {
                let change = event.what.partition(self.topic, self.number);
                change.is_some_and(|(_, change)| change.isr_before.contains(&replica) && !change.isr.contains(&replica))
            };
            if let Some(found) = self.newest(left) {
                self.add_event(&mut chain, found);
            }
            match self.trouble(&mut chain, replica) {
                Some(trouble) => {
                    clauses.push(trouble);
                    waiting.push(format!("broker {replica} to come back and catch up"));
                }
                None if scene.image.cluster.excludes_slow_replica(p, replica, &p.isr, self.min_isr) => {
                    clauses.push(format!("broker {replica} stays out of the ISR because its disk is slow"));
                    waiting.push(format!("the disk of broker {replica} to recover"));
                }
                None => {
                    let state = if self.stalled.contains(&replica) { "stalled" } else { "catching up" };
                    clauses.push(format!("broker {replica} is out of sync and {state}"));
                    waiting.push(format!("broker {replica} to catch up"));
                }
            }
        }
        if p.isr.len() < self.min_isr {
            chain.now(format!(
                "it has {} of {} in sync, but min.insync.replicas is {}: writes with acks=all are refused",
                p.isr.len(),
                counted(p.replicas.len(), "replica"),
                self.min_isr
            ));
            clauses.push("below min.insync.replicas: writes with acks=all are refused".to_owned());
        }
        // A fenced or unregistered broker loses its leadership, but a suspected one keeps it.
        if let Some(evidence) = scene.down_evidence(p.leader) {
            clauses.push(format!("{evidence}, and it is still the leader"));
            waiting.push("the active controller to check whether the broker is down".to_owned());
        }
        if let Some((found, finding)) = scene.bad_disk(p.leader) {
            chain.event(found);
            clauses.push(format!("its leader {finding}"));
        }
        for follower in p.isr.iter().filter(|id| **id != p.leader) {
            clauses.extend(
                scene.down_evidence(*follower).map(|evidence| format!("{evidence}, and it is still in the ISR")),
            );
        }
        clauses.extend(scene.unconfirmed(p));
        let moving =
            if p.is_reassigning() { self.moving(&mut chain, &mut clauses, &mut waiting) } else { String::new() };
        let healthy = clauses.is_empty() && scene.controller_outage().is_none();
        if !healthy {
            chain.undecided(scene, p.isr.iter().copied());
        }
        if clauses.is_empty() {
            clauses.extend(scene.controller_outage().map(str::to_owned));
        }
        let state = format!(
            "leader {} (epoch {}), in sync {} of {}{moving}",
            p.leader,
            p.leader_epoch,
            set(&p.isr),
            set(&p.replicas)
        );
        let preferred = p.replicas.first().copied().unwrap_or(NodeId::NONE);
        let can_return = p.isr.contains(&preferred)
            && maintenance_deadline(&scene.image, preferred).is_none()
            && !scene.image.cluster.has_slow_disk(preferred)
            && scene.bad_disk(preferred).is_none();
        let summary = match () {
            () if !healthy => format!("{state}; {}", clauses.join("; ")),
            () if p.leader != preferred && !can_return => {
                format!("healthy: {state}; preferred replica {preferred} cannot lead now")
            }
            () if p.leader != preferred => {
                let elect_command =
                    format!("`{}`", shell::command("rookery topic elect {} {}", &[&self.topic, &self.number]));
                format!(
                    "healthy: {state}; leadership returns to preferred replica {preferred} at the next leader \
                     rebalance, or with {elect_command}"
                )
            }
            () => format!("healthy: {state}"),
        };
        let fenced = |id: &NodeId| scene.image.cluster.broker(*id).is_none_or(|b| b.fenced);
        let missing: Vec<String> = p.target().into_iter().filter(fenced).map(|id| format!("broker {id}")).collect();
        let what_to_do = (!missing.is_empty()).then(|| format!("bring {} back", missing.join(" and ")));
        let what_to_do = scene.quorum_remedy().or(what_to_do);
        let waiting_for = (!waiting.is_empty()).then(|| waiting.join(", "));
        let explanation = chain.into_why(scene, self.subject(), summary, self.last());
        Why { healthy, waiting_for, what_to_do, ..explanation }
    }
}
