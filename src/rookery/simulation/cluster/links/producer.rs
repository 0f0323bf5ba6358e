//! A producer that is as hard to move as librdkafka with a single connection: it never times out,
//! and requests metadata from the broker that it used last for as long as that broker is listed.

use super::{STALL_MAX_MS, TOPIC, Violation, World, require};
use rookery_protocol::messages::MetadataRequest;
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_replica::partition::leader_ops::AckWait;
use rookery_replica::partition::purgatory::DelayedProduce;
use rookery_replica::testing::{acks_of_leader, batch};
use rookery_replica::{AppendRequest, RequiredAcks, Role};

/// The pause between two records, and `retry.backoff.ms`.
const PAUSE_MS: u64 = 100;

pub(super) struct StickyProducer {
    id: TopicIdPartition,
    machine: usize,
    waiting: Option<DelayedProduce>,
    not_before: u64,
    last_ack: u64,
}

impl World {
    /// Appends one record with `acks=all`. `None` if the broker refuses it.
    pub(super) fn append_at(&mut self, machine: usize, id: TopicIdPartition) -> Option<DelayedProduce> {
        let partition = self.machines[machine].replica(id)?;
        let process = self.machines[machine].running()?;
        process.wake_at(self.now);
        let append_request = AppendRequest { acks: RequiredAcks::All, ..acks_of_leader(LeaderEpoch::NONE) };
        let outcome = process.within(|| partition.append_as_leader(batch(&[1]), append_request)).ok()?;
        let AckWait::Committed(waiting) = outcome.wait else { unreachable!("acks=all waits for the high watermark") };
        Some(waiting)
    }
}

impl StickyProducer {
    pub fn new(world: &World, partition: usize) -> Self {
        let id = world.links_partition(partition);
        Self { id, machine: partition, waiting: None, not_before: 0, last_ack: world.now }
    }

    pub fn step(&mut self, world: &mut World) -> Result<(), Violation> {
        require(world.now - self.last_ack <= STALL_MAX_MS, "stall", || format!("{}: {}", self.id, world.describe()))?;
        if world.now < self.not_before {
            return Ok(());
        }
        self.waiting = self.waiting.take().or_else(|| world.append_at(self.machine, self.id));
        match self.waiting.as_mut().map(DelayedProduce::try_result) {
            // The record is still waiting for its commit.
            Some(None) => return Ok(()),
            Some(Some(Ok(()))) => self.last_ack = world.now,
            _ => self.refresh_metadata(world)?,
        }
        self.waiting = None;
        self.not_before = world.now + PAUSE_MS;
        Ok(())
    }

    /// Moves to the leader that its broker names. Fails if the broker names itself without a lease.
    fn refresh_metadata(&mut self, world: &mut World) -> Result<(), Violation> {
        let topic = MetadataRequestTopic { name: Some(TOPIC.into()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let Some(response) = world.request(self.machine, 12, &request)? else { return Ok(()) };
        let machine = &world.machines[self.machine];
        let leader = response.topics[0].partitions[self.id.partition as usize].leader_id;
        let replica = machine.replica(self.id).expect("every machine has a replica");
        let process = machine.process.as_ref().expect("it has responded");
        let is_stale =
            replica.role().0 == Role::Leader && !process.within(|| replica.leads_with_lease(LeaderEpoch::NONE));
        require(!is_stale || leader != machine.id.0, "stale_leader", || format!("{response:?}"))?;
        if leader >= 0 {
            self.machine = leader as usize - 1;
        } else if response.brokers.iter().all(|broker| broker.node_id != machine.id.0) {
            self.machine = response.brokers[0].node_id as usize - 1;
        }
        Ok(())
    }
}
