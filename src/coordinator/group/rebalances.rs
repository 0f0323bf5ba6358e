//! Remembers how often each group has rebalanced, and which members caused it, for `rookery why`.
//! A *shard* holds the groups of one partition of `__consumer_offsets`.
//!
//! # Invariants
//!
//! 1. The history is only in memory, and no decision of the coordinator depends on it.
//! 2. A shard keeps `SHARD_EVENTS_MAX` events of a bounded size. Beyond that, it forgets the
//!    group that has been quiet for longest.
//! 3. A group's count includes every rebalance after its `since_ms`. So that time is no earlier
//!    than the shard's load, or than the last event of a forgotten history of this group.

use super::summary::{PartitionProgress, Subscription};
use super::types::GroupId;
use super::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorError, CoordinatorLog, Now};
use rookery_raft::ids::{TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

const SHARD_EVENTS_MAX: usize = 1024;
const GROUP_EVENTS_MAX: usize = 64;
const CLIENT_BYTES_MAX: usize = 96;

/// What changed in a group. The serde names are a peer format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Joined,
    /// A member changed its subscription, or a classic leader requested a new assignment.
    Rejoined,
    Left,
    /// A new process took over a static member's instance id.
    Replaced,
    SessionExpired,
    /// A member did not rejoin, sync or revoke its partitions within its rebalance timeout.
    TooSlow,
    /// No member caused the rebalance.
    Coordinator,
}

/// A change of a group. It need not start a rebalance, because one may be running. The serde names
/// are a peer format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEvent {
    pub unix_ms: i64,
    pub cause: Cause,
    /// A hash of the member id.
    pub member: u64,
    /// Both are shortened, and empty for [`Cause::Coordinator`].
    pub client_id: String,
    pub client_host: String,
}

/// The history of one group. The serde names are a peer format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalances {
    /// When the count began, in milliseconds since 1970.
    pub since_ms: i64,
    pub count: u64,
    /// The latest events, the oldest first.
    pub events: Vec<GroupEvent>,
}

/// The histories of one shard, by a hash of the group id, which can be 32 KiB long.
#[derive(Debug, Default)]
pub(super) struct RebalanceLog {
    groups: BTreeMap<u64, Rebalances>,
    events: usize,
    /// The `since_ms` of a group without a history.
    complete_since_ms: i64,
}

fn hash(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}

impl GroupEvent {
    pub(super) fn new(now: Now, cause: Cause, member_id: &str, client_id: &str, client_host: &str) -> Self {
        let shortened = |text: &str| text[..text.floor_char_boundary(CLIENT_BYTES_MAX)].to_owned();
        Self {
            unix_ms: now.unix_ms,
            cause,
            member: hash(member_id),
            client_id: shortened(client_id),
            client_host: shortened(client_host),
        }
    }
}

impl RebalanceLog {
    /// Called when the shard has loaded.
    pub fn begin(&mut self, now: Now) {
        self.complete_since_ms = now.unix_ms;
    }

    /// Records a member's change, before the rebalance that it causes.
    pub fn record_event(&mut self, group_id: &str, event: GroupEvent) {
        let key = hash(group_id);
        let since_ms = self.complete_since_ms;
        let history = self.groups.entry(key).or_insert_with(|| Rebalances { since_ms, ..Rebalances::default() });
        if history.events.len() == GROUP_EVENTS_MAX {
            history.events.remove(0);
        } else {
            self.events += 1;
        }
        history.events.push(event);
        if self.events > SHARD_EVENTS_MAX {
            let others = self.groups.iter().filter(|(other, _)| **other != key);
            let quietest = others.filter_map(|(other, history)| Some((history.events.last()?.unix_ms, *other))).min();
            let (last_ms, other) = quietest.expect("one group has fewer events than a shard");
            self.complete_since_ms = self.complete_since_ms.max(last_ms);
            self.remove(other);
        }
    }

