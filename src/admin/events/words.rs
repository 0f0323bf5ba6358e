//! Formats events and their causes as text.

use rookery_base::text::escape;
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::{APPLY_CREATED, APPLY_GROUP_PREFIX, APPLY_PASSWORDS};
use rookery_raft::image::events::{
    Bounded, ConfigTransition, ConfigValue, DirectoryTransition, Event, EventDetail, PartitionChangeKind,
    PartitionTransition, TopicSize,
};
use rookery_raft::record::{Cause, ConfigResource, ConfigResourceType, DirectoryState, Finding};
use std::fmt::Write;

/// Maximum number of list items that an event's text names.
const LISTED_MAX: usize = 4;

/// Describes the event.
pub fn what(detail: &EventDetail) -> String {
    match detail {
        EventDetail::ClusterFormed { cluster_id, voters } => {
            format!("cluster {cluster_id} formed by voters {}", set(&voters.listed))
        }
        EventDetail::BrokerRegistered { id, epoch, directories, .. } => {
            let mut text = format!("broker {id} registered (epoch {epoch}); it is fenced until it has caught up");
            for directory in &directories.listed {
                let _ = write!(text, "; {}", of_directory(directory));
            }
            text
        }
        EventDetail::BrokerFenced { id, epoch } => format!("broker {id} fenced (epoch {epoch})"),
        EventDetail::BrokerUnfenced { id, epoch } => format!("broker {id} unfenced (epoch {epoch}): in service"),
        EventDetail::BrokerShuttingDown { id, epoch } => {
            format!("broker {id} began a controlled shutdown (epoch {epoch})")
        }
        EventDetail::BrokerUnregistered { id, epoch } => format!("broker {id} unregistered (epoch {epoch})"),
        EventDetail::DirectoriesChanged { id, directories, .. } => {
            format!("broker {id}: {}", list(directories, of_directory))
        }
        EventDetail::PartitionsChanged { change, partitions } => partitions_changed(*change, partitions),
        EventDetail::TopicsCreated(topics) => {
            let size = |topic: &TopicSize| format!("{} ({})", topic.topic, count(topic.partitions, "partition"));
            format!("created {}", list(topics, size))
        }
        EventDetail::PartitionsAdded(topics) => {
            let size = |topic: &TopicSize| format!("{} to {}", count(topic.partitions, "partition"), topic.topic);
            format!("added {}", list(topics, size))
        }
        EventDetail::TopicsDeleted(topics) => format!("deleted {}", list(topics, ToString::to_string)),
        EventDetail::ConfigsChanged(changes) if detail.mirror().is_some() => {
            let mirror = detail.mirror().unwrap_or_default();
            escape(&format!("mirror {mirror}: {}", list(changes, mirror_change))).into_owned()
        }
        EventDetail::ConfigsChanged(configs) => list(configs, |config| escape(&config_change(config)).into_owned()),
        EventDetail::FeatureChanged { name, level } => format!("feature {name} is at level {level}"),
        EventDetail::SecurityChanged { rules, quotas, credentials } => {
            let parts = [(rules, "ACL"), (quotas, "quota"), (credentials, "credential")];
            let counts = parts.iter().filter(|(n, _)| **n > 0).map(|(n, what)| count(**n, what));
            format!("changed {}", counts.collect::<Vec<_>>().join(", "))
        }
        EventDetail::Observed(seen) => {
            let times = if seen.count > 1 { format!(" ({} times)", seen.count) } else { String::new() };
            // A controller need not be a broker.
            let of_node = matches!(seen.finding, Finding::ControllerActivated | Finding::WatcherLagged);
            format!("{} {} {}{times}", if of_node { "node" } else { "broker" }, seen.broker, seen.finding)
        }
    }
}

/// Describes the event's cause; empty for an observation.
pub fn because(event: &Event) -> String {
    let cause = event.provenance.cause;
    let about_partitions = matches!(event.what, EventDetail::PartitionsChanged { .. });
    // A cause's own text calls the broker "it", which in a partition event would mean the
    // partition.
    let text = match cause {
        Cause::Observed => "",
        Cause::DeclaredDead(reason) if about_partitions => {
            return format!("a broker was declared dead: {reason}");
        }
        Cause::SessionExpired if about_partitions => "a broker's session expired without a heartbeat",
        Cause::Registration if about_partitions => "a broker re-registered",
        Cause::CaughtUp if about_partitions => "a broker was unfenced",
        Cause::FenceRequested if about_partitions => "a broker requested fencing",
        Cause::ShutdownRequested | Cause::ShutdownCompleted if about_partitions => {
            "a broker requested a controlled shutdown"
        }
        Cause::UnregistrationRequested if about_partitions => "an operator unregistered a broker",
        cause => return cause.to_string(),
    };
    text.to_owned()
}

fn config_change(change: &ConfigTransition) -> String {
    let ConfigTransition { resource: changed, name, before, after } = change;
    // These values are hashes. An owner's record is spread over the groups `__apply.OWNER.PAGE`.
    match changed.name.strip_prefix(APPLY_GROUP_PREFIX).and_then(|rest| rest.rsplit_once('.')) {
        Some((owner, page)) if name == APPLY_CREATED || name == APPLY_PASSWORDS => {
            format!("recorded what owner {owner} has applied (page {page})")
        }
        _ => format!("{name} of {}: {} → {}", resource(changed), value(before), value(after)),
    }
}

