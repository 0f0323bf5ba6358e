//! Reads the groups of a mirror's source or of this cluster, batched by coordinator. A broker or a
//! group that fails does not affect the others, and the result says what is missing.
//!
//! A *final* read gets the members and stable offsets. A *promotion*, which makes topics writable
//! here, needs one. So do its checks, and producing records back to the source.

mod listing;
mod members;
mod offsets;

use crate::coordinator::{notice, problem};
use crate::error::{MirrorError, printable};
use crate::remote::Remote;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_api::MirrorFinding;
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_client::ClientError;
use rookery_coordinator::group::mirrored::{CopiedOffset, Selection};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::Request;
use rookery_raft::ids::{TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

pub const GROUPS_PER_REQUEST: usize = 200;
/// The memory of one read: about 600,000 offsets. It also fits in one message between nodes.
const READ_BYTES_MAX: usize = 64 << 20;
/// An offset or a topic in a map, without its strings.
pub const ENTRY_BYTES: usize = 104;

type GroupMap = BTreeMap<String, Group>;

/// The selected groups of a cluster.
#[derive(Debug, Default)]
pub struct Groups {
    pub groups: GroupMap,
    /// Why groups may be missing.
    pub incomplete: Option<MirrorError>,
    _memory: Option<ReadBudget>,
}

#[derive(Debug, Default)]
pub struct Group {
    pub is_share: bool,
    pub offsets: BTreeMap<TopicPartition, CopiedOffset>,
    /// The topics with an offset that could not be read, such as one in an open transaction.
    pub topic_errors: BTreeMap<TopicName, MirrorError>,
    /// Why the group could not be read.
    pub error: Option<MirrorError>,
    /// A share group on a cluster that lacks DescribeShareGroupOffsets, such as Kafka 4.0.
    pub is_unsupported: bool,
    /// Whether it was listed with another type than classic.
    pub is_modern: bool,
    /// Whether it was listed in the state `Empty`.
    pub is_empty: bool,
    /// The topics that members are known to read.
    subscriptions: BTreeSet<String>,
    /// Members may read other topics too, as during a rebalance.
    has_unknown_subscriptions: bool,
}

impl Group {
    /// The topics for which it has offsets, including those that could not be read.
    pub fn topics(&self) -> BTreeSet<TopicName> {
        self.offsets.keys().map(|key| &key.topic).chain(self.topic_errors.keys()).cloned().collect()
    }

    /// Whether a member may read the topic.
    pub fn uses(&self, topic: &str) -> bool {
        let first = || self.offsets.range(TopicPartition { topic: topic.into(), partition: 0 }..).next();
        self.subscriptions.contains(topic)
            || (self.has_unknown_subscriptions && first().is_some_and(|(key, _)| &*key.topic == topic))
    }
}

impl Groups {
    /// The findings about problems that a retry does not fix.
    pub fn findings(&self) -> Vec<MirrorFinding> {
        let mut findings = Vec::new();
        if let Some(error) = self.incomplete.as_ref().filter(|error| !error.is_retriable()) {
            findings.push(problem("group", "*", format!("the list of groups may be incomplete: {error}")));
        }
        for (id, group) in &self.groups {
            if group.is_unsupported {
                let message = "the source cannot describe a share group's offsets; reset them here, or its consumers \
                               wait for the switch and then follow share.auto.offset.reset";
                findings.push(notice("group", id, message));
            }
            if let Some(error) = group.error.iter().chain(group.topic_errors.values()).find(|e| !e.is_retriable()) {
                let message = format!("cannot read its offsets: {error}; fix that, or use --exclude-groups");
                findings.push(problem("group", id, message));
            }
        }
        findings
    }

    /// The topics whose offsets may still change, with what each waits for.
    pub fn busy_topics(&self) -> BTreeMap<TopicName, String> {
        let mut busy = BTreeMap::new();
        for (topic, cause) in self.waits() {
            busy.entry(topic).or_insert(cause);
        }
        busy
    }

    /// Like [`Self::busy_topics`], with an item for each group of a topic.
    pub fn waits(&self) -> impl Iterator<Item = (TopicName, String)> {
        self.groups.iter().flat_map(|(id, group)| {
            let committed = group.offsets.keys().map(|key| &*key.topic).filter(|topic| group.uses(topic));
            let used: BTreeSet<&str> = group.subscriptions.iter().map(String::as_str).chain(committed).collect();
            let members = move || format!("the members of group {} to leave the source", printable(id));
            let errors = group.topic_errors.iter().map(move |(topic, error)| (topic.clone(), unread(id, error)));
            used.into_iter().map(move |topic| (TopicName::from(topic), members())).chain(errors)
        })
    }

    /// The first of [`Self::gaps`].
    pub fn gap(&self) -> Option<String> {
        self.gaps().next()
    }

    /// Why whole groups may be missing.
    pub fn gaps(&self) -> impl Iterator<Item = String> {
        let listing = self.incomplete.iter().map(|error| format!("a complete list of groups: {error}"));
        listing.chain(self.groups.iter().filter_map(|(id, group)| Some(unread(id, group.error.as_ref()?))))
    }
}

fn unread(group: &str, error: &MirrorError) -> String {
    format!("the offsets of group {}: {error}", printable(group))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// The last committed offsets, ignoring open transactions. A busy exactly-once application
    /// always has one, so a read that required stable offsets might never succeed. A visible
    /// offset's transaction may still lack markers, but its records are below the high watermarks,
    /// which the local last stable offsets reach only with those markers.
    Committed,
    /// The members, and then the last committed offsets.
    WithMembers,
    /// The members, and then stable offsets (KIP-447).
    Final,
}

/// The bytes that one read has kept.
#[derive(Debug)]
pub struct ReadBudget {
    held: Mutex<MemoryReservation>,
    bytes_max: usize,
}

impl ReadBudget {
    /// A budget of at most half of the pool, so that a final read fits beside a periodic one.
    pub fn new(memory: &Pool) -> Self {
        Self { held: Mutex::new(memory.nothing()), bytes_max: READ_BYTES_MAX.min(memory.total() / 2) }
    }

    pub fn charge(&self, bytes: usize) -> Result<(), MirrorError> {
        let mut held = self.held.lock();
        let total = held.bytes() + bytes;
        if total > self.bytes_max {
            let remedy = if self.bytes_max < READ_BYTES_MAX { ", or raise memory.budget" } else { "" };
            let message = format!("the groups exceed {} MiB; select fewer of them{remedy}", self.bytes_max >> 20);
            return Err(MirrorError::Invalid(message));
        }
        if !held.try_grow_to(total) {
            return Err(MirrorError::Unavailable("other reads of groups fill their part of memory.budget".to_owned()));
        }
        Ok(())
    }
}

/// Reads the selected groups of a cluster, and also the `expected` ones if a complete listing lacks
/// them. Their flag marks share groups. A final read also looks for first offsets in the `promoted`
/// topics, given with their partition counts.
pub async fn read_groups(
    memory: &Pool,
    remote: &Remote,
    selection: &Selection,
    mode: ReadMode,
    expected: &BTreeMap<String, bool>,
    promoted: &BTreeMap<TopicName, usize>,
) -> Result<Groups, MirrorError> {
    if !selection.has_groups() {
        return Ok(Groups::default());
    }
    let budget = ReadBudget::new(memory);
    let listing::Listing { mut by_broker, incomplete } = listing::list(remote, selection, &budget).await?;
    let mut groups = GroupMap::new();
    if incomplete.is_none() {
        let is_listed = |id: &str| by_broker.values().any(|listed| listed.contains_key(id));
        let unlisted: Vec<String> = expected.keys().filter(|id| !is_listed(id)).cloned().collect();
        for (id, coordinator) in remote.coordinators(&unlisted).await {
            let group = Group { is_share: expected.get(&id) == Some(&true), ..Group::default() };
            match coordinator {
                Ok(broker) => by_broker.entry(broker).or_default().insert(id, group),
                Err(error) => groups.insert(id, Group { error: Some(error), ..group }),
            };
        }
    }
    let mut reads = Vec::new();
    for (broker, groups) in by_broker {
        reads.push(BrokerRead { remote, broker, budget: &budget, groups }.run(mode, promoted));
    }
    groups.extend(join_all(reads).await.into_iter().flatten());
    Ok(Groups { groups, incomplete, _memory: Some(budget) })
}

/// Reads the groups that one broker coordinates.
struct BrokerRead<'a> {
    remote: &'a Remote,
    broker: i32,
    budget: &'a ReadBudget,
    groups: GroupMap,
}

