//! The cluster's event log: recent decisions, with their controller, time and cause.
//!
//! Replay ([`crate::delta`]) turns a decision's [`Provenance`] and records into a few [`Event`]s.
//! So every node has the same events, and they survive restarts with the image. The mapping is part
//! of replay: changing it needs a new `metadata.version`.
//!
//! **No decision may read the events.** Only the last [`EventsImage::MAX_EVENTS`] remain, and their
//! times come from the wall clocks of different nodes.
//!
//! Events hold typed data, which their readers format. Lists and texts are limited ([`Bounded`],
//! [`TEXT_BYTES_MAX`]), and secrets are omitted ([`ConfigTransition`]).

mod codec;

use crate::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, TopicId, TopicName,
};
use crate::record::{
    ConfigResource, DirectoryState, Finding, Observation, PartitionRegistration, Provenance, ReplicaList,
};
use rpds::RedBlackTreeMapSync;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// The most items that one event lists. Further ones are only counted.
pub const LISTED_MAX: usize = 16;
/// The longest text in an event.
pub const TEXT_BYTES_MAX: usize = 256;
/// Marks a mirror's state change among config changes; no config name starts with it. See
/// [`ConfigTransition::mirror`].
pub(crate) const MIRROR_PREFIX: &str = "@mirror:";

/// The last events, oldest first, numbered without gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventsImage {
    events: RedBlackTreeMapSync<u64, Arc<Event>>,
}

impl EventsImage {
    /// The number of events that are kept.
    pub const MAX_EVENTS: usize = 4096;

    /// The number the next event gets; the first ever has 0.
    pub fn next_number(&self) -> u64 {
        self.events.last().map_or(0, |(number, _)| number + 1)
    }
    /// Events with their numbers, oldest first; from either end.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &Arc<Event>)> {
        self.events.iter().map(|(number, event)| (*number, event))
    }
    /// The events with these numbers.
    pub fn range(&self, numbers: impl RangeBounds<u64>) -> impl DoubleEndedIterator<Item = (u64, &Arc<Event>)> {
        let owned = |bound: Bound<&u64>| bound.cloned();
        let numbers = (owned(numbers.start_bound()), owned(numbers.end_bound()));
        self.events.range(numbers).map(|(number, event)| (*number, event))
    }
    /// How many there are.
    pub fn len(&self) -> usize {
        self.events.size()
    }
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// The same events, with config values only for the resources that `is_visible` accepts.
    pub fn with_configs_of(&self, is_visible: impl Fn(&ConfigResource) -> bool) -> Self {
        let mut events = self.events.clone();
        for (number, event) in self.iter() {
            let EventDetail::ConfigsChanged(configs) = &event.what else { continue };
            if configs.listed.iter().all(|config| is_visible(&config.resource)) {
                continue;
            }
            let mut configs = configs.clone();
            for config in configs.listed.iter_mut().filter(|config| !is_visible(&config.resource)) {
                config.before = ConfigValue::Hidden;
                config.after = ConfigValue::Hidden;
            }
            events.insert_mut(
                number,
                Arc::new(Event { what: EventDetail::ConfigsChanged(configs), ..Event::clone(event) }),
            );
        }
        Self { events }
    }

    pub(crate) fn push(&mut self, event: Event) {
        self.events.insert_mut(self.next_number(), Arc::new(event));
        while self.len() > Self::MAX_EVENTS {
            let Some(oldest) = self.events.first().map(|(number, _)| *number) else { break };
            self.events.remove_mut(&oldest);
        }
    }

    /// Adds an event from a snapshot. Returns `false` if its number is out of sequence.
    pub(crate) fn restore(&mut self, number: u64, event: Event) -> bool {
        let follows = self.is_empty() || number == self.next_number();
        if follows && number < u64::MAX {
            self.events.insert_mut(number, Arc::new(event));
        }
        follows && number < u64::MAX
    }
}

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The offset of its metadata log entry.
    pub offset: MetadataOffset,
    /// Who decided, when, and why.
    pub provenance: Provenance,
    /// What happened.
    pub what: EventDetail,
}

