//! The leader epochs of a topic that is deleted and created again.

use super::*;
use crate::image::{read_snapshot, write_snapshot};

/// A cluster that has deleted "t", whose second partition was in leader epoch 2.
fn after_a_deletion(mut cluster: Cluster) -> Cluster {
    cluster.create_on("t", &[1]);
    add_partition(&mut cluster);
    cluster.fence(2);
    cluster.start(2);
    assert_eq!(epochs(&cluster, "t"), [0, 2]);
    let topic_id = cluster.image.topics.id_of("t").unwrap();
    cluster.commit(vec![MetadataRecord::RemoveTopic { topic_id }]);
    cluster
}

fn add_partition(cluster: &mut Cluster) {
    let topics = vec![NewPartitions { topic: "t".into(), count: 2, assignments: Some(vec![vec![NodeId(2)]]) }];
    cluster
        .request(ControllerRequest::CreatePartitions(CreatePartitionsRequest { topics, validate_only: false }))
        .unwrap();
}

fn epochs(cluster: &Cluster, topic: &str) -> Vec<i32> {
    cluster.image.topics.by_name(topic).unwrap().partitions.iter().map(|partition| partition.leader_epoch.0).collect()
}

#[test]
fn new_and_added_partitions_start_above_the_deleted_topic_once_finalized() {
    for (level, first) in [(FeatureLevel::METADATA_5, 0), (FeatureLevel::METADATA_6, 3)] {
        let mut cluster = after_a_deletion(Cluster::at_level(level, 2));
        cluster.create_on("t", &[1]);
        add_partition(&mut cluster);
        assert_eq!(epochs(&cluster, "t"), [first, first]);
        cluster.create_on("other", &[1]);
        assert_eq!(epochs(&cluster, "other"), [0]);
    }
}

#[test]
fn a_snapshot_and_a_replay_in_one_delta_give_the_same_first_epoch() {
    let cluster = after_a_deletion(Cluster::with_brokers(2));
    let mut file = Vec::new();
    write_snapshot(&cluster.image, &mut file).unwrap();
    let installed = MetadataDelta::between(MetadataImage::empty(), &read_snapshot(&file[..]).unwrap());
    let mut replayed = MetadataDelta::new(MetadataImage::empty());
    for (index, entry) in (0..).zip(&cluster.log) {
        entry.iter().for_each(|record| replayed.replay(MetadataOffset(index), record).unwrap());
    }
    for delta in [installed, replayed] {
        assert_eq!(delta.apply().topics.epoch_floors.of("t"), LeaderEpoch(3));
    }
}
