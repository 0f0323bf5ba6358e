//! What the brokers have on their disks: `GET /admin/v1/storage`.
//!
//! All brokers get a DescribeLogDirs request concurrently. A broker that does not respond in time
//! is listed with its error, beside the results of the others. A page lists the largest replicas
//! after the last one of the previous page. At most a page of each broker's replicas is kept; the
//! rest are only counted. A replica that grows or shrinks between two pages may appear on both, or
//! on neither.

use super::kafka::Kafka;
use super::named::{self, topic};
use super::pages::{self, PartitionKey};
use super::{Api, Caller, Problem};
use crate::extract::Query;
use crate::routing::routes;
use axum::Json;
use futures_util::future::join_all;
use rookery_api::{DataDirectory, StorageView, StoredReplica};
use rookery_client::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::DescribeLogDirsRequest;
use rookery_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsResult};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use serde::Deserialize;
use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(describe_storage))
}

/// Selects the brokers and replicas to list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct StorageQuery {
    /// Only replicas of this topic.
    topic: Option<String>,
    /// Only this broker.
    broker: Option<i32>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of replicas, from 1 to 10000 (default 1000).
    limit: Option<usize>,
}

impl StorageQuery {
    /// The brokers to query. Includes fenced ones, because a failed disk may be why they are
    /// fenced.
    fn brokers(&self, image: &MetadataImage) -> Result<Vec<NodeId>, Problem> {
        match self.broker.map(NodeId) {
            None => Ok(image.cluster.brokers().map(|broker| broker.id()).collect()),
            Some(id) if image.cluster.broker(id).is_some() => Ok(vec![id]),
            Some(id) => Err(Problem::not_found(format!("broker {id} is not registered"))),
        }
    }

    fn request(&self, image: &MetadataImage) -> Result<DescribeLogDirsRequest, Problem> {
        let Some(name) = &self.topic else { return Ok(DescribeLogDirsRequest { topics: None }) };
        let partitions = topic(image, name)?.iter().map(|(number, _)| number).collect();
        Ok(DescribeLogDirsRequest {
            topics: Some(vec![DescribableLogDirTopic { topic: SmolStr::new(name), partitions }]),
        })
    }
}

fn reported(broker: NodeId, results: Vec<DescribeLogDirsResult>) -> StorageView {
    let mut view = StorageView::default();
    let known = |bytes: i64| (bytes >= 0).then_some(bytes);
    for result in results {
        let before = view.replicas.len();
        for topic in result.topics {
            view.replicas.extend(topic.partitions.iter().map(|replica| StoredReplica {
                topic: topic.name.to_string(),
                partition: replica.partition_index,
                broker_id: broker.0,
                size_bytes: replica.partition_size,
                offset_lag: replica.offset_lag,
                is_future: replica.is_future_key,
            }));
        }
        let in_directory = &view.replicas[before..];
        view.directories.push(DataDirectory {
            broker_id: broker.0,
            path: Some(result.log_dir.to_string()),
            total_bytes: known(result.total_bytes),
            usable_bytes: known(result.usable_bytes),
            replicas: in_directory.len(),
            replica_bytes: in_directory.iter().fold(0, |sum: i64, replica| sum.saturating_add(replica.size_bytes)),
            error: check(result.error_code, None).err().map(|error| error.to_string()),
        });
    }
    view
}

fn unknown(broker: NodeId, why: &ClientError) -> StorageView {
    let directory = DataDirectory {
        broker_id: broker.0,
        path: None,
        total_bytes: None,
        usable_bytes: None,
        replicas: 0,
        replica_bytes: 0,
        error: Some(why.to_string()),
    };
    StorageView { directories: vec![directory], ..StorageView::default() }
}

fn add(view: &mut StorageView, other: StorageView) {
    view.directories.extend(other.directories);
    view.replicas.extend(other.replicas);
    view.more += other.more;
}

/// Sorts the replicas by size, largest first, and keeps `limit` of those that follow `after`.
/// Further ones are only counted.
fn cut(mut view: StorageView, after: Option<&ReplicaKey>, limit: usize) -> StorageView {
    view.replicas.retain(|replica| after.is_none_or(|after| ReplicaKey::of(replica) > *after));
    view.replicas.sort_by_cached_key(ReplicaKey::of);
    view.more += view.replicas.len().saturating_sub(limit);
    view.replicas.truncate(limit);
    view.next = view.replicas.last().filter(|_| view.more > 0).map(|last| ReplicaKey::of(last).to_string());
    view
}

/// A replica's position in the list, which begins with the largest. `1024:orders:3:1` is 1024 bytes
/// of `orders-3` on broker 1.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaKey {
    size_bytes: Reverse<i64>,
    partition: PartitionKey,
    broker_id: i32,
}

