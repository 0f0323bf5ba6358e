//! `/admin/v1/history`: one hour of throughput, produce latency and lag, kept in memory.
//!
//! | module | job |
//! |---|---|
//! | `sampler` | measures this broker whenever the wall clock reaches a multiple of 10 s |
//! | `store`, `series` | hold the samples |
//! | `rpc` | reads the stores of all brokers |
//! | `merge` | adds up what the brokers return |
//! | `routes` | checks queries and ACLs |
//!
//! A broker samples its own clients' traffic, and the lag of the groups that it coordinates.
//!
//! # Invariants
//!
//! 1. A value that was not measured is a gap, never zero. A sum that lacks a broker is marked.
//! 2. The store's size depends on `memory.budget`, not on the number of topics or groups.
//! 3. A broker's totals are also kept by its two neighbors in id order, and it reads them back
//!    after a restart. So the cluster's past does not change when a broker stops. The series of
//!    topics and groups exist once, and end with the process.

mod merge;
mod routes;
mod rpc;
mod sampler;
mod series;
mod store;

pub(super) use routes::routes;

use super::memory::Memory;
use super::{Caller, Problem};
use parking_lot::Mutex;
use rookery_peer::PeerPool;
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::TopicImage;
use rookery_replica::ReplicaManager;
use rpc::{FanOut, Request};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use store::{HistoryLimits, Store, TrafficRow};
use utoipa::ToSchema;

/// A handle to this node's history. It stays empty on a node that is not a broker.
#[derive(Clone)]
pub struct History {
    node: NodeId,
    peers: PeerPool,
    limits: HistoryLimits,
    /// Locked on blocking threads only.
    store: Arc<Mutex<Store>>,
    replicas: Arc<OnceLock<Weak<ReplicaManager>>>,
}

impl History {
    pub fn new(node: NodeId, peers: &PeerPool, memory_bytes: usize) -> Self {
        let limits = HistoryLimits::within(memory_bytes);
        let store = Arc::new(Mutex::new(Store::new(node, limits)));
        Self { node, peers: peers.dedicated("http"), limits, store, replicas: Arc::default() }
    }
}

/// Client traffic per second, over the last sample of 10 s.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub(super) struct Rates {
    pub bytes_in: f32,
    pub bytes_out: f32,
    pub records_in: f32,
    pub records_out: f32,
}

/// The current rates of all topics, not filtered by ACLs.
pub(super) struct TopicRates {
    reported: BTreeSet<NodeId>,
    busy: BTreeMap<TopicId, TrafficRow>,
}

impl TopicRates {
    /// `None` if a leader of the topic did not report.
    pub fn of(&self, topic: &TopicImage) -> Option<Rates> {
        let [bytes_in, bytes_out, records_in, records_out] = self.busy.get(&topic.id).copied().unwrap_or_default();
        let is_complete = topic.iter().all(|(_, p)| !p.has_leader() || self.reported.contains(&p.leader));
        is_complete.then_some(Rates { bytes_in, bytes_out, records_in, records_out })
    }
}

/// Requests the last sample of every unfenced broker.
pub(super) async fn topic_rates(caller: &Caller, memory: &Memory) -> Result<TopicRates, Problem> {
    let mut fan_out = FanOut::new(caller, memory)?;
    let mut rates = TopicRates { reported: BTreeSet::new(), busy: BTreeMap::new() };
    for (node, topics) in fan_out.request::<Option<Vec<(TopicId, TrafficRow)>>>(Request::Rates).await? {
        let Some(topics) = topics else { continue };
        rates.reported.insert(node);
        for (topic, row) in topics {
            let sum = rates.busy.entry(topic).or_default();
            *sum = merge::add(*sum, row);
        }
    }
    Ok(rates)
}

#[cfg(test)]
mod tests;