/// The first few of a list, and how many more there were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounded<T> {
    /// At most [`LISTED_MAX`].
    pub listed: Vec<T>,
    /// How many were left out.
    pub more: u32,
}

impl<T> Default for Bounded<T> {
    fn default() -> Self {
        Self { listed: Vec::new(), more: 0 }
    }
}

impl<T> Bounded<T> {
    /// How many there are in all.
    pub fn total(&self) -> usize {
        self.listed.len() + self.more as usize
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }
    /// Calls `make` only if the item is listed.
    pub(crate) fn push_with(&mut self, make: impl FnOnce() -> T) {
        if self.listed.len() < LISTED_MAX {
            self.listed.push(make());
        } else {
            self.more = self.more.saturating_add(1);
        }
    }
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventDetail {
    /// The cluster was formed.
    ClusterFormed {
        /// Its id.
        cluster_id: ClusterId,
        /// Its first voters.
        voters: Bounded<NodeId>,
    },
    /// A process registered as the broker; it is fenced until it has caught up.
    BrokerRegistered {
        /// The broker.
        id: NodeId,
        /// Its new epoch.
        epoch: BrokerEpoch,
        /// The incarnation that registered.
        incarnation: IncarnationId,
        /// Its data directories that changed or are unhealthy.
        directories: Bounded<DirectoryTransition>,
    },
    /// The broker was fenced.
    BrokerFenced {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker was unfenced.
    BrokerUnfenced {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker began a controlled shutdown.
    BrokerShuttingDown {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker was unregistered.
    BrokerUnregistered {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// Data directories of the broker changed.
    DirectoriesChanged {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
        /// The directories that changed.
        directories: Bounded<DirectoryTransition>,
    },
    /// Partitions changed, all in one way.
    PartitionsChanged {
        /// The kind of change.
        change: PartitionChangeKind,
        /// The partitions, before and after.
        partitions: Bounded<PartitionTransition>,
    },
    /// Topics were created.
    TopicsCreated(Bounded<TopicSize>),
    /// Topics got more partitions.
    PartitionsAdded(Bounded<TopicSize>),
    /// Topics were deleted.
    TopicsDeleted(Bounded<TopicName>),
    /// Dynamic configs changed.
    ConfigsChanged(Bounded<ConfigTransition>),
    /// A feature level changed.
    FeatureChanged {
        /// The feature.
        name: String,
        /// Its new level; 0 means disabled.
        level: i16,
    },
    /// ACLs, quotas or credentials changed. Only their numbers are recorded.
    SecurityChanged {
        /// The number of ACLs.
        rules: u32,
        /// The number of quotas.
        quotas: u32,
        /// The number of credentials.
        credentials: u32,
    },
    /// An observation, which is not a decision.
    Observed(Observation),
}

/// A data directory, before and after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryTransition {
    /// The directory.
    pub id: DirectoryId,
    /// `None`: the broker did not have it.
    pub before: Option<DirectoryState>,
    /// `None`: it is gone, a wiped disk for instance.
    pub after: Option<DirectoryState>,
}

/// How a partition changed. Only the most severe kind that applies is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum PartitionChangeKind {
    /// A replica leads that was neither in ISR nor in ELR: committed records may be lost.
    UncleanLeader = 1,
    /// The partition has no leader any more.
    LeaderLost = 2,
    /// The partition has a new leader.
    LeaderElected = 3,
    /// The same broker leads in a new epoch, such as after its store was reopened.
    LeaderRenewed = 4,
    /// Replicas left the ISR.
    IsrShrunk = 5,
    /// Replicas joined the ISR.
    IsrGrown = 6,
    /// The leader has recovered from an unclean election.
    LeaderRecovered = 7,
    /// Only the ELR or the last known ELR changed.
    EligibleChanged = 8,
    /// The replicas or their directories changed.
    AssignmentChanged = 9,
}

impl PartitionChangeKind {
    /// Every kind, most severe first.
    pub const ALL: [Self; 9] = [
        Self::UncleanLeader,
        Self::LeaderLost,
        Self::LeaderElected,
        Self::LeaderRenewed,
        Self::IsrShrunk,
        Self::IsrGrown,
        Self::LeaderRecovered,
        Self::EligibleChanged,
        Self::AssignmentChanged,
    ];

    fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == id)
    }

    fn name(self) -> &'static str {
        match self {
            Self::UncleanLeader => "unclean_leader_elected",
            Self::LeaderLost => "leader_lost",
            Self::LeaderElected => "leader_elected",
            Self::LeaderRenewed => "leader_renewed",
            Self::IsrShrunk => "isr_shrunk",
            Self::IsrGrown => "isr_grown",
            Self::LeaderRecovered => "leader_recovered",
            Self::EligibleChanged => "eligible_changed",
            Self::AssignmentChanged => "assignment_changed",
        }
    }

