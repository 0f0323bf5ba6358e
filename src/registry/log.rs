//! Serves the committed records of `_schemas` on its leader. The readers are the tasks that load
//! each node's catalog (its copy of the schemas).

use crate::context::{MOVED, Route, STOPPING};
use crate::rpc::Call;
use crate::service::Registry;
use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use rookery_client::BatchFilter;
use rookery_peer::message::{self, invalid, refusal};
use rookery_peer::rpc::{Body, Rpc};
use rookery_peer::{Lane, PeerError, kind};
use rookery_protocol::batch::{RecordBatch, RecordBatches};
use rookery_protocol::messages::fetch::AbortedTransaction;
use rookery_raft::ids::LeaderEpoch;
use rookery_replica::partition::consumer_read::ReadOutcome;
use rookery_replica::{ConsumerFetch, IsolationLevel, Partition, ReplicaError};
use rookery_storage::{ReadLimit, blocking};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LIMIT: ReadLimit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
const LONG_POLL: Duration = Duration::from_secs(2);

/// A reader's place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub offset: i64,
    /// The leader epoch of the record before `offset`.
    epoch: LeaderEpoch,
    /// The reader holds no record that a tombstone below this offset deletes.
    horizon: i64,
}

impl Cursor {
    /// Whether compaction may have removed a tombstone that this reader needs. It is the rule for
    /// followers, from `src/replica/partition/horizon.rs`.
    fn may_miss_tombstones(self, leader_horizon: i64) -> bool {
        leader_horizon > self.offset.max(self.horizon)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadLog {
    pub route: Route,
    /// `None` for the log start.
    pub from: Option<Cursor>,
    pub may_wait: bool,
}

pub(crate) struct FetchedBatches {
    pub progress: Progress,
    /// Without markers and aborted batches.
    pub batches: Vec<RecordBatch>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// `end` is the end of the records that this leader knows to be committed.
    Continue { next: Cursor, end: i64 },
    /// The reader's catalog cannot be completed from this log.
    Reload { cause: String },
}

impl Call for ReadLog {
    type Response = FetchedBatches;
    const RPC: Rpc<Self, FetchedBatches> = Rpc::repeatable(Lane::Replication, kind::SCHEMAS_LOG);
    const TIMEOUT: Duration = Duration::from_secs(10);

    fn serve(self, registry: &Registry) -> BoxFuture<'_, Result<FetchedBatches, PeerError>> {
        Box::pin(async move {
            let partition = registry.parts.replica(self.route)?;
            let epoch = self.route.leader_epoch;
            let mut high_watermark = partition.watch_high_watermark(epoch).map_err(refusal)?;
            // Not `committed_end`: below `min.insync.replicas`, a restarted node could never load.
            let end = partition.visible_offsets(epoch, IsolationLevel::ReadCommitted).map_err(refusal)?.upper_bound;
            if self.may_wait && self.from.is_some_and(|from| from.offset >= end) {
                let _ = tokio::time::timeout(LONG_POLL, high_watermark.changed()).await;
            }
            blocking(move || read(&partition, epoch, self.from)).await.ok_or_else(|| refusal(STOPPING))?
        })
    }
}

/// The end of the committed records. Fails while an earlier leader may have had a higher high
/// watermark (KIP-207).
pub(crate) fn committed_end(partition: &Partition, epoch: LeaderEpoch) -> Result<i64, PeerError> {
    partition.latest_offset(epoch).map_err(refusal)?;
    Ok(partition.visible_offsets(epoch, IsolationLevel::ReadCommitted).map_err(refusal)?.upper_bound)
}

/// Reads committed batches at `from`, or returns [`Progress::Reload`]. **Blocks.**
fn read(partition: &Partition, epoch: LeaderEpoch, from: Option<Cursor>) -> Result<FetchedBatches, PeerError> {
    let reload =
        |cause: &str| FetchedBatches { progress: Progress::Reload { cause: cause.to_owned() }, batches: Vec::new() };
    let log = partition.log_as_leader(epoch).map_err(refusal)?;
    let horizon = log.compaction_state().horizon;
    let from = from.unwrap_or(Cursor { offset: log.offsets().log_start, epoch: LeaderEpoch::NONE, horizon });
    let fetch = ConsumerFetch {
        offset: from.offset,
        current_leader_epoch: epoch.0,
        last_fetched_epoch: from.epoch.0,
        max_bytes: LIMIT.max_bytes,
    };
    let result = match partition.try_consumer_read(&fetch, LIMIT, IsolationLevel::ReadCommitted) {
        Ok(ReadOutcome::Ready(result)) => result,
        Ok(ReadOutcome::NeedsDisk(disk)) => disk.run().map_err(refusal)?,
        Ok(ReadOutcome::NeedsDownload(..)) => return Err(refusal("the records are being read from the bucket")),
        Err(ReplicaError::OffsetOutOfRange { .. }) => return Ok(reload("its position is outside the log")),
        Err(error) => return Err(refusal(error)),
    };
    if result.read.diverging.is_some() {
        return Ok(reload("the log was truncated"));
    }
    if from.may_miss_tombstones(log.compaction_state().horizon) {
        return Ok(reload("compaction may have removed unread tombstones"));
    }
    let end = result.upper_bound();
    let batches: Result<Vec<_>, _> = result.read.batches.into_iter().flat_map(RecordBatches::new).collect();
    let mut batches = batches.map_err(refusal)?;
    // A read without batches has found a gap up to the end.
    let offset = batches.last().map_or(end.max(from.offset), RecordBatch::next_offset);
    let next = Cursor { offset, epoch: log.epoch_of(offset - 1).unwrap_or(LeaderEpoch::NONE), horizon };
    if !partition.leads_with_lease(epoch) {
        return Err(refusal(MOVED));
    }
    let aborted = result.aborted.iter();
    let aborted =
        aborted.map(|txn| AbortedTransaction { producer_id: txn.producer_id, first_offset: txn.first_offset });
    let mut filter = BatchFilter::new(Some(aborted.collect()));
    batches.retain(|batch| filter.is_visible(batch.header()));
    Ok(FetchedBatches { progress: Progress::Continue { next, end }, batches })
}

/// The length of `progress`, its MessagePack, and the batches with their own checksums.
impl Body for FetchedBatches {
    fn encode(&self) -> Vec<Bytes> {
        let progress = message::to_bytes(&self.progress);
        let head = Bytes::from([&(progress.len() as u32).to_be_bytes()[..], &progress[..]].concat());
        std::iter::once(head).chain(self.batches.iter().map(|batch| batch.bytes().clone())).collect()
    }

