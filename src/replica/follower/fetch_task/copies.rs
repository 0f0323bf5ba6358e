//! Sends copy requests, which fetch for replicas that are catching up, on a connection of their
//! own, and applies their responses.
//!
//! # Invariants
//!
//! 1. A stream sends its next request only when the last response is on disk, so that copies cannot
//!    fill the commit queue.
//! 2. While producers write to the disk of a request's first partition, the request is small, and
//!    takes a [`CopyTurn`] of that disk until its records are written. A disk grants one turn at a
//!    time.
//! 3. A request takes no turn if one of its partitions is outpaced (gains too slowly on its
//!    leader), or needs this replica to restore min ISR or a second in-sync replica.
//! 4. A slow leader holds up the copies from other leaders for at most [`TURN_MAX`] per request.

use super::{ExtendedResponse, FetchEvent, PendingWrite, Stream};
use crate::message::ReplicaFetchRequest;
use crate::partition::Partition;
use bytes::Bytes;
use rookery_base::stalls::{Kind, Work};
use rookery_peer::kind;
use rookery_storage::CopyTurn;
use std::pin::pin;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other streams wait for the response to a request that has the turn.
const TURN_MAX: Duration = Duration::from_millis(50);
/// Bytes per response in a turn. A disk of 125 MB/s writes them in 2 ms. A larger batch goes whole.
const TURN_BYTES: u32 = 256 << 10;

/// A copy response that is being written.
pub(super) struct CopyWrites {
    writes: Vec<PendingWrite>,
    bytes: usize,
    turn: Option<CopyTurn>,
}

impl CopyWrites {
    pub async fn finish(self) {
        for written in self.writes {
            let _failed = written.await;
        }
        if let Some(turn) = self.turn {
            turn.end(self.bytes);
        }
    }
}

/// Whether the partition needs this replica urgently, like `LeaderState::needs_follower_urgently`.
fn is_urgent(replica: &Partition) -> bool {
    let (image, id) = (replica.context.image.load(), replica.id());
    image.topics.by_id(id.topic_id).zip(image.partition(id)).is_some_and(|(topic, state)| {
        let replicas = state.replication_factor();
        state.isr.len() < replicas && state.isr.len() < image.min_isr(&topic.name, replicas).max(2)
    })
}

impl Stream {
    /// Sends one copy request. Returns no response if it fails.
    pub(super) async fn copy(
        &self,
        mut request: ReplicaFetchRequest,
        is_outpaced: bool,
    ) -> (Option<ExtendedResponse>, Option<CopyTurn>) {
        let budget = {
            let replicas =
                || request.changed.iter().filter_map(|requested| self.context.replicas.replica(requested.id));
            let is_paced = !is_outpaced && !replicas().any(|replica| is_urgent(&replica));
            replicas().next().filter(|_| is_paced).map(|first| first.log().io_budget()).unwrap_or_default()
        };
        let mut turn = budget.copy_turn().await;
        let has_copies = true;
        request.max_bytes = request.max_bytes.min(self.response_bytes_max(has_copies));
        if turn.is_some() {
            request.max_bytes = request.max_bytes.min(TURN_BYTES);
        }
        let mut response = pin!(self.send_copy(&request));
        if let Some(held) = &mut turn {
            match tokio::time::timeout(TURN_MAX, &mut response).await {
                Ok(fetched) => return (fetched, turn),
                Err(_) => held.admit_next(),
            }
        }
        (response.await, turn)
    }

    async fn send_copy(&self, request: &ReplicaFetchRequest) -> Option<ExtendedResponse> {
        let pool = self.context.pool.dedicated("replica copy");
        let work = Work::new(Kind::Replication, format!("copy from broker {}", self.source)).with_peer(self.source);
        let cause = match self.send(&pool, kind::COPY, request, TIMEOUT).await {
            Ok(fetched) if fetched.response.error == 0 => {
                self.stalls().clear(work);
                return Some(fetched);
            }
            Ok(fetched) => self.refusal(fetched.response.error),
            Err(cause) => cause,
        };
        self.stalls().failed(work, cause);
        None
    }

    /// Queues the records, and returns their writes. Does not wait for the disk.
    pub(super) async fn copied(&self, fetched: Option<ExtendedResponse>, turn: Option<CopyTurn>) -> CopyWrites {
        let now = self.context.clock.now();
        let bytes = fetched.as_ref().map_or(0, ExtendedResponse::bytes);
        let Some(ExtendedResponse { response, states, producers, times }) = fetched else {
            self.fetcher.lock().on_copy(None, now);
            return CopyWrites { writes: Vec::new(), bytes, turn };
        };
        self.report_refused_partitions(&response);
        let ids: Vec<_> = response.partitions.iter().map(|partition| partition.id).collect();
        let events = self.fetcher.lock().on_copy(Some(response), now);
        for event in events {
            let mut announced = None;
            if let FetchEvent::Records { id, batches, .. } = &event
                && let Some(replica) = self.context.replicas.replica(*id)
            {
                let log = replica.log();
                let bytes = batches.iter().map(Bytes::len).sum();
                log.io_budget().expect_copy(bytes);
                announced = Some((log.offsets().log_end, log, bytes));
            }
            self.apply(event, &states, &producers, &times, None).await;
            // Nothing was appended, so the I/O budget must not expect these bytes.
            if let Some((end, log, bytes)) = announced
                && log.offsets().log_end <= end
            {
                log.io_budget().withdraw_copy(bytes);
            }
        }
        let replicas = ids.into_iter().filter_map(|id| self.context.replicas.replica(id));
        CopyWrites { writes: replicas.map(|replica| replica.log().when_written()).collect(), bytes, turn }
    }
}
