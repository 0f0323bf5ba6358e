//! Rewriting stored metadata into a new log, for a quorum recovery or a restore from a bucket.

use super::*;
use crate::ids::{DirectoryId, IncarnationId, PartitionEpoch, QuorumNodeId, TopicId};
use crate::mirror::{Mirror, MirrorPhase, MirrorRecord, MirrorSpec};
use crate::mutation::Mutation;
use crate::quorum::types::Decision;
use crate::quorum::{MemoryDisk, MemorySnapshots};
use crate::record::{Address, ConfigResource, MetadataRecord, RegisterBroker, StateTable, encode_records};
use crate::tiering::{BucketClaim, RemotePointer, TieringRecord};
use openraft::EntryPayload;

const BROKER: NodeId = NodeId(1);

fn id(index: u64) -> LogIndexId {
    LogIndexId { leader_id: CommittedLeader::new(3), index }
}

/// A log below `metadata.version` 7, whose topic is not known to be committed.
fn old_log(leader_epoch: i32) -> MemoryDisk {
    let topic_id = TopicId::random();
    let broker = RegisterBroker {
        id: BROKER,
        epoch: BrokerEpoch(1),
        incarnation: IncarnationId::random(),
        previous_epoch: BrokerEpoch::UNKNOWN,
        listeners: Vec::new(),
        peer_address: Address { host: "old".into(), port: 1 },
        gossip_address: None,
        rack: None,
        features: BTreeMap::new(),
        directories: Vec::new(),
        is_controller: true,
    };
    let registration = PartitionRegistration {
        replicas: [BROKER, NodeId(2)][..].into(),
        directories: [DirectoryId::NONE; 2][..].into(),
        isr: [BROKER][..].into(),
        elr: [NodeId(2)][..].into(),
        last_known_elr: ReplicaList::new(),
        recovery_state: LeaderRecoveryState::Recovered,
        leader: BROKER,
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch: PartitionEpoch(0),
        adding: ReplicaList::new(),
        removing: ReplicaList::new(),
    };
    let records = [
        MetadataRecord::Formation(Formation { cluster_id: ClusterId::random(), voters: Vec::new() }),
        MetadataRecord::RegisterBroker(broker),
        MetadataRecord::UnfenceBroker { id: BROKER, epoch: BrokerEpoch(1) },
        MetadataRecord::Topic { name: "t".into(), id: topic_id },
        MetadataRecord::Partition { topic_id, partition: 0, registration },
    ];
    let mut writes = vec![LogWrite::Put { key: MetaKey::Committed, value: id(2).to_sealed() }];
    writes.extend((0..).zip(records).map(|(index, record)| {
        let entry = LogEntry { log_id: id(index), payload: EntryPayload::Normal(Decision(encode_records(&[record]))) };
        LogWrite::Append { index, entry: entry.to_sealed() }
    }));
    let disk = MemoryDisk::new();
    disk.open().write(&writes, Durability::Synced).unwrap();
    disk
}

fn read(disk: &MemoryDisk) -> Result<StoredMetadata, RecoveryError> {
    StoredMetadata::read(&mut disk.open(), &MemorySnapshots::default())
}

/// A rewrite for a quorum whose only voter is `BROKER`.
fn sole_voter() -> Rewrite {
    let id = QuorumNodeId { node_id: BROKER, directory_id: DirectoryId::random() };
    Rewrite::new(vec![Voter { id, address: "new:1".into() }], TermId(1))
}

/// What the new log holds after a power loss.
fn rewritten(rewrite: &Rewrite, source: &StoredMetadata) -> Result<StoredMetadata, RecoveryError> {
    let disk = MemoryDisk::new();
    let snapshots = MemorySnapshots::default();
    rewrite.write(source, &mut disk.open(), &snapshots)?;
    disk.crash();
    assert!(disk.open().load()?.is_of_voter());
    StoredMetadata::read(&mut disk.open(), &snapshots)
}

#[test]
fn each_rewrite_raises_all_epochs_offsets_and_producer_ids_and_leaves_no_leader() {
    let mut source = read(&old_log(7)).unwrap();
    assert_eq!((source.term, source.uncommitted), (3, 2));
    for round in 1..=2 {
        let rewrite = sole_voter();
        source = rewritten(&rewrite, &source).unwrap();
        let image = &source.image;
        assert_eq!(source.term, round * EPOCH_STEP);
        assert_eq!(image.offset.0 as u64, round * INDEX_STEP);
        assert_eq!(image.next_producer_id as u64, round * PRODUCER_ID_STEP);
        let (_, partition) = image.topics.partitions().next().unwrap();
        assert_eq!(partition.leader_epoch.0 as u64, round * EPOCH_STEP);
        assert_eq!(image.topics.epoch_floors.of("a lost topic"), partition.leader_epoch);
        assert!(!partition.has_leader() && partition.isr.is_empty() && partition.elr.is_empty());
        let broker = image.cluster.broker(BROKER).unwrap();
        assert!(broker.fenced && broker.epoch().0 == image.offset.0);
        assert_eq!(image.cluster.voters(), rewrite.voters);
        assert!(image.cluster.history().is_recovering() && image.features.is_finalized(FeatureLevel::METADATA_7));
    }
}

