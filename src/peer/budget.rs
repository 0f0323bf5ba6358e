//! The bytes that a server holds for its peers: a part for the requests of each lane, so that none starves another, and one for large answers.
//!
//! Within a lane, tiny requests (votes, heartbeats, long polls) have an eighth to themselves: they never stand behind a large one, nor does that wait for a poll to end. No
//! request counts for more than half of the rest, so a peer that stops in the middle of a frame does not stop the others. One that is larger comes on top of it: it is a record
//! of the metadata, or lists a hundred thousand partitions, and refusing it would stop the cluster for good.

use super::Lane;
use rookery_base::memory::{Held, Pool};

/// A request or answer of no more than this is a tiny one.
const TINY_BYTES: usize = 4 << 10;

/// Of one server.
pub(super) struct PeerBudget {
    lanes: [Requests; Lane::ALL.len()],
    /// Those that [may be made again](super::PeerService::may_repeat), until they are written.
    pub answers: Pool,
}

struct Requests {
    tiny: Pool,
    large: Pool,
}

impl PeerBudget {
    /// A budget of so many bytes.
    pub fn new(total: usize) -> Self {
        let part = |thirty_seconds: usize| total / 32 * thirty_seconds;
        let lanes = Lane::ALL.map(|lane| {
            let bytes = part(match lane {
                Lane::Control | Lane::Controller => 8,
                Lane::Replication => 4,
                Lane::Heartbeat => 3,
                Lane::Probe => 1,
            });
            Requests { tiny: Pool::new("peers", bytes / 8), large: Pool::new("peers", bytes - bytes / 8) }
        });
        Self { lanes, answers: Pool::above(TINY_BYTES, "peers", part(8)) }
    }

    /// Waits until there is room for a request of so many bytes.
    pub async fn take(&self, lane: Lane, bytes: usize) -> Held {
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