fn mirror_change(change: &ConfigTransition) -> String {
    let topic = (change.resource.kind == ConfigResourceType::Topic).then_some(&change.resource.name);
    match (topic, &change.before, &change.after) {
        (Some(topic), ConfigValue::Default, after) => format!("topic {topic} is {}", value(after)),
        (Some(topic), before, after) => format!("topic {topic} {} → {}", value(before), value(after)),
        (None, ConfigValue::Default, _) => "created".to_owned(),
        (None, _, ConfigValue::Default) => "deleted".to_owned(),
        (None, ConfigValue::Set(before), ConfigValue::Set(after)) if before == after => "settings changed".to_owned(),
        (None, before, after) => format!("{} → {}", value(before), value(after)),
    }
}

fn partitions_changed(change: PartitionChangeKind, partitions: &Bounded<PartitionTransition>) -> String {
    use PartitionChangeKind as Kind;
    let head = match change {
        Kind::UncleanLeader => "UNCLEAN leader election, committed records may be LOST: ",
        Kind::LeaderLost => "leader lost: ",
        Kind::LeaderElected => "leader elected: ",
        Kind::LeaderRenewed => "leader epoch bumped: ",
        Kind::IsrShrunk => "ISR shrunk: ",
        Kind::IsrGrown => "ISR expanded: ",
        Kind::LeaderRecovered => "recovered from an unclean election: ",
        Kind::EligibleChanged => "eligible leader replicas changed: ",
        Kind::AssignmentChanged => "replica assignment changed: ",
    };
    head.to_owned() + &list(partitions, |p| transition(change, p))
}

/// Describes the change of one partition.
pub fn transition(change: PartitionChangeKind, p: &PartitionTransition) -> String {
    use PartitionChangeKind as Kind;
    let name = format!("{}-{}", p.topic, p.partition);
    let leader = |id: NodeId| if id == NodeId::NONE { "none".to_owned() } else { id.to_string() };
    let isr = || format!("ISR {} → {}", set(&p.isr_before), set(&p.isr));
    match change {
        Kind::UncleanLeader | Kind::LeaderLost | Kind::LeaderElected => {
            let moved = format!("{name} {} → {}", leader(p.leader_before), leader(p.leader));
            let isr = if p.isr == p.isr_before { String::new() } else { format!(", {}", isr()) };
            format!("{moved} (epoch {}{isr})", p.leader_epoch)
        }
        Kind::LeaderRenewed => format!("{name} {} (epoch {})", leader(p.leader), p.leader_epoch),
        Kind::IsrShrunk | Kind::IsrGrown => format!("{name} {}", isr()),
        Kind::EligibleChanged => format!("{name} ELR {}", set(&p.elr)),
        Kind::LeaderRecovered | Kind::AssignmentChanged => name,
    }
}

/// Node ids, such as `{1, 2}`.
pub fn set(ids: &[NodeId]) -> String {
    format!("{{{}}}", ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}

fn count(n: u32, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

fn list<T>(bounded: &Bounded<T>, describe: impl FnMut(&T) -> String) -> String {
    let mut text = bounded.listed.iter().take(LISTED_MAX).map(describe).collect::<Vec<_>>().join("; ");
    if bounded.total() > LISTED_MAX {
        let _ = write!(text, "; and {} more", bounded.total() - LISTED_MAX);
    }
    text
}

fn of_directory(directory: &DirectoryTransition) -> String {
    let id = directory.id;
    match (directory.before, directory.after) {
        (Some(_), None) => format!("directory {id} was removed: its replicas are treated as lost"),
        (None, Some(DirectoryState::Online)) => format!("directory {id} is new"),
        (_, Some(DirectoryState::Online)) => format!("directory {id} is online again"),
        (_, Some(DirectoryState::Offline)) => format!("directory {id} is offline"),
        (_, Some(DirectoryState::LogLost)) => format!("directory {id} LOST synced data"),
        (None, None) => format!("directory {id}"),
    }
}

pub(super) fn directory_state(state: DirectoryState) -> &'static str {
    match state {
        DirectoryState::Online => "online",
        DirectoryState::Offline => "offline",
        DirectoryState::LogLost => "log_lost",
    }
}

fn value(value: &ConfigValue) -> &str {
    match value {
        ConfigValue::Default => "(default)",
        ConfigValue::Set(text) => text,
        ConfigValue::Hidden => "(hidden)",
    }
}

/// Names a resource that has configs, such as `topic orders`.
pub fn resource(resource: &ConfigResource) -> String {
    match (resource.kind, resource.name.as_str()) {
        (ConfigResourceType::Topic, name) => format!("topic {name}"),
        (ConfigResourceType::Broker, "") => "the cluster".to_owned(),
        (ConfigResourceType::Broker, name) => format!("broker {name}"),
        (ConfigResourceType::ClientMetrics, name) => format!("client metrics {name}"),
        (ConfigResourceType::Group, name) => format!("group {name}"),
    }
}