    pub(crate) fn of(before: &PartitionRegistration, after: &PartitionRegistration) -> Self {
        use crate::record::LeaderRecoveryState::{Recovered, Recovering};
        let recovery = (before.recovery_state, after.recovery_state);
        let other_leader = after.leader != before.leader;
        let new_epoch = after.leader_epoch != before.leader_epoch;
        if after.has_leader() && new_epoch {
            let was_clean = before.isr.contains(&after.leader) || before.elr.contains(&after.leader);
            // A partition may still be `Recovering` from an earlier unclean election, so that state
            // alone does not show a new one.
            let may_lack = before.recovery_state == Recovered || !was_clean || before.is_in_doubt();
            if after.recovery_state == Recovering && may_lack {
                return Self::UncleanLeader;
            }
        }
        let has_isr_shrunk = before.isr.iter().any(|replica| !after.isr.contains(replica));
        match () {
            () if other_leader && !after.has_leader() => Self::LeaderLost,
            () if other_leader => Self::LeaderElected,
            () if new_epoch && after.has_leader() => Self::LeaderRenewed,
            () if has_isr_shrunk => Self::IsrShrunk,
            () if after.isr.len() > before.isr.len() => Self::IsrGrown,
            () if recovery == (Recovering, Recovered) => Self::LeaderRecovered,
            () if after.elr != before.elr || after.last_known_elr != before.last_known_elr => Self::EligibleChanged,
            () => Self::AssignmentChanged,
        }
    }
}

/// A partition, before and after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionTransition {
    /// Its topic.
    pub topic: TopicName,
    /// Its number.
    pub partition: i32,
    /// The leader before, or [`NodeId::NONE`].
    pub leader_before: NodeId,
    /// The leader after, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// The leader epoch after.
    pub leader_epoch: LeaderEpoch,
    /// The ISR before.
    pub isr_before: ReplicaList,
    /// The ISR after.
    pub isr: ReplicaList,
    /// The ELR after.
    pub elr: ReplicaList,
}

/// A topic and a number of partitions: those it was created with, or got in addition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSize {
    /// Its name.
    pub topic: TopicName,
    /// Its id.
    pub id: TopicId,
    /// How many partitions.
    pub partitions: u32,
}

/// A config that was set or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigTransition {
    /// The resource.
    pub resource: ConfigResource,
    /// Kafka's name.
    pub name: String,
    /// The value before.
    pub before: ConfigValue,
    /// The value after.
    pub after: ConfigValue,
}

impl ConfigTransition {
    /// The mirror, if this is a change of its state rather than of a config. [`EventDetail`] was
    /// released as an exhaustive enum, so it has no variant for that. The values are the states of
    /// a topic, or the mirror's phases if the resource is the cluster.
    pub fn mirror(&self) -> Option<&str> {
        self.name.strip_prefix(MIRROR_PREFIX)
    }
}

/// A config's value in an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigValue {
    /// Not set: the default counts.
    Default,
    /// Set; cut to [`TEXT_BYTES_MAX`].
    Set(String),
    /// Set, but withheld, because the name suggests a secret (password, secret, …).
    Hidden,
}

