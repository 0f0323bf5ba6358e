//! Sends one request to each leader of a topic's partitions, and keeps their failures apart.

use crate::admin::kafka::refused;
use crate::admin::{Problem, named};
use crate::client::ClientError;
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use rookery_raft::image::TopicImage;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;
use utoipa::ToSchema;

/// Keeps a search's cursor within the size of a request body.
const PARTITIONS_MAX: usize = 10_000;

pub type PartitionResults<T> = BTreeMap<i32, Result<T, ClientError>>;

/// The failure of one partition in a request that covers several.
#[derive(Serialize, ToSchema)]
pub struct RecordsError {
    pub partition_id: i32,
    pub error: Problem,
}

/// Checks that each partition exists and is named once.
pub fn validate(topic: &TopicImage, partitions: &[i32]) -> Result<BTreeSet<i32>, Problem> {
    let unique: BTreeSet<i32> = partitions.iter().copied().collect();
    if unique.len() < partitions.len() || !(1..=PARTITIONS_MAX).contains(&unique.len()) {
        return Err(Problem::bad_request(format!(
            "partitions must name from 1 to {PARTITIONS_MAX} distinct partitions"
        )));
    }
    partitions.iter().try_for_each(|partition| named::partition(topic, *partition).map(drop))?;
    Ok(unique)
}

/// Has a result for each of `partitions`. One without a leader fails at once.
pub async fn on_leaders<T, F: Future<Output = Result<PartitionResults<T>, ClientError>>>(
    topic: &TopicImage,
    partitions: &BTreeSet<i32>,
    request: impl Fn(NodeId, Vec<i32>) -> F,
) -> PartitionResults<T> {
    let mut results = PartitionResults::new();
    let mut by_leader: BTreeMap<NodeId, Vec<i32>> = BTreeMap::new();
    for &partition in partitions {
        if let Some(found) = topic.partition(partition).filter(|found| found.has_leader()) {
            by_leader.entry(found.leader).or_default().push(partition);
        } else {
            results.insert(partition, Err(refused(ErrorCode::LeaderNotAvailable)));
        }
    }
    let requests: Vec<_> = by_leader.iter().map(|(leader, led)| request(*leader, led.clone())).collect();
    for (mut response, led) in join_all(requests).await.into_iter().zip(by_leader.into_values()) {
        for partition in led {
            let result = match &mut response {
                Ok(all) => all.remove(&partition).unwrap_or_else(|| Err(ClientError::nothing_said_of("the partition"))),
                Err(error) => Err(error.clone()),
            };
            results.insert(partition, result);
        }
    }
    results
}

pub async fn within<T>(
    time: Duration,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    timeout(time, request).await.unwrap_or_else(|_| {
        Err(ClientError::Interrupted(format!("the leader did not respond within {} s", time.as_secs())))
    })
}
