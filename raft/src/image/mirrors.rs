//! [`MirrorsImage`], the mirrors at one metadata offset, and the write mode that follows from it.
//!
//! A *mirror* copies topics from a source cluster. A *promotion* is a set of its topics that catch
//! up and then *switch* together: they stop copying and become writable. A mirror's *marks* record
//! which ACLs, users and other entries it has copied, or has seen on both clusters.

use crate::ids::{MetadataOffset, TopicId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::mirror::limits::EPOCH_RANGES_MAX;
use crate::record::mirror::{
    CopiedEntry, Mirror, MirrorAction, MirrorHistory, MirrorPhase, MirrorRecord, MirroredTopic, TopicState, WriteMode,
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::collections::{BTreeMap, BTreeSet};

/// The topic config that refuses clients' writes. A promotion sets it on a Rookery source.
pub const READ_ONLY: &str = "read.only";

/// All mirrors, with their topics, partition histories and copied entries. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorsImage {
    mirrors: RedBlackTreeMapSync<String, Mirror>,
    topics: RedBlackTreeMapSync<TopicId, MirroredTopic>,
    histories: RedBlackTreeMapSync<TopicId, RedBlackTreeMapSync<i32, MirrorHistory>>,
    copied: Marks,
    /// The marks of users and memberships that a mirror does not own, which have their own limit.
    observed: Marks,
}

/// The entries that each mirror has marked, by the mirror's name. No set is empty.
type Marks = RedBlackTreeMapSync<String, RedBlackTreeSetSync<CopiedEntry>>;

impl MirrorsImage {
    pub fn get(&self, name: &str) -> Option<&Mirror> {
        self.mirrors.get(name)
    }

    /// All mirrors, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Mirror)> {
        self.mirrors.iter().map(|(name, mirror)| (name.as_str(), mirror))
    }

    /// The state of a topic that belongs to a mirror, also after its switch.
    pub fn topic(&self, id: TopicId) -> Option<&MirroredTopic> {
        self.topics.get(&id)
    }

    /// A mirror's topics, sorted by id. Scans the topics of all mirrors.
    pub fn topics_of<'a>(&'a self, name: &str) -> impl Iterator<Item = (TopicId, &'a MirroredTopic)> + use<'a> {
        let name = name.to_owned();
        self.topics.iter().filter(move |(_, topic)| topic.mirror == name).map(|(id, topic)| (*id, topic))
    }

    /// The topics of each of a mirror's promotions.
    pub fn promotions(&self, name: &str) -> Vec<BTreeSet<TopicId>> {
        // The topics of one promotion share a revision. If the whole mirror is promoted, they are
        // all one.
        let is_whole = self.get(name).is_some_and(|mirror| matches!(mirror.phase, MirrorPhase::Promoting { .. }));
        let mut by_revision = BTreeMap::<Option<i64>, BTreeSet<TopicId>>::new();
        for (id, topic) in self.topics_of(name).filter(|(_, topic)| topic.state.is_promoting()) {
            by_revision.entry((!is_whole).then_some(topic.revision)).or_default().insert(id);
        }
        by_revision.into_values().collect()
    }

    /// All topics of the promotions that have one of `ids`.
    pub fn promoted_with(&self, name: &str, ids: &BTreeSet<TopicId>) -> BTreeSet<TopicId> {
        self.promotions(name).into_iter().filter(|topics| !topics.is_disjoint(ids)).flatten().collect()
    }

    /// The partition's mirrored epochs and truncations. `None` if it was never mirrored.
    pub fn history(&self, id: TopicIdPartition) -> Option<&MirrorHistory> {
        self.histories.get(&id.topic_id)?.get(&id.partition)
    }

    /// Whether any partition is or once was mirrored.
    pub fn has_copies(&self) -> bool {
        !self.histories.is_empty()
    }

    pub fn copied<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a CopiedEntry> + use<'a> {
        [self.copied.get(name), self.observed.get(name)].into_iter().flatten().flatten()
    }

    pub(crate) fn copied_set(&self, name: &str) -> Option<&RedBlackTreeSetSync<CopiedEntry>> {
        self.copied.get(name)
    }

    /// The marks that share a limit with `entry`.
    pub(crate) fn set_for(&self, name: &str, entry: &CopiedEntry) -> Option<&RedBlackTreeSetSync<CopiedEntry>> {
        if entry.is_observation() { self.observed.get(name) } else { self.copied_set(name) }
    }

    /// Whether the mirror has created the user, and nothing else has changed its credentials since.
    pub fn owns_user(&self, name: &str, user: &str) -> bool {
        self.has_copied(name, &CopiedEntry::User(user.to_owned()))
    }

    pub fn has_copied(&self, name: &str, entry: &CopiedEntry) -> bool {
        self.set_for(name, entry).is_some_and(|entries| entries.contains(entry))
    }

    /// The mirror that would create the user again after a deletion, at once or when it resumes.
    pub(crate) fn restorer_of(&self, user: &str) -> Option<&str> {
        let following = self.iter().filter(|(_, mirror)| mirror.spec.users && mirror.phase != MirrorPhase::Closed);
        following.map(|(name, _)| name).find(|name| self.owns_user(name, user))
    }

    /// The marks that follow when a client changes a user's credentials, or deletes the last one. A
    /// `RevokedUser` mark records that change, so that no mirror undoes it.
    pub(crate) fn user_revocations(&self, user: &str, is_deleted: bool) -> Vec<MirrorRecord> {
        let revoked = CopiedEntry::RevokedUser(user.to_owned());
        let marks = self.iter().filter_map(|(name, mirror)| {
            let is_closed = mirror.phase == MirrorPhase::Closed;
            let has_switched = || is_closed || self.topics_of(name).any(|(_, topic)| !topic.state.is_mirrored());
            let is_shared = || self.has_copied(name, &CopiedEntry::SharedUser(user.to_owned()));
            // Deleting a local user is how an operator lets a running mirror copy the source's.
            let exists = if is_deleted && mirror.spec.users && !is_closed {
                false
            } else if self.owns_user(name, user) || (is_deleted && is_shared() && has_switched()) {
                true
            } else {
                return None;
            };
            let is_change = self.has_copied(name, &revoked) != exists;
            is_change.then(|| MirrorRecord::Copied { name: name.to_owned(), entry: revoked.clone(), exists })
        });
        marks.collect()
    }

    /// Makes the user a local one.
    pub(crate) fn disown_user(&mut self, user: &str) {
        let owner = self.copied.keys().find(|name| self.owns_user(name, user)).cloned();
        if let Some(name) = owner {
            self.apply(MirrorRecord::Copied { name, entry: CopiedEntry::User(user.to_owned()), exists: false });
        }
    }

    pub(crate) fn apply(&mut self, record: MirrorRecord) {
        match record {
            MirrorRecord::Mirror { name, mirror } => self.mirrors.insert_mut(name, mirror),
            MirrorRecord::Removed { name } => {
                let before = self.clone();
                for (id, _) in before.topics_of(&name) {
                    self.topics.remove_mut(&id);
                }
                self.copied.remove_mut(&name);
                self.observed.remove_mut(&name);
                self.mirrors.remove_mut(&name);
            }
            MirrorRecord::GroupsRead { name, at_ms } => {
                if let Some(mirror) = self.mirrors.get_mut(&name) {
                    mirror.groups_read_ms = Some(at_ms);
                }
            }
            MirrorRecord::Copied { name, entry, exists } => {
                let marks = if entry.is_observation() { &mut self.observed } else { &mut self.copied };
                let mut entries = marks.get(&name).cloned().unwrap_or_default();
                if exists {
                    entries.insert_mut(entry);
                } else {
                    entries.remove_mut(&entry);
                }
                if entries.is_empty() {
                    marks.remove_mut(&name);
                } else {
                    marks.insert_mut(name, entries);
                }
            }
            MirrorRecord::Topic { id, topic } => self.topics.insert_mut(id, topic),
            MirrorRecord::History { id, history } => {
                let mut partitions = self.histories.get(&id.topic_id).cloned().unwrap_or_default();
                partitions.insert_mut(id.partition, history);
                self.histories.insert_mut(id.topic_id, partitions);
            }
        }
    }

    pub(crate) fn remove_topic(&mut self, id: TopicId) {
        self.topics.remove_mut(&id);
        self.histories.remove_mut(&id);
    }

    /// The records that rebuild this image.
    pub(crate) fn records(&self) -> impl Iterator<Item = MirrorRecord> {
        let mirrors =
            self.iter().map(|(name, mirror)| MirrorRecord::Mirror { name: name.into(), mirror: mirror.clone() });
        let copied = self.copied.iter().chain(&self.observed).flat_map(|(name, entries)| {
            entries.iter().map(move |entry| MirrorRecord::Copied {
                name: name.clone(),
                entry: entry.clone(),
                exists: true,
            })
        });
        let topics = self.topics.iter().map(|(id, topic)| MirrorRecord::Topic { id: *id, topic: topic.clone() });
        let histories = self.histories.iter().flat_map(|(&topic_id, partitions)| {
            partitions.iter().map(move |(&partition, history)| MirrorRecord::History {
                id: TopicIdPartition { topic_id, partition },
                history: history.clone(),
            })
        });
        mirrors.chain(copied).chain(topics).chain(histories)
    }

    /// Halts all mirrors for a quorum recovery, whose metadata may predate a switch.
    pub(crate) fn halt(&mut self, offset: MetadataOffset) {
        let before = self.clone();
        for (name, mirror) in &before.mirrors {
            let phase = mirror.phase.after(MirrorAction::Pause);
            let halted = Mirror { phase, coordinator: None, coordinator_epoch: offset.0, ..mirror.clone() };
            self.mirrors.insert_mut(name.clone(), halted);
        }
        for (id, topic) in &before.topics {
            let mut topic = MirroredTopic { revision: offset.0, ..topic.clone() };
            let local_retention = before.get(&topic.mirror).is_some_and(|mirror| mirror.spec.local_retention);
            topic.halt(local_retention);
            self.topics.insert_mut(*id, topic);
        }
    }
}

