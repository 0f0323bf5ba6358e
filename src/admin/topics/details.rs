//! One topic with the replicas, offsets and sizes of its partitions.

use super::sizes::LogSizes;
use super::summary::{ReplicationHealth, TopicSummary};
use crate::access::authorized_operations;
use crate::extract::Path;
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::positions::{PartialOffsets, partial_offsets};
use crate::{Api, Caller, Problem, history, named};
use axum::Json;
use axum::extract::State;
use rookery_client::{EARLIEST, LATEST};
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration, TopicImage};
use rookery_raft::mirror::WriteMode;
use rookery_raft::record::AclOperation::{Delete, DescribeConfigs, Write};
use rookery_raft::record::ResourceType;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The memory for one partition's offsets and row.
pub(super) const PARTITION_BYTES: usize = 512;

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PartitionFilter {
    /// `partition` (default), `health`, `leader`, `records` or `size_bytes`.
    #[param(value_type = Option<String>)]
    sort: PartitionSort,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PartitionSort {
    #[default]
    Partition,
    Health,
    Leader,
    Records,
    SizeBytes,
}

/// A topic with a page of its partitions.
#[derive(Serialize, ToSchema)]
pub struct TopicDetails {
    topic: TopicSummary,
    /// Changes when the topic is deleted and created again.
    topic_id: String,
    /// What the caller may do with the topic, such as `READ` or `ALTER_CONFIGS`.
    authorized_operations: Vec<String>,
    /// Whether the caller has Delete on the topic or on the cluster.
    may_delete: bool,
    /// Null without Write or DescribeConfigs on the topic, except for Rookery's own topics.
    written_by: Option<TopicWriter>,
    /// The schema registry context of its records, empty for the default. Null without Write or
    /// DescribeConfigs on the topic.
    schema_context: Option<String>,
    /// If so, `/admin/v1/tiering?topic=NAME` has the offsets and sizes of both tiers.
    is_tiered: bool,
    /// The sum of `records` over all partitions; null if one is unknown.
    records: Option<i64>,
    partitions: Vec<TopicPartitionRow>,
    /// The number of matching partitions on all pages.
    total: usize,
}

/// Who may append to a topic. It is `nobody` for a read-only topic.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum TopicWriter {
    Clients,
    Brokers,
    SchemaRegistry,
    Mirror,
    Nobody,
}

impl TopicWriter {
    fn of(image: &MetadataImage, topic: &TopicImage) -> Self {
        match image.write_mode(TopicIdPartition { topic_id: topic.id, partition: 0 }) {
            _ if is_internal(&topic.name) => Self::Brokers,
            WriteMode::Writable => Self::Clients,
            WriteMode::Registry => Self::SchemaRegistry,
            WriteMode::Mirrored { .. } | WriteMode::Switching => Self::Mirror,
            WriteMode::ReadOnly => Self::Nobody,
        }
    }
}

/// A partition's replicas, offsets and size.
#[derive(Serialize, ToSchema)]
struct TopicPartitionRow {
    partition: i32,
    health: ReplicationHealth,
    leader: Option<i32>,
    /// The preferred leader comes first.
    replicas: Vec<i32>,
    isr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    adding: Vec<i32>,
    /// The replicas that a reassignment will remove.
    removing: Vec<i32>,
    start_offset: Option<i64>,
    /// The high watermark.
    end_offset: Option<i64>,
    /// The end minus the start. It also counts transaction markers and compacted offsets.
    records: Option<i64>,
    /// The size of the largest replica that responded.
    size_bytes: Option<i64>,
    /// Why an offset is null.
    error: Option<String>,
}

/// What the brokers report about the partitions of one topic.
struct Logs {
    starts: PartialOffsets,
    ends: PartialOffsets,
    sizes: LogSizes,
}

