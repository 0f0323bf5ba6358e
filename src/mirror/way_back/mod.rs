//! A *return*: produces records back to a mirror's source, such as Kafka. It covers those written
//! here since the *switch*, the promotion or failover that made the topic writable. The operator
//! gets a warning about records or offsets that were not returned exactly.
//!
//! The coordinator works in rounds. A round prepares the source's topics (`setup`), decides how far
//! each partition may go (`topic`), and copies that much (`copy`, `chunk`, `producer`). Once a
//! finishing topic is quiet and copied, it translates the groups' offsets (`translation`,
//! `search`), and commits them (`offsets`) and `Returned`.
//!
//! # Invariants
//!
//! 1. Records and their `checkpoint` commit in one transaction on the source, and a producer reads
//!    the checkpoints after it has fenced its predecessor. So a `read_committed` consumer sees each
//!    record once, whatever crashes.
//! 2. The copy never waits for a group. A translation needs only the checkpoint and the two logs.
//! 3. A translated offset never lies above a returned record that its group would still read here.
//!    It lies above all that the group has consumed, or the topic gets a warning.
//! 4. Group offsets are committed after the topic's records, and the commit is safe to repeat.
//! 5. A return whose checkpoints were deleted or have expired starts again only with a warning, and
//!    after a promotion only on an operator's request.
//! 6. A refused batch ends its partition's part of a transaction, and fails only its topic.
//! 7. A partition that is behind for longer than `delete.retention.ms` does not pass a gap in its
//!    log, which may have held a tombstone. If that config was raised, the topic gets a warning.

mod checkpoint;
mod chunk;
mod copy;
mod offsets;
mod producer;
mod progress;
mod search;
mod setup;
mod start;
mod topic;
mod translation;

pub use progress::returned_ends;
pub use start::check_start;

use crate::coordinator::{LocalTopic, MirrorRun, Origin, TopicNote, notice};
use crate::error::MirrorError;
use crate::reader::Readers;
use offsets::LocalGroups;
use producer::Producer;
use rookery_coordinator::group::mirrored::OWN_GROUP_PREFIX;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicPartition};
use rookery_raft::mirror::{TopicChange, TopicState};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use topic::{LocalState, TopicReturn, Work};
use translation::Translations;

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const SEARCH_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

struct WayBack {
    readers: Readers,
    /// With slots of their own, so that a long search does not hold up the copy.
    search_readers: Arc<Readers>,
    producer: Option<Producer>,
    topics: BTreeMap<TopicId, TopicReturn>,
}

pub async fn run(run: MirrorRun) {
    let readers = Readers::new(run.clone(), Duration::ZERO);
    let search_readers = Arc::new(Readers::new(run.clone(), SEARCH_RETRY_TIMEOUT));
    let mut way_back = WayBack { readers, search_readers, producer: None, topics: BTreeMap::new() };
    loop {
        let next_round = Instant::now() + ROUND_INTERVAL;
        let error = way_back.round(&run).await.err();
        way_back.report(&run, error.as_deref());
        sleep_until(next_round).await;
    }
}

impl WayBack {
    /// Runs one round. An error concerns all topics.
    async fn round(&mut self, run: &MirrorRun) -> Result<(), String> {
        if self.producer.is_none() {
            // Reads the source's ends again: a partition without a checkpoint is compared with
            // them.
            self.topics.values_mut().for_each(|state| state.destination = None);
        }
        let topics = self.ready_topics(run).await;
        let producer = match self.producer.take() {
            _ if topics.is_empty() => return Ok(()),
            Some(producer) => producer,
            None => {
                let name = format!("{OWN_GROUP_PREFIX}{}", run.name);
                let started = Producer::start(&run.source, &name).await;
                started.map_err(|error| format!("cannot start the producer {name} on the source: {error}"))?
            }
        };
        let producer = self.producer.insert(producer);
        let progress = run.ctx.progress(&run.name).await;
        let groups = LocalGroups::read(run).await;
        let local = LocalState { image: run.ctx.image(), progress, groups };
        // The topics without a failure share the first queue. The others follow, oldest first.
        let mut queues: BTreeMap<Option<(Instant, TopicId)>, VecDeque<_>> = BTreeMap::new();
        let mut finished = Vec::new();
        let mut translations = Translations::new();
        let mut needs_reload = false;
        for topic in topics {
            let state = self.topics.entry(topic.id).or_default();
            if let Err(error) = state.check_progress(&self.readers, &topic, &producer.stored).await {
                state.fail(error);
                needs_reload = true;
                continue;
            }
            match state.plan(&run.ctx, &topic, &local, &producer.stored) {
                Ok(Work::Copy(copies)) => {
                    queues.entry(state.retry_at.map(|at| (at, topic.id))).or_default().extend(copies);
                }
                Ok(Work::Finish(checkpoints)) => {
                    let Ok(groups) = &local.groups else { continue };
                    match state.translator.poll(&self.search_readers, producer.id, &checkpoints, groups).await {
                        Ok(Some(of_topic)) => {
                            translations.extend(of_topic);
                            finished.push(topic);
                        }
                        Ok(None) => state.note.waiting_for = Some("the translation of group offsets".to_owned()),
                        Err(error) => state.fail(error),
                    }
                }
                Err(error) => state.fail(error),
            }
        }
        let result = match &local.groups {
            Ok(groups) => self.finish(run, &finished, groups, &translations).await,
            Err(error) => Err(format!("the return cannot finish: {error}")),
        };
        self.report(run, result.as_ref().err().map(String::as_str));
        for (retry, queue) in queues {
            let Some(producer) = self.producer.take() else { break };
            self.producer = copy::copy(&self.readers, producer, queue, &mut self.topics).await;
            let retried = retry.and_then(|(_, id)| self.topics.get_mut(&id));
            if let Some(state) = retried.filter(|state| state.destination.is_some()) {
                state.succeed();
            }
        }
        if needs_reload {
            self.producer = None;
        }
        result
    }