impl BrokerRead<'_> {
    async fn run(mut self, mode: ReadMode, promoted: &BTreeMap<TopicName, usize>) -> GroupMap {
        if mode != ReadMode::Committed
            && let Err(error) = self.read_members().await
        {
            self.fail(&self.ids(|_| true), &error);
        }
        for is_share in [false, true] {
            let ids = self.ids(|group| group.is_share == is_share);
            if ids.is_empty() {
                continue;
            }
            let read = if is_share { self.read_start_offsets(&ids).await } else { self.read_offsets(&ids, mode).await };
            if let Err(error) = read {
                self.fail(&ids, &error);
            }
        }
        if mode == ReadMode::Final
            && let Err(error) = self.read_first_offsets(promoted).await
        {
            self.fail(&self.ids(|group| !group.is_share), &error);
        }
        self.groups
    }

    /// The ids of the selected groups, without those that have failed.
    fn ids(&self, is_selected: impl Fn(&Group) -> bool) -> Vec<SmolStr> {
        let selected = self.groups.iter().filter(|(_, group)| group.error.is_none() && is_selected(group));
        selected.map(|(id, _)| SmolStr::new(id)).collect()
    }

    fn fail(&mut self, ids: &[SmolStr], error: &MirrorError) {
        for id in ids {
            if let Some(group) = self.groups.get_mut(id.as_str()) {
                group.error = Some(error.clone());
            }
        }
    }

    /// Applies the result of each requested group. A group without a result fails.
    fn apply<T>(
        &mut self,
        ids: &[SmolStr],
        mut results: BTreeMap<SmolStr, T>,
        mut apply: impl FnMut(&SmolStr, &mut Group, T) -> Result<(), MirrorError>,
    ) {
        for id in ids {
            let Some(group) = self.groups.get_mut(id.as_str()) else { continue };
            group.error = match results.remove(id) {
                Some(result) => apply(id, group, result).err(),
                None => Some(ClientError::omitted("the group").into()),
            };
        }
    }

    /// The highest common version. If that is unknown, the request itself reports the cause.
    async fn version<R: Request>(&self) -> Option<i16> {
        self.remote.known_version::<R>(self.broker).await.unwrap_or(Some(i16::MAX))
    }
}
