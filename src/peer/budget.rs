//! The memory budget of the server for other nodes. Each *lane* (a kind of traffic with its own
//! connections) has its own share for requests, so that no lane starves another. One more share is
//! for large responses.
//!
//! Within a lane, one eighth is reserved for tiny requests (votes, heartbeats, long polls). They
//! never wait behind a large request, and a large request never waits for a long poll to end. A
//! request is charged at most half of its pool, so a peer that stalls in the middle of a frame does
//! not block the others. A larger request is still accepted and exceeds the budget: it is a
//! metadata record or lists a hundred thousand partitions, and refusing it would stop the cluster
//! permanently.

use super::Lane;
use rookery_base::memory::{MemoryReservation, Pool};

/// A request or response of at most this size counts as tiny.
const TINY_BYTES: usize = 4 << 10;

/// The memory budget of one server.
pub(super) struct PeerBudget {
    lanes: [Requests; Lane::ALL.len()],
    /// Responses that [can be recomputed](super::PeerService::may_repeat). Each is charged until it
    /// has been written.
    pub responses: Pool,
}

struct Requests {
    tiny: Pool,
    large: Pool,
}

impl PeerBudget {
    /// Splits a budget of `total` bytes between the lanes and the responses.
    pub fn new(total: usize) -> Self {
        let part = |parts_of_32: usize| total / 32 * parts_of_32;
        let lanes = Lane::ALL.map(|lane| {
            let bytes = part(match lane {
                Lane::Control | Lane::Controller => 8,
                Lane::Replication => 4,
                Lane::Heartbeat => 3,
                Lane::Probe => 1,
            });
            Requests { tiny: Pool::new("peers", bytes / 8), large: Pool::new("peers", bytes - bytes / 8) }
        });
        Self { lanes, responses: Pool::above(TINY_BYTES, "peers", part(8)) }
    }

    /// Reserves memory for a request of `bytes` bytes, waiting until it is available.
    pub async fn take(&self, lane: Lane, bytes: usize) -> MemoryReservation {
        let Requests { tiny, large } = &self.lanes[lane as usize];
        let pool = if bytes <= TINY_BYTES { tiny } else { large };
        pool.take(bytes.min(pool.total() / 2)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn neither_a_stalled_frame_nor_a_long_poll_nor_another_lane_holds_a_request_up() {
        let budget = PeerBudget::new(1 << 20);
        let now = |lane, bytes| budget.take(lane, bytes).now_or_never();
        let _poll = now(Lane::Control, 60).unwrap();
        let stalled = now(Lane::Control, 16 << 20).unwrap();
        let _another = now(Lane::Control, 16 << 20).unwrap();
        let mut waits = Box::pin(budget.take(Lane::Control, TINY_BYTES + 1));
        assert!((&mut waits).now_or_never().is_none());
        assert!(now(Lane::Control, TINY_BYTES).is_some() && now(Lane::Controller, 16 << 20).is_some());
        drop(stalled);
        assert!(waits.now_or_never().is_some());
    }
}
