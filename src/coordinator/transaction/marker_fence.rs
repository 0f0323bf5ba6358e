//! Keeps a delayed copy of a marker from ending the producer's next transaction.
//!
//! In transaction version 1 (before KIP-890), the markers of consecutive transactions look alike.
//! Suppose that copy A is delayed, the retry B is replicated, and the next transaction writes to
//! the partition. A is then refused:
//!
//! | B was sent | A is refused by |
//! |---|---|
//! | in a later coordinator epoch | the log, which stores the coordinator epoch of B; once the producer has expired there, the receiver's metadata |
//! | to a later leader epoch | the partition, because A names its leader epoch |
//! | otherwise, so between the same two processes | this fence |
//!
//! A sender raises its [`Generation`] whenever it stops waiting for a call, so B has a higher one
//! than A. Once the receiver has seen a generation, it makes no progress on any lower one. Other
//! calls of that lower generation fail too, and are retried.

use parking_lot::{Mutex, RwLock};
use rookery_base::mutation::mutation;
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use rookery_raft::ids::{BrokerEpoch, NodeId};
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

/// The leader epoch of partition `shard` of `__transaction_state`.
pub(super) fn coordinator_epoch(image: &MetadataImage, shard: i32) -> Option<i32> {
    Some(image.topics.by_name(TRANSACTION_STATE_TOPIC)?.partition(shard)?.leader_epoch.0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Generation {
    /// The sender's broker epoch, so that generations also rise across its restarts.
    broker_epoch: BrokerEpoch,
    abandoned_calls: u64,
}

/// The sender's side: how many calls to each broker it has abandoned.
#[derive(Default)]
pub(super) struct Generations(Mutex<BTreeMap<NodeId, u64>>);

/// A call in flight. Dropping it before [`finish`](Self::finish) raises the generation.
pub(super) struct Call<'a> {
    pub generation: Generation,
    target: NodeId,
    unfinished: Option<&'a Generations>,
}

impl Generations {
    pub fn begin(&self, broker_epoch: BrokerEpoch, target: NodeId) -> Call<'_> {
        let abandoned_calls = self.0.lock().get(&target).copied().unwrap_or(0);
        Call { generation: Generation { broker_epoch, abandoned_calls }, target, unfinished: Some(self) }
    }
}

impl Call<'_> {
    /// The receiver is known to be done with the call.
    pub fn finish(mut self) {
        self.unfinished = None;
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if let Some(generations) = self.unfinished {
            *generations.0.lock().entry(self.target).or_default() += 1;
        }
    }
}

/// The receiver's side: the newest generation of each sender.
#[derive(Default)]
pub(super) struct MarkerFence(Mutex<BTreeMap<NodeId, Arc<RwLock<Generation>>>>);

impl MarkerFence {
    /// Runs `write` until the sender uses a newer generation. `write` must append, or queue its
    /// append in order, only while it is polled.
    pub async fn run<T>(&self, sender: NodeId, generation: Generation, write: impl Future<Output = T>) -> Option<T> {
        let newest = self.0.lock().entry(sender).or_insert_with(|| Arc::new(RwLock::new(generation))).clone();
        if *newest.read() < generation {
            let mut newest = newest.write();
            *newest = generation.max(*newest);
        }
        let mut write = pin!(write);
        poll_fn(|context| {
            // Held during the poll, so that the check and the append are one step.
            let newest = newest.read();
            if *newest > generation && !mutation!(AcceptDelayedMarker) {
                return Poll::Ready(None);
            }
            write.as_mut().poll(context).map(Some)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    const SENDER: NodeId = NodeId(1);
    const TARGET: NodeId = NodeId(2);

    #[test]
    fn a_retry_stops_an_abandoned_call_that_has_already_arrived() {
        let generations = Generations::default();
        let fence = MarkerFence::default();
        let abandoned = generations.begin(BrokerEpoch(5), TARGET).generation;
        let (release, released) = oneshot::channel();
        let mut waiting = Box::pin(fence.run(SENDER, abandoned, released));
        assert!((&mut waiting).now_or_never().is_none());

        let runs = |sender, generation| fence.run(sender, generation, async {}).now_or_never().unwrap().is_some();
        let retry = generations.begin(BrokerEpoch(5), TARGET);
        let current = retry.generation;
        assert!(runs(SENDER, current));
        retry.finish();
        release.send(()).unwrap();
        assert_eq!(waiting.now_or_never(), Some(None));

        assert_eq!(generations.begin(BrokerEpoch(5), TARGET).generation, current);
        assert!(runs(NodeId(3), abandoned), "senders are independent");
        assert!(runs(SENDER, Generations::default().begin(BrokerEpoch(6), TARGET).generation), "after a restart");
    }
}
