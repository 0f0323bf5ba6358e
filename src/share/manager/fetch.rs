//! A share fetch: waits for records, reserves memory for the response, and fills it.

use super::ShareManager;
use super::acquire::{Acquisition, Space};
use super::context::Arrival;
use super::poll::{LongPoll, Requester};
use super::slot::{Slot, isolation};
use crate::partition::{AcquiredRange, Holder};
use crate::rpc::RpcError;
use bytes::Bytes;
use rookery_base::memory::MemoryReservation;
use rookery_coordinator::group::share::FencingToken;
use rookery_raft::ids::TopicIdPartition;
use rookery_replica::consumer::response_budget;
use std::sync::Arc;
use std::time::Duration;

pub struct ShareFetch<'a> {
    pub group: &'a str,
    /// The owner of the locks. An HTTP consumer (a *receiver*) gets only uncompressed batches.
    pub holder: Holder,
    /// Without duplicates, in any order.
    pub partitions: &'a [TopicIdPartition],
    pub arrived: Arrival,
    pub max_wait: Duration,
    /// Wait for about this much, or for `max_records`.
    pub min_bytes: usize,
    /// The first batch may exceed it (KIP-74).
    pub max_bytes: usize,
    pub max_records: usize,
    /// Whether `max_records` also applies within a batch (KIP-1206).
    pub strict: bool,
    /// Overrides the group's lock duration.
    pub lock: Option<Duration>,
}

#[derive(Debug, Default)]
pub struct FetchOutcome {
    /// The partitions that have records or an error.
    pub partitions: Vec<(TopicIdPartition, Result<AcquiredBatches, RpcError>)>,
    /// To be kept until the records are sent.
    pub memory: Option<MemoryReservation>,
}

/// The records that one fetch has locked on one partition.
#[derive(Debug)]
pub struct AcquiredBatches {
    /// Ascending. They hold every offset of `ranges`, and perhaps other records.
    pub batches: Vec<Bytes>,
    pub ranges: Vec<AcquiredRange>,
    pub token: FencingToken,
    pub acquisition: u64,
    pub lock: Duration,
}

impl ShareManager {
    /// Waits for records, and acquires them. If the future is dropped, they become
    /// available again and the delivery does not count.
    pub async fn fetch(&self, request: ShareFetch<'_>) -> FetchOutcome {
        let ShareFetch { group, partitions, arrived, max_wait, max_bytes, max_records, .. } = request;
        let mut fetched = FetchOutcome::default();
        if max_records == 0 {
            return fetched;
        }
        let budget = self.context.parts.replicas.response_budget();
        let requester = Requester::Fetch(&request.holder);
        let mut poll = LongPoll::begin(&self.table, group, requester, partitions, arrived, max_wait);
        let mut bytes_needed = response_budget::SMALL;
        loop {
            let slots = poll.next(max_records).await;
            if slots.is_empty() {
                break;
            }
            if request.min_bytes > 1 && !has_min_bytes(&slots, &request).await && poll.linger(&slots).await {
                continue;
            }
            let mut memory = budget.reserve(bytes_needed, max_bytes).await;
            // A pool that is smaller than `bytes_needed` grants all it has.
            let mut space = Space::new(max_records, max_bytes, memory.bytes().max(bytes_needed));
            let mut acquisitions = Vec::new();
            for slot in &slots {
                match Acquisition::run(slot, &request, &mut space).await {
                    Ok(acquisition) => acquisitions.extend(acquisition),
                    // The poll replaces the slot, or reports why it closed.
                    Err(_) if slot.is_closed() => {}
                    Err(error) => poll.fail(slot.key.partition, error),
                }
                if space.is_full() {
                    break;
                }
            }
            let sent = acquisitions.into_iter().filter_map(Acquisition::send);
            fetched.partitions.extend(sent.map(|(id, acquired)| (id, Ok(acquired))));
            if !fetched.partitions.is_empty() {
                if space.refused.is_some() {
                    budget.note_backlog(memory.bytes(), max_bytes);
                }
                memory.keep(space.used);
                fetched.memory = Some(memory);
                break;
            }
            drop(memory);
            match space.refused {
                Some(first_batch) if first_batch > bytes_needed => bytes_needed = first_batch,
                _ if poll.is_overdue() => break,
                _ => tokio::task::yield_now().await,
            }
        }
        fetched.partitions.extend(poll.errors().map(|(id, error)| (id, Err(error))));
        fetched
    }

    /// Waits until a receiver's fetch would probably get a record or an error. Acquires nothing.
    pub async fn ready(&self, group: &str, partitions: &[TopicIdPartition], max_wait: Duration) -> bool {
        let mut poll = LongPoll::begin(&self.table, group, Requester::Readiness, partitions, self.arrival(), max_wait);
        !poll.next(1).await.is_empty() || poll.errors().next().is_some()
    }

    /// Unlocks fetched records that could not be sent. The delivery does not count.
    pub fn cancel(&self, group: &str, partition: TopicIdPartition, acquired: &AcquiredBatches) {
        let Some(slot) = self.table.get(group, partition) else { return };
        let _ = slot.update(|active, _| {
            if active.token == acquired.token {
                active.records.cancel(acquired.acquisition);
            }
        });
    }
}

/// Estimates the backlog from its first batch, without acquiring it.
async fn has_min_bytes(slots: &[Arc<Slot>], request: &ShareFetch<'_>) -> bool {
    let mut records = 0usize;
    let mut bytes = 0usize;
    for slot in slots {
        let _turn = slot.reader.turn().await;
        let Ok((Some(from), backlog)) = slot.with(|active| (active.records.next_offset(), active.backlog())) else {
            continue;
        };
        // The acquisition reports the error.
        let Ok(Some(chunk)) = slot.read(from, isolation(&slot.policy()), 0).await else { return true };
        let Some(batch) = chunk.batch_at(from) else { continue };
        let offsets = (batch.next_offset() - batch.base_offset()) as usize;
        records = records.saturating_add(backlog);
        bytes = bytes.saturating_add(backlog.saturating_mul(batch.size()) / offsets);
    }
    records >= request.max_records || bytes >= request.min_bytes.min(request.max_bytes)
}
