//! A share group consumes one partition while the brokers that it depends on fail: the partition's
//! leader, the group's coordinator, and the leader of the dead-letter topic.
//!
//! The seed's number decides which of these roles share a broker at first, and whether the group
//! uses key ordering, delays and backoff. `applications` has the clients, and `session` their side
//! of the share protocol.

mod applications;
mod session;

use super::faults::Fault;
use super::workload::{TOPIC, Workload};
use super::{NODES, START_UNIX_MS, Seen, Violation, World};
use rand::RngExt;
use rand::seq::SliceRandom;
use rookery_coordinator::REWRITE_EAGERLY;
use rookery_coordinator::group::partition_of;
use rookery_protocol::batch::{Record, RecordBatches};
use rookery_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::ReadLimit;
use rookery_testing::invariants::queue::{BACKOFF_MS, DELIVERY_LIMIT, GROUP_DELAY_MS, Logs, Queue};

const GROUP: &str = "workers";
const DEAD_LETTERS: &str = "dlq.workers";
const LOCK_MS: u64 = 1_000;
const GROUP_RESOURCE: i8 = 32;
/// The topic whose leader has each role, and the name under which its failures are counted.
const ROLES: [(&str, &str); 3] = [
    (TOPIC, "failed_leaders"),
    (GROUP_METADATA_TOPIC, "failed_coordinators"),
    (DEAD_LETTERS, "failed_dead_letter_leaders"),
];
/// The brokers of the partition's leader and of the dead-letter leader, as distances from the
/// coordinator's broker.
const PLACEMENTS: [[i32; 2]; 5] = [[1, 2], [0, 1], [0, 0], [1, 1], [1, 0]];