impl ConfigValue {
    pub(crate) fn of(name: &str, value: Option<&str>) -> Self {
        // Decided by name, not by the config table, because all builds must replay identically.
        const SECRETS: [&str; 6] = ["password", "secret", "jaas", "credential", "token", "keystore.key"];
        match value {
            None => Self::Default,
            Some(_) if SECRETS.iter().any(|word| name.contains(word)) => Self::Hidden,
            Some(value) => Self::Set(cut(value)),
        }
    }
}

/// Truncates a text to [`TEXT_BYTES_MAX`].
pub(crate) fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Every kind there can be ([`EventDetail::kind`]).
pub fn kinds() -> impl Iterator<Item = &'static str> {
    let plain = [
        "cluster_formed",
        "broker_registered",
        "broker_fenced",
        "broker_unfenced",
        "broker_shutting_down",
        "broker_unregistered",
        "directories_changed",
        "topics_created",
        "partitions_added",
        "topics_deleted",
        "configs_changed",
        "feature_changed",
        "security_changed",
        "mirror_changed",
    ];
    let of_partitions = PartitionChangeKind::ALL.into_iter().map(PartitionChangeKind::name);
    plain.into_iter().chain(of_partitions).chain(Finding::ALL.into_iter().map(Finding::name))
}

impl EventDetail {
    /// What it is, for filters and programs: one of [`kinds`].
    pub fn kind(&self) -> &'static str {
        match self {
            Self::ClusterFormed { .. } => "cluster_formed",
            Self::BrokerRegistered { .. } => "broker_registered",
            Self::BrokerFenced { .. } => "broker_fenced",
            Self::BrokerUnfenced { .. } => "broker_unfenced",
            Self::BrokerShuttingDown { .. } => "broker_shutting_down",
            Self::BrokerUnregistered { .. } => "broker_unregistered",
            Self::DirectoriesChanged { .. } => "directories_changed",
            Self::PartitionsChanged { change, .. } => change.name(),
            Self::TopicsCreated(_) => "topics_created",
            Self::PartitionsAdded(_) => "partitions_added",
            Self::TopicsDeleted(_) => "topics_deleted",
            Self::ConfigsChanged(_) if self.mirror().is_some() => "mirror_changed",
            Self::ConfigsChanged(_) => "configs_changed",
            Self::FeatureChanged { .. } => "feature_changed",
            Self::SecurityChanged { .. } => "security_changed",
            Self::Observed(observation) => observation.finding.name(),
        }
    }

    /// The mirror it is about, if it is about one.
    pub fn mirror(&self) -> Option<&str> {
        let Self::ConfigsChanged(configs) = self else { return None };
        configs.listed.first()?.mirror()
    }

    /// The broker it is about, if it is about one.
    pub fn broker(&self) -> Option<NodeId> {
        match self {
            Self::BrokerRegistered { id, .. }
            | Self::BrokerFenced { id, .. }
            | Self::BrokerUnfenced { id, .. }
            | Self::BrokerShuttingDown { id, .. }
            | Self::BrokerUnregistered { id, .. }
            | Self::DirectoriesChanged { id, .. } => Some(*id),
            Self::Observed(observation) => Some(observation.broker),
            _ => None,
        }
    }

    /// What it did to a partition, if it is among those listed.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<(PartitionChangeKind, &PartitionTransition)> {
        let Self::PartitionsChanged { change, partitions } = self else { return None };
        let found = partitions.listed.iter().find(|p| p.partition == partition && *p.topic == *topic);
        found.map(|transition| (*change, transition))
    }

    /// Whether one of the listed items belongs to `topic`.
    pub fn concerns_topic(&self, topic: &str) -> bool {
        match self {
            Self::PartitionsChanged { partitions, .. } => partitions.listed.iter().any(|p| *p.topic == *topic),
            Self::TopicsCreated(topics) | Self::PartitionsAdded(topics) => {
                topics.listed.iter().any(|t| *t.topic == *topic)
            }
            Self::TopicsDeleted(topics) => topics.listed.iter().any(|t| **t == *topic),
            Self::ConfigsChanged(configs) => configs.listed.iter().any(|c| c.resource == ConfigResource::topic(topic)),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
