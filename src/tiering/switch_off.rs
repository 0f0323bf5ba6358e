//! Finds out what a topic would lose if its tiering were switched off.
//!
//! Each replica then raises its log start to its local start, and the others follow once it leads.
//! So every assigned replica counts, and one that does not respond counts as empty.

use crate::error::TieringError;
use crate::rpc::Call;
use crate::service::Tiering;
use futures_util::future::{BoxFuture, join_all};
use rookery_peer::kind;
use rookery_raft::ids::{MetadataOffset, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::words::counted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Counts the uploaded records that a broker lacks on disk. The response has the number of missing
/// records for each partition of which the broker has a log.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct CountMissing {
    topic: TopicId,
    /// The broker first applies the metadata up to here.
    read_at: MetadataOffset,
    /// Whether to count the records beyond local retention too.
    counts_all: bool,
}

impl Call for CountMissing {
    const KIND: u16 = kind::TIERING_COUNT_MISSING;
    const TIMEOUT: Duration = Duration::from_secs(5);
    const IS_REPEATABLE: bool = true;
    type Response = BTreeMap<i32, i64>;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<Self::Response, TieringError> {
        let lag_error = |_| TieringError::Unavailable(format!("the metadata of broker {} lags", tiering.node));
        tokio::time::timeout(Self::TIMEOUT, tiering.metadata.applied(self.read_at)).await.map_err(lag_error)?;
        let broker = tiering.broker()?;
        let image = tiering.image();
        let config = broker.replicas.topic_configs().tiering(&image, self.topic).filter(|_| !self.counts_all);
        let mut missing = BTreeMap::new();
        for partition in 0..image.topics.by_id(self.topic).map_or(0, |topic| topic.partitions.len() as i32) {
            if let Some(replica) = broker.replicas.partition(TopicIdPartition { topic_id: self.topic, partition }) {
                missing.insert(partition, replica.missing_records(config).await);
            }
        }
        Ok(missing)
    }
}

/// Describes the uploaded records that a replica lacks although local retention would keep them, or
/// with `counts_all` any that it lacks. `None` if there are none. `tiering` is this node's.
pub fn switch_off_loss<'a>(
    tiering: Option<&'a Arc<Tiering>>,
    image: &'a MetadataImage,
    topic_id: TopicId,
    counts_all: bool,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let topic = image.topics.by_id(topic_id)?;
        let uploaded = |partition| {
            image.remote_pointer(TopicIdPartition { topic_id, partition }).map_or(0, |it| it.end - it.log_start)
        };
        let partitions: Vec<_> = topic.iter().filter(|(partition, _)| uploaded(*partition) > 0).collect();
        let brokers: BTreeSet<NodeId> =
            partitions.iter().flat_map(|(_, state)| state.replicas.iter().copied()).collect();
        let call = CountMissing { topic: topic_id, read_at: image.offset, counts_all };
        let count = |broker: NodeId| async move {
            match tiering {
                Some(tiering) => (broker, tiering.call(broker, call).await),
                None => (broker, Err(TieringError::Refused("this broker has no remote.storage.url".to_owned()))),
            }
        };
        let responses: BTreeMap<_, _> = join_all(brokers.into_iter().map(count)).await.into_iter().collect();

        let mut records = 0_i64;
        let mut example = None;
        for (partition, state) in partitions {
            let missing_on = |broker: &NodeId| {
                let count = responses[broker].as_ref().ok().and_then(|counts| counts.get(&partition));
                (count.copied().unwrap_or(i64::MAX).min(uploaded(partition)), *broker)
            };
            if let Some((missing @ 1.., broker)) = state.replicas.iter().map(missing_on).max() {
                records = records.saturating_add(missing);
                example.get_or_insert_with(|| match &responses[&broker] {
                    Ok(_) => format!("broker {broker} has not downloaded all of partition {partition}"),
                    Err(error) => format!("partition {partition} cannot be checked on broker {broker} ({error})"),
                });
            }
        }
        example.map(|example| format!("up to {} of {}: {example}", counted(records, "record"), topic.name))
    })
}
