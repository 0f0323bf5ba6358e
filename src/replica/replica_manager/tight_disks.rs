//! [`TightDisks`]: finds the partitions with a replica on a *tight* disk, one that is close to
//! refusing records. Retention then no longer [waits for consumer groups](super::group_hold).
//!
//! The leader needs its followers' state too: they keep whatever it keeps, and leadership moves off
//! a disk that is short of space.

use super::ReplicaManager;
use super::logs::Logs;
use super::retention_holds::REPORTS_TIMEOUT;
use crate::context::ReplicaContext;
use crate::table::PartitionTable;
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerPool, kind, message};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

type Partitions = Vec<TopicIdPartition>;

/// Requests which of some replicas are on a tight disk. From `metadata.version` 9.
const TIGHT_DISKS: Rpc<Partitions, Partitions> = Rpc::new(Lane::Replication, kind::TIGHT_DISKS);

pub(super) struct TightDisks {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub logs: Arc<Logs>,
    pub pool: PeerPool,
}

impl TightDisks {
    /// Whether this broker has the replica on a tight disk.
    pub fn is_tight(&self, id: TopicIdPartition) -> bool {
        let Some(directory) = self.table.get(id).map(|replica| replica.log().directory_id()) else {
            return false;
        };
        self.context.disk_space_in(directory) != DiskSpace::Ample
            || self.logs.store(directory).is_some_and(|store| store.is_tight.load(Ordering::Relaxed))
    }

    /// Those of `partitions` that a broker reports to be on a tight disk, with that broker. Silence
    /// is no such report.
    pub async fn find(
        &self,
        image: &MetadataImage,
        partitions: &[TopicIdPartition],
    ) -> BTreeMap<TopicIdPartition, NodeId> {
        let mut by_broker = BTreeMap::<NodeId, Partitions>::new();
        for id in partitions {
            for broker in image.partition(*id).iter().flat_map(|state| state.replicas.iter()) {
                by_broker.entry(*broker).or_default().push(*id);
            }
        }
        by_broker.retain(|id, _| image.cluster.broker(*id).is_some_and(|broker| !broker.fenced));
        let mut requests = Vec::new();
        for (broker, replicas) in by_broker {
            requests.push(async move {
                let tight = match broker == self.context.node {
                    true => self.select(replicas),
                    false => TIGHT_DISKS.call(&self.pool, broker, &replicas, REPORTS_TIMEOUT).await.unwrap_or_default(),
                };
                Vec::from_iter(tight.into_iter().map(|id| (id, broker)))
            });
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    fn select(&self, mut replicas: Partitions) -> Partitions {
        replicas.retain(|id| self.is_tight(*id));
        replicas
    }
}

pub(crate) fn serve(manager: Option<&ReplicaManager>, body: &[u8]) -> Result<Vec<Bytes>, PeerError> {
    let replicas: Partitions = message::decode(body)?;
    Ok(message::encode(&manager.map_or_else(Vec::new, |manager| manager.holds().disks.select(replicas))))
}
