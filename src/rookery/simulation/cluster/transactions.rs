//! Transactional applications that run through the Kafka handlers while the cluster fails.
//!
//! | file | job |
//! |---|---|
//! | `applications` | writers, consume-transform-produce loops, their zombies, and readers |
//! | `producer`, `consumer` | the client side of both transaction protocols and `read_committed` |
//! | `pending_offset` | a stable offset fetch during a commit |
//! | `failover` | a test of how long a killed broker delays a producer |

mod applications;
pub(super) mod consumer;
mod failover;
mod pending_offset;
pub(super) mod producer;

use super::faults::Fault;
use super::workload::{Application, Shared, Stage, TOPIC, Workload, client, delivery};
use super::{FAULT_PERIOD, Seen, Violation, World};
use applications::TRANSACTIONAL_IDS;
use futures_util::FutureExt;
use rand::RngExt;
use rookery_base::clock;
use rookery_coordinator::group::partition_of;
use rookery_coordinator::{CoordinatorLog, CoordinatorRecord, REWRITE_EAGERLY, ReplicaLog, encode_batch};
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::data::{TransactionLogValue, Versioned};
use rookery_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};

/// The partitions of [`TOPIC`] that the processors read, and those that they write.
const INPUTS: [i32; 2] = [0, 1];
const OUTPUTS: [i32; 2] = [2, 3];

impl World {
    pub(super) fn run_transactions(&mut self) -> Result<Seen, Violation> {
        REWRITE_EAGERLY.set(true);
        self.producers.clear();
        // These faults would act on the topic of the plain producers.
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::Unclean | Fault::MinInsync));
        self.create_topics()?;
        if self.chance(50) {
            self.start_with_high_epochs()?;
        }
        let mut workload = self.start_workload(applications::all);
        self.run_faults(&mut workload)?;
        self.finish_workload(&mut workload, "stuck_transaction")?;
        workload.shared.borrow().history.check_complete()?;
        self.count_rewritten_logs();
        self.heal_and_check()
    }

    pub(super) fn create_topics(&mut self) -> Result<(), Violation> {
        self.until_healthy()?;
        let num_partitions = (INPUTS.len() + OUTPUTS.len()) as i32;
        let topic = CreatableTopic { name: TOPIC.into(), num_partitions, replication_factor: 3, ..Default::default() };
        self.request(0, 7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        self.create_internal_topics()?;
        self.until(5_000, "all topics", |world| {
            let exists = |name| world.history.newest().is_some_and(|image| image.topics.by_name(name).is_some());
            [TOPIC, GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC].into_iter().all(exists) && world.is_whole()
        })?;
        self.pass(200)
    }

    /// Starts the creation of both coordinators' topics.
    pub(super) fn create_internal_topics(&mut self) -> Result<(), Violation> {
        // 0 is a group, and 1 a transactional id.
        for key_type in [0, 1] {
            self.request(0, 3, &FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() })?;
        }
        Ok(())
    }

    /// Stores every transactional id with an almost exhausted epoch, and restarts the brokers so
    /// that they load it.
    fn start_with_high_epochs(&mut self) -> Result<(), Violation> {
        let image = self.history.newest().expect("the cluster has formed").clone();
        let topic = image.topics.by_name(TRANSACTION_STATE_TOPIC).expect("it was created");
        for (id, producer_id) in TRANSACTIONAL_IDS.as_flattened().iter().zip(1 << 40..) {
            let unix_ms = clock::SIMULATED_UNIX_MS.get().expect("the world sets it");
            let empty = TransactionLogValue {
                producer_id,
                producer_epoch: i16::MAX - self.rng.random_range(1..8),
                transaction_timeout_ms: 1_000,
                transaction_last_update_timestamp_ms: unix_ms,
                transaction_start_timestamp_ms: -1,
                ..Default::default()
            };
            // Record type 0, and the id with its length.
            let key = [&[0, 0, 0, id.len() as u8], id.as_bytes()].concat().into();
            let record = CoordinatorRecord { key, value: Some(empty.to_versioned_bytes(1).expect("it encodes")) };
            let partition = partition_of(id, topic.partitions.len() as i32);
            let led = topic.partition(partition).expect("the id hashes to it");
            let machine = self.machines.iter_mut().find(|machine| machine.id == led.leader);
            let process = machine.and_then(|machine| machine.running()).expect("no faults yet");
            let log = ReplicaLog::new(process.replicas().expect("it leads").clone(), topic.id);
            let append = log.append(partition, led.leader_epoch, encode_batch([&record], unix_ms));
            process.within(|| append.now_or_never()).expect("an append does not wait").expect("no faults yet");
        }
        self.pass(100)?;
        (0..self.machines.len()).for_each(|at| self.crash(at, 10));
        self.until(20_000, "restarted brokers", |world| {
            world.machines.iter().all(|machine| machine.process.as_ref().is_some_and(|p| p.handlers().is_some()))
        })?;
        self.until_healthy()
    }

    /// Most faults wait for some transactions, and strike while the last of them is ending. At
    /// random times they would mostly hit a cluster that is still recovering.
    pub(super) fn run_faults(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        let end = self.now + FAULT_PERIOD;
        while self.now < end {
            let target = workload.shared.borrow().ended + self.rng.random_range(2..20);
            let latest = if self.chance(25) { self.now + self.rng.random_range(0..1_000) } else { end };
            while workload.shared.borrow().ended < target && self.now < latest {
                self.tick_with(workload)?;
            }
            (0..self.rng.random_range(1..25)).try_for_each(|_| self.tick_with(workload))?;
            self.fault();
        }
        Ok(())
    }

    /// Counts the logs whose start has advanced, as a coordinator's does when it rewrites its
    /// state.
    fn count_rewritten_logs(&mut self) {
        let image = self.history.newest().expect("the cluster has formed");
        let replicas = image.topics.partitions().filter_map(|(id, _)| self.machines[0].replica(id));
        for _ in replicas.filter(|replica| replica.log().offsets().log_start > 0) {
            self.seen.add("rewritten_logs");
        }
    }
}
