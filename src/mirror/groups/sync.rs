//! [`GroupSync`]: copies the groups of one mirror periodically, and a last time for a *promotion*,
//! which makes its topics writable here.
//!
//! A *snapshot* is one read of the source's offsets. It waits until the records before them are
//! copied. Meanwhile *held* offsets stand in for them, at the local log start.
//!
//! Both copies may run at once. They share only the writer, so the final copy never waits for a
//! periodic read of offsets. Every "waits for" text completes the phrase "waiting for".

use super::attached::ReplacedOffsets;
use super::configs;
use super::moved::MovedGroups;
use super::reading::{Group, ReadMode, read_groups};
use super::snapshot::Snapshot;
use super::store::{OffsetWriter, Outcome, explain};
use crate::coordinator::{LocalTopic, MirrorRun, Obstacles, notice, problem};
use crate::error::{MirrorError, printable};
use futures_util::future::join;
use parking_lot::Mutex;
use rookery_api::{MirrorFinding, MirrorGroupsStatus, rounded_duration};
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{CoordinatorChange, MirrorPhase};
use rookery_raft::record::FeatureLevel;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

/// Spaces large snapshots: about 5 s for 100,000 offsets of 5,000 groups in 10,000 partitions.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(20);
const CONFIG_INTERVAL: Duration = Duration::from_secs(5);
const CONFLICT_AGE_MAX: Duration = Duration::from_secs(10);
const RECORD_INTERVAL_MS: u64 = 60_000;
/// After a longer wait, groups without offsets get the log start. Under load every snapshot waits a
/// little, and a new group should then get its real offsets first.
const HOLD_AFTER: Duration = Duration::from_secs(5);
const HELD: &str =
    "newer offsets are held back, and a group that had none here has the log start; move no consumer yet";
/// A copy that waits for longer is an error in the status.
const STALL_AFTER: Duration = Duration::from_secs(60);
/// The pairs of a topic and a busy group that one check lists.
const WAITS_MAX: usize = 10_000;
const FINDINGS_MAX: usize = 100;

pub struct GroupSync {
    run: MirrorRun,
    state: Mutex<SyncState>,
    moved: Mutex<MovedGroups>,
    /// Held during a write, which orders the snapshots.
    writer: AsyncMutex<OffsetWriter>,
    /// Held while configs are copied, for the same reason.
    config_lock: AsyncMutex<()>,
    /// Held during a step of the periodic copy, and taken before the other two.
    poll_lock: AsyncMutex<()>,
}

#[derive(Default)]
struct SyncState {
    /// Waits for its watermarks.
    pending: Option<Snapshot>,
    next_read: Option<Instant>,
    next_configs: Option<Instant>,
    /// The queues and topics of the last copy of the configs that succeeded.
    configured_queues: BTreeSet<String>,
    configured_topics: BTreeSet<TopicId>,
    /// When the periodic copy last began a store that succeeded.
    stored_at: Option<Instant>,
    /// Whether that store had held offsets.
    is_held: bool,
    /// Since when the periodic copy has waited, except for the first copy of the records.
    waiting_since: Option<Instant>,
    /// When each topic's final offsets were last sent.
    finished: BTreeMap<TopicId, Instant>,
    /// Groups that the next read must include; see [`Outcome::omitted`].
    expected: BTreeMap<String, bool>,
    replaced: ReplacedOffsets,
    status: MirrorGroupsStatus,
    read_findings: Vec<MirrorFinding>,
    config_findings: Vec<MirrorFinding>,
    moved: Vec<MirrorFinding>,
    conflicts: BTreeMap<TopicId, Vec<MirrorFinding>>,
}

impl GroupSync {
    pub fn new(run: MirrorRun) -> Self {
        let mut state = SyncState::default();
        state.status.read_ms = run.mirror().and_then(|mirror| mirror.groups_read_ms);
        Self {
            moved: Mutex::new(MovedGroups::new(&run)),
            run,
            state: Mutex::new(state),
            writer: AsyncMutex::default(),
            config_lock: AsyncMutex::default(),
            poll_lock: AsyncMutex::default(),
        }
    }