impl ReplicaKey {
    fn of(replica: &StoredReplica) -> Self {
        let partition = PartitionKey::new(&replica.topic, replica.partition);
        Self { size_bytes: Reverse(replica.size_bytes), partition, broker_id: replica.broker_id }
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.size_bytes.0, self.partition, self.broker_id)
    }
}

impl FromStr for ReplicaKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (size_bytes, replica) = text.split_once(':').ok_or(())?;
        let (partition, broker_id) = replica.rsplit_once(':').ok_or(())?;
        Ok(Self {
            size_bytes: Reverse(size_bytes.parse().map_err(drop)?),
            partition: partition.parse()?,
            broker_id: broker_id.parse().map_err(drop)?,
        })
    }
}

/// Get each broker's disk usage and the largest replicas
///
/// Replicas are sorted by size, so paging can miss one that grows.
#[utoipa::path(
    get,
    path = "/admin/v1/storage",
    params(StorageQuery),
    responses((status = 200, body = StorageView))
)]
async fn describe_storage(caller: Caller, Query(query): Query<StorageQuery>) -> Result<Json<StorageView>, Problem> {
    let (image, after, limit) = (caller.image(), pages::after(query.after.as_deref())?, named::limit(query.limit)?);
    let (brokers, request) = (query.brokers(&image)?, query.request(&image)?);
    let views =
        brokers.into_iter().map(|broker| describe_broker(caller.kafka(), broker, &request, after.as_ref(), limit));
    let mut all = StorageView::default();
    join_all(views).await.into_iter().for_each(|view| add(&mut all, view));
    Ok(Json(cut(all, after.as_ref(), limit)))
}

async fn describe_broker(
    kafka: &Kafka,
    broker: NodeId,
    request: &DescribeLogDirsRequest,
    after: Option<&ReplicaKey>,
    limit: usize,
) -> StorageView {
    match kafka.log_dirs(broker, request).await {
        Ok(results) => cut(reported(broker, results), after, limit),
        Err(error) => unknown(broker, &error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::error::ErrorCode;
    use rookery_protocol::messages::describe_log_dirs::{DescribeLogDirsPartition, DescribeLogDirsTopic};

    fn directory(sizes: &[i64]) -> DescribeLogDirsResult {
        let partition = |(partition_index, size): (i32, &i64)| DescribeLogDirsPartition {
            partition_index,
            partition_size: *size,
            ..Default::default()
        };
        let partitions = (0..).zip(sizes).map(partition).collect();
        DescribeLogDirsResult {
            log_dir: "/data".into(),
            topics: vec![DescribeLogDirsTopic { name: "t".into(), partitions }],
            total_bytes: 1000,
            usable_bytes: 400,
            ..Default::default()
        }
    }

    #[test]
    fn the_largest_replicas_come_first_and_the_others_are_counted_and_come_on_the_next_pages() {
        let page = |after: Option<&str>| {
            let (after, mut all) = (pages::after(after).unwrap(), StorageView::default());
            for (broker, sizes) in [(1, [10, 30, 20]), (2, [30, 5, 40])] {
                add(&mut all, cut(reported(NodeId(broker), vec![directory(&sizes)]), after.as_ref(), 2));
            }
            cut(all, after.as_ref(), 2)
        };
        let all = page(None);
        let listed = |view: &StorageView| -> Vec<_> {
            view.replicas.iter().map(|r| (r.size_bytes, r.partition, r.broker_id)).collect()
        };
        assert_eq!((listed(&all), all.more), (vec![(40, 2, 2), (30, 0, 2)], 4));
        let second = page(all.next.as_deref());
        assert_eq!((listed(&second), second.more), (vec![(30, 1, 1), (20, 2, 1)], 2));
        let last = page(second.next.as_deref());
        assert_eq!((listed(&last), last.more, &last.next), (vec![(10, 0, 1), (5, 1, 2)], 0, &None));
        let told: Vec<_> = all.directories.iter().map(|d| (d.broker_id, d.replicas, d.replica_bytes)).collect();
        assert_eq!(told, [(1, 3, 60), (2, 3, 75)], "what is not listed counts");
    }

    #[test]
    fn a_broken_disk_and_a_broker_that_is_gone_are_told_of() {
        let broken = DescribeLogDirsResult {
            error_code: ErrorCode::KafkaStorageError.code(),
            log_dir: "/data".into(),
            ..Default::default()
        };
        let view = reported(NodeId(1), vec![broken]);
        let directory = &view.directories[0];
        assert!(directory.error.as_deref().is_some_and(|why| why.contains("KAFKA_STORAGE_ERROR")), "{directory:?}");
        assert_eq!((directory.path.as_deref(), directory.total_bytes), (Some("/data"), None));
        let gone = unknown(NodeId(2), &ClientError::Unreachable("it is gone".to_owned()));
        assert_eq!((gone.directories[0].broker_id, gone.directories[0].error.as_deref()), (2, Some("it is gone")));
    }
}
