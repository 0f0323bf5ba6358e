//! Consumers' incremental fetch sessions (KIP-227): no I/O, no clock, no randomness of its own.
//!
//! A consumer that fetches many partitions names them once; afterwards a request names only what
//! changed, and a response contains only partitions that changed. The cache is only an
//! optimization: a session may be evicted at any time, and the client then opens another.
//!
//! | request | session id, epoch | effect |
//! |---|---|---|
//! | sessionless | any, -1 | full fetch; a named session is closed |
//! | full | any, 0 | a named session is closed, a new one opened if the cache has capacity |
//! | incremental | id, next epoch | the session's partitions, after additions and removals |
//!
//! A session names its topics either by name or by id (KIP-516), as the request that opened it did.
//! A client that switches must open a new one, because a response has only one of the two fields.
//!
//! `table.rs` decides which session a new one evicts. Unlike in Kafka, none is privileged:
//! followers have their own, in [`crate::leader::replica_session`].
//!
//! # Which partitions a fetch reads
//!
//! Those in its session's **queue**. A partition enters it when the client lists it or it changes
//! ([`super::readers`]). It leaves when a response has reported everything about it and it is being
//! watched. So one of these always holds:
//!
//! * it is in the queue, or marked, which puts it there before the next read;
//! * it is watched, and the client has its current offsets, got no error last, and has read up to
//!   the high watermark or, with `read_committed`, the last stable offset.
//!
//! One kind of change has no event: a leader's lease expires. While the caller cannot rule that
//! out, it reads all partitions.
//!
//! Partitions that returned records go behind the others in the queue, so that under a byte limit
//! all take turns.
//!
//! Only a session's latest fetch can change it; each [`FetchContext`] is numbered. An earlier
//! fetch, left over from a closed connection, has no effect.
//!
//! Lock order: the cache (held by the caller) → a session's partitions → [`super::readers`]. Each
//! lock is held only for map operations.
//!
//! # Bounds
//!
//! The cache's memory limits the total number of partitions in all sessions. A session that grows
//! beyond the limit is closed. A new one that does not fit, even after evictions, is not opened,
//! and its client fetches without a session.

mod table;

use super::readers::{ChangeCount, Wakeups, Watch};
use crate::named_topic::{NamedPartition, NamedTopic};
use crate::partition::consumer_read::IsolationLevel;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_base::principal::Principal;
use rookery_base::state_budget::Holder;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::AclsRevision;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use table::{SessionTable, Slot};
use tokio::time::Instant;

/// The epoch of a fetch that wants no session, or closes one.
pub const FINAL_EPOCH: i32 = -1;
/// The epoch of a fetch that opens a session.
pub const INITIAL_EPOCH: i32 = 0;

/// The estimated memory per cached partition.
const PARTITION_BYTES: usize = 300;

/// A consumer's request for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerFetch {
    /// The fetch offset.
    pub offset: i64,
    /// The leader epoch the consumer knows, -1 for none.
    pub current_leader_epoch: i32,
    /// The epoch of the last record it has, -1 for none.
    pub last_fetched_epoch: i32,
    /// The partition's byte limit, which the first batch of a response may exceed.
    pub max_bytes: usize,
}

/// The parts of a read that decide whether an incremental response includes the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadSummary {
    /// The high watermark in the response.
    pub high_watermark: i64,
    /// The log start offset in the response.
    pub log_start: i64,
    /// Whether the read returned records.
    pub has_records: bool,
    /// Whether there is an error, a divergence or a preferred replica, which is always reported.
    pub must_report: bool,
}

/// A partition to read.
#[derive(Debug, Clone)]
pub struct RequestedPartition {
    /// The partition's key within the session.
    pub slot: usize,
    /// The partition as the request names it.
    pub name: NamedPartition,
    /// The requested position and limit.
    pub fetch: ConsumerFetch,
}

