//! Connects the table of this node's clients with the HTTP API, and advances the clock of its
//! counters.

use rookery_admin::clients::LocalClients;
use rookery_api::{BrokerClients, ClientSelection, CloseConnections, TopicLastUse};
use rookery_base::clock::unix_ms;
use rookery_broker::{Metadata, MetadataCell};
use rookery_kafka::clients::Clients;
use rookery_raft::ids::NodeId;
use rookery_replica::ReplicaManager;
use std::sync::{Arc, OnceLock, Weak};

/// The clients of a node. There are none until it serves as a broker.
pub struct NodeClients {
    node: NodeId,
    metadata: MetadataCell,
    pub table: Arc<Clients>,
    /// With the time at which the broker began to serve. Weak, because the peer listener outlives
    /// the broker role.
    broker: OnceLock<(Weak<ReplicaManager>, i64)>,
}

impl NodeClients {
    pub fn new(node: NodeId, metadata: MetadataCell) -> Arc<Self> {
        Arc::new(Self { node, metadata, table: Arc::default(), broker: OnceLock::new() })
    }

    /// Returns the task that advances the time of the counters, so that no request reads a clock
    /// for them. Call it before the broker serves clients.
    pub fn keep_time(&self, replicas: Arc<ReplicaManager>) -> impl Future<Output = ()> + Send + use<> {
        self.broker.get_or_init(|| (Arc::downgrade(&replicas), unix_ms()));
        let table = self.table.clone();
        let tick = move || {
            replicas.traffic().set_time(unix_ms());
            table.tick();
        };
        tick();
        async move {
            loop {
                tokio::time::sleep(Clients::TICK).await;
                tick();
            }
        }
    }
}

impl LocalClients for NodeClients {
    fn list(&self, selection: &ClientSelection) -> BrokerClients {
        let topic = selection.topic.zip(self.broker.get()).and_then(|(topic, (replicas, started_ms))| {
            let last = replicas.upgrade()?.traffic().last_use(topic);
            Some(TopicLastUse { written_ms: last.received_ms, read_ms: last.sent_ms, known_since_ms: *started_ms })
        });
        BrokerClients { topic, ..self.table.report(self.node, selection, &self.metadata.image()) }
    }

    fn close(&self, request: &CloseConnections) -> usize {
        self.table.close(request)
    }
}