    pub fn status(&self) -> MirrorGroupsStatus {
        self.state.lock().status.clone()
    }

    pub fn findings(&self) -> Vec<MirrorFinding> {
        let image = self.run.ctx.image();
        let mut state = self.state.lock();
        state.conflicts.retain(|id, _| image.mirrors().topic(*id).is_some_and(|topic| topic.state.is_mirrored()));
        let all = state.conflicts.values().flatten().chain(&state.read_findings).chain(&state.config_findings);
        let stall = state.stall(self.run.ctx.clock.wall_ms());
        let held = state.is_held.then(|| notice("group", "*", HELD));
        let mut all: Vec<_> = stall.iter().chain(&held).chain(all).chain(&state.moved).collect();
        all.sort_by_key(|finding| !finding.is_error);
        let attached = state.replaced.finding(&image, &self.run.name).filter(|_| self.run.selection.has_groups());
        attached.into_iter().chain(all.into_iter().take(FINDINGS_MAX).cloned()).collect()
    }

    /// What [`Self::finish`] would wait for, even if all records were here.
    pub async fn obstacles(&self, topics: &[LocalTopic]) -> Obstacles {
        let MirrorRun { ctx, source, selection, .. } = &self.run;
        let sizes = topics.iter().map(|topic| (topic.image.name.clone(), topic.image.partitions.len())).collect();
        let expected = self.state.lock().expected.clone();
        let reading = read_groups(&ctx.group_memory, source, selection, ReadMode::Final, &expected, &sizes);
        let (groups, conflicts) = join(reading, self.conflicts(topics)).await;
        let groups = match groups {
            Ok(groups) => groups,
            Err(error) => return conflicts.and(Obstacles::shared([format!("the source's groups: {error}")])),
        };
        let mut found = conflicts.and(Obstacles::shared(groups.gaps()));
        for (topic, cause) in groups.waits().filter(|(topic, _)| sizes.contains_key(topic)).take(WAITS_MAX) {
            found.add(&topic, cause);
        }
        found
    }

    /// The groups whose local use conflicts with the copy. Only storing offsets reveals that, so
    /// this advances the periodic copy.
    async fn conflicts(&self, topics: &[LocalTopic]) -> Obstacles {
        let began = Instant::now();
        let guard = self.poll_lock.lock().await;
        // The step that held the lock may have stored them meanwhile.
        if self.state.lock().stored_at.is_none_or(|at| at <= began) {
            self.step().await;
        }
        drop(guard);
        let mut found = Obstacles::default();
        let state = self.state.lock();
        // The periodic copy may be failing while an operator resolves the conflict.
        if state.next_read.is_some_and(|at| at.elapsed() < CONFLICT_AGE_MAX) {
            for topic in topics {
                for finding in state.conflicts.get(&topic.id).into_iter().flatten() {
                    found.add(&topic.name, format!("group {}; {}", finding.subject, finding.message));
                }
            }
        }
        found
    }

    /// One step of the periodic copy. Contacts the source only while topics fetch.
    pub async fn poll(&self) {
        let _guard = self.poll_lock.lock().await;
        self.step().await;
    }

    async fn step(&self) {
        if self.run.topics(|state| state.is_fetching()).is_empty() {
            let mut state = self.state.lock();
            state.pending = None;
            state.status.waiting_for = None;
            state.waiting_since = None;
            state.is_held = false;
            state.read_findings.clear();
            state.config_findings.clear();
            state.moved.clear();
            return;
        }
        if self.state.lock().next_read.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let waiting_for = self.advance().await.err();
        let is_first_copy = self.status().read_ms.is_none()
            && self.run.topics(|state| state.is_fetching()).iter().any(|topic| topic.mirrored.caught_up_ms.is_none());
        let mut state = self.state.lock();
        let since = state.waiting_since.unwrap_or_else(Instant::now);
        state.waiting_since = (waiting_for.is_some() && !is_first_copy).then_some(since);
        state.status.waiting_for = waiting_for;
    }

