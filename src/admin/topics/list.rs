//! Lists topic summaries. It fetches sizes only for the page, unless the list is sorted by size.

use super::details::PARTITION_BYTES;
use super::sizes::LogSizes;
use super::summary::{ReplicationHealth, TopicSummary, replication_factor};
use crate::blocking::off_runtime;
use crate::history::{self, Rates, TopicRates};
use crate::memory::Memory;
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::positions::partial_offsets;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::State;
use rookery_client::{EARLIEST, LATEST};
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::record::AclOperation::{Create, Describe};
use rookery_raft::record::ResourceType;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};

#[derive(Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TopicFilter {
    /// `name` (default), `partitions`, `replication_factor`, `health`, `size_bytes`, `bytes_in`,
    /// `bytes_out` or `records_in`.
    #[param(value_type = Option<String>)]
    sort: TopicSort,
    /// Include internal topics.
    internal: bool,
    /// Only topics with a partition that is not healthy.
    unhealthy: bool,
    /// Also count the records of each topic, which sends requests to the leaders.
    records: bool,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TopicSort {
    #[default]
    Name,
    Partitions,
    ReplicationFactor,
    Health,
    SizeBytes,
    BytesIn,
    BytesOut,
    RecordsIn,
}

/// A page of the topics that the caller may describe.
#[derive(Serialize, ToSchema)]
pub struct TopicSummaryPage {
    topics: Vec<TopicSummary>,
    /// The number of matching topics on all pages.
    total: usize,
    /// Whether there is a name under which the caller may create a topic.
    may_create: bool,
}

/// List topics with their health, size and traffic
///
/// Shows the topics that the caller may describe.
#[utoipa::path(
    get,
    path = "/admin/v1/topics",
    params(SummaryQuery, TopicFilter),
    responses((status = 200, body = TopicSummaryPage))
)]
pub(super) async fn list_topic_summaries(
    caller: Caller,
    State(api): State<Api>,
    listing: Listing<TopicFilter>,
) -> Result<Json<TopicSummaryPage>, Problem> {
    let Listing { query, filter } = listing;
    let rates = history::topic_rates(&caller, &api.memory).await.ok();
    let list = Arc::new(TopicList { image: caller.image(), caller, query, filter, rates });
    let topics = list.off_runtime(TopicList::select).await?;
    let total = topics.len();
    let all_sizes = match filter.sort {
        TopicSort::SizeBytes => Some(LogSizes::fetch(&list.caller, &api.memory, &topics).await),
        _ => None,
    };
    let (page, all_sizes) = list.off_runtime(move |list| (list.page(topics, all_sizes.as_ref()), all_sizes)).await?;
    let sizes = match all_sizes {
        Some(sizes) => sizes,
        None => LogSizes::fetch(&list.caller, &api.memory, &page).await,
    };
    let records = if filter.records { count_records(&list.caller, &api.memory, &page).await? } else { Vec::new() };
    let mut summaries = list.off_runtime(move |list| list.summarize(&page, &sizes, total)).await?;
    summaries.topics.iter_mut().zip(records).for_each(|(topic, records)| topic.records = records);
    Ok(Json(summaries))
}

/// The end offsets minus the start offsets of each topic; `None` if one of them is unknown.
async fn count_records(
    caller: &Caller,
    memory: &Memory,
    topics: &[Arc<TopicImage>],
) -> Result<Vec<Option<i64>>, Problem> {
    let _memory = memory.take(topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() * PARTITION_BYTES)?;
    let ids_of = |topic: &TopicImage| {
        Vec::from_iter(topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }))
    };
    let ids: Vec<TopicPartition> = topics.iter().flat_map(|topic| ids_of(topic)).collect();
    let (starts, ends) = tokio::join!(
        partial_offsets(caller.kafka(), ids.iter(), EARLIEST),
        partial_offsets(caller.kafka(), ids.iter(), LATEST),
    );
    let add = |sum: i64, id: &TopicPartition| {
        let [start, end] = [&starts, &ends].map(|offsets| offsets.get(id)?.as_ref().ok().copied());
        sum.checked_add(end?.saturating_sub(start?).max(0))
    };
    Ok(topics.iter().map(|topic| ids_of(topic).iter().try_fold(0, add)).collect())
}

/// One request for the list. Each of its steps can visit every partition of the cluster.
struct TopicList {
    caller: Caller,
    image: Arc<MetadataImage>,
    query: SummaryQuery,
    filter: TopicFilter,
    rates: Option<TopicRates>,
}

impl TopicList {
    async fn off_runtime<T: Send + 'static>(
        self: &Arc<Self>,
        step: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let list = self.clone();
        off_runtime(move || step(&list)).await
    }

    /// The matching topics, sorted by name.
    fn select(&self) -> Vec<Arc<TopicImage>> {
        let Self { caller, image, query, filter, .. } = self;
        let matching = image.topics.iter_by_name().filter(|topic| {
            query.matches(&topic.name)
                && (filter.internal || !is_internal(&topic.name))
                && (!filter.unhealthy || ReplicationHealth::of_topic(image, topic) != ReplicationHealth::Healthy)
                && caller.may(Action::topic(Describe, &topic.name))
        });
        matching.cloned().collect()
    }

    fn page(&self, topics: Vec<Arc<TopicImage>>, sizes: Option<&LogSizes>) -> Vec<Arc<TopicImage>> {
        let ranked = (0..).zip(topics).map(|(position, topic)| {
            let rank = match self.filter.sort {
                TopicSort::Name => Some(position),
                TopicSort::Partitions => Some(topic.partitions.len() as i64),
                TopicSort::ReplicationFactor => Some(replication_factor(&topic) as i64),
                TopicSort::Health => Some(ReplicationHealth::of_topic(&self.image, &topic) as i64),
                TopicSort::SizeBytes => sizes.and_then(|sizes| sizes.of_topic(&topic.name)),
                TopicSort::BytesIn => self.rates(&topic).map(|rates| thousandths(rates.bytes_in)),
                TopicSort::BytesOut => self.rates(&topic).map(|rates| thousandths(rates.bytes_out)),
                TopicSort::RecordsIn => self.rates(&topic).map(|rates| thousandths(rates.records_in)),
            };
            (rank, topic)
        });
        let page = self.query.page(ranked.collect(), |(rank, _)| rank.map(SortKey::Number));
        page.into_iter().map(|(_, topic)| topic).collect()
    }

    fn summarize(&self, page: &[Arc<TopicImage>], sizes: &LogSizes, total: usize) -> TopicSummaryPage {
        let Self { caller, image, .. } = self;
        let topics = page.iter().map(|topic| TopicSummary::new(caller, image, topic, sizes, self.rates(topic)));
        let may_create = caller.may(Action::cluster(Create)) || caller.may_on_any(Create, ResourceType::Topic);
        TopicSummaryPage { topics: topics.collect(), total, may_create }
    }

    fn rates(&self, topic: &TopicImage) -> Option<Rates> {
        self.rates.as_ref()?.of(topic)
    }
}

fn thousandths(rate: f32) -> i64 {
    (rate * 1000.0) as i64
}