impl MetadataImage {
    pub fn mirrors(&self) -> &MirrorsImage {
        &self.topics.mirrors
    }

    /// Who may write to a partition. `Writable` if it does not exist.
    pub fn write_mode(&self, id: TopicIdPartition) -> WriteMode {
        match self.mirrors().topic(id.topic_id).map(|topic| &topic.state) {
            Some(state) if state.is_mirrored() => {
                WriteMode::Mirrored { is_fetching: state.is_fetching(), is_promoting: state.is_promoting() }
            }
            Some(TopicState::Switching(_)) if self.mirrors().history(id).is_some_and(MirrorHistory::is_open) => {
                WriteMode::Switching
            }
            Some(TopicState::Returning { is_finishing: true, .. } | TopicState::Returned) => WriteMode::ReadOnly,
            _ if self.is_read_only(id.topic_id) => WriteMode::ReadOnly,
            _ if self.topics.registry.owns(id.topic_id) => WriteMode::Registry,
            _ => WriteMode::Writable,
        }
    }

    /// The first offset that consumers may not read because its ACLs are not copied, or `i64::MAX`.
    pub fn read_limit(&self, id: TopicIdPartition) -> i64 {
        let is_limited = |topic: &&MirroredTopic| {
            !topic.read_limits.is_empty()
                && topic.state.is_mirrored()
                && self.mirrors().get(&topic.mirror).is_some_and(|mirror| mirror.spec.acls)
        };
        let Some(topic) = self.mirrors().topic(id.topic_id).filter(is_limited) else { return i64::MAX };
        // A later partition has only later records.
        let limit = usize::try_from(id.partition).ok().and_then(|partition| topic.read_limits.get(partition));
        limit.map_or(0, |limit| limit.unwrap_or(i64::MAX))
    }