#[test]
fn two_rewrites_of_one_source_get_different_schema_id_epochs() {
    let source = read(&old_log(0)).unwrap();
    let [first, second] = [1, 2]
        .map(|id| rewritten(&Rewrite { term_id: TermId(id), ..sole_voter() }, &source).unwrap().image.topics.registry);
    assert!(first != second && first != source.image.topics.registry);
}

#[test]
fn a_new_cluster_is_equal_on_each_node_and_knows_no_old_broker() {
    let source = read(&old_log(0)).unwrap();
    let rewrite = Rewrite { new_cluster_id: Some(ClusterId::random()), ..sole_voter() };
    let image = rewritten(&rewrite, &source).unwrap().image;
    assert_eq!(image, rewritten(&rewrite, &source).unwrap().image);
    assert_eq!(image.cluster.cluster_id(), rewrite.new_cluster_id);
    assert!(image.cluster.is_empty() && image.topics.by_name("t").is_some());
}

#[test]
fn a_damaged_log_is_an_error_and_never_a_smaller_image() {
    let purged = LogWrite::Put { key: MetaKey::Purged, value: id(4).to_sealed() };
    for (damage, cause) in [
        (vec![LogWrite::Append { index: 3, entry: "\x01garbage".into() }], "entry 3: checksum"),
        (vec![LogWrite::Purge { upto: 1 }], "entry 0 is missing"),
        (vec![purged, LogWrite::Purge { upto: 4 }], "snapshot"),
    ] {
        let disk = old_log(0);
        disk.open().write(&damage, Durability::Synced).unwrap();
        let error = read(&disk).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn an_empty_source_a_used_target_and_exhausted_epochs_are_refused() {
    let refusal = |disk| rewritten(&sole_voter(), &read(&disk).unwrap()).unwrap_err().to_string();
    assert!(refusal(MemoryDisk::new()).contains("holds no cluster"));
    assert!(refusal(old_log(i32::MAX - 1)).contains("exhausted"));
    let disk = old_log(0);
    let written = sole_voter().write(&read(&disk).unwrap(), &mut disk.open(), &MemorySnapshots::default());
    assert!(written.unwrap_err().to_string().contains("not empty"));
}

fn at_level(leader_epoch: i32, feature: FeatureLevel, has_mirror: bool) -> StoredMetadata {
    let mut image = MetadataImage::clone(&read(&old_log(leader_epoch)).unwrap().image);
    image.features.levels.insert_mut(feature.name.to_owned(), feature.level);
    if has_mirror {
        let mirror = Mirror {
            spec: MirrorSpec::default(),
            source_cluster_id: "source".into(),
            phase: MirrorPhase::Active,
            coordinator: None,
            coordinator_epoch: 0,
            groups_read_ms: None,
        };
        image.topics.mirrors.apply(MirrorRecord::Mirror { name: "old".into(), mirror });
    }
    StoredMetadata::of_image(Arc::new(image))
}

fn first_leader_epoch(image: &MetadataImage) -> i32 {
    image.topics.partitions().next().unwrap().1.leader_epoch.0
}

#[test]
fn only_a_mirror_that_reserves_epochs_adds_headroom() {
    for (feature, has_mirror, expected) in [
        (FeatureLevel::METADATA_7, true, 1_000_000),
        (FeatureLevel::METADATA_8, false, 1_000_000),
        (FeatureLevel::METADATA_8, true, 11_000_000),
    ] {
        let image = rewritten(&sole_voter(), &at_level(7, feature, has_mirror)).unwrap().image;
        assert_eq!((first_leader_epoch(&image), image.topics.epoch_floors.of("a lost topic").0), (expected, expected));
    }
    // The restore point predates the mirror.
    let newest = Some(at_level(7, FeatureLevel::METADATA_8, true).image);
    assert_eq!(
        first_leader_epoch(&restored(&restore_point(), BucketRestore { newest, ..Default::default() })),
        16_000_000
    );
}

#[test]
fn headroom_beyond_the_last_epoch_is_refused_and_never_wraps() {
    let recover = |epoch| rewritten(&sole_voter(), &at_level(epoch, FeatureLevel::METADATA_8, true));
    assert_eq!(first_leader_epoch(&recover(2_136_500_000).unwrap().image), 2_147_000_000);
    for epoch in [2_136_500_001, i32::MAX - MIRROR_EPOCH_HEADROOM + 1, i32::MAX - 1] {
        assert!(recover(epoch).unwrap_err().to_string().contains("exhausted"), "{epoch}");
    }
}

/// Two partitions that move from broker 2 to 3. A mirrored epoch is far above their leader epochs.
fn restore_point() -> StoredMetadata {
    let mut image = MetadataImage::clone(&read(&old_log(0)).unwrap().image);
    let (id, partition) = image.topics.partitions().next().unwrap();
    let moving = Arc::new(PartitionRegistration {
        replicas: [1, 3, 2].map(NodeId)[..].into(),
        directories: [DirectoryId::random(); 3][..].into(),
        adding: [NodeId(3)][..].into(),
        removing: [NodeId(2)][..].into(),
        ..PartitionRegistration::clone(partition)
    });
    let partitions = std::iter::repeat_n(moving, 2).collect();
    image.topics.insert(Arc::new(TopicImage { name: "t".into(), id: id.topic_id, partitions }));
    let pointer = RemotePointer { end: 9, last_epoch: LeaderEpoch(5_000_000), ..Default::default() };
    for record in [
        TieringRecord::Claim(BucketClaim { reserved_topic: Some(TopicId::random()), ..Default::default() }),
        TieringRecord::Topic { id: id.topic_id, since: image.offset },
        TieringRecord::Pointer { id, pointer },
    ] {
        image.topics.tiering.apply(record);
    }
    image.configs.replace(&ConfigResource::topic("t"), [("remote.storage.enable".into(), "true".into())].into());
    for table in [StateTable::DelegationTokens, StateTable::Bootstrap] {
        image.configs.set_table_entry(table.resource_name(), "key", Some("value"));
    }
    StoredMetadata::of_image(Arc::new(image))
}

fn restored(source: &StoredMetadata, restore: BucketRestore) -> Arc<MetadataImage> {
    let rewrite = Rewrite { new_cluster_id: Some(ClusterId::random()), from_bucket: Some(restore), ..sole_voter() };
    rewritten(&rewrite, source).unwrap().image
}

#[test]
fn a_bucket_restore_keeps_the_pointers_and_drops_tokens_and_the_reservation() {
    let source = restore_point();
    let image = restored(&source, BucketRestore { point: "p".into(), rehearsal: true, ..Default::default() });
    let claim = BucketClaim { rehearsal: true, pending_groups: Some("p".into()), ..Default::default() };
    assert_eq!(image.bucket_claim(), Some(&claim));
    assert!(image.remote_pointers().eq(source.image.remote_pointers()));
    assert_eq!([StateTable::DelegationTokens, StateTable::Bootstrap].map(|it| image.configs.table(it).len()), [0, 1]);
}

#[test]
fn a_bucket_restore_places_empty_replicas_on_the_given_brokers() {
    for (brokers, expected) in [
        (vec![], [vec![1, 3], vec![1, 3]]),
        (vec![1, 3], [vec![1, 3], vec![1, 3]]),
        (vec![7], [vec![7], vec![7]]),
        (vec![4, 5, 6], [vec![4, 5], vec![5, 6]]),
    ] {
        let brokers = brokers.into_iter().map(NodeId).collect();
        let image = restored(&restore_point(), BucketRestore { brokers, ..Default::default() });
        for ((_, partition), expected) in image.topics.partitions().zip(expected) {
            assert_eq!(partition.replicas.iter().map(|id| id.0).collect::<Vec<_>>(), expected);
            assert_eq!(partition.directories.to_vec(), vec![DirectoryId::NONE; expected.len()]);
            assert!(!partition.is_reassigning());
        }
    }
}

#[test]
fn a_bucket_restore_jumps_above_the_pointers_and_an_earlier_restore() {
    let source = restore_point();
    let epoch = |image: &MetadataImage| image.topics.partitions().next().unwrap().1.leader_epoch.0;
    let first = restored(&source, BucketRestore::default());
    let second = restored(&source, BucketRestore { newest: Some(first.clone()), ..Default::default() });
    assert_eq!([epoch(&first), epoch(&second)], [6_000_000, 7_000_000]);
    assert!(second.offset > first.offset && second.next_producer_id > first.next_producer_id);

    let _planted = crate::mutation::plant(Mutation::RewriteIgnoresRemoteEpochs);
    assert_eq!(epoch(&restored(&source, BucketRestore::default())), 1_000_000);
}