impl TopicPartitionRow {
    fn new(image: &MetadataImage, id: &TopicPartition, state: &PartitionRegistration, logs: &Logs) -> Self {
        let ids = |brokers: &[NodeId]| brokers.iter().map(|broker| broker.0).collect();
        let offsets = [logs.starts.get(id), logs.ends.get(id)];
        let [start_offset, end_offset] = offsets.map(|offset| offset?.as_ref().ok().copied());
        Self {
            partition: id.partition,
            health: ReplicationHealth::of(image, &id.topic, state),
            leader: state.has_leader().then_some(state.leader.0),
            replicas: ids(&state.replicas),
            isr: ids(&state.isr),
            adding: ids(&state.adding),
            removing: ids(&state.removing),
            start_offset,
            end_offset,
            records: start_offset.zip(end_offset).map(|(start, end)| end.saturating_sub(start).max(0)),
            size_bytes: logs.sizes.of_partition(&id.topic, id.partition),
            error: offsets.into_iter().find_map(|offset| offset?.as_ref().err()).map(ToString::to_string),
        }
    }

    fn rank(&self, sort: &PartitionSort) -> Option<i64> {
        match sort {
            PartitionSort::Partition => Some(self.partition.into()),
            PartitionSort::Health => Some(self.health as i64),
            PartitionSort::Leader => self.leader.map(i64::from),
            PartitionSort::Records => self.records,
            PartitionSort::SizeBytes => self.size_bytes,
        }
    }
}

/// Get a topic's summary, and its partitions with their replicas, offsets and sizes
///
/// `search` matches partition numbers.
#[utoipa::path(
    get,
    path = "/admin/v1/topics/{topic_name}",
    params(SummaryQuery, PartitionFilter),
    responses((status = 200, body = TopicDetails))
)]
pub(super) async fn get_topic_details(
    caller: Caller,
    State(api): State<Api>,
    listing: Listing<PartitionFilter>,
    Path(name): Path<String>,
) -> Result<Json<TopicDetails>, Problem> {
    let Listing { query, filter } = listing;
    let image = caller.image();
    let topic = named::topic(&image, &name)?;
    let _memory = api.memory.take(topic.partitions.len() * PARTITION_BYTES)?;
    let ids: Vec<_> =
        topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }).collect();
    let (starts, ends, sizes, rates) = tokio::join!(
        partial_offsets(caller.kafka(), ids.iter(), EARLIEST),
        partial_offsets(caller.kafka(), ids.iter(), LATEST),
        LogSizes::fetch(&caller, &api.memory, std::slice::from_ref(topic)),
        history::topic_rates(&caller, &api.memory),
    );
    let logs = Logs { starts, ends, sizes };
    let rates = rates.ok().and_then(|rates| rates.of(topic));
    let partitions = ids.iter().zip(topic.partitions.iter());
    let mut rows: Vec<_> = partitions.map(|(id, state)| TopicPartitionRow::new(&image, id, state, &logs)).collect();
    let records = rows.iter().try_fold(0_i64, |sum, row| sum.checked_add(row.records?));
    rows.retain(|row| query.matches(&row.partition.to_string()));
    // The response to a produce request shows the same to a writer.
    let sees_writes = [Write, DescribeConfigs].into_iter().any(|operation| caller.may(Action::topic(operation, &name)));
    let writer = TopicWriter::of(&image, topic);
    let is_written_by_rookery = matches!(writer, TopicWriter::Brokers | TopicWriter::SchemaRegistry);
    Ok(Json(TopicDetails {
        written_by: (sees_writes || is_written_by_rookery).then_some(writer),
        schema_context: sees_writes.then(|| image.schema_context(&name).to_owned()),
        topic: TopicSummary::new(&caller, &image, topic, &logs.sizes, rates),
        topic_id: topic.id.to_string(),
        authorized_operations: authorized_operations(&caller, ResourceType::Topic, &name),
        may_delete: caller.may(Action::topic(Delete, &name)) || caller.may(Action::cluster(Delete)),
        is_tiered: image.is_tiered(topic.id),
        records,
        total: rows.len(),
        partitions: query.page(rows, |row| row.rank(&filter.sort).map(SortKey::Number)),
    }))
}
