//! Drives a transaction coordinator shard without a runtime. The test decides when batches commit
//! and markers are written.

use super::records::{TransactionChange, encode};
use super::shard::{SendMarkers, TransactionShard};
use super::types::{Marker, Partitions, TransactionMetadata};
use crate::batch::{BatchKind, LogBatch};
use crate::{Appended, Completion, CoordinatorRecord, Effect, EventLoop, LoopLimits, Now};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_base::state_budget::StateBudget;
use rookery_raft::ids::TopicPartition;
use std::collections::VecDeque;
use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::oneshot;

pub const EXPIRATION_MS: u64 = 20_000;
pub const TIMEOUT_MAX_MS: i32 = 7_000;

pub type Batch = Vec<CoordinatorRecord>;

pub fn at(ms: u64) -> Now {
    Now { monotonic: Duration::from_millis(ms), unix_ms: ms as i64 }
}

pub fn partition(partition: i32) -> TopicPartition {
    TopicPartition { topic: "t".into(), partition }
}

pub fn record(id: &str, metadata: TransactionMetadata) -> CoordinatorRecord {
    encode(&TransactionChange { id: id.into(), value: Some(metadata) })
}

/// Markers that the shard is sending. Dropping this reports them as replicated.
pub struct MarkerJob {
    pub marker: Marker,
    pub partitions: Partitions,
    _done: oneshot::Sender<()>,
}

pub struct DrivenShard {
    pub events: EventLoop<TransactionShard>,
    /// Batches that are appended and not committed.
    pub tail: VecDeque<Batch>,
    pub jobs: mpsc::Receiver<MarkerJob>,
    effects: Vec<BoxFuture<'static, Completion<TransactionShard>>>,
    high_watermark: i64,
    end_offset: i64,
}

impl DrivenShard {
    pub fn load(
        now: Now,
        epoch: i32,
        budget: &StateBudget,
        next_connection: u64,
        committed: &Batch,
        tail: VecDeque<Batch>,
    ) -> Self {
        Self::load_with_hole(now, epoch, budget, next_connection, [&Batch::new(), committed], tail)
    }

    /// Records were lost between the two parts of `committed` (a *hole*), unless the first is
    /// empty.
    pub fn load_with_hole(
        now: Now,
        epoch: i32,
        budget: &StateBudget,
        next_connection: u64,
        committed: [&Batch; 2],
        tail: VecDeque<Batch>,
    ) -> Self {
        let (sender, jobs) = mpsc::channel();
        let send: SendMarkers = Box::new(move |marker, partitions| {
            let sender = sender.clone();
            Box::pin(async move {
                let (done, dropped) = oneshot::channel();
                sender.send(MarkerJob { marker, partitions, _done: done }).unwrap();
                let _ = dropped.await;
            })
        });
        let shard =
            TransactionShard::new(Duration::from_millis(EXPIRATION_MS), TIMEOUT_MAX_MS, budget, send, next_connection);
        let mut events = EventLoop::new(shard, LoopLimits::default()).with_coordinator_epoch(epoch);
        let mut end_offset = 0;
        for batch in committed.into_iter().chain(&tail).filter(|batch| !batch.is_empty()) {
            let base_offset = end_offset;
            end_offset += batch.len() as i64;
            let records = (base_offset..).zip(batch.iter().cloned()).collect();
            let last_offset = end_offset - 1;
            events.replay(LogBatch { base_offset, last_offset, kind: BatchKind::Plain, unix_ms: 0, records }).unwrap();
            if end_offset == committed[0].len() as i64 {
                events.load_hole();
            }
        }
        let high_watermark = (committed[0].len() + committed[1].len()) as i64;
        events.high_watermark(now, high_watermark);
        events.loaded(now);
        Self { events, tail, jobs, effects: Vec::new(), high_watermark, end_offset }
    }

    /// Runs timers and effects, and appends what the shard has written.
    pub fn poll(&mut self, now: Now) {
        self.events.tick(now);
        for effect in self.events.take_effects() {
            let Effect::Io(effect) = effect else { panic!("the shard only sends markers") };
            self.effects.push(effect);
        }
        self.effects.retain_mut(|effect| {
            let Some(completion) = effect.now_or_never() else { return true };
            self.events.complete(now, completion);
            false
        });
        while let Some(bytes) = self.events.next_append(now) {
            let records = LogBatch::decode_all(&bytes).unwrap().remove(0).records;
            let base_offset = self.end_offset;
            self.end_offset += records.len() as i64;
            self.tail.push_back(records.into_iter().map(|(_, record)| record).collect());
            self.events.appended(now, Appended { base_offset, last_offset: self.end_offset - 1 });
        }
    }

    /// Commits the oldest batch of the tail.
    pub fn commit(&mut self, now: Now) -> Option<Batch> {
        let batch = self.tail.pop_front()?;
        self.high_watermark += batch.len() as i64;
        self.events.high_watermark(now, self.high_watermark);
        Some(batch)
    }
}
