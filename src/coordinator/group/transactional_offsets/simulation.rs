//! Commits, transactions, deletions, rewrites and failovers in random order on one shard.
//!
//! After every step the shard must agree with a model that keeps the whole history: a partition's
//! offset is its last record that is plain or belongs to a committed transaction.
//! Responses and effects must wait for the high watermark.
//!
//! A *rewrite* is the runtime's compaction: it appends the live records of the oldest batches
//! again. An *effect* is I/O that the shard starts once its records are committed.

use super::{TransactionalCommit, marker_write, offsets_write};
use crate::batch::LogBatch;
use crate::event_loop::{DirectAppend, DirectWrite};
use crate::group::{GroupRequest, GroupShard, OffsetCommitRequest, OffsetDeleteRequest, bench};
use crate::{
    Access, Appended, CoordinatorError, CoordinatorShard, EventLoop, LoopLimits, Now, RewriteLimits, ShardOutput,
};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::batch::TransactionMarker;
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const NOW: Now = Now { monotonic: Duration::ZERO, unix_ms: 0 };
const GROUP: &str = "g";
const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];
const STEPS: i64 = 300;

enum Event {
    /// A write without an offset is a deletion.
    Write {
        producer: Option<i64>,
        topics: Vec<&'static str>,
        offset: Option<i64>,
    },
    Marker {
        producer: i64,
        commit: bool,
    },
}

#[derive(Default)]
struct Log {
    batches: Vec<LogBatch>,
    start: i64,
}

impl Log {
    fn end(&self) -> i64 {
        self.batches.last().map_or(self.start, |batch| batch.last_offset + 1)
    }

    fn append(&mut self, bytes: &Bytes) -> Appended {
        let batch = LogBatch::decode_all(bytes).expect("the batch is valid").remove(0).placed_at(self.end());
        let appended = Appended { base_offset: batch.base_offset, last_offset: batch.last_offset };
        self.batches.push(batch);
        appended
    }
}

struct Run {
    rng: StdRng,
    event_loop: EventLoop<GroupShard>,
    log: Arc<Mutex<Log>>,
    high_watermark: i64,
    /// Each event with the log end after it.
    history: Vec<(i64, Event)>,
    /// Responses and effects, each with the offset that the high watermark must reach first.
    waiting: Vec<(i64, oneshot::Receiver<Result<(), CoordinatorError>>)>,
}

/// Runs one seed, and returns the final log start.
pub(crate) fn simulate_offsets(seed: u64) -> Result<i64, Violation> {
    let rng = StdRng::seed_from_u64(seed);
    let mut run = Run {
        rng,
        event_loop: load(&[]),
        log: Arc::default(),
        high_watermark: 0,
        history: Vec::new(),
        waiting: Vec::new(),
    };
    for step in 0..STEPS {
        run.step(step);
        run.check()?;
        run.check_waiting()?;
    }
    Ok(run.log.lock().start)
}

fn load(batches: &[LogBatch]) -> EventLoop<GroupShard> {
    let rewrite = RewriteLimits { records_min: 1, live_percent_max: 100, ..RewriteLimits::default() };
    // Every event of two records exceeds the batch size.
    let limits = LoopLimits { batch_bytes_max: 1, rewrite, ..LoopLimits::default() };
    let shard = GroupShard::new(Arc::default(), StdRng::seed_from_u64(0), &StateBudget::unlimited(StateKind::Groups));
    let mut event_loop = EventLoop::new(shard, limits);
    batches.iter().for_each(|batch| event_loop.replay(batch.clone()).expect("the records are valid"));
    event_loop.loaded(NOW);
    event_loop
}

fn commit_of(topics: &[&str], offset: i64) -> OffsetCommitRequest {
    let of_topic = |topic: &str| bench::commit(GROUP, -1, "", topic, offset);
    OffsetCommitRequest { topics: topics.iter().flat_map(|topic| of_topic(topic).topics).collect(), ..of_topic("") }
}

impl Run {
    fn step(&mut self, step: i64) {
        let producer = self.rng.random_range(0..3);
        let mut topics: Vec<_> = (0..2).map(|_| *TOPICS.choose(&mut self.rng).expect("not empty")).collect();
        let event = match self.rng.random_range(0..20) {
            0 => {
                let commit = commit_of(&topics, step);
                let access = Access::Write { bytes: commit.record_bytes() };
                let apply = |shard: &mut GroupShard, now, out: &mut ShardOutput<GroupShard>| {
                    let result = shard.apply_commit(now, commit, 9, out);
                    shard.report_usage();
                    result
                };
                self.event_loop.call(NOW, access, apply, oneshot::channel().0);
                Event::Write { producer: None, topics, offset: Some(step) }
            }
            1 => {
                topics.truncate(1);
                let delete = OffsetDeleteRequest { group_id: GROUP.into(), topics: vec![(topics[0].into(), vec![0])] };
                self.event_loop.handle(NOW, step as u64, GroupRequest::DeleteOffsets(delete));
                Event::Write { producer: None, topics, offset: None }
            }
            2..5 => {
                let offsets = commit_of(&topics, step);
                let commit = TransactionalCommit {
                    producer_id: producer,
                    producer_epoch: 0,
                    api_version: 5,
                    client_host: "".into(),
                    offsets,
                };
                self.write(offsets_write(commit, self.append()));
                Event::Write { producer: Some(producer), topics, offset: Some(step) }
            }
            5..9 => {
                let commit = self.rng.random_bool(0.7);
                self.write(marker_write(move || TransactionMarker::new(producer, 0, 0, commit), self.append()));
                Event::Marker { producer, commit }
            }
            9..15 => return self.replicate(),
            15..19 => return self.rewrite(),
            _ => return self.fail_over(),
        };
        self.flush();
        self.history.push((self.log.lock().end(), event));
    }