    /// The returning topics that are set up and not in a backoff.
    async fn ready_topics(&mut self, run: &MirrorRun) -> Vec<LocalTopic> {
        let mut topics = run.topics(|state| matches!(state, TopicState::Returning { .. }));
        topics.retain(|topic| self.topics.entry(topic.id).or_default().is_due());
        let unprepared: Vec<LocalTopic> = topics.iter().filter(|topic| !self.is_prepared(topic)).cloned().collect();
        for (id, result) in setup::prepare(run, unprepared).await {
            let state = self.topics.entry(id).or_default();
            match result {
                Ok(destination) => state.destination = Some(destination),
                Err(error) => state.fail(error),
            }
        }
        topics.retain(|topic| self.is_prepared(topic));
        topics
    }

    fn is_prepared(&self, topic: &LocalTopic) -> bool {
        self.topics.get(&topic.id).and_then(|state| state.destination.as_ref()).is_some_and(|destination| {
            destination.revision == topic.mirrored.revision && destination.ends.len() == topic.image.partitions.len()
        })
    }

    async fn finish(
        &mut self,
        run: &MirrorRun,
        topics: &[LocalTopic],
        groups: &LocalGroups,
        translations: &Translations,
    ) -> Result<(), String> {
        if topics.is_empty() || run.mirror().is_none() {
            return Ok(());
        }
        let mut outcome = groups.commit(run, topics, translations).await;
        let mut changes = Vec::new();
        for topic in topics {
            let state = self.topics.entry(topic.id).or_default();
            for (_, warning) in outcome.warnings.iter().filter(|(name, _)| *name == topic.image.name) {
                state.warn(&topic.name, warning.clone());
            }
            match outcome.errors.remove(&topic.image.name) {
                Some(error) => state.fail(error),
                None => changes.push(topic.change(TopicChange::Returned)),
            }
        }
        // A command that waits for `Returned` must already see the warnings.
        self.report(run, None);
        run.change_all(changes).await.map_err(|error| error.to_string())
    }

    /// Publishes the notes and warnings, and forgets the topics whose return was cancelled.
    fn report(&mut self, run: &MirrorRun, error: Option<&str>) {
        let mut previous = std::mem::take(&mut self.topics);
        let mut findings = Vec::new();
        for topic in run.topics(|state| matches!(state, TopicState::Returning { .. } | TopicState::Returned)) {
            let Some(state) = previous.remove(&topic.id) else { continue };
            findings.extend(state.warnings.iter().map(|warning| notice("topic", &topic.name, warning)));
            if topic.mirrored.state != TopicState::Returned {
                let error = error.map(str::to_owned).or_else(|| state.note.error.clone());
                let lag = state.note.lag.filter(|_| error.is_none());
                run.set_note(topic.id, TopicNote { error, lag, waiting_for: state.note.waiting_for.clone() });
            }
            self.topics.insert(topic.id, state);
        }
        run.observations.lock().set_findings(Origin::Return, findings);
    }
}

/// Nests the partitions of a request in their topics.
fn by_topic<'a, P, T>(
    partitions: impl IntoIterator<Item = (&'a TopicPartition, P)>,
    topic: impl Fn(SmolStr, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<&str, Vec<P>> = BTreeMap::new();
    for (partition, item) in partitions {
        topics.entry(&*partition.topic).or_default().push(item);
    }
    topics.into_iter().map(|(name, items)| topic(name.into(), items)).collect()
}

fn group_coordinator(found: &BTreeMap<String, Result<i32, MirrorError>>, group: &str) -> Result<i32, MirrorError> {
    found.get(group).cloned().unwrap_or_else(|| Err(ErrorCode::CoordinatorNotAvailable.into()))
}