    /// Why a topic of a mirror cannot follow its source again, whatever the source has.
    pub fn check_attachable(&self, topic_id: TopicId) -> Result<(), String> {
        match self.mirrors().topic(topic_id).map(|topic| &topic.state) {
            Some(state) if state.is_finished() => {}
            Some(TopicState::Returning { .. }) => {
                return Err("finish the return, or cancel it with `rookery mirror pause`".to_owned());
            }
            _ => return Err("wait until it has switched".to_owned()),
        }
        for (partition, _) in self.topics.by_id(topic_id).into_iter().flat_map(|topic| topic.iter()) {
            let id = TopicIdPartition { topic_id, partition };
            let history = self.mirrors().history(id);
            let switch_offset = history.and_then(|history| history.switch_offset).unwrap_or(0);
            let cause = if history.is_some_and(|history| history.mirrored_epochs.len() >= EPOCH_RANGES_MAX) {
                format!("it has been mirrored {EPOCH_RANGES_MAX} times")
            } else if self.remote_pointer(id).is_some_and(|pointer| switch_offset < pointer.end) {
                format!("the bucket has records of partition {partition} from after the switch")
            } else {
                continue;
            };
            return Err(format!("{cause}; delete it here, so that it is copied whole"));
        }
        Ok(())
    }

    pub(crate) fn is_read_only(&self, id: TopicId) -> bool {
        self.topics.by_id(id).is_some_and(|topic| self.configs.topic(&topic.name, READ_ONLY) == Some("true"))
    }
}