#[derive(Debug)]
struct CachedPartition {
    name: NamedPartition,
    fetch: ConsumerFetch,
    /// The high watermark, last stable offset and log start that the client knows.
    last_sent: Option<[i64; 3]>,
    /// Whether the next fetch reads it. Once false, its slot stays queued until `clear_queue` runs.
    queued: bool,
    /// Whether the last response had records of this partition.
    served: bool,
    /// Marks the partition at its next change, or has already done so.
    watch: Option<Watch>,
}

#[derive(Debug, Default)]
struct Partitions {
    /// The number of the latest fetch.
    turn: u64,
    isolation: IsolationLevel,
    /// By slot. Slots are never reused.
    cached: BTreeMap<usize, CachedPartition>,
    next_slot: usize,
    slots: HashMap<NamedPartition, usize>,
    queue: Vec<usize>,
    /// The ACLs against which the partitions outside the queue were checked.
    acls: Option<AclsRevision>,
}

impl Partitions {
    fn put(&mut self, name: NamedPartition, fetch: ConsumerFetch) {
        if let Some(slot) = self.slots.get(&name).copied() {
            self.cached.entry(slot).and_modify(|cached| cached.fetch = fetch);
            self.enqueue(slot);
            return;
        }
        let slot = self.next_slot;
        self.next_slot += 1;
        self.slots.insert(name.clone(), slot);
        let cached = CachedPartition { name, fetch, last_sent: None, queued: true, served: false, watch: None };
        self.cached.insert(slot, cached);
        self.queue.push(slot);
    }

    fn forget(&mut self, name: &NamedPartition) {
        if let Some(slot) = self.slots.remove(name) {
            self.cached.remove(&slot);
        }
    }

    /// Removes the slots that the last response has dequeued. Call this before `enqueue`, or a slot
    /// could appear twice.
    fn clear_queue(&mut self) {
        self.queue.retain(|slot| self.cached.get(slot).is_some_and(|cached| cached.queued));
    }

    /// Ignores unknown slots, because a marked partition may have left the session since.
    fn enqueue(&mut self, slot: usize) {
        if let Some(cached) = self.cached.get_mut(&slot)
            && !std::mem::replace(&mut cached.queued, true)
        {
            self.queue.push(slot);
        }
    }

    fn enqueue_all(&mut self) {
        let slots: Vec<usize> = self.cached.keys().copied().collect();
        slots.into_iter().for_each(|slot| self.enqueue(slot));
    }

    /// The queue in the order in which it is to be read.
    fn in_read_order(&mut self) -> Vec<RequestedPartition> {
        let (mut requested, mut served) = (Vec::with_capacity(self.queue.len()), Vec::new());
        for slot in self.queue.drain(..) {
            let Some(cached) = self.cached.get_mut(&slot) else { continue };
            let was_served = std::mem::take(&mut cached.served);
            let partition = RequestedPartition { slot, name: cached.name.clone(), fetch: cached.fetch };
            if was_served { served.push(partition) } else { requested.push(partition) }
        }
        requested.append(&mut served);
        self.queue.extend(requested.iter().map(|requested| requested.slot));
        requested
    }
}

#[derive(Debug, Default)]
struct Session {
    partitions: Mutex<Partitions>,
    wakeups: Arc<Wakeups>,
}

impl Session {
    /// Begins the session's next fetch, with its additions and removals. Also returns the number of
    /// partitions in the session.
    fn begin_fetch(
        self: &Arc<Self>,
        (session_id, incremental): (i32, bool),
        fetches: Vec<(NamedPartition, ConsumerFetch)>,
        forgotten: &[NamedPartition],
    ) -> (FetchContext, usize) {
        let mut partitions = self.partitions.lock();
        partitions.turn += 1;
        partitions.clear_queue();
        fetches.into_iter().for_each(|(name, fetch)| partitions.put(name, fetch));
        forgotten.iter().for_each(|name| partitions.forget(name));
        let context = FetchContext {
            session_id,
            incremental,
            turn: partitions.turn,
            session: Arc::clone(self),
            withheld: BTreeSet::new(),
        };
        let left = partitions.cached.len();
        drop(partitions);
        // End the long poll of an earlier fetch.
        self.wakeups.wake();
        (context, left)
    }
}

