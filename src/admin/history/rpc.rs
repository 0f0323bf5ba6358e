//! Reads the last hour of metric samples from other brokers, and serves this broker's.

use super::History;
use super::series::Span;
use crate::memory::{BODY_COST, Memory, Reservation};
use crate::{Caller, Problem};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_coordinator::group::GroupId;
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerService, ServiceFuture, kind, message};
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::Role;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::spawn_blocking;

pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The topics or groups in one request.
pub const NAMES_MAX: usize = 100;
/// The partitions in one response.
pub const PARTITIONS_MAX: usize = 500;

/// Each variant's comment describes the value of its [`Response`].
#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    /// One for each partition; `None` where the broker is not the leader.
    HighWatermarks(Vec<(TopicId, i32)>),
    /// The store's `current_traffic`.
    Rates,
    /// Pairs of a topic and its recent peak of traffic.
    TopicWeights,
    /// The store's `current_groups`.
    CurrentGroups,
    /// Rows by broker: the broker's own, and its copies of `others`.
    Totals { others: Vec<NodeId>, span: Span },
    /// Rows for each topic.
    Topics { topics: Vec<TopicId>, span: Span },
    /// Rows for each group.
    Groups { groups: Vec<GroupId>, span: Span },
    /// Pairs of a partition and its rows.
    Partitions { group: GroupId, topic: Option<TopicId>, span: Span },
}

#[derive(Serialize, Deserialize)]
pub struct Response<T> {
    pub value: T,
    /// A limit has cut data of the requested kind.
    is_truncated: bool,
}

fn respond(value: impl Serialize, is_truncated: bool) -> Vec<Bytes> {
    message::encode(&Response { value, is_truncated })
}

impl History {
    /// The response and its size; `None` if the broker does not respond.
    pub(super) async fn request<T: DeserializeOwned + Send + 'static>(
        &self,
        broker: NodeId,
        request: Request,
    ) -> Option<(Response<T>, usize)> {
        let body = if broker == self.node {
            let history = self.clone();
            spawn_blocking(move || history.serve(request)).await.ok()?.pop()?
        } else {
            self.peers.call(broker, Lane::Replication, kind::HISTORY, message::encode(&request), TIMEOUT).await.ok()?
        };
        spawn_blocking(move || Some((message::decode::<Response<T>>(&body).ok()?, body.len()))).await.ok()?
    }

    fn serve(&self, request: Request) -> Vec<Bytes> {
        let store = self.store.lock();
        match request {
            Request::HighWatermarks(partitions) => {
                drop(store);
                let replicas = self.replicas.get().and_then(Weak::upgrade);
                let ends = partitions.into_iter().map(|(topic_id, partition)| {
                    let replica = replicas.as_ref()?.partition(TopicIdPartition { topic_id, partition })?;
                    let (role, _) = replica.role();
                    (role == Role::Leader).then(|| replica.high_watermark())
                });
                respond(Vec::from_iter(ends), false)
            }
            Request::Rates => respond(&store.current_traffic, false),
            Request::TopicWeights => respond(store.topics.weights(), false),
            Request::CurrentGroups => respond(&store.current_groups, false),
            Request::Totals { others, span } => respond(store.totals(&others, span), store.skips_offsets),
            Request::Topics { topics, span } => {
                let rows = topics.iter().take(NAMES_MAX).map(|topic| store.topic(*topic, span));
                respond(Vec::from_iter(rows), store.topics.is_truncated)
            }
            Request::Groups { groups, span } => {
                let series = groups.iter().take(NAMES_MAX).map(|group| store.groups.get(group));
                let rows = series.map(|series| series.map(|series| series.read(span)).unwrap_or_default());
                respond(Vec::from_iter(rows), store.groups.is_truncated || store.skips_offsets)
            }
            Request::Partitions { group, topic, span } => {
                let all = store.partitions.iter();
                let selected =
                    all.filter(|((of, id), _)| *of == group && topic.is_none_or(|topic| topic == id.topic_id));
                let mut rows = selected.map(|((_, id), series)| (*id, series.read(span)));
                let listed: Vec<_> = rows.by_ref().take(PARTITIONS_MAX).collect();
                respond(listed, rows.next().is_some() || store.partitions.is_truncated || store.skips_offsets)
            }
        }
    }
}

impl PeerService for History {
    fn call(&self, _: PeerIdentity, _: u16, body: Bytes) -> ServiceFuture<'_> {
        let history = self.clone();
        let served = spawn_blocking(move || message::decode(&body).map(|request| history.serve(request)));
        Box::pin(async move { served.await.unwrap_or(Err(PeerError::ShuttingDown)) })
    }

    fn may_repeat(&self) -> bool {
        true
    }
}

/// The requests to all brokers that one HTTP request makes. It holds the memory of the responses.
pub struct FanOut {
    pub history: History,
    pub image: Arc<MetadataImage>,
    /// The brokers that are fenced or did not respond. They get no further request.
    pub missing: BTreeSet<NodeId>,
    pub is_truncated: bool,
    held: Reservation,
    bytes: usize,
}

impl FanOut {
    pub fn new(caller: &Caller, memory: &Memory) -> Result<Self, Problem> {
        let history = caller.history()?.clone();
        let image = caller.image();
        let fenced = image.cluster.brokers().filter(|broker| broker.fenced).map(|broker| broker.id());
        let missing = fenced.filter(|id| *id != history.node).collect();
        Ok(Self { history, image, missing, is_truncated: false, held: memory.hold(), bytes: 0 })
    }

    /// Sends `request` to each broker that is not `missing`. Fails only for lack of memory.
    pub async fn request<T: DeserializeOwned + Send + 'static>(
        &mut self,
        request: Request,
    ) -> Result<BTreeMap<NodeId, T>, Problem> {
        let mut calls = FuturesUnordered::new();
        for broker in self.image.cluster.brokers().map(|broker| broker.id()).filter(|id| !self.missing.contains(id)) {
            let call = self.history.request::<T>(broker, request.clone());
            calls.push(async move { (broker, call.await) });
        }
        let mut values = BTreeMap::new();
        while let Some((broker, response)) = calls.next().await {
            let Some((response, bytes)) = response else {
                self.missing.insert(broker);
                continue;
            };
            self.bytes += bytes * BODY_COST;
            self.held.grow_to(self.bytes)?;
            self.is_truncated |= response.is_truncated;
            values.insert(broker, response.value);
        }
        Ok(values)
    }
}