    /// Takes a snapshot or continues with the pending one, and stores it if its records are here.
    /// The error says what it waits for.
    async fn advance(&self) -> Result<(), String> {
        let pending = self.state.lock().pending.take();
        let mut snapshot = match pending.filter(|snapshot| snapshot.is_current(&self.run.ctx.image())) {
            Some(snapshot) => snapshot,
            None => self.take_snapshot(None).await?,
        };
        self.copy_due_configs(&mut snapshot).await;
        if let Some((_, waiting_for)) = snapshot.check(&self.run).await.pop_first() {
            snapshot.refresh(&self.run).await;
            let is_supported = self.run.ctx.image().features.is_finalized(FeatureLevel::METADATA_8);
            let is_due = is_supported && snapshot.began.elapsed() >= HOLD_AFTER;
            let failure = if is_due { self.store_held(&mut snapshot).await.err() } else { None };
            self.state.lock().pending = Some(snapshot);
            return Err(failure.map(|cause| format!("{cause}, and for ")).unwrap_or_default() + &waiting_for);
        }
        let outcome = self.store(&mut snapshot, ReadMode::Committed).await;
        self.state.lock().next_read = Some(snapshot.began + PAUSE_PER_ENTRY * snapshot.size() as u32);
        if let Some(waiting_for) = outcome.failure.or_else(|| snapshot.groups.gap()) {
            return Err(waiting_for);
        }
        if !snapshot.topics.is_empty() {
            self.record_read(snapshot.read_ms).await;
        }
        // The log start may have passed these offsets while they waited.
        if snapshot.is_superseded { self.store_held(&mut snapshot).await } else { Ok(()) }
    }

    /// Gives each group an offset within the log, so that `auto.offset.reset` cannot move it to the
    /// end after a failover. Without the source, `pending` still lets it follow the log start.
    async fn store_held(&self, pending: &mut Snapshot) -> Result<(), String> {
        let began = Instant::now();
        let mut newer = self.take_snapshot(None).await.ok();
        if let Some(newer) = &mut newer {
            self.copy_due_configs(newer).await;
        }
        pending.is_superseded = true;
        let snapshot = newer.as_mut().unwrap_or(pending);
        let progress = self.run.ctx.progress(&self.run.name).await;
        // A log that has restarted empty has a lower high watermark until that is replicated.
        let log_starts = progress.into_iter().map(|(id, local)| (id, local.log_start.min(local.high_watermark)));
        snapshot.log_starts = Some(log_starts.collect());
        let outcome = self.store(snapshot, ReadMode::Committed).await;
        snapshot.log_starts = None;
        outcome.failure.map_or(Ok(()), Err)?;
        self.state.lock().next_read = Some(began + PAUSE_PER_ENTRY * snapshot.size() as u32);
        Ok(())
    }

    /// Stores the final offsets of topics whose records are all here. Returns for each topic
    /// whether it may switch, or what it waits for.
    pub async fn finish(&self, topics: &[TopicId]) -> BTreeMap<TopicId, Result<(), String>> {
        let mut results = BTreeMap::new();
        let others = self.store_final(topics, &mut results).await.err();
        let others = others.unwrap_or_else(|| "the source to list the topic".to_owned());
        topics.iter().map(|id| (*id, results.remove(id).unwrap_or_else(|| Err(others.clone())))).collect()
    }