/// How one request is to be served.
#[derive(Debug)]
pub struct FetchContext {
    /// The session id for the response; 0 means no session.
    pub session_id: i32,
    /// Whether the response omits unchanged partitions.
    pub incremental: bool,
    turn: u64,
    session: Arc<Session>,
    /// The slots that this fetch must not read.
    withheld: BTreeSet<usize>,
}

impl FetchContext {
    /// Excludes from this fetch the partitions for which `denial` returns an error, and returns
    /// them. It checks the queue, and the whole session after the ACLs have changed.
    pub fn withhold<E>(
        &mut self,
        acls: &AclsRevision,
        mut denial: impl FnMut(&NamedTopic) -> Option<E>,
    ) -> Vec<(RequestedPartition, E)> {
        let mut partitions = self.session.partitions.lock();
        if partitions.turn != self.turn {
            return Vec::new();
        }
        if partitions.acls.as_ref() != Some(acls) {
            partitions.acls = Some(acls.clone());
            partitions.enqueue_all();
        }
        let queued = partitions.queue.iter().filter_map(|&slot| {
            let cached = partitions.cached.get(&slot)?;
            Some(RequestedPartition { slot, name: cached.name.clone(), fetch: cached.fetch })
        });
        let queued: Vec<_> = queued.collect();
        drop(partitions);
        let denied: Vec<_> = queued
            .into_iter()
            .filter_map(|requested| denial(&requested.name.topic).map(|error| (requested, error)))
            .collect();
        self.withheld = denied.iter().map(|(requested, _)| requested.slot).collect();
        denied
    }

    /// Sets the isolation level of this fetch. A change moves the end of every partition.
    pub(super) fn set_isolation(&self, isolation: IsolationLevel) {
        let mut partitions = self.session.partitions.lock();
        if partitions.turn == self.turn && std::mem::replace(&mut partitions.isolation, isolation) != isolation {
            partitions.clear_queue();
            partitions.enqueue_all();
        }
    }

    /// The partitions to read now, in order. `all` includes those with no known change. Returns
    /// `None` if the fetch must not wait: it has no partitions, or a later fetch has begun.
    pub fn requested(&self, all: bool) -> Option<Vec<RequestedPartition>> {
        let mut partitions = self.session.partitions.lock();
        if partitions.turn != self.turn || partitions.cached.is_empty() {
            return None;
        }
        partitions.clear_queue();
        let marked = self.session.wakeups.take();
        if all {
            partitions.enqueue_all();
        } else {
            marked.into_iter().for_each(|slot| partitions.enqueue(slot));
        }
        let mut requested = partitions.in_read_order();
        requested.retain(|requested| !self.withheld.contains(&requested.slot));
        Some(requested)
    }

