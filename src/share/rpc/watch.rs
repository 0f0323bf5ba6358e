//! Lets an HTTP consumer's long poll (a *receive*) wait until a leader has records, without
//! acquiring any.
//!
//! A peer call cannot be cancelled, and a receive abandons its waits at all leaders but one. So the
//! receivers of a node share one call for the same partitions, and a call is short. Only one of
//! them acts on its result; the others wait again. One record thus causes about one acquisition.

use super::{Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(2);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);
/// The memory of a watch, and the additional memory for each of its partitions.
const WATCH_BYTES: usize = 2 << 10;
const PARTITION_BYTES: usize = 128;

/// The share-partitions of one group at one leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub leader: NodeId,
    pub group: Arc<str>,
    pub partitions: Arc<[TopicIdPartition]>,
}

/// Resolves to a flag that is set if an acquisition is worth trying and no receiver has claimed it.
type Watch = Shared<BoxFuture<'static, Arc<AtomicBool>>>;

/// The calls in flight.
#[derive(Default)]
pub(super) struct Watches(Mutex<BTreeMap<Source, Watch>>);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AwaitRecords {
    group: Arc<str>,
    partitions: Arc<[TopicIdPartition]>,
    wait: Duration,
}

impl ShareRouter {
    /// Whether an acquisition is worth trying, now or within `wait`.
    pub(super) async fn has_records(&self, source: &Source, wait: Duration) -> Result<bool, RpcError> {
        let call = AwaitRecords { group: source.group.clone(), partitions: source.partitions.clone(), wait };
        self.call_once(Target::Broker(source.leader), &call).await
    }

    /// Returns when the caller should try to acquire. Without a watch, that is after a pause.
    pub(super) async fn await_turn(self: &Arc<Self>, source: &Source) {
        while let Some(watch) = self.watch(source) {
            if watch.await.swap(false, Ordering::Relaxed) {
                return;
            }
        }
        tokio::time::sleep(PAUSE_AFTER_ERROR).await;
    }

    /// Joins or starts the watch of `source`. `None` if there is no memory for it.
    fn watch(self: &Arc<Self>, source: &Source) -> Option<Watch> {
        let mut watches = self.watches.0.lock();
        if let Some(watch) = watches.get(source) {
            return Some(watch.clone());
        }
        let bytes = WATCH_BYTES + source.group.len() + source.partitions.len() * PARTITION_BYTES;
        let memory = self.channels[Traffic::LongPolls as usize].memory.try_take(bytes)?;
        let router = self.clone();
        let watched = source.clone();
        let task = tokio::spawn(async move {
            let result = router.has_records(&watched, WAIT).await;
            drop(memory);
            if result.is_err() {
                tokio::time::sleep(PAUSE_AFTER_ERROR).await;
            }
            router.watches.0.lock().remove(&watched);
            result.unwrap_or(true)
        });
        let watch = async move {
            match task.await {
                Ok(is_ready) => Arc::new(AtomicBool::new(is_ready)),
                // The runtime is stopping. Receivers wait for their deadline instead of spinning.
                Err(_) => std::future::pending().await,
            }
        };
        Some(watches.entry(source.clone()).or_insert(watch.boxed().shared()).clone())
    }
}

impl Call for AwaitRecords {
    const KIND: u16 = kind::AWAIT_RECORDS;
    const TRAFFIC: Traffic = Traffic::LongPolls;
    type Response = bool;

    async fn serve(self, local: &LocalBroker) -> Result<bool, RpcError> {
        Ok(local.manager()?.ready(&self.group, &self.partitions, self.wait.min(WAIT)).await)
    }
}
