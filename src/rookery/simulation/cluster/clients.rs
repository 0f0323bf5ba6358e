//! Idempotent producers with acks=all and one batch in flight. A request that gets no response has
//! an unknown outcome and is retried.
//!
//! They append to a leader's replica directly, without the Kafka handlers.

use super::machine::Machine;
use super::{NODES, PRODUCERS, ProducerState, World, incarnation_of};
use crate::simulation::process::SESSION;
use rand::RngExt;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_replica::partition::leader_ops::AckWait;
use rookery_replica::testing::batches::batch;
use rookery_replica::testing::no_gap;
use rookery_replica::{AppendRequest, ReplicaError, RequiredAcks};
use rookery_storage::{AppendError, AppendOrigin, TimestampType};
use rookery_testing::invariants::{Record, Violation};
use std::time::Duration;

impl World {
    /// Advances one producer by one millisecond.
    pub(super) fn produce(&mut self, index: usize) -> Result<(), Violation> {
        let Some(topic_id) = self.topic else { return Ok(()) };
        let producer = &mut self.producers[index];
        let id = TopicIdPartition { topic_id, partition: producer.partition };
        match &mut producer.state {
            ProducerState::Idle { not_before } if *not_before > self.now => Ok(()),
            ProducerState::Idle { .. } => self.send(index, id),
            ProducerState::Waiting { broker, incarnation, epoch, offset, wait, until } => {
                let (broker, incarnation, epoch, offset, until) = (*broker, *incarnation, *epoch, *offset, *until);
                let is_same_process = self
                    .machines
                    .iter()
                    .any(|m| m.id == broker && m.process.as_ref().is_some_and(|p| incarnation_of(p) == incarnation));
                let result = if is_same_process { wait.try_result() } else { None };
                match result {
                    Some(Ok(())) => self.acknowledged(index, id, epoch, offset),
                    None if is_same_process && self.now < until => Ok(()),
                    // An error after the append, a broken connection or a timeout: the record may
                    // be in the log, or may still arrive there.
                    _ => {
                        self.seen.add("unknown");
                        let pause = self.rng.random_range(0..50);
                        self.producers[index].state = ProducerState::Idle { not_before: self.now + pause };
                        Ok(())
                    }
                }
            }
        }
    }

    /// Sends the producer's batch to the leader in the newest metadata, or to a random broker.
    fn send(&mut self, index: usize, id: TopicIdPartition) -> Result<(), Violation> {
        let leader = self.history.newest().and_then(|image| image.partition(id).map(|p| p.leader));
        let random_broker = NodeId(self.rng.random_range(1..=NODES));
        let to = if self.chance(60) { leader.unwrap_or(random_broker) } else { random_broker };
        let (pause, timeout_ms) = (self.rng.random_range(1..40), self.rng.random_range(300..3000));
        let producer = &mut self.producers[index];
        producer.state = ProducerState::Idle { not_before: self.now + pause };
        // There may be no leader.
        let Some(machine) = self.machines.iter_mut().find(|m| m.id == to) else { return Ok(()) };
        let running_since = machine.running_since;
        let Some(process) = machine.running() else { return Ok(()) };
        process.wake_at(self.now);
        let Some(partition) = process.replicas().and_then(|replicas| replicas.partition(id)) else { return Ok(()) };
        let records = batch(producer.id, producer.sequence, producer.value);
        let options = AppendRequest {
            acks: RequiredAcks::All,
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Client,
            leader_epoch: LeaderEpoch::NONE,
        };
        let (_, leader_epoch) = partition.role();
        let outcome = match process.within(|| partition.append_as_leader(records, options)) {
            Ok(outcome) => outcome,
            Err(refusal) => {
                self.network
                    .trace
                    .note(|| format!("{} {to} refuses {} of {}: {refusal}", self.now, producer.value, id.partition));
                // Acknowledged records may have been lost, so the producer restarts under a new
                // producer id, as real clients do.
                if matches!(refusal, ReplicaError::Append(AppendError::OutOfOrderSequence { .. }))
                    && self.partitions[&id].had_unclean_elections()
                {
                    self.restart_producer(index);
                    return Ok(());
                }
                return no_gap(producer.id, producer.sequence, &refusal);
            }
        };
        let AckWait::Committed(wait) = outcome.wait else { unreachable!("acks=all waits for the high watermark") };
        let (incarnation, offset) = (incarnation_of(process), outcome.info.last_offset);
        producer.state = ProducerState::Waiting {
            broker: to,
            incarnation,
            epoch: leader_epoch,
            offset,
            wait,
            until: self.now + timeout_ms,
        };
        // A leader that has the only replica needs no confirmation from followers.
        if partition.with_leader(|term| term.follower_ids().next().is_none()) == Some(true) {
            return Ok(());
        }
        let epoch = process.identity().broker_epoch;
        // How long a fenced leader may still accept records: its lease, and a second for an
        // election of the controller.
        let lease = SESSION + Duration::from_secs(1);
        let times = (Duration::from_millis(running_since), Duration::from_millis(self.now));
        self.fenced.check_append(to, epoch, times, lease)
    }

    /// Restarts a producer with a new id. The outcome of its batch in flight stays unknown.
    pub(super) fn restart_producer(&mut self, index: usize) {
        let producer = &mut self.producers[index];
        if matches!(producer.state, ProducerState::Waiting { .. }) {
            producer.state = ProducerState::Idle { not_before: self.now };
        }
        producer.id += PRODUCERS as i64;
        (producer.sequence, producer.value) = (0, self.next_value);
        self.next_value += 1;
    }

    /// Reports the record to the invariants, with the number of disks that have or had it.
    fn acknowledged(
        &mut self,
        index: usize,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        offset: i64,
    ) -> Result<(), Violation> {
        self.seen.add("acks");
        let value = self.producers[index].value;
        // A `Record` is an offset, a leader epoch and a value.
        let find = |records: &[Record]| records.iter().rev().find(|(o, _, v)| (*o, *v) == (offset, value)).copied();
        self.machines.iter_mut().for_each(|machine| machine.refresh_log_view(id));
        // A lost record may be an earlier attempt at the same offset in an earlier leader epoch.
        // That does not count as a copy of this record.
        let newest = self.machines.iter().filter_map(|m| m.on_disk(id, find)).max();
        let had_on_lost_disk =
            |m: &Machine| m.gone.get(&id).and_then(|gone| find(gone)).is_some_and(|gone| Some(gone) >= newest);
        let held = |m: &Machine| m.on_disk(id, find).is_some() || had_on_lost_disk(m);
        let copies = self.machines.iter().filter(|m| held(m)).count();
        self.network.trace.note(|| format!("{} ack {value} at {offset} of {}", self.now, id.partition));
        let pause = self.rng.random_range(0..60);
        let producer = &mut self.producers[index];
        producer.state = ProducerState::Idle { not_before: self.now + pause };
        producer.sequence += 1;
        producer.acks += 1;
        producer.value = self.next_value;
        self.next_value += 1;
        let invariants = self.partitions.get_mut(&id).expect("it was created");
        invariants.acknowledged(epoch, (value, offset), copies, self.desired_state.least_insync)
    }
}