    /// Watches the partitions that were read, so that their next change marks them.
    pub fn watch<'s>(&self, read: impl Iterator<Item = (usize, &'s ChangeCount)>) {
        let mut partitions = self.session.partitions.lock();
        if partitions.turn != self.turn {
            return;
        }
        for (slot, seen) in read {
            let Some(cached) = partitions.cached.get_mut(&slot) else { continue };
            if !cached.watch.as_ref().is_some_and(|watch| watch.was_active_at(seen)) {
                cached.watch = seen.watch(&self.session.wakeups, slot);
            }
        }
    }

    /// Completes when a watched partition may have changed.
    pub async fn woken(&self) {
        self.session.wakeups.woken().await;
    }

    /// Like [`woken`](Self::woken), but returns false once `deadline` has passed.
    pub(super) fn woken_before(&self, deadline: Instant) -> impl Future<Output = bool> {
        self.session.wakeups.woken_before(deadline)
    }

    /// Whether the fetch has a session that outlives it.
    pub fn has_session(&self) -> bool {
        self.session_id != 0
    }

    /// Returns whether the response must include a partition's read, and records it as sent.
    pub fn must_include(&self, slot: usize, summary: ReadSummary, last_stable_offset: i64) -> bool {
        if !self.has_session() {
            return true;
        }
        let mut partitions = self.session.partitions.lock();
        if partitions.turn != self.turn {
            return true;
        }
        let end = partitions.isolation.upper_bound(summary.high_watermark, last_stable_offset);
        let Some(cached) = partitions.cached.get_mut(&slot) else { return true };
        let known = cached.last_sent;
        // After an error, the next successful read is reported even if its offsets are unchanged.
        cached.last_sent =
            (!summary.must_report).then_some([summary.high_watermark, last_stable_offset, summary.log_start]);
        cached.served = summary.has_records;
        let is_at_end = !summary.must_report && cached.fetch.offset >= end;
        cached.queued = !is_at_end || cached.watch.is_none();
        !self.incremental || summary.has_records || summary.must_report || cached.last_sent != known
    }
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct SessionClient<'a> {
    /// It can neither use nor close the session of another principal.
    pub principal: &'a Principal,
    pub client_id: &'a str,
    pub uses_topic_ids: bool,
}

/// The consumers' sessions of one broker.
#[derive(Debug)]
pub struct FetchSessionCache {
    sessions: SessionTable,
}

impl FetchSessionCache {
    /// Creates a cache of at most `slots` sessions (`max.incremental.fetch.session.cache.slots`)
    /// and `bytes` of memory. Any new session can evict one that was unused for `idle_min`.
    pub fn new(slots: usize, bytes: usize, idle_min: Duration) -> Self {
        Self { sessions: SessionTable::new(slots, bytes / PARTITION_BYTES, idle_min) }
    }

