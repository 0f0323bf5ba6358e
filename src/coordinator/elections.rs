//! Loads a *shard*, the coordinator's state for one partition, for each partition of its topic that
//! this broker leads.
//!
//! A coordinator follows **the replicas, not the metadata**. A replica can become leader later than
//! the metadata says (its log is not created yet, its store is reopening, or the broker is not
//! registered yet) and can resign earlier (its store failed). So one task compares the led
//! partitions with the loaded shards whenever leadership or the topic may have changed.
//!
//! # Why no change is missed
//!
//! - [`ReplicaManager`] and the publisher signal a change **after** it is visible, and the task
//!   clears the signals **before** it compares. A pass either sees a change or is followed by one
//!   that does.
//! - There is one task per coordinator, so passes never overlap.
//! - A pass may act on stale state. Each shard's log is bound to one topic id and one leader epoch,
//!   and refuses once either has ended. The signal is set by then, so the next pass unloads it.
//! - A replica never leads again in an epoch that it resigned (architecture, invariant 5), so no
//!   shard needs a second election in one epoch. An expired lease does not end the epoch: the log
//!   refuses appends until it is renewed ([`ReplicaLog`]).
//!
//! A shard's image includes its own election. So it is at least as new as that of every earlier
//! coordinator, and a topic that the log names and the image lacks has been deleted.

use super::{CoordinatorRuntime, CoordinatorShard, ReplicaLog};
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_replica::ReplicaManager;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A coordinator, as [`Elections`] drives it.
pub trait Coordinator: Send + Sync + 'static {
    /// The state machine of one partition.
    type Shard: CoordinatorShard;

    /// The name of its metadata publisher.
    const NAME: &'static str;

    /// The runtime of the shards. Its [`RuntimeConfig`](super::RuntimeConfig) names the topic.
    fn runtime(&self) -> &CoordinatorRuntime<Self::Shard, ReplicaLog>;

    /// Called for every metadata delta, in order. Must not block. `configs` resolves topic configs
    /// with this broker's defaults.
    fn on_metadata_update(
        self: &Arc<Self>,
        _delta: &MetadataDelta,
        _image: &Arc<MetadataImage>,
        _configs: &TopicConfigs,
    ) {
    }
}

/// The coordinator's topic in the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StateTopic {
    id: TopicId,
    partitions: i32,
}

/// Elects and resigns the shards of one coordinator. Register it as a [`MetadataPublisher`] and
/// spawn [`run`](Self::run).
pub struct Elections<C> {
    replicas: Arc<ReplicaManager>,
    coordinator: Arc<C>,
    topic: watch::Sender<Option<StateTopic>>,
}

impl<C: Coordinator> Elections<C> {
    /// Elects nothing until the topic appears in the metadata.
    pub fn new(replicas: Arc<ReplicaManager>, coordinator: Arc<C>) -> Self {
        coordinator.runtime().report_to(replicas.stalls());
        Self { replicas, coordinator, topic: watch::Sender::new(None) }
    }

    /// Keeps the loaded shards equal to the led partitions, until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (mut leaderships, mut topics) = (self.replicas.leaderships(), self.topic.subscribe());
        let mut current: Option<(TopicId, Arc<ReplicaLog>)> = None;
        loop {
            leaderships.borrow_and_update();
            let topic = *topics.borrow_and_update();
            self.coordinate(topic, &mut current);
            tokio::select! {
                () = stop.cancelled() => return,
                // Both senders live as long as `self`.
                _ = leaderships.changed() => {}
                _ = topics.changed() => {}
            }
        }
    }

    fn coordinate(&self, topic: Option<StateTopic>, current: &mut Option<(TopicId, Arc<ReplicaLog>)>) {
        let runtime = self.coordinator.runtime();
        runtime.set_partition_count(topic.map(|topic| topic.partitions));
        if topic.map(|topic| topic.id) != current.as_ref().map(|(id, _)| *id) {
            // No shard of a deleted topic may stay, even if the recreated topic has the same leader
            // epochs.
            runtime.partitions().into_iter().for_each(|partition| runtime.resigned(partition));
            *current = topic.map(|topic| (topic.id, Arc::new(ReplicaLog::new(self.replicas.clone(), topic.id))));
        }
        let Some((id, log)) = current else { return };
        let led = self.replicas.led_partitions(*id);
        // The replicas may have this metadata before the publisher does.
        runtime.advance_image(self.replicas.image());
        for partition in runtime.partitions().into_iter().filter(|partition| !led.contains_key(partition)) {
            runtime.resigned(partition);
        }
        for (partition, epoch) in led {
            runtime.elected(log, partition, epoch);
        }
    }
}

impl<C: Coordinator> MetadataPublisher for Elections<C> {
    fn name(&self) -> &str {
        C::NAME
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        self.coordinator.runtime().set_image(image);
        self.coordinator.on_metadata_update(delta, image, self.replicas.topic_configs());
        let topic = image.topics.by_name(self.coordinator.runtime().topic()).map(|topic| StateTopic {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).expect("partition numbers are i32"),
        });
        self.topic.send_if_modified(|known| std::mem::replace(known, topic) != topic);
    }
}

#[cfg(test)]
mod tests;