impl World {
    /// `variant` selects the placement of the roles, and whether the group is ordered.
    pub(super) fn run_queue(&mut self, variant: u64) -> Result<Seen, Violation> {
        REWRITE_EAGERLY.set(true);
        self.producers.clear();
        // These faults would act on the topic of the plain producers.
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::Unclean | Fault::MinInsync));
        let is_ordered = variant % 4 != 3;
        self.create_queue(PLACEMENTS[variant as usize % PLACEMENTS.len()])?;
        self.configure_share_group(is_ordered)?;
        let mut workload = self.start_workload(applications::all);
        self.fail_roles(&mut workload)?;
        self.finish_workload(&mut workload, "stuck_queue")?;
        let logs = Logs {
            records: self.committed_records(TOPIC),
            dead_letters: self.committed_records(DEAD_LETTERS),
            start_unix_ms: START_UNIX_MS,
        };
        workload.shared.borrow().queue.check(&logs, is_ordered)?;
        logs.dead_letters.iter().for_each(|_| self.seen.add("dead_letters"));
        self.heal_and_check()
    }

    /// The partition of a topic that the group uses.
    fn queue_partition(&self, topic: &str) -> Option<TopicIdPartition> {
        let topic = self.history.newest()?.topics.by_name(topic)?;
        Some(TopicIdPartition { topic_id: topic.id, partition: partition_of(GROUP, topic.partitions.len() as i32) })
    }

    fn machine_leading(&self, topic: &str) -> Option<usize> {
        let leader = self.history.newest()?.partition(self.queue_partition(topic)?)?.leader;
        self.machines.iter().position(|machine| machine.id == leader)
    }

    fn create_queue(&mut self, placement: [i32; 2]) -> Result<(), Violation> {
        self.until_healthy()?;
        self.request(0, 3, &FindCoordinatorRequest { key: GROUP.into(), ..Default::default() })?;
        self.until(5_000, "a coordinator", |world| world.machine_leading(GROUP_METADATA_TOPIC).is_some())?;
        let coordinator = self.machine_leading(GROUP_METADATA_TOPIC).expect("it has a leader") as i32;
        let config = |name: &str, value: &str| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
        let topics = [TOPIC, DEAD_LETTERS].into_iter().zip(placement).map(|(name, distance)| CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: (0..NODES).map(|n| (coordinator + distance + n) % NODES + 1).collect(),
            }],
            configs: vec![
                // Produce validates timestamps against the real clock, which is far behind.
                config("message.timestamp.after.max.ms", &i64::MAX.to_string()),
                config("errors.deadletterqueue.group.enable", &(name == DEAD_LETTERS).to_string()),
            ],
        });
        let created = self.request(0, 7, &CreateTopicsRequest { topics: topics.collect(), ..Default::default() })?;
        assert!(created.as_ref().is_some_and(|r| r.topics.iter().all(|topic| topic.error_code == 0)), "{created:?}");
        Ok(())
    }

    fn configure_share_group(&mut self, is_ordered: bool) -> Result<(), Violation> {
        let config = |name: &str, value: &dyn ToString| AlterableConfig {
            name: name.into(),
            value: Some(value.to_string().into()),
            ..Default::default()
        };
        let mut configs = vec![
            config("share.auto.offset.reset", &"earliest"),
            config("share.record.lock.duration.ms", &LOCK_MS),
            config("share.delivery.count.limit", &DELIVERY_LIMIT),
            config("errors.deadletterqueue.topic.name", &DEAD_LETTERS),
        ];
        if is_ordered {
            configs.extend([
                config("rookery.share.ordering", &"key"),
                config("rookery.share.delivery.delay.ms", &GROUP_DELAY_MS),
                config("rookery.share.delay.header.enable", &true),
                config("rookery.share.retry.backoff.ms", &BACKOFF_MS),
            ]);
        }
        let resources =
            vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: GROUP.into(), configs }];
        let altered = self.request(0, 1, &IncrementalAlterConfigsRequest { resources, validate_only: false })?;
        assert!(altered.as_ref().is_some_and(|response| response.responses[0].error_code == 0), "{altered:?}");
        self.until_healthy()
    }

    /// Fails each role alone and then several at once, in random order, and adds two faults of any
    /// kind. Each strikes just after a delivery, while its acknowledgement is likely in flight.
    fn fail_roles(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        let mut roles = ROLES;
        roles.shuffle(&mut self.rng);
        let several = &roles[..self.rng.random_range(2..=3)];
        let mut rounds: Vec<_> = roles.chunks(1).chain([several]).collect();
        rounds.shuffle(&mut self.rng);
        for round in rounds {
            self.await_deliveries(workload)?;
            let mut duration = 0;
            for (topic, counter) in round {
                let Some(at) = self.machine_leading(topic) else { continue };
                self.seen.add(counter);
                duration = duration.max(self.fail_broker(at));
            }
            (0..duration).try_for_each(|_| self.tick_with(workload))?;
        }
        for _ in 0..2 {
            self.await_deliveries(workload)?;
            self.fault();
        }
        self.await_deliveries(workload)
    }

    /// Returns the milliseconds until the fault ends. Clients still reach an isolated broker.
    pub(super) fn fail_broker(&mut self, at: usize) -> u64 {
        let kind = self.rng.random_range(0..5);
        let duration = self.rng.random_range(if kind < 2 { 10..400 } else { 1_000..2_500 });
        match kind {
            0 | 1 => self.crash(at, duration),
            2 => self.pause(at, self.now + duration),
            _ => self.isolate(at, self.now + duration, (true, true)),
        }
        self.network.trace.note(|| format!("{} fault of kind {kind} at {at} for {duration}", self.now));
        duration
    }

    /// Runs until some more records are delivered, for at most two seconds, and then a little
    /// longer.
    fn await_deliveries(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        let target = workload.shared.borrow().queue.deliveries.len() + self.rng.random_range(10..30);
        let deadline = self.now + 2_000;
        while workload.shared.borrow().queue.deliveries.len() < target && self.now < deadline {
            self.tick_with(workload)?;
        }
        (0..self.rng.random_range(1..15)).try_for_each(|_| self.tick_with(workload))
    }

    /// Notes the time of the dead letters that have just been committed.
    pub(super) fn watch_dead_letters(&self, queue: &mut Queue) {
        let Some(id) = self.queue_partition(DEAD_LETTERS) else { return };
        for replica in self.machines.iter().filter_map(|machine| machine.replica(id)) {
            let committed = queue.dead_letter_times.len().max(replica.high_watermark() as usize);
            queue.dead_letter_times.resize(committed, self.now);
        }
    }

    fn committed_records(&self, topic: &str) -> Vec<Record> {
        let id = self.queue_partition(topic).expect("it was created");
        let replicas = self.machines.iter().filter_map(|machine| machine.open_replica(id));
        let replica = replicas.max_by_key(|replica| replica.high_watermark()).expect("the cluster has recovered");
        let mut records: Vec<Record> = self.offloaded_batches(&replica.log()).into_iter().flat_map(decode).collect();
        while (records.len() as i64) < replica.high_watermark() {
            let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
            let read =
                replica.log().read(records.len() as i64, replica.high_watermark(), limit).expect("the log is intact");
            assert!(!read.batches.is_empty(), "the log has no gaps");
            records.extend(read.batches.iter().cloned().flat_map(decode));
        }
        records
    }
}

fn decode(batches: bytes::Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    for batch in RecordBatches::new(batches) {
        let batch = batch.expect("the batch is whole");
        records.extend(batch.records(1 << 20).expect("the batch is valid").map(|r| r.expect("the record is valid")));
    }
    records
}
