//! Reports stalled share-partitions, and queues (share groups) that lose records to retention.

use super::{HealthCheck, HealthStatus};
use crate::Caller;
use crate::queues::{RETENTION_REMEDY, describe_risk, topic_name};
use futures_util::future::join_all;
use rookery_api::inert;
use rookery_base::findings::{Code, Finding};
use rookery_base::text::escape;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_raft::shell;
use rookery_share::manager::Stalled;
use std::collections::BTreeSet;

const NAME: &str = "queues";

/// Asks the unfenced brokers for their stalled share-partitions. `None` where share groups are not
/// enabled.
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
    let Some((found, first)) = finding(&stalled, &image).zip(stalled.first()) else {
        return Some(HealthCheck::new(NAME, HealthStatus::Healthy, format!("none is stalled{unchecked}")));
    };
    let topics: BTreeSet<&str> = stalled.iter().map(|stalled| topic_name(&image, stalled.partition.topic_id)).collect();
    let check = HealthCheck::new(NAME, HealthStatus::AtRisk, found.cause + &unchecked);
    let why = shell::command("rookery why queue {}", &[&first.group]);
    Some(check.with_repair(format!("`{why}`")).with_topics(&Vec::from_iter(topics)))
}

/// Names the first stalled share-partition, and counts the others.
pub fn finding(stalled: &[Stalled], image: &MetadataImage) -> Option<Finding> {
    let (first, others) = stalled.split_first()?;
    let others =
        if others.is_empty() { String::new() } else { format!("; other stalled partitions: {}", others.len()) };
    let partition = format!("{}-{}", topic_name(image, first.partition.topic_id), first.partition.partition);
    let cause = format!("queue {} is stalled in {partition}: {}{others}", inert(&first.group), escape(&first.reason));
    Some(Finding::new(Code::QueueStalled, cause).about(format_args!("queue {}", inert(&first.group))))
}

/// `None` unless retention is about to delete unfinished records, or has done so.
pub async fn check_retention(caller: &Caller) -> Option<HealthCheck> {
    let risks = caller.share_router().ok()?.retention_risks(None).await;
    let worst = risks.first()?;
    let image = caller.image();
    let mut found = format!("queue {}: {}", inert(&worst.group), describe_risk(worst, &image));
    let others: BTreeSet<_> =
        risks.iter().filter(|risk| risk.group != worst.group).map(|risk| inert(&risk.group)).collect();
    if !others.is_empty() {
        found = format!("{found}; also at risk: {}", super::list(&Vec::from_iter(others)));
    }
    let topics: BTreeSet<&str> = risks.iter().map(|risk| topic_name(&image, risk.topic_id)).collect();
    let check = HealthCheck::new("queue retention", HealthStatus::AtRisk, found);
    Some(check.with_repair(RETENTION_REMEDY).with_topics(&Vec::from_iter(topics)))
}
