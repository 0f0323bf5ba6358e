//! The simulation's *copy streams*, on which followers that catch up read from the leader's disk.
//! Any other event can come between a request, its read and its response.

use super::{PARTITION, World};
use crate::message::{CompactionStates, ReplicaFetchRequest, ReplicaFetchResponse};
use rookery_raft::ids::NodeId;

pub(super) enum CopyInFlight {
    Request(ReplicaFetchRequest, CompactionStates),
    Response(Option<(ReplicaFetchResponse, CompactionStates)>),
}

impl World {
    pub(super) fn advance_copies(&mut self, index: usize) {
        let node = &self.nodes[index];
        let sources: Vec<_> =
            node.fetchers.keys().copied().filter(|source| !node.received.contains_key(source)).collect();
        for source in sources {
            while self.chance(70) {
                self.advance_copy(index, source);
            }
        }
    }

    fn advance_copy(&mut self, index: usize, source: NodeId) {
        let now = self.nodes[index].context.clock.now();
        let is_lost = !self.healing && self.chance(15);
        let node = &mut self.nodes[index];
        let fetcher = node.fetchers.get_mut(&source).expect("it follows this source");
        let next = match node.copies.remove(&source) {
            None => {
                let Some(request) = fetcher.next_copy(now) else { return };
                CopyInFlight::Request(request, [(PARTITION, node.partition.compaction_state())].into_iter().collect())
            }
            Some(CopyInFlight::Request(request, states)) => {
                let leader = Some(&self.nodes[Self::index(source)]).filter(|leader| leader.up && !is_lost);
                CopyInFlight::Response(
                    leader.and_then(|leader| leader.service.read_copies(&request, &states, 500).ok()),
                )
            }
            Some(CopyInFlight::Response(response)) => {
                let (response, states) = response.unzip();
                let state = states.unwrap_or_default().get(PARTITION);
                let events = fetcher.on_copy(response, now);
                self.seen.copies += events.len() as u64;
                node.received.insert(source, events.into_iter().map(|event| (event, state)).collect());
                return self.apply_received(index);
            }
        };
        self.nodes[index].copies.insert(source, next);
    }
}
