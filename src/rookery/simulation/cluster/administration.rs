//! Administration under faults, beside writers and long-lived consumers.
//!
//! | file | job |
//! |---|---|
//! | `topics` | deletes records, recreates topics, adds and moves partitions, changes configs |
//! | `groups` | resets and deletes a group between the runs of its member |
//! | `writers` | plain and transactional batches of several records |
//! | `consumer`, `session` | the Java consumer and kafka-python, with their fetch sessions |
//! | `progress` | after the faults, every consumer must get new records and then be idle |
//! | `replicas` | checks the brokers' logs during the run and at its end |
//!
//! Seeds with unclean elections have no transactions, because such an election may lose a marker.

mod consumer;
mod groups;
mod progress;
mod replicas;
mod session;
mod topics;
mod writers;

use super::faults::Fault;
use super::workload::client::{Call, Client, Target};
use super::workload::delivery::Late;
use super::workload::{Application, Shared, Stage, TOPIC, Workload};
use super::{FAULT_PERIOD, NODES, Seen, Violation, World};
use consumer::{Consumer, Library};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rookery_coordinator::REWRITE_EAGERLY;
use rookery_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest, Request};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::cell::RefCell;
use std::rc::Rc;

/// The topic that is deleted and created again. [`TOPIC`] stays, and has the transactions.
const SCRATCH: &str = "scratch";
const TOPICS: [&str; 2] = [TOPIC, SCRATCH];
const REQUEST_TIMEOUT_MS: u64 = 400;

/// A partition and its leader, according to one metadata image.
#[derive(Debug, Clone, Copy)]
struct LedPartition {
    topic: &'static str,
    id: TopicIdPartition,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
}

/// The partitions of [`TOPICS`].
fn partitions(image: &MetadataImage) -> Vec<LedPartition> {
    let mut partitions = Vec::new();
    for name in TOPICS {
        let Some(topic) = image.topics.by_name(name) else { continue };
        partitions.extend(topic.iter().map(|(partition, registration)| LedPartition {
            topic: name,
            id: TopicIdPartition { topic_id: topic.id, partition },
            leader: registration.leader,
            leader_epoch: registration.leader_epoch,
        }));
    }
    partitions
}

impl Client {
    fn choose<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.random(0..choices.len() as u64) as usize]
    }

    fn any_broker(&self) -> NodeId {
        NodeId(self.random(0..NODES as u64) as i32 + 1)
    }

    /// Refreshes the metadata first. `None` until a broker has supplied it.
    fn any_partition(&self) -> Option<LedPartition> {
        self.refresh_metadata();
        let partitions = partitions(&self.metadata());
        (!partitions.is_empty()).then(|| self.choose(&partitions))
    }

    /// Sends a request once. It does not reach the broker after the client has stopped waiting.
    async fn send_to<R: Request>(&self, broker: NodeId, version: i16, request: R) -> Option<R::Response> {
        let call = Call { target: Target::Broker(broker), version, late: Late::Never, request };
        self.attempt(&call, REQUEST_TIMEOUT_MS).await
    }
}

