//! The cluster for the metadata benchmarks: topics of ten partitions with three replicas on ten
//! brokers.

use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, PartitionEpoch, TopicId,
};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{Address, FeatureLevel, Formation, MetadataRecord, PartitionRegistration, RegisterBroker};
use std::sync::Arc;
use uuid::Uuid;

const BROKERS: i32 = 10;
/// The broker epoch of every broker.
pub const EPOCH: BrokerEpoch = BrokerEpoch(1);
const PER_TOPIC: usize = 10;
const RECORDS_PER_ENTRY: usize = 10_000;

/// A metadata log, represented by the image that its entries have produced.
pub struct Log(pub Arc<MetadataImage>);

impl Log {
    pub fn with(partitions: usize) -> Self {
        let mut log = Self(MetadataImage::empty());
        let mut records = formation();
        for number in 0..partitions / PER_TOPIC {
            records.extend(topic(number));
            if records.len() >= RECORDS_PER_ENTRY {
                log.entry(&std::mem::take(&mut records));
            }
        }
        log.entry(&records);
        log
    }

    /// Applies `records` as the next log entry.
    pub fn entry(&mut self, records: &[MetadataRecord]) {
        let index = MetadataOffset(self.0.offset.0 + 1);
        let mut delta = MetadataDelta::new(self.0.clone());
        records.iter().for_each(|record| delta.replay(index, record).expect("valid records"));
        self.0 = Arc::new(delta.apply());
    }
}

/// The records that form the cluster, finalize its features, and register and unfence its brokers.
fn formation() -> Vec<MetadataRecord> {
    let formation = Formation { cluster_id: ClusterId(Uuid::from_u128(1)), voters: vec![] };
    let mut records = vec![MetadataRecord::Formation(formation)];
    records.extend(FeatureLevel::latest().map(FeatureLevel::record));
    for id in 1..=BROKERS {
        let (id, epoch) = (NodeId(id), EPOCH);
        records.push(MetadataRecord::RegisterBroker(RegisterBroker {
            id,
            epoch,
            incarnation: IncarnationId::NONE,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![],
            peer_address: Address { host: "h".into(), port: 1 },
            gossip_address: None,
            rack: None,
            features: Default::default(),
            directories: vec![],
            is_controller: false,
        }));
        records.push(MetadataRecord::UnfenceBroker { id, epoch });
    }
    records
}

fn topic(number: usize) -> Vec<MetadataRecord> {
    let id = TopicId(Uuid::from_u128(number as u128 + 1));
    let mut records = vec![MetadataRecord::Topic { name: format!("topic-{number:07}").into(), id }];
    for partition in 0..PER_TOPIC as i32 {
        let replicas: Vec<NodeId> = (0..3).map(|n| NodeId((number as i32 + partition + n) % BROKERS + 1)).collect();
        let registration = PartitionRegistration {
            directories: replicas.iter().map(|_| DirectoryId::NONE).collect(),
            isr: replicas.iter().copied().collect(),
            elr: Default::default(),
            last_known_elr: Default::default(),
            recovery_state: Default::default(),
            leader: replicas[0],
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            adding: Default::default(),
            removing: Default::default(),
            replicas: replicas.into_iter().collect(),
        };
        records.push(MetadataRecord::Partition { topic_id: id, partition, registration });
    }
    records
}
