//! A model cluster with load for the planner's tests, on which plans complete at once.

use crate::planner::*;
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, PartitionEpoch, TopicId,
    TopicIdPartition,
};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_raft::record::{
    Address, ConfigResource, Directory, DirectoryState, LeaderRecoveryState, MetadataRecord, RegisterBroker,
    ReplicaList,
};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;
const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
const DIRECTORY: DirectoryId = DirectoryId(Uuid::from_u128(1000));

/// All partitions belong to topic `t`.
#[derive(Clone, Default)]
pub(super) struct World {
    pub racks: BTreeMap<NodeId, Option<String>>,
    pub down: BTreeSet<NodeId>,
    pub cordoned: BTreeSet<NodeId>,
    pub partitions: Vec<PartitionRegistration>,
    pub topic_configs: BTreeMap<&'static str, &'static str>,
    pub load: ClusterLoad,
    pub settings: Settings,
    pub conditions: Conditions,
    pub what_if: WhatIf,
}

pub(super) fn id(partition: usize) -> TopicIdPartition {
    TopicIdPartition { topic_id: TOPIC, partition: partition as i32 }
}

pub(super) fn nodes(ids: &[i32]) -> ReplicaList {
    ids.iter().copied().map(NodeId).collect()
}

impl World {
    /// Brokers from 1 on, spread over `racks` racks; 0 for none.
    pub(super) fn new(brokers: i32, racks: i32) -> Self {
        let mut world = Self::default();
        for broker in 1..=brokers {
            world.racks.insert(NodeId(broker), broker.checked_rem(racks).map(|rack| rack.to_string()));
            world.set_capacity(broker, 100_000 * GIB);
        }
        world
    }

    pub(super) fn set_capacity(&mut self, broker: i32, capacity_bytes: u64) {
        self.load.disks.insert(NodeId(broker), DiskLoad { capacity_bytes, free_bytes: capacity_bytes });
    }

    /// Adds `count` partitions that are in sync, and led by their first replica.
    pub(super) fn add(&mut self, count: usize, replicas: &[i32], size_bytes: u64, bytes_in: u64) {
        for _ in 0..count {
            let load = PartitionLoad { size_bytes, bytes_in, bytes_out: 0 };
            self.load.partitions.insert(id(self.partitions.len()), load);
            self.partitions.push(PartitionRegistration {
                replicas: nodes(replicas),
                directories: replicas.iter().map(|_| DIRECTORY).collect(),
                isr: nodes(replicas),
                elr: nodes(&[]),
                last_known_elr: nodes(&[]),
                recovery_state: LeaderRecoveryState::Recovered,
                leader: NodeId(replicas[0]),
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                adding: nodes(&[]),
                removing: nodes(&[]),
            });
        }
    }

    /// Fences the broker, and lets the heal delay pass.
    pub(super) fn kill(&mut self, broker: i32) {
        let broker = NodeId(broker);
        self.down.insert(broker);
        self.conditions.dead.insert(broker);
        self.load.disks.remove(&broker);
        for partition in &mut self.partitions {
            partition.isr.retain(|replica| *replica != broker);
            partition.leader = partition.isr.first().copied().unwrap_or(NodeId::NONE);
        }
    }

    pub(super) fn execute(&mut self, moves: &[Move]) {
        for planned in moves {
            let partition = &mut self.partitions[planned.partition.partition as usize];
            let is_in_sync = |broker: &NodeId| partition.isr.contains(broker) || !planned.from.contains(broker);
            partition.isr = planned.to.iter().copied().filter(is_in_sync).collect();
            partition.replicas = planned.to.iter().copied().collect();
            partition.leader = partition.isr[0];
        }
    }

    pub(super) fn dry_run(&self) -> Plan {
        plan(self.input(&self.image()))
    }

    pub(super) fn input<'a>(&'a self, image: &'a MetadataImage) -> Input<'a> {
        let Self { load, settings, conditions, what_if, .. } = self;
        Input { image, load, settings, conditions, what_if, last_goal: Goal::Counts, triggers: None }
    }

    pub(super) fn image(&self) -> MetadataImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        let mut replay = |record| delta.replay(MetadataOffset(1), &record).unwrap();
        let config = |resource, name: &str, value: &str| MetadataRecord::Config {
            resource,
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        for (&id, rack) in &self.racks {
            let epoch = BrokerEpoch(1);
            replay(MetadataRecord::RegisterBroker(RegisterBroker {
                id,
                epoch,
                incarnation: IncarnationId::NONE,
                previous_epoch: BrokerEpoch::UNKNOWN,
                listeners: Vec::new(),
                peer_address: Address { host: format!("node{id}"), port: 9192 },
                gossip_address: None,
                rack: rack.clone(),
                features: BTreeMap::new(),
                directories: vec![Directory { id: DIRECTORY, state: DirectoryState::Online }],
                is_controller: false,
            }));
            if !self.down.contains(&id) {
                replay(MetadataRecord::UnfenceBroker { id, epoch });
            }
            if self.cordoned.contains(&id) {
                replay(config(ConfigResource::broker(id), "cordoned.log.dirs", "*"));
            }
        }
        replay(MetadataRecord::Topic { name: "t".into(), id: TOPIC });
        for (partition, registration) in (0..).zip(self.partitions.iter().cloned()) {
            replay(MetadataRecord::Partition { topic_id: TOPIC, partition, registration });
        }
        self.topic_configs.iter().for_each(|(name, value)| replay(config(ConfigResource::topic("t"), name, value)));
        delta.apply()
    }

    /// A broker's load, computed without the planner's model.
    pub(super) fn usage(&self, broker: NodeId, metric: Metric) -> u64 {
        let hosted = self.partitions.iter().enumerate().filter(|(_, state)| state.replicas.contains(&broker));
        let values = hosted.map(|(index, state)| {
            let load = self.load.partitions[&id(index)];
            let leads = u64::from(state.replicas[0] == broker);
            match metric {
                Metric::LeaderTraffic => leads * (load.bytes_in + load.bytes_out),
                Metric::BytesIn => load.bytes_in,
                Metric::StoredBytes => load.size_bytes,
                Metric::Replicas => 1,
                Metric::Leaders => leads,
            }
        });
        values.sum()
    }

    /// The load of each broker that is not cordoned, divided by their mean.
    pub(super) fn ratios(&self, metric: Metric) -> Vec<f64> {
        let brokers = self.racks.keys().filter(|broker| !self.cordoned.contains(broker));
        let values: Vec<f64> = brokers.map(|broker| self.usage(*broker, metric) as f64).collect();
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        values.iter().map(|value| value / mean).collect()
    }

    /// The highest of the [`ratios`](Self::ratios).
    pub(super) fn peak(&self, metric: Metric) -> f64 {
        self.ratios(metric).into_iter().fold(0.0, f64::max)
    }
}
