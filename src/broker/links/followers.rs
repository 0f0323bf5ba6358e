//! Decides which follower brokers a leader cannot reach. It does no I/O, and counts time in the
//! link monitor's ticks of 100 ms.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | fetching | probed | its next fetch is overdue by three heartbeat intervals |
//! | probed | unreachable | it has responded to no probe for [`SILENT_TICKS`] |
//! | unreachable | probed | it responds |
//! | any | fetching | a fetch arrives |
//!
//! A follower that is only slow responds, and keeps all of `replica.lag.time.max.ms`. One that was
//! removed rejoins only by fetching, so the ISR does not flap while the link is cut.

use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;

/// Twice the 400 ms of silence after which the controller fences, so a stall that is too short for
/// a fencing changes no ISR.
const SILENT_TICKS: u32 = 8;

/// The ticks without a response of each probed follower.
#[derive(Debug, Default)]
pub(super) struct FollowerDetector(BTreeMap<NodeId, u32>);

impl FollowerDetector {
    pub fn on_response(&mut self, follower: NodeId) {
        self.0.remove(&follower);
    }

    /// Takes the followers whose fetch is overdue, and returns those that are unreachable.
    pub fn tick(&mut self, silent: &[NodeId]) -> Vec<NodeId> {
        let counted = |node: &NodeId| (*node, self.0.get(node).map_or(0, |ticks| ticks.saturating_add(1)));
        self.0 = silent.iter().map(counted).collect();
        for (follower, _) in self.0.iter().filter(|(_, ticks)| **ticks == SILENT_TICKS) {
            tracing::warn!(follower = follower.0, "cannot reach this follower; check the network between the brokers");
        }
        self.0.iter().filter(|(_, ticks)| **ticks >= SILENT_TICKS).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_unreachable_only_while_it_neither_fetches_nor_responds() {
        let silent @ [slow, cut] = [NodeId(2), NodeId(3)];
        let mut detector = FollowerDetector::default();
        for tick in 0..3 * SILENT_TICKS {
            assert_eq!(detector.tick(&silent), Vec::from_iter((tick >= SILENT_TICKS).then_some(cut)));
            detector.on_response(slow);
        }
        assert_eq!(detector.tick(&[]), []);
        assert_eq!(detector.tick(&silent), [], "a fetch restarts the count");
    }
}