    fn decode(mut body: Bytes) -> Result<Self, PeerError> {
        let length = body.try_get_u32().ok().map(|length| length as usize).filter(|length| *length <= body.len());
        let progress = message::decode(&body.split_to(length.ok_or_else(|| invalid("malformed message"))?))?;
        let batches = RecordBatches::new(body).map(|batch| batch.and_then(|batch| batch.check().map(|()| batch)));
        Ok(Self { progress, batches: batches.collect::<Result<_, _>>().map_err(refusal)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::RecordBatchBuilder;

    #[test]
    fn only_a_horizon_that_overtakes_the_reader_forces_a_reload() {
        for (offset, horizon, reloads) in [(5, 10, false), (10, 0, false), (9, 0, true), (5, 9, true)] {
            assert_eq!(Cursor { offset, epoch: LeaderEpoch(0), horizon }.may_miss_tombstones(10), reloads);
        }
    }

    #[test]
    fn a_response_is_decoded_unless_it_is_damaged() {
        let mut builder = RecordBatchBuilder::new();
        builder.push(0, Some(b"key"), None, &[]);
        let progress = Progress::Continue { next: Cursor { offset: 1, epoch: LeaderEpoch(2), horizon: 0 }, end: 3 };
        let sent = FetchedBatches { progress, batches: vec![builder.build().unwrap(); 2] };
        let mut bytes = sent.encode().concat();
        let received = FetchedBatches::decode(bytes.clone().into()).unwrap();
        assert_eq!((received.progress, received.batches), (sent.progress, sent.batches));
        *bytes.last_mut().unwrap() ^= 1;
        for length in [0, 6, bytes.len() - 1, bytes.len()] {
            assert!(FetchedBatches::decode(Bytes::copy_from_slice(&bytes[..length])).is_err(), "{length}");
        }
    }
}