impl World {
    pub(super) fn run_administration(&mut self, is_unclean: bool) -> Result<Seen, Violation> {
        REWRITE_EAGERLY.set(true);
        self.producers.clear();
        self.settings.push(("log.retention.check.interval.ms", "100"));
        // These faults would act on the topic of the plain producers.
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::Unclean | Fault::MinInsync));
        self.fault_kinds.extend([Fault::Crash, Fault::Pause]);
        if is_unclean {
            self.desired_state.unclean_was_allowed = true;
            self.desired_state.least_insync = 1;
        }
        self.create_administered_topics(is_unclean)?;
        let mut workload = self.start_workload(|shared| applications(shared, is_unclean));
        workload.watch = replicas::watch;
        self.run_outages(&mut workload, is_unclean)
            .and_then(|()| self.finish_workload(&mut workload, "stuck_client"))
            .and_then(|()| replicas::check_final(self, &mut workload.shared.borrow_mut()))
            .map_err(|violation| Violation { what: violation.what + &replicas::describe(self), ..violation })?;
        self.heal_and_check()
    }

    fn create_administered_topics(&mut self, is_unclean: bool) -> Result<(), Violation> {
        self.until_healthy()?;
        let first_leaders = TOPICS.map(|name| (name, NodeId(self.rng.random_range(1..=NODES))));
        let topics = first_leaders.map(|(name, leader)| topics::new_topic(name, leader, is_unclean)).into();
        self.request(0, 7, &CreateTopicsRequest { topics, ..Default::default() })?;
        // Looking up a group (0) and a transaction (1) coordinator creates their topics.
        for key_type in [0, 1] {
            self.request(0, 3, &FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() })?;
        }
        self.until(5_000, "all topics", |world| {
            let exists = |name| world.history.newest().is_some_and(|image| image.topics.by_name(name).is_some());
            [TOPIC, SCRATCH, GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC].into_iter().all(exists)
        })
    }

    /// Mixes the faults of the seed with outages of all nodes, and of two nodes in turn.
    fn run_outages(&mut self, workload: &mut Workload, is_unclean: bool) -> Result<(), Violation> {
        let end = self.now + FAULT_PERIOD;
        // Other faults restart nodes, which delays unclean elections. So the first one comes now.
        while is_unclean && self.unclean_epochs.is_empty() && self.now < end {
            (0..500).try_for_each(|_| self.tick_with(workload))?;
            self.fail_in_turn(workload, is_unclean)?;
        }
        let end = self.now + FAULT_PERIOD;
        while self.now < end {
            let calm = self.rng.random_range(300..1_500);
            (0..calm).try_for_each(|_| self.tick_with(workload))?;
            if self.chance(if is_unclean { 60 } else { 25 }) {
                self.fail_in_turn(workload, is_unclean)?;
            } else if self.chance(30) {
                self.seen.add("outages");
                let crash_percent = self.rng.random_range(0..3) * 50;
                for at in 0..self.machines.len() {
                    let duration = self.rng.random_range(300..900);
                    self.stop_machine(at, duration, crash_percent);
                }
                (0..600).try_for_each(|_| self.tick_with(workload))?;
            } else {
                self.fault();
            }
        }
        Ok(())
    }

    /// A node fails until it has left the ISRs, and another fails just as it returns. The first
    /// then lacks records, and may be the only replica that can lead.
    fn fail_in_turn(&mut self, workload: &mut Workload, is_unclean: bool) -> Result<(), Violation> {
        let first = self.rng.random_range(0..self.machines.len());
        let second = (first + self.rng.random_range(1..self.machines.len())) % self.machines.len();
        for at in [first, second] {
            let duration = self.rng.random_range(1_000..2_500);
            // After a restart, an unclean election would wait until the second node has returned.
            self.stop_machine(at, duration, if is_unclean && at == first { 0 } else { 70 });
            (0..duration).try_for_each(|_| self.tick_with(workload))?;
        }
        Ok(())
    }

    /// Crashes a machine in `crash_percent` of the calls, and otherwise pauses it.
    fn stop_machine(&mut self, at: usize, duration: u64, crash_percent: u32) {
        self.network.trace.note(|| format!("{} stop at {at} for {duration}", self.now));
        if self.chance(crash_percent) { self.crash(at, duration) } else { self.pause(at, self.now + duration) }
    }
}

fn applications(shared: &Rc<RefCell<Shared>>, is_unclean: bool) -> Vec<Application> {
    let client = |name: &str| Client::new(name.to_owned(), shared.clone());
    let mut applications = Vec::new();
    let mut start = |name: &str, ends_in, run: &dyn Fn(Client) -> LocalBoxFuture<'static, Result<(), Violation>>| {
        applications.push(Application { name: name.to_owned(), ends_in, run: run(client(name)) });
    };
    start("topic admin", Stage::StopWriters, &|client| topics::administer(client, is_unclean).boxed_local());
    start("record admin", Stage::StopWriters, &|client| topics::delete_records(client).boxed_local());
    start("group admin", Stage::StopWriters, &|client| groups::administer(client).boxed_local());
    start("scratch job", Stage::StopWriters, &|client| groups::follow_recreated_topic(client).boxed_local());
    start("writer", Stage::StopWriters, &|client| writers::write_plain(client).boxed_local());
    start("second writer", Stage::StopWriters, &|client| match is_unclean {
        true => writers::write_plain(client).boxed_local(),
        false => writers::write_transactions(client).boxed_local(),
    });
    let consumers = [
        Consumer::new(client("java read_committed"), Library::Java, true),
        Consumer::new(client("java"), Library::Java, false),
        Consumer::new(client("kafka-python"), Library::KafkaPython, false),
    ]
    .map(Rc::new);
    start("progress", Stage::StopProcessors, &|client| progress::check(client, consumers.clone()).boxed_local());
    for consumer in consumers {
        let name = consumer.client.name().to_owned();
        let run = async move { consumer.run_until(|| consumer.client.stage() == Stage::StopReaders).await };
        applications.push(Application { name, ends_in: Stage::StopReaders, run: run.boxed_local() });
    }
    applications
}
