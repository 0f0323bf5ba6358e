//! [`QueueHolds`]: where retention by time must stop, because a queue (a share group) has not
//! finished a record.
//!
//! [`queue_topics`] says which topics wait for which queues. Their coordinators know the progress.
//!
//! # Invariants
//!
//! 1. Retention by time deletes no record of such a topic unless each of its queues has reported
//!    the record as finished, or that it does not consume the topic. The latter counts only after a
//!    mirrored topic has become writable here, because the queue's offsets arrive after the
//!    records.
//! 2. A report serves one pass or one upload attempt, because an offset reset or a redrive of dead
//!    letters lowers it. So no state must survive a restart or a failover.
//! 3. Retention by size, DeleteRecords and local retention never wait for a queue.

use super::ReplicaManager;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::{MetadataImage, queue_topics};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{OnceLock, Weak};
use std::time::Duration;
use tokio::time::sleep;

/// How long a silent coordinator delays the retention of all other topics.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENCY: usize = 32;

/// A queue's first unfinished offset in each partition of its topics.
pub type StartOffsets = BTreeMap<TopicIdPartition, i64>;

/// The source of the queues' progress.
pub trait QueueProgress: Send + Sync {
    /// The committed progress, which is empty for a missing queue. `None` if it is unknown.
    fn start_offsets<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Option<StartOffsets>>;
}

#[derive(Default)]
pub(super) struct QueueHolds {
    /// Weak, because the source holds the replicas.
    progress: OnceLock<Weak<dyn QueueProgress>>,
}

/// The progress of the queues whose coordinators have responded.
#[derive(Default)]
pub(super) struct QueueReports(BTreeMap<String, StartOffsets>);

impl QueueHolds {
    pub async fn request(&self, queues: BTreeSet<String>) -> QueueReports {
        let Some(progress) = self.progress.get().and_then(Weak::upgrade) else { return QueueReports::default() };
        let mut requests = Vec::new();
        for queue in queues {
            let progress = progress.clone();
            requests.push(async move {
                let offsets = progress.start_offsets(&queue).await?;
                Some((queue, offsets))
            });
        }
        let responses = stream::iter(requests).buffer_unordered(CONCURRENCY).take_until(sleep(REPORTS_TIMEOUT));
        QueueReports(responses.collect::<Vec<_>>().await.into_iter().flatten().collect())
    }
}

impl QueueReports {
    /// The offset below which all of `queues` have finished the records of a partition.
    pub fn finished_below(&self, image: &MetadataImage, queues: &[&str], id: TopicIdPartition) -> i64 {
        let of_queue = |queue: &&str| {
            let Some(offsets) = self.0.get(*queue) else { return 0 };
            // The coordinator may not know an added partition yet.
            let consumes_topic = || offsets.keys().any(|known| known.topic_id == id.topic_id);
            let may_consume = || consumes_topic() || queue_topics::is_mirrored(image, id.topic_id);
            offsets.get(&id).copied().unwrap_or_else(|| if may_consume() { 0 } else { i64::MAX })
        };
        queues.iter().map(of_queue).min().unwrap_or(i64::MAX)
    }
}

impl ReplicaManager {
    /// Sets the source of the progress. Until the first call, retention by time deletes nothing
    /// from the topics of queues.
    pub fn set_queue_progress(&self, progress: Weak<dyn QueueProgress>) {
        self.maintenance.retention.queue_holds.progress.get_or_init(|| progress);
    }

    /// The highest log start that retention by time may now give a partition.
    pub async fn age_retention_limit(&self, id: TopicIdPartition) -> i64 {
        let image = self.image();
        let queues = queue_topics::holders(&image).remove(&id.topic_id).unwrap_or_default();
        let names: BTreeSet<String> = queues.iter().map(|queue| (*queue).to_owned()).collect();
        self.maintenance.retention.queue_holds.request(names).await.finished_below(&image, &queues, id)
    }
}