    /// How many sessions are open.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Opens, resumes or closes a request's session. Calls `fresh_id` until an id is unused. Each
    /// error makes the client open a new session.
    pub fn begin(
        &mut self,
        client: SessionClient<'_>,
        (session_id, epoch): (i32, i32),
        fetches: Vec<(NamedPartition, ConsumerFetch)>,
        forgotten: &[NamedPartition],
        now: Duration,
        fresh_id: impl FnMut() -> i32,
    ) -> Result<FetchContext, ErrorCode> {
        let SessionClient { principal: owner, client_id, uses_topic_ids } = client;
        if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
            if self.sessions.get_mut(session_id).is_some_and(|slot| slot.owner == *owner) {
                self.sessions.remove(session_id);
            }
            let holder = (epoch == INITIAL_EPOCH).then(|| Holder::of_id(&format!("{owner} {client_id}")));
            let id = holder.as_ref().and_then(|holder| self.sessions.allocate(holder, fetches.len(), now, fresh_id));
            let session = Arc::<Session>::default();
            let (context, size) = session.begin_fetch((id.unwrap_or(0), false), fetches, &[]);
            if let Some((id, holder)) = id.zip(holder) {
                let slot =
                    Slot { owner: owner.clone(), holder, uses_topic_ids, epoch: 1, last_used: now, size, session };
                self.sessions.insert(id, slot);
            }
            return Ok(context);
        }
        let slot = self.sessions.get_mut(session_id).filter(|slot| slot.owner == *owner);
        let slot = slot.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if slot.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if slot.uses_topic_ids != uses_topic_ids && !mutation!(SessionSwitchesToTopicIds) {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        slot.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        slot.last_used = now;
        let (mut context, size) = slot.session.begin_fetch((session_id, true), fetches, forgotten);
        if size == 0 {
            // The session is empty. Session id 0 informs the client that it is closed.
            self.sessions.remove(session_id);
            (context.session_id, context.incremental) = (0, false);
        } else if size != slot.size && !self.sessions.resize(session_id, size) {
            self.sessions.remove(session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::readers::Readers;
    use crate::testing::anonymous_client;
    use crate::testing::named;

    const PARTITIONS_MAX: usize = 20_000;

    fn fetch(offset: i64) -> ConsumerFetch {
        ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 100 }
    }

    fn quiet(high_watermark: i64) -> ReadSummary {
        ReadSummary { high_watermark, log_start: 0, has_records: false, must_report: false }
    }

    fn cache(slots: usize) -> FetchSessionCache {
        FetchSessionCache::new(slots, PARTITIONS_MAX * PARTITION_BYTES, Duration::from_secs(120))
    }

    fn open_at(cache: &mut FetchSessionCache, id: i32, names: &[&str], at: u64) -> FetchContext {
        let fetches = names.iter().map(|name| (named(name), fetch(0))).collect();
        let mut draws = [0, id].into_iter().cycle();
        let now = Duration::from_secs(at);
        cache
            .begin(anonymous_client(), (0, INITIAL_EPOCH), fetches, &[], now, || draws.next().expect("cycles"))
            .expect("full")
    }

    fn next(
        cache: &mut FetchSessionCache,
        turn: (i32, i32),
        named_now: &[(&str, i64)],
        forgotten: &[&str],
    ) -> Result<FetchContext, ErrorCode> {
        let fetches = named_now.iter().map(|(name, offset)| (named(name), fetch(*offset))).collect();
        let forgotten: Vec<NamedPartition> = forgotten.iter().map(|name| named(name)).collect();
        cache.begin(anonymous_client(), turn, fetches, &forgotten, Duration::from_secs(1), || 0)
    }

    fn names(requested: &[RequestedPartition]) -> Vec<&str> {
        let names = requested.iter().filter_map(|requested| match &requested.name.topic {
            NamedTopic::Name(name) => Some(name.as_str()),
            NamedTopic::Id(_) => None,
        });
        names.collect()
    }

    /// Fake partitions, by slot. Each one is watched after it is read.
    struct World(BTreeMap<usize, Arc<Readers>>);

    impl World {
        /// Returns each slot that was read, and whether the response includes it.
        fn read(&mut self, context: &FetchContext, high_watermark: i64) -> Vec<(usize, bool)> {
            let requested = context.requested(false).expect("the latest");
            let seen: Vec<_> = requested
                .iter()
                .map(|requested| (requested.slot, self.0.entry(requested.slot).or_default().capture()))
                .collect();
            context.watch(seen.iter().map(|(slot, seen)| (*slot, seen)));
            requested
                .iter()
                .map(|a| (a.slot, context.must_include(a.slot, quiet(high_watermark), high_watermark)))
                .collect()
        }
    }

    #[test]
    fn a_fetch_reads_what_changed_and_an_answer_has_news_only() {
        let (mut cache, mut world) = (cache(2), World(BTreeMap::new()));
        let first = open_at(&mut cache, 41, &["a", "b"], 0);
        assert_eq!((first.session_id, first.incremental), (41, false), "0 is no id");
        assert_eq!(world.read(&first, 0), [(0, true), (1, true)], "a full answer has everything");

        let second = next(&mut cache, (41, 1), &[("c", 0)], &["b"]).expect("in turn");
        assert!(second.incremental);
        assert_eq!(
            names(&second.requested(false).unwrap()),
            ["c"],
            "the client has heard all of a, and b is forgotten"
        );
        assert_eq!(world.read(&second, 0), [(2, true)], "never told before");

        let third = next(&mut cache, (41, 2), &[], &[]).expect("in turn");
        assert!(world.read(&third, 0).is_empty());
        world.0[&0].notify();
        assert_eq!(world.read(&third, 0), [(0, false)], "nothing new after all");
        world.0[&0].notify();
        assert_eq!(world.read(&third, 6), [(0, true)], "the high watermark moved");
        assert_eq!(world.read(&third, 6), [(0, false)], "there are records that the client has not taken");
        assert_eq!(names(&third.requested(true).unwrap()), ["a", "c"], "asked for all");
    }

    #[test]
    fn a_partition_is_read_until_there_is_nothing_to_say_of_it() {
        let mut cache = cache(1);
        open_at(&mut cache, 5, &["a", "b"], 0);
        let context = next(&mut cache, (5, 1), &[], &[]).expect("in turn");
        let read = |summary: ReadSummary| {
            let requested = context.requested(false).unwrap();
            requested
                .iter()
                .map(|requested| context.must_include(requested.slot, summary, summary.high_watermark))
                .collect::<Vec<_>>()
        };
        let failed = ReadSummary { must_report: true, ..quiet(-1) };
        assert_eq!(read(failed), [true, true]);
        assert_eq!(read(failed), [true, true], "an error is said each time");
        assert_eq!(read(quiet(0)), [true, true], "well again");
        assert_eq!(read(quiet(0)), [false, false], "it does not call by itself");
        let readers: Arc<Readers> = Arc::default();
        context.watch([(0, &readers.capture())].into_iter());
        assert_eq!(read(quiet(0)), [false, false]);
        assert_eq!(names(&context.requested(false).unwrap()), ["b"]);
    }

    #[test]
    fn a_partition_that_is_named_twice_is_read_once() {
        let fetches = vec![(named("a"), fetch(3)), (named("a"), fetch(7))];
        let context = cache(1)
            .begin(anonymous_client(), (0, FINAL_EPOCH), fetches, &[], Duration::ZERO, || 0)
            .expect("sessionless");
        let requested = context.requested(false).unwrap();
        assert_eq!(requested.iter().map(|requested| requested.fetch.offset).collect::<Vec<_>>(), [7]);
    }

    /// Otherwise one client could fill the broker's memory by adding partitions in every fetch.
    #[test]
    fn sessions_remember_no_more_partitions_than_there_is_room_for() {
        let mut cache = cache(2);
        open_at(&mut cache, 5, &["a"], 0);
        let many = |numbers: std::ops::Range<usize>| {
            let of = |partition| NamedPartition { partition: partition as i32, ..named("a") };
            numbers.map(|partition| (of(partition), fetch(0))).collect::<Vec<_>>()
        };
        let mut more = |epoch, partitions| {
            cache.begin(anonymous_client(), (5, epoch), partitions, &[], Duration::ZERO, || 6).map(|_| ())
        };
        assert_eq!(more(1, many(0..PARTITIONS_MAX)), Ok(()));
        assert_eq!(more(2, many(PARTITIONS_MAX..PARTITIONS_MAX + 1)), Err(ErrorCode::FetchSessionIdNotFound));
        let again =
            cache.begin(anonymous_client(), (5, INITIAL_EPOCH), many(0..PARTITIONS_MAX + 1), &[], Duration::ZERO, || 6);
        assert_eq!((again.expect("it is served").session_id, cache.len()), (0, 0));

        // Crashed clients leave their sessions behind. Those are evicted once they are idle.
        cache
            .begin(anonymous_client(), (0, INITIAL_EPOCH), many(0..PARTITIONS_MAX), &[], Duration::ZERO, || 7)
            .expect("full");
        assert_eq!(open_at(&mut cache, 8, &["a"], 120).session_id, 0);
        assert_eq!((open_at(&mut cache, 8, &["a"], 121).session_id, cache.len()), (8, 1));
    }

    #[test]
    fn partitions_with_records_go_behind_the_others() {
        let mut cache = cache(1);
        open_at(&mut cache, 5, &["a", "b", "c"], 0);
        let first = next(&mut cache, (5, 1), &[], &[]).expect("in turn");
        assert_eq!(names(&first.requested(false).unwrap()), ["a", "b", "c"]);
        first.must_include(0, ReadSummary { has_records: true, ..quiet(5) }, 5);
        let second = next(&mut cache, (5, 2), &[("a", 5)], &[]).expect("in turn");
        assert_eq!(names(&second.requested(false).unwrap()), ["b", "c", "a"]);
    }

    /// A client reconnects within its session. What its earlier fetch reads must not count as sent.
    #[test]
    fn an_overtaken_fetch_changes_nothing() {
        let mut cache = cache(1);
        open_at(&mut cache, 5, &["a"], 0);
        let overtaken = next(&mut cache, (5, 1), &[], &[]).expect("in turn");
        let latest = next(&mut cache, (5, 2), &[("a", 3)], &[]).expect("in turn");
        assert!(overtaken.requested(false).is_none());
        let readers: Arc<Readers> = Arc::default();
        overtaken.watch([(0, &readers.capture())].into_iter());
        assert_eq!(readers.watching(), 0);
        overtaken.must_include(0, quiet(0), 0);
        assert_eq!(latest.requested(false).unwrap().len(), 1);
        assert!(latest.must_include(0, quiet(0), 0));
    }

    #[test]
    fn turns_are_checked_and_sessions_close() {
        let mut cache = cache(1);
        open_at(&mut cache, 5, &["a"], 0);
        assert_eq!(next(&mut cache, (5, 2), &[], &[]).err(), Some(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(next(&mut cache, (6, 1), &[], &[]).err(), Some(ErrorCode::FetchSessionIdNotFound));
        let closing = next(&mut cache, (5, FINAL_EPOCH), &[("a", 1)], &[]).expect("sessionless");
        assert_eq!((closing.session_id, closing.requested(false).unwrap().len(), cache.len()), (0, 1, 0));

        open_at(&mut cache, 6, &["a"], 0);
        let emptied = next(&mut cache, (6, 1), &[], &["a"]).expect("in turn");
        assert_eq!((emptied.session_id, cache.is_empty()), (0, true));
        assert!(emptied.requested(false).is_none(), "nothing to wait for");
    }

    #[test]
    fn a_client_that_fills_the_cache_yields_to_another_and_cannot_evict_it() {
        for (slots, size) in [(10, 5), (1000, PARTITIONS_MAX as i32 / 10)] {
            let mut cache = cache(slots);
            let principal = Principal::anonymous();
            let mut opens = |client_id: &str, id: i32, size: i32| {
                let client = SessionClient { principal: &principal, client_id, uses_topic_ids: false };
                let fetches = (0..size).map(|partition| (NamedPartition { partition, ..named("a") }, fetch(0)));
                let opened = cache.begin(client, (0, INITIAL_EPOCH), fetches.collect(), &[], Duration::ZERO, || id);
                opened.unwrap().has_session()
            };
            assert!((1..=10).all(|id| opens(&format!("leak-{id}"), id, size)));
            assert!(opens("other", 77, 1));
            assert!(!opens("leak-11", 11, size));
            assert!(next(&mut cache, (77, 1), &[], &[]).is_ok());
        }
    }

    #[test]
    fn the_cache_is_bounded_and_evicts_the_idle_or_the_smaller() {
        let mut cache = cache(2);
        let (a, b) = (1, 2);
        open_at(&mut cache, a, &["a"], 0);
        open_at(&mut cache, b, &["a", "b"], 10);
        assert_eq!(open_at(&mut cache, 3, &["a"], 20).session_id, 0, "no smaller session and none idle");
        assert_eq!((open_at(&mut cache, 3, &["a", "b"], 20).session_id, cache.len()), (3, 2));
        assert!(next(&mut cache, (a, 1), &[], &[]).is_err(), "the smaller one went");
        assert_eq!(open_at(&mut cache, 4, &["a"], 131).session_id, 4, "the idle one went");
        assert!(next(&mut cache, (b, 1), &[], &[]).is_err());
    }
}
