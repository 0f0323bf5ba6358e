//! The real engine, planner and controller, with modelled brokers on virtual time.

use crate::Status;
use crate::engine::Engine;
use crate::planner::DiskLoad;
use crate::report::{Poll, Report};
use rookery_raft::controller::balancer_control::{BalancerCommand, BalancerResponse, running_move};
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, CommandResponse, ControllerCommand, ControllerError, ControllerRequest,
    PartitionReassignment,
};
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::PartitionRegistration;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::record::{ConfigResource, MetadataRecord};
use rookery_replica::{CopyProgress, LeaderLoad};
use rookery_testing::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub const MIB: u64 = 1 << 20;
/// The size of every partition. One copy alone takes ten seconds.
pub const SIZE: u64 = 100 * MIB;
pub const RATE: u64 = 10 * MIB;
/// In seconds.
pub const HEAL_DELAY: u64 = 30;

/// Partition `n` is the only partition of topic `t{n}`.
pub struct Cluster {
    pub scenario: Scenario,
    pub engine: Engine,
    /// Bytes produced per second, for each partition.
    pub traffic: Vec<u64>,
    pub capacity: BTreeMap<NodeId, u64>,
    /// Brokers that report rising produce latency.
    pub strained: BTreeSet<NodeId>,
    /// Brokers that copy nothing.
    pub stuck: BTreeSet<NodeId>,
    /// The rate in each broker's last poll.
    pub rates: BTreeMap<NodeId, Option<u64>>,
    /// The number of moves that the controller has accepted.
    pub started: usize,
    /// The highest number of concurrent copies to one broker.
    pub most_copies: usize,
    copied: BTreeMap<(usize, NodeId), u64>,
    polled_at: Duration,
}

pub fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn engine(scenario: &Scenario) -> Engine {
    Engine::new(Arc::new(BrokerConfigs::new(NodeId(1), [])), scenario.image.clone(), scenario.now)
}

impl Cluster {
    /// Every partition starts on brokers 1, 2 and 3.
    pub fn new(brokers: i32, partitions: usize) -> Self {
        let mut scenario = Scenario::with_brokers(brokers);
        (0..partitions).for_each(|n| scenario.create(&format!("t{n}"), &[1, 2, 3]));
        let mut cluster = Self {
            engine: engine(&scenario),
            polled_at: scenario.now,
            scenario,
            traffic: vec![0; partitions],
            capacity: BTreeMap::new(),
            strained: BTreeSet::new(),
            stuck: BTreeSet::new(),
            rates: BTreeMap::new(),
            started: 0,
            most_copies: 0,
            copied: BTreeMap::new(),
        };
        cluster.set("interval.ms", 2_000);
        cluster.set("heal.delay.ms", HEAL_DELAY * 1_000);
        cluster.set("bytes.per.second", RATE);
        cluster.set("imbalance.duration.ms", 0);
        cluster
    }

