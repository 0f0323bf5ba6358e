//! The broker addresses in responses. A client gets those of the listener that it connected to.

use rookery_broker::Advertising;
use rookery_protocol::codec::SmolStr;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::{BrokerRegistration, MetadataImage, PartitionRegistration};

/// A broker's address on one listener.
pub struct Endpoint {
    pub node_id: i32,
    pub host: SmolStr,
    pub port: i32,
    pub rack: Option<SmolStr>,
    pub fenced: bool,
}

/// The broker's address on the named listener; `None` if it has no such listener.
pub fn endpoint(broker: &BrokerRegistration, listener: &str) -> Option<Endpoint> {
    let found = broker.record.listeners.iter().find(|l| l.name == listener)?;
    Some(Endpoint {
        node_id: broker.id().0,
        host: SmolStr::new(&found.host),
        port: i32::from(found.port),
        rack: broker.record.rack.as_deref().map(SmolStr::new),
        fenced: broker.fenced,
    })
}

/// The broker's address; `None` if it is unknown, is fenced or lacks the listener.
pub fn alive_endpoint(image: &MetadataImage, id: NodeId, listener: &str) -> Option<Endpoint> {
    image.cluster.broker(id).filter(|b| !b.fenced).and_then(|b| endpoint(b, listener))
}

/// A partition's leader id and leader epoch, for the hints of KIP-951; `(-1, -1)` without a leader.
///
/// That pair omits the tagged field. If a Fetch response has the field without a leader, librdkafka
/// reads uninitialized memory and can crash.
pub fn leader_of(image: &MetadataImage, advertising: Advertising, id: TopicIdPartition) -> (i32, i32) {
    let hint = image.partition(id).map(|p| (advertising.leader(p).0, p.leader_epoch.0));
    hint.filter(|(leader, _)| *leader != NodeId::NONE.0).unwrap_or((-1, -1))
}

/// The replicas whose broker is fenced or unregistered, or cannot use their log directory.
pub fn offline_replicas(image: &MetadataImage, partition: &PartitionRegistration) -> Vec<i32> {
    let offline = |id: &&NodeId| is_offline(image.cluster.broker(**id).map(|broker| &**broker), partition);
    partition.replicas.iter().filter(offline).map(|id| id.0).collect()
}

/// Whether the replica on `broker`, which is `None` if it is unregistered, is offline.
pub fn is_offline(broker: Option<&BrokerRegistration>, partition: &PartitionRegistration) -> bool {
    broker.is_none_or(|b| b.fenced || !b.can_host(partition.directory_of(b.id()).unwrap_or_default()))
}

/// Node ids as the integers of the wire format.
pub fn numbers(ids: &[NodeId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