    /// The work of `finish`. An error applies to the topics that have no entry in `results`.
    async fn store_final(
        &self,
        topics: &[TopicId],
        results: &mut BTreeMap<TopicId, Result<(), String>>,
    ) -> Result<(), String> {
        let mut snapshot = self.take_snapshot(Some(topics.iter().copied().collect())).await?;
        let mut waits = snapshot.check(&self.run).await;
        waits.extend(snapshot.groups.busy_topics());
        for (name, waiting_for) in waits {
            results.extend(snapshot.topics.remove(&name).map(|topic| (topic.id, Err(waiting_for))));
        }
        snapshot.groups.gap().map_or(Ok(()), Err)?;
        if snapshot.topics.is_empty() {
            return Ok(());
        }
        self.copy_configs(&snapshot).await.map_err(|error| format!("the group configs: {error}"))?;
        let outcome = self.store(&mut snapshot, ReadMode::Final).await;
        outcome.failure.map_or(Ok(()), Err)?;
        if let Some(id) = outcome.omitted.keys().find(|id| !snapshot.groups.groups.contains_key(*id)) {
            return Err(format!("the source to confirm that group {} is deleted", printable(id)));
        }
        let conflicts: BTreeMap<_, _> = outcome.conflicts.iter().map(|(id, topic, why)| (*topic, (id, why))).collect();
        for topic in snapshot.topics.values() {
            let result = conflicts.get(&topic.id).map_or(Ok(()), |(id, conflict)| {
                Err(format!("group {}; {}", printable(id), explain(conflict, &self.run.name, &topic.name)))
            });
            results.insert(topic.id, result);
        }
        Ok(())
    }

    /// A final snapshot of the `promoted` topics, or a periodic one of all that fetch.
    async fn take_snapshot(&self, promoted: Option<BTreeSet<TopicId>>) -> Result<Snapshot, String> {
        let mut topics = self.run.topics(|state| state.is_fetching());
        topics.retain(|topic| promoted.as_ref().is_none_or(|promoted| promoted.contains(&topic.id)));
        let mode = if promoted.is_some() { ReadMode::Final } else { ReadMode::Committed };
        let expected = self.state.lock().expected.clone();
        let snapshot = Snapshot::take(&self.run, topics, mode, &expected).await;
        let snapshot = snapshot.map_err(|error| format!("the source's groups: {error}"))?;

        let sets: Vec<_> = snapshot.groups.groups.values().map(Group::topics).collect();
        let mut state = self.state.lock();
        state.read_findings = snapshot.groups.findings();
        if snapshot.groups.incomplete.is_none() {
            let count = sets.iter().filter(|set| set.iter().any(|name| snapshot.topics.contains_key(name))).count();
            state.status.count = if mode == ReadMode::Final { count.max(state.status.count) } else { count };
        }
        Ok(snapshot)
    }

    async fn store(&self, snapshot: &mut Snapshot, mode: ReadMode) -> Outcome {
        let mut writer = self.writer.lock().await;
        let began = Instant::now();
        self.state.lock().drop_superseded_topics(snapshot, mode);
        let mut outcome = writer.store(&self.run, snapshot).await;
        let moved = self.moved.lock().extract(snapshot, &mut outcome);

        let names: BTreeMap<TopicId, &str> = snapshot.topics.values().map(|t| (t.id, t.name.as_str())).collect();
        let mut conflicts = BTreeMap::<TopicId, Vec<MirrorFinding>>::new();
        for (group, topic_id, conflict) in outcome.conflicts.iter().take(FINDINGS_MAX) {
            let message = explain(conflict, &self.run.name, names.get(topic_id).copied().unwrap_or_default());
            conflicts.entry(*topic_id).or_default().push(problem("group", group, message));
        }
        let mut state = self.state.lock();
        if outcome.failure.is_none() {
            if snapshot.groups.gap().is_none() {
                state.replaced.record(&self.run.ctx.image(), snapshot.topics.values().map(|topic| topic.id));
            }
            if mode == ReadMode::Committed {
                state.stored_at = Some(began);
                state.is_held = snapshot.is_held();
            }
            let moved = moved.iter().take(FINDINGS_MAX);
            state.moved = moved.map(|id| notice("group", id, "it has moved here, and keeps its own offsets")).collect();
            state.conflicts.retain(|id, _| !names.contains_key(id));
            // A final snapshot does not show which groups have copies for the other topics.
            state.expected.retain(|id, _| mode == ReadMode::Final || !snapshot.groups.groups.contains_key(id));
        }
        state.conflicts.extend(conflicts);
        state.expected.extend(outcome.omitted.clone());
        outcome
    }