    /// Counts a rebalance. `group_type` is the label of the metric.
    pub fn count(&mut self, now: Now, group_id: &str, group_type: &'static str) {
        metrics::counter!("rookery_coordinator_rebalances_total", "type" => group_type).increment(1);
        let key = hash(group_id);
        let last = self.groups.get(&key).and_then(|history| history.events.last());
        // A member's change is recorded just before its rebalance, with the same time.
        if last.is_none_or(|last| last.unix_ms != now.unix_ms) {
            self.record_event(group_id, GroupEvent::new(now, Cause::Coordinator, "", "", ""));
        }
        self.groups.entry(key).and_modify(|history| history.count += 1);
    }

    /// Drops the history of a deleted group.
    pub fn forget(&mut self, group_id: &str) {
        self.remove(hash(group_id));
    }

    fn remove(&mut self, key: u64) {
        self.events -= self.groups.remove(&key).map_or(0, |history| history.events.len());
    }

    fn of(&self, group_id: &str) -> Rebalances {
        let empty = || Rebalances { since_ms: self.complete_since_ms, ..Rebalances::default() };
        self.groups.get(&hash(group_id)).cloned().unwrap_or_else(empty)
    }
}

/// What a coordinator knows of one group's progress. It is empty if the group does not exist.
#[derive(Debug)]
pub struct GroupActivity {
    pub rebalances: Rebalances,
    pub subscription: Subscription,
    /// The committed offsets by topic.
    pub topics: Vec<(TopicName, Vec<PartitionProgress>)>,
    /// When each was last committed, in milliseconds since 1970.
    pub committed_ms: BTreeMap<TopicPartition, i64>,
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Reads the latest offsets, and does not wait until the log has committed them.
    pub async fn activity(&self, group_id: &str) -> Result<GroupActivity, CoordinatorError> {
        let id = GroupId::from(group_id);
        self.call(group_id, Access::Read, move |shard, _, _| shard.activity(&id)).await
    }
}

impl GroupShard {
    fn activity(&self, id: &GroupId) -> GroupActivity {
        let latest = true;
        let times = self.offsets.of_group(id, latest).map(|(topic, partition, value)| {
            (TopicPartition { topic: topic.clone(), partition }, value.commit_unix_ms)
        });
        GroupActivity {
            rebalances: self.rebalances.of(id),
            subscription: self.subscription(id),
            topics: self.committed_progress(id, latest),
            committed_ms: times.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::modern::fixture::{Fixture, GROUP};
    use std::time::Duration;

    fn at(unix_ms: i64) -> Now {
        Now { monotonic: Duration::ZERO, unix_ms }
    }

    fn history(f: &mut Fixture) -> Rebalances {
        f.bench.call(|shard, _, _| shard.rebalances.of(GROUP))
    }

    #[test]
    fn a_classic_group_remembers_its_causes_until_a_failover() {
        let f = &mut Fixture::new(&[]);
        f.complete_join("");
        f.bench.pass(Duration::from_secs(600));
        let before = history(f);
        assert_eq!(before.count, 2);
        let [joined, removed] = &before.events[..] else { panic!("{before:?}") };
        assert_eq!((joined.cause, joined.member), (Cause::Joined, removed.member));
        assert!(matches!(removed.cause, Cause::SessionExpired | Cause::TooSlow));
        f.bench.fail_over(false);
        let after = history(f);
        assert!(after.count == 0 && after.since_ms >= removed.unix_ms, "{after:?}");
    }

    #[test]
    fn the_log_is_bounded_and_no_count_omits_a_rebalance_after_its_start() {
        let mut log = RebalanceLog::default();
        let long = "é".repeat(1000);
        for time in 1..=5000 {
            log.record_event("busy", GroupEvent::new(at(time), Cause::Joined, "m", &long, "h"));
            log.count(at(time), "busy", "classic");
            log.count(at(time), &time.to_string(), "classic");
        }
        assert_eq!(log.groups.values().map(|history| history.events.len()).sum::<usize>(), SHARD_EVENTS_MAX);
        let busy = log.of("busy");
        assert_eq!((busy.count, busy.since_ms, busy.events[0].client_id.len()), (5000, 0, CLIENT_BYTES_MAX));
        for time in 1..=5000_i64 {
            let history = log.of(&time.to_string());
            assert!(history.count == 1 || history.since_ms >= time, "{time}: {history:?}");
        }
    }
}
