//! The replicas of one broker: `GET /admin/v1/brokers/{broker}/replicas`.
//!
//! The list comes from the metadata, so it is complete while the broker is down. Only the sizes
//! come from the broker itself.

use super::pages::{Listing, SortKey, SummaryQuery};
use super::{Api, Caller, Problem, named};
use crate::blocking::off_runtime;
use crate::extract::Path;
use crate::routing::routes;
use axum::Json;
use axum::extract::State;
use rookery_protocol::messages::DescribeLogDirsRequest;
use rookery_protocol::messages::describe_log_dirs::DescribeLogDirsResult;
use rookery_raft::ids::NodeId;
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The memory for one replica, apart from its topic name.
const ROW_BYTES: usize = 256;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_broker_replicas))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReplicaOrder {
    /// `name` (default), `role` or `size_bytes`.
    #[param(value_type = Option<String>)]
    sort: Option<ReplicaSort>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ReplicaSort {
    Name,
    Role,
    SizeBytes,
}

/// A page of a broker's replicas.
#[derive(Serialize, ToSchema)]
struct HostedReplicaPage {
    replicas: Vec<HostedReplica>,
    /// The number of matching replicas on all pages.
    total: usize,
}

/// A replica that is assigned to a broker.
#[derive(Serialize, ToSchema)]
struct HostedReplica {
    topic: String,
    partition: i32,
    role: HostedReplicaRole,
    /// All replicas of the partition, preferred leader first.
    replicas: Vec<i32>,
    /// Null if the broker is fenced or did not respond.
    size_bytes: Option<i64>,
}

/// The state of a replica, worst first. `offline` means that the partition has no leader, and
/// `copying` that a reassignment is adding the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum HostedReplicaRole {
    Offline,
    OutOfSync,
    Copying,
    Leader,
    Follower,
}

impl HostedReplicaRole {
    fn of(broker: NodeId, partition: &PartitionRegistration) -> Self {
        match () {
            () if !partition.has_leader() => Self::Offline,
            () if partition.leader == broker => Self::Leader,
            () if partition.isr.contains(&broker) => Self::Follower,
            () if partition.adding.contains(&broker) => Self::Copying,
            () => Self::OutOfSync,
        }
    }
}

/// List a broker's replicas with their roles and sizes
#[utoipa::path(
    get,
    path = "/admin/v1/brokers/{broker}/replicas",
    params(SummaryQuery, ReplicaOrder),
    responses((status = 200, body = HostedReplicaPage))
)]
async fn list_broker_replicas(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, Problem>,
    Listing { query, filter }: Listing<ReplicaOrder>,
) -> Result<Json<HostedReplicaPage>, Problem> {
    let image = caller.image();
    let broker = named::broker(&image, &id?.0)?;
    let id = broker.id();
    let directories = match broker.fenced {
        true => Vec::new(),
        false => caller.kafka().log_dirs(id, &DescribeLogDirsRequest { topics: None }).await.unwrap_or_default(),
    };
    let listing = off_runtime(move || -> Result<_, Problem> {
        let _memory = api.memory.take(hosted(&image, id).map(|(topic, ..)| ROW_BYTES + topic.len()).sum())?;
        let mut rows = describe(&image, id, &directories);
        rows.retain(|row| query.matches(&row.topic));
        let total = rows.len();
        let replicas = query.page(rows, |row| match filter.sort {
            None | Some(ReplicaSort::Name) => Some(SortKey::Text(&row.topic)),
            Some(ReplicaSort::Role) => Some(SortKey::Number(row.role as i64)),
            Some(ReplicaSort::SizeBytes) => row.size_bytes.map(SortKey::Number),
        });
        Ok(Json(HostedReplicaPage { replicas, total }))
    });
    listing.await?
}

/// The partitions with a replica on `broker`, in the order of topic names and partition numbers.
fn hosted(image: &MetadataImage, broker: NodeId) -> impl Iterator<Item = (&str, i32, &PartitionRegistration)> {
    let topics = image.topics.iter_by_name();
    let all = topics.flat_map(|topic| topic.iter().map(move |(number, state)| (&*topic.name, number, &**state)));
    all.filter(move |(.., state)| state.replicas.contains(&broker))
}

fn describe(image: &MetadataImage, broker: NodeId, directories: &[DescribeLogDirsResult]) -> Vec<HostedReplica> {
    let mut sizes = BTreeMap::new();
    for topic in directories.iter().flat_map(|directory| &directory.topics) {
        for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
            sizes.insert((topic.name.as_str(), log.partition_index), log.partition_size);
        }
    }
    let rows = hosted(image, broker).map(|(topic, partition, state)| HostedReplica {
        topic: topic.to_owned(),
        partition,
        role: HostedReplicaRole::of(broker, state),
        replicas: state.replicas.iter().map(|replica| replica.0).collect(),
        size_bytes: sizes.get(&(topic, partition)).copied(),
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::HostedReplicaRole::{Follower, Leader, Offline, OutOfSync};
    use super::*;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn the_replicas_of_a_dead_broker_stay_listed() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("shared", &[1, 2, 3]);
        scenario.create("alone", &[2]);
        scenario.create("elsewhere", &[1]);
        let roles = |image: &MetadataImage| Vec::from_iter(describe(image, NodeId(2), &[]).iter().map(|row| row.role));
        assert_eq!(roles(&scenario.image), [Leader, Follower]);
        scenario.kill(2);
        assert_eq!(roles(&scenario.image), [Offline, OutOfSync]);
    }
}