    /// Sets the cluster config `balancer.{name}`.
    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.set_on(ConfigResource::cluster(), name, value);
    }

    pub fn set_on(&mut self, resource: ConfigResource, name: &str, value: impl ToString) {
        let name = format!("balancer.{name}");
        self.scenario.replay(&[MetadataRecord::Config { resource, name, value: Some(value.to_string()) }]);
    }

    pub fn change_controller(&mut self) {
        self.engine = engine(&self.scenario);
    }

    pub fn id(&self, n: usize) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.scenario.image.topics.id_of(&format!("t{n}")).unwrap(), partition: 0 }
    }

    pub fn partition(&self, n: usize) -> Arc<PartitionRegistration> {
        self.scenario.image.partition(self.id(n)).unwrap().clone()
    }

    pub fn replicas_on(&self, broker: i32) -> usize {
        self.scenario.image.topics.partitions().filter(|(_, p)| p.replicas.contains(&NodeId(broker))).count()
    }

    pub fn status(&self) -> Status {
        self.engine.status(NodeId(1), self.scenario.now)
    }

    pub fn command(&mut self, command: BalancerCommand) -> Result<BalancerResponse, ControllerError> {
        match self.scenario.command(ControllerCommand::Balancer(command))? {
            CommandResponse::Balancer(response) => Ok(response),
            response => panic!("{response:?}"),
        }
    }

    /// An operator's reassignment. `None` cancels.
    pub fn reassign(&mut self, n: usize, target: Option<&[i32]>) {
        let partition = TopicPartition { topic: format!("t{n}").into(), partition: 0 };
        let partitions = vec![PartitionReassignment { partition, replicas: target.map(nodes) }];
        let request = AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: false };
        self.scenario.request(ControllerRequest::AlterPartitionReassignments(request));
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.scenario.now += Duration::from_secs(1);
            self.scenario.request(ControllerRequest::RebalanceLeaders);
            self.replicate();
            self.balance();
        }
    }

    fn balance(&mut self) {
        let now = self.scenario.now;
        self.engine.observe(self.scenario.image.clone(), now);
        if let Some(polls) = self.engine.due_polls(now) {
            let reports = polls.by_broker.iter().map(|(broker, poll)| (*broker, self.report(*broker, poll))).collect();
            self.engine.record(&polls, reports, now);
            if polls.is_full {
                self.polled_at = now;
            }
        }
        let before: Vec<_> = (0..self.traffic.len()).map(|n| self.partition(n)).collect();
        let image = self.scenario.image.clone();
        for command in self.engine.commands(now) {
            let response = self.command(command.clone()).unwrap();
            self.engine.acknowledge(&command, &response);
            if let BalancerResponse::Results(results) = response
                && !matches!(command, BalancerCommand::Cancel(_))
            {
                self.started += results.iter().flatten().count();
            }
        }
        self.engine.observe(self.scenario.image.clone(), now);
        for (n, old) in before.into_iter().enumerate() {
            let new = self.partition(n);
            // The balancer may change an operator's reassignment only to replace brokers that are
            // down. It never changes a leaderless partition, or shrinks an ISR below two.
            let is_operators = old.is_reassigning() && running_move(&image, self.id(n)).is_none();
            let is_down = |id: &NodeId| !image.cluster.is_active(*id);
            let is_repair = old.replicas.iter().any(|id| is_down(id) && !old.adding.contains(id))
                && old.target().iter().zip(&new.target()).all(|(before, after)| before == after || is_down(before));
            assert!(new == old || ((!is_operators || is_repair) && old.has_leader()), "{old:?} became {new:?}");
            assert!(new.isr.len() >= old.isr.len().min(2) && new.target().len() == 3, "{old:?} became {new:?}");
        }
    }

    fn report(&mut self, broker: NodeId, poll: &Poll) -> Report {
        self.rates.insert(broker, poll.bytes_per_second);
        let capacity_bytes = self.capacity.get(&broker).copied().unwrap_or(1 << 40);
        let seconds = (self.scenario.now - self.polled_at).as_secs();
        let led = (0..self.traffic.len()).filter(|n| poll.with_partitions && self.partition(*n).leader == broker);
        let partitions = led.map(|n| LeaderLoad {
            partition: self.id(n),
            size_bytes: SIZE,
            bytes_in: self.traffic[n] * seconds,
            bytes_out: 0,
            millis: seconds * 1000,
        });
        let copies = self.copied.iter().filter(|((_, to), _)| *to == broker).map(|((n, _), bytes)| CopyProgress {
            partition: self.id(*n),
            size_bytes: *bytes,
            end_offset: *bytes as i64,
        });
        Report {
            disk: DiskLoad { capacity_bytes, free_bytes: capacity_bytes - SIZE * self.replicas_on(broker.0) as u64 },
            partitions: partitions.collect(),
            copies: copies.collect(),
            is_strained: self.strained.contains(&broker),
        }
    }

    /// A broker's copies share its rate. A replica that was only down catches up at once.
    fn replicate(&mut self) {
        let adding = |n| self.partition(n).adding.iter().map(|to| (n, *to)).collect::<Vec<_>>();
        let mut copies: Vec<_> = (0..self.traffic.len()).flat_map(adding).collect();
        self.copied.retain(|copy, _| copies.contains(copy));
        copies.retain(|(n, to)| !self.partition(*n).isr.contains(to));
        for n in 0..self.traffic.len() {
            let partition = self.partition(n);
            let mut isr: Vec<i32> = partition.isr.iter().map(|id| id.0).collect();
            for &to in partition.replicas.iter().filter(|id| partition.has_leader() && !partition.isr.contains(id)) {
                if !self.scenario.image.cluster.is_active(to) || self.stuck.contains(&to) {
                    continue;
                }
                if partition.adding.contains(&to) {
                    let sharing = copies.iter().filter(|(_, other)| *other == to).count();
                    self.most_copies = self.most_copies.max(sharing);
                    let copied = self.copied.entry((n, to)).or_default();
                    *copied += self.rates.get(&to).copied().flatten().unwrap_or(RATE) / sharing as u64;
                    if *copied < SIZE {
                        continue;
                    }
                }
                isr.push(to.0);
            }
            if isr.len() > partition.isr.len() {
                self.scenario.alter_isr(&format!("t{n}"), &isr);
            }
        }
    }
}
