//! Maintenance mode, and the check whether a broker can stop.
//!
//! A broker in maintenance keeps its replicas, but leads only where no other in-sync replica can.
//! [`StateTable::Maintenance`] maps its id to a deadline in milliseconds since 1970. That is wall
//! clock time because it must outlast a controller; a wrong clock only shifts the end of the mode.

use crate::control_runtime::blocking;
use crate::controller::cluster_control::{ClusterControl, end_of_maintenance, maintenance_deadline};
use crate::controller::{Batch, ControllerError};
use crate::ids::{NodeId, TopicPartition};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::{Cause, StateTable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const TABLE: StateTable = StateTable::Maintenance;
const LISTED_MAX: usize = 100;

/// The longest maintenance window.
pub const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// What would break if a broker stopped together with all brokers that are in maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopCheck {
    /// The first 100 partitions that would be below `min.insync.replicas`.
    pub partitions: Vec<BlockedPartition>,
    /// The number of all such partitions.
    pub partition_count: usize,
    /// Whether the broker is a voter without which the metadata quorum has no majority.
    pub breaks_quorum: bool,
}

/// A partition that needs the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// The number of in-sync replicas that would remain.
    pub remaining: usize,
    /// `min.insync.replicas`, capped at the replication factor.
    pub min_isr: usize,
}

impl StopCheck {
    /// Whether nothing would break.
    pub fn is_safe(&self) -> bool {
        self.partition_count == 0 && !self.breaks_quorum
    }

    pub(super) fn of(
        image: &MetadataImage,
        broker: NodeId,
        lagging_voters: &[NodeId],
    ) -> Result<Self, ControllerError> {
        let voters = image.cluster.voters();
        let is_voter = voters.iter().any(|voter| voter.id.node_id == broker);
        image.cluster.broker(broker).ok_or(ControllerError::BrokerIdNotRegistered(broker))?;
        let others = brokers_in_maintenance(image).filter(|_| !mutation!(StopCheckIgnoresMaintenance));
        let stopping: BTreeSet<NodeId> = others.chain([broker]).collect();

        // A voter that is not registered as a broker is a dedicated controller, and counts as
        // running.
        let remains = |id: &NodeId| {
            !stopping.contains(id)
                && !lagging_voters.contains(id)
                && image.cluster.broker(*id).is_none_or(|voter| voter.is_active())
        };
        let voting = voters.iter().filter(|voter| remains(&voter.id.node_id)).count();
        let mut check = Self { breaks_quorum: is_voter && voting * 2 <= voters.len(), ..Self::default() };

        // A replica outside the ISR counts too: a partition that is short of replicas waits for it.
        for (topic, number, partition) in image.topics.hosted_by(&[broker]) {
            let remaining = partition.isr.iter().filter(|replica| !stopping.contains(replica)).count();
            let min_isr = image.min_isr(&topic.name, partition.replication_factor());
            if remaining >= min_isr {
                continue;
            }
            check.partition_count += 1;
            if check.partitions.len() < LISTED_MAX {
                let partition = TopicPartition { topic: topic.name.clone(), partition: number };
                check.partitions.push(BlockedPartition { partition, remaining, min_isr });
            }
        }
        Ok(check)
    }
}

fn brokers_in_maintenance(image: &MetadataImage) -> impl Iterator<Item = NodeId> {
    image.configs.table(TABLE).iter().filter_map(|(id, _)| id.parse().ok().map(NodeId))
}

pub(super) fn deadline_after(batch: &Batch, duration: Duration) -> Result<i64, ControllerError> {
    if duration.is_zero() || duration > MAINTENANCE_MAX {
        return Err(ControllerError::InvalidRequest("maintenance must last more than 0 s and at most 30 days".into()));
    }
    Ok(batch.author.unix_ms.saturating_add(duration.as_millis() as i64))
}

impl ClusterControl {
    pub(super) fn begin_maintenance(
        &self,
        batch: &mut Batch,
        id: NodeId,
        deadline: i64,
    ) -> Result<(), ControllerError> {
        if maintenance_deadline(batch.image(), id) >= Some(deadline) {
            return Ok(());
        }
        let cause = Cause::Maintenance;
        batch.push(cause, vec![TABLE.put(id.to_string(), deadline.to_string())])?;
        tracing::info!(broker = id.0, "broker entered maintenance mode; moving its partition leadership");
        self.reelect(batch, id, cause)
    }

    pub(super) fn end_maintenance(&self, batch: &mut Batch, id: NodeId) -> Result<(), ControllerError> {
        let Some(record) = end_of_maintenance(batch.image(), id) else { return Ok(()) };
        let cause = Cause::Maintenance;
        batch.push(cause, vec![record])?;
        tracing::info!(broker = id.0, "broker left maintenance mode");
        // A reassignment to this broker may have been waiting for it to be able to lead.
        self.reelect(batch, id, cause)
    }

    /// Ends the maintenance of every broker whose deadline has passed.
    pub(in crate::controller) fn expire_maintenance(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        for id in brokers_in_maintenance(&image) {
            if maintenance_deadline(&image, id) <= Some(batch.author.unix_ms) && !batch.is_full() {
                blocking(|| self.end_maintenance(batch, id))?;
            }
        }
        Ok(())
    }
}