    /// Copies the group configs if they are due. A new queue or topic makes them due at once. If
    /// the copy fails, a new queue counts as unread.
    async fn copy_due_configs(&self, snapshot: &mut Snapshot) {
        let is_due = self.state.lock().are_configs_due(snapshot);
        if is_due && let Err(error) = self.copy_configs(snapshot).await {
            tracing::debug!(mirror = self.run.name, %error, "cannot copy group configs");
            let state = self.state.lock();
            for (id, group) in &mut snapshot.groups.groups {
                if group.is_share && !state.configured_queues.contains(id) {
                    group.error.get_or_insert_with(|| error.clone());
                }
            }
        }
    }

    /// Copies the group configs. Fails only if a retry may help.
    async fn copy_configs(&self, snapshot: &Snapshot) -> Result<(), MirrorError> {
        let _guard = self.config_lock.lock().await;
        self.state.lock().next_configs = Some(Instant::now() + CONFIG_INTERVAL);
        if self.run.mirror().is_some_and(|mirror| mirror.phase != MirrorPhase::Closed) {
            let findings = match configs::copy(&self.run, snapshot).await {
                Err(error) if !error.is_retriable() => vec![configs::failure("*", &error)],
                copied => copied?,
            };
            self.state.lock().config_findings = findings;
        }
        let mut state = self.state.lock();
        state.configured_queues = queues(snapshot).cloned().collect();
        state.configured_topics = snapshot.topics.values().map(|topic| topic.id).collect();
        Ok(())
    }

    /// Records when the offsets were read. The metadata keeps that for a failover that finds no
    /// coordinator.
    async fn record_read(&self, at_ms: i64) {
        self.state.lock().status.read_ms = Some(at_ms);
        let recorded = self.run.mirror().and_then(|mirror| mirror.groups_read_ms);
        if recorded.is_none_or(|recorded| self.status().count > 0 && at_ms.abs_diff(recorded) >= RECORD_INTERVAL_MS)
            && let Err(error) = self.run.change_all(vec![CoordinatorChange::GroupsRead { at_ms }]).await
        {
            tracing::debug!(mirror = self.run.name, %error, "cannot record when the group offsets were read");
        }
    }
}

fn queues(snapshot: &Snapshot) -> impl Iterator<Item = &String> {
    snapshot.groups.groups.iter().filter(|(_, group)| group.is_share).map(|(id, _)| id)
}

impl SyncState {
    fn are_configs_due(&self, snapshot: &Snapshot) -> bool {
        self.next_configs.is_none_or(|at| at <= Instant::now())
            || queues(snapshot).any(|id| !self.configured_queues.contains(id))
            || snapshot.topics.values().any(|topic| !self.configured_topics.contains(&topic.id))
    }

    /// An error for the status once the periodic copy has waited for `STALL_AFTER`.
    fn stall(&self, now_ms: i64) -> Option<MirrorFinding> {
        let cause = self.status.waiting_for.as_ref()?;
        let age = self.status.read_ms.map(|at| rounded_duration(now_ms.saturating_sub(at).max(0) as f64 / 1000.0));
        let age = age.map_or_else(|| "have never been copied".to_owned(), |age| format!("are {age} old"));
        let message = format!("the offsets {age}, and their copy has waited for over a minute, now for {cause}");
        (self.waiting_since?.elapsed() > STALL_AFTER).then(|| problem("group", "*", message))
    }

    /// Removes the topics from a periodic snapshot whose final offsets may be newer.
    fn drop_superseded_topics(&mut self, snapshot: &mut Snapshot, mode: ReadMode) {
        if mode == ReadMode::Final {
            let now = Instant::now();
            self.finished.extend(snapshot.topics.values().map(|topic| (topic.id, now)));
        } else {
            let began = snapshot.began;
            snapshot.topics.retain(|_, topic| self.finished.get(&topic.id).is_none_or(|at| *at < began));
            // While held offsets are stored, an older snapshot is pending and needs these times.
            self.finished.retain(|_, at| *at >= began || snapshot.is_held());
        }
    }
}
