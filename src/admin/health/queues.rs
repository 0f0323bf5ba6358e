//! Reports the share-partitions that their leaders consider stalled.

use super::{HealthCheck, HealthStatus};
use crate::Caller;
use futures_util::future::join_all;
use rookery_base::text::escape;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_share::manager::Stalled;
use std::collections::BTreeSet;

const NAME: &str = "queues";

/// `None` where share groups are not enabled.
pub async fn check(caller: &Caller) -> Option<HealthCheck> {
    let image = caller.image();
    let router = caller.share_router().ok().filter(|_| image.features.is_finalized(FeatureLevel::SHARE_1))?;
    let brokers: Vec<_> = image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id()).collect();
    let results = join_all(brokers.into_iter().map(|broker| router.stalled(broker))).await;
    // The other checks report the brokers that do not respond.
    let unchecked = match results.iter().filter(|result| result.is_err()).count() {
        0 => String::new(),
        count => format!("; brokers not checked: {count}"),
    };
    let stalled: Vec<Stalled> = results.into_iter().flatten().flatten().collect();
    let Some((found, first)) = warning(&stalled, &image).zip(stalled.first()) else {
        return Some(HealthCheck::new(NAME, HealthStatus::Healthy, format!("none is stalled{unchecked}")));
    };
    let topics: BTreeSet<&str> = stalled.iter().map(|stalled| topic_name(stalled, &image)).collect();
    let check = HealthCheck::new(NAME, HealthStatus::AtRisk, found + &unchecked);
    Some(
        check.with_repair(format!("`rookery why queue {}`", escape(&first.group))).with_topics(&Vec::from_iter(topics)),
    )
}

/// Names the first stalled share-partition, and counts the others.
pub fn warning(stalled: &[Stalled], image: &MetadataImage) -> Option<String> {
    let (first, others) = stalled.split_first()?;
    let others =
        if others.is_empty() { String::new() } else { format!("; other stalled partitions: {}", others.len()) };
    let partition = format!("{}-{}", topic_name(first, image), first.partition.partition);
    Some(format!("queue {} is stalled in {partition}: {}{others}", escape(&first.group), escape(&first.reason)))
}

fn topic_name<'i>(stalled: &Stalled, image: &'i MetadataImage) -> &'i str {
    image.topics.by_id(stalled.partition.topic_id).map_or("(deleted)", |topic| &topic.name)
}