    fn append(&self) -> DirectAppend {
        let log = self.log.clone();
        Box::new(move |batch, _| Ok(log.lock().append(&batch)))
    }

    fn write<T: Send + 'static>(&mut self, write: DirectWrite<GroupShard, T>) {
        let (reply, _response) = oneshot::channel();
        self.event_loop.write_directly(NOW, write, reply).expect("the log accepts everything");
    }

    fn flush(&mut self) {
        while let Some(batch) = self.event_loop.next_append(NOW) {
            self.event_loop.appended(NOW, self.log.lock().append(&batch));
        }
    }

    /// A batch boundary between the high watermark and the log end.
    fn unreplicated_offset(&mut self) -> i64 {
        let ends: Vec<_> = self
            .log
            .lock()
            .batches
            .iter()
            .map(|batch| batch.last_offset + 1)
            .filter(|end| *end >= self.high_watermark)
            .collect();
        ends.choose(&mut self.rng).copied().unwrap_or(self.high_watermark)
    }

    fn replicate(&mut self) {
        self.high_watermark = self.unreplicated_offset();
        self.event_loop.high_watermark(NOW, self.high_watermark);
        if let Some(start) = self.event_loop.log_start_due() {
            assert!(start <= self.high_watermark);
            let mut log = self.log.lock();
            log.start = start;
            log.batches.retain(|batch| batch.base_offset >= start);
        }
    }

    fn rewrite(&mut self) {
        if self.event_loop.needs_rewriting(self.log.lock().start) {
            let first = self.log.lock().batches.iter().take(self.rng.random_range(1..20)).cloned().collect();
            self.event_loop.rewrite(first);
            self.flush();
        }
    }

    fn fail_over(&mut self) {
        let end = self.unreplicated_offset();
        let mut log = self.log.lock();
        log.batches.retain(|batch| batch.last_offset < end);
        self.history.retain(|(after, _)| *after <= end);
        self.event_loop = load(&log.batches);
        self.waiting.clear();
        self.event_loop.high_watermark(NOW, self.high_watermark);
    }

    /// The model's offset of a topic in the log below `end`, and whether it can still change.
    fn expected(&self, topic: &str, end: i64) -> (Option<i64>, bool) {
        let mut outcomes = BTreeMap::new();
        let mut pending = false;
        for (_, event) in self.history.iter().rev().filter(|(after, _)| *after <= end) {
            match event {
                Event::Marker { producer, commit } => _ = outcomes.insert(*producer, *commit),
                Event::Write { topics, .. } if !topics.contains(&topic) => {}
                Event::Write { producer, offset, .. } => match producer.map_or(Some(&true), |id| outcomes.get(&id)) {
                    Some(true) => return (*offset, pending),
                    Some(false) => {}
                    None => pending = true,
                },
            }
        }
        (None, pending)
    }

    /// Adds a response and an effect that depend on the whole log, and checks all that wait.
    fn check_waiting(&mut self) -> Result<(), Violation> {
        let (reply, response) = oneshot::channel();
        let (started, effect) = oneshot::channel();
        let request_effect = move |shard: &mut GroupShard, _: Now, _: &mut ShardOutput<GroupShard>| {
            let effects = CoordinatorShard::effects(shard).expect("a group shard has effects");
            effects.after_commit(async move { started.send(Ok(())) }, |_, _, _, _| ());
        };
        self.event_loop.call(NOW, Access::StableRead, request_effect, reply);
        self.event_loop.run_effects(NOW);
        let end = self.log.lock().end();
        self.waiting.extend([(end, response), (end, effect)]);
        for (end, receiver) in &mut self.waiting {
            let done = receiver.try_recv().is_ok();
            if done != (*end <= self.high_watermark) {
                let what = format!("a wait for offset {end} at high watermark {}: done is {done}", self.high_watermark);
                return Err(Violation::new("acked_durable", what));
            }
        }
        self.waiting.retain(|(end, _)| *end > self.high_watermark);
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        let offsets = &self.event_loop.shard().offsets;
        offsets.check_counts();
        for topic in TOPICS {
            let read = |latest| offsets.get(&GROUP.into(), &topic.into(), 0, latest).map(|value| value.offset);
            let found = ((read(true), offsets.is_pending(&GROUP.into(), &topic.into(), 0)), read(false));
            let expected = (self.expected(topic, i64::MAX), self.expected(topic, self.high_watermark).0);
            if found != expected {
                let what = format!("{topic}: ((latest, pending), replicated) is {found:?}, not {expected:?}");
                return Err(Violation::new("committed_offset", what));
            }
        }
        Ok(())
    }
}

#[test]
fn the_last_effective_record_wins_through_rewrites_and_failovers() {
    let log_starts = every_seed(seeds(40, 1), simulate_offsets);
    assert!(log_starts.iter().any(|start| *start > STEPS / 4), "the log start must move: {log_starts:?}");
}
