//! Checks that the metadata records of cluster mirroring keep their stored bytes, and that the
//! largest ones fit into an entry.

use super::*;
use crate::limits::{COMMAND_BYTES_MAX, DECISION_BYTES_MAX};
use crate::record::mirror::limits::{
    EPOCH_RANGES_MAX, NAME_BYTES_MAX, PROMOTED_TOPICS_MAX, RESERVED_RANGES_MAX, SOURCE_EPOCHS_KEPT, TRUNCATIONS_MAX,
};
use crate::record::{decode_records, encode_records};

const ID: TopicIdPartition =
    TopicIdPartition { topic_id: TopicId(Uuid::from_bytes(*b"0123456789abcdef")), partition: 1 };

/// Asserts that `record` is stored as the MessagePack `payload`, and is decoded from it.
fn assert_record(record: MirrorRecord, payload: &[u8]) {
    let record = MetadataRecord::from(record);
    let length = payload.len() as u8;
    // Entry format, record count, frame length, record type, record version, payload length.
    let expected = [&[1, 1, length + 3, 31, 0, length][..], payload].concat();
    assert_eq!(encode_records(std::slice::from_ref(&record)), expected, "{record:?}");
    assert_eq!(decode_records(&expected), Ok(vec![record]));
}

fn assert_value(value: impl serde::Serialize, expected: &[u8]) {
    assert_eq!(rmp_serde::to_vec(&value).unwrap().escape_ascii().to_string(), expected.escape_ascii().to_string());
}

#[test]
fn records_keep_their_bytes() {
    let [source, topics, exclude_topics, groups, exclude_groups] =
        ["s", "t", "u", "g", "h"].map(|it| vec![it.to_owned()]);
    let spec = MirrorSpec { source, topics, exclude_topics, groups, exclude_groups, acls: true, ..Default::default() };
    let mirror = Mirror {
        spec,
        source_cluster_id: "x".into(),
        phase: MirrorPhase::Promoting { fence: true },
        coordinator: Some(NodeId(1)),
        coordinator_epoch: 2,
        groups_read_ms: Some(3),
    };
    assert_record(
        MirrorRecord::Mirror { name: "m".into(), mirror },
        b"\x81\xa6Mirror\x92\xa1m\x96\x99\x91\xa1s\x91\xa1t\x91\xa1u\x91\xa1g\x91\xa1h\xc3\xc2\xc0\xc2\
          \xa1x\x81\xa9Promoting\x91\xc3\x01\x02\x03",
    );
    assert_record(MirrorRecord::Removed { name: "m".into() }, b"\x81\xa7Removed\x91\xa1m");
    assert_record(MirrorRecord::GroupsRead { name: "m".into(), at_ms: 1 }, b"\x81\xaaGroupsRead\x92\xa1m\x01");
    assert_record(
        MirrorRecord::Copied { name: "m".into(), entry: CopiedEntry::Acl("k".into()), exists: true },
        b"\x81\xa6Copied\x93\xa1m\x81\xa3Acl\xa1k\xc3",
    );
    let mut topic = MirroredTopic::new("m", None, TopicState::Mirroring);
    topic.fence = Some(SourceFence::DenyAcl);
    topic.caught_up_ms = Some(1);
    topic.stop(StopCause::Diverged, "w");
    assert_record(
        MirrorRecord::Topic { id: ID.topic_id, topic },
        b"\x81\xa5Topic\x92\xc4\x100123456789abcdef\x98\xa1m\xc0\x81\xa7Stopped\x92\xa8diverged\xa1w\
          \x00\xa7DenyAcl\x01\xa8diverged\xc3",
    );
    let history = MirrorHistory {
        mirrored_epochs: vec![EpochRange { first: LeaderEpoch(1), end: Some(LeaderEpoch(2)) }],
        truncations: vec![Truncation { offset: 3, leader_epoch: LeaderEpoch(4) }],
        source_epochs: vec![SourceEpoch { epoch: 5, start_offset: 6 }],
        resume_offset: 7,
        switch_offset: Some(8),
        source_end_at_switch: None,
        aborted_transactions: 9,
        reserved_epochs: Vec::new(),
    };
    let reserved_epochs = vec![EpochRange { first: LeaderEpoch(10), end: Some(LeaderEpoch(11)) }];
    assert_record(
        MirrorRecord::History { id: ID, history: MirrorHistory { reserved_epochs, ..history.clone() } },
        b"\x81\xa7History\x92\x92\xc4\x100123456789abcdef\x01\
          \x98\x91\x92\x01\x02\x91\x92\x03\x04\x91\x92\x05\x06\x07\x08\xc0\x09\x91\x92\x0a\x0b",
    );
    assert_record(
        MirrorRecord::History { id: ID, history },
        b"\x81\xa7History\x92\x92\xc4\x100123456789abcdef\x01\
          \x97\x91\x92\x01\x02\x91\x92\x03\x04\x91\x92\x05\x06\x07\x08\xc0\x09",
    );
}

#[test]
fn the_setting_and_the_mark_of_users_keep_their_bytes() {
    let spec = MirrorSpec { users: true, ..Default::default() };
    let bytes = b"\x9a\x90\x90\x90\x90\x90\xc2\xc2\xc0\xc2\xc3";
    assert_value(&spec, bytes);
    assert_eq!(rmp_serde::from_slice::<MirrorSpec>(bytes).unwrap(), spec);
    assert_record(
        MirrorRecord::Copied { name: "m".into(), entry: CopiedEntry::User("u".into()), exists: true },
        b"\x81\xa6Copied\x93\xa1m\x81\xa4User\xa1u\xc3",
    );
}

#[test]
fn variants_keep_their_names() {
    use StopCause::{InvalidBatch, RecordsLost, TombstonesMissed, TopicDeleted, TopicRecreated};
    use TopicState::{Mirroring, Paused, Promoting, Resyncing, Returned, Returning, Switched, Switching};
    let kind = SwitchKind::Failover;
    assert_value(
        [Mirroring, Paused, Resyncing, Promoting { fence: true }, Returned],
        b"\x95\xa9Mirroring\xa6Paused\xa9Resyncing\x81\xa9Promoting\x91\xc3\xa8Returned",
    );
    assert_value(
        [Switching(SwitchKind::Promotion), Switched(kind), Returning { kind, is_finishing: true }],
        b"\x93\x81\xa9Switching\xa9Promotion\x81\xa8Switched\xa8Failover\x81\xa9Returning\x92\xa8Failover\xc3",
    );
    assert_value(
        [RecordsLost, TombstonesMissed, TopicDeleted, TopicRecreated, InvalidBatch],
        b"\x95\xacrecords_lost\xb1tombstones_missed\xadtopic_deleted\xaftopic_recreated\xadinvalid_batch",
    );
    assert_value(
        [MirrorPhase::Active, MirrorPhase::Paused, MirrorPhase::Closed],
        b"\x93\xa6Active\xa6Paused\xa6Closed",
    );
    assert_value(
        (SourceFence::ReadOnly, CopiedEntry::Quota("k".into()), CopiedEntry::GroupConfig("k".into())),
        b"\x93\xa8ReadOnly\x81\xa5Quota\xa1k\x81\xabGroupConfig\xa1k",
    );
}

#[test]
fn the_largest_change_of_a_topic_fits_into_an_entry() {
    const PARTITION_CHANGE_BYTES: usize = 200;
    let epoch = LeaderEpoch(i32::MAX);
    let history = MirrorHistory {
        mirrored_epochs: vec![EpochRange { first: epoch, end: Some(epoch) }; EPOCH_RANGES_MAX],
        truncations: vec![Truncation { offset: i64::MAX, leader_epoch: epoch }; TRUNCATIONS_MAX],
        source_epochs: vec![SourceEpoch { epoch: epoch.0, start_offset: i64::MAX }; SOURCE_EPOCHS_KEPT],
        resume_offset: i64::MAX,
        switch_offset: Some(i64::MAX),
        source_end_at_switch: Some(i64::MAX),
        aborted_transactions: u32::MAX,
        reserved_epochs: vec![EpochRange { first: epoch, end: Some(epoch) }; RESERVED_RANGES_MAX],
    };
    let record = MetadataRecord::from(MirrorRecord::History { id: ID, history });
    assert!((encode_records(&[record]).len() + PARTITION_CHANGE_BYTES) * PARTITIONS_MAX < DECISION_BYTES_MAX);
}

#[test]
fn the_records_of_level_9_keep_their_bytes() {
    let topic = MirroredTopic { read_limits: vec![Some(7), None], ..MirroredTopic::new("m", None, TopicState::Paused) };
    assert_value(topic, b"\x99\xa1m\xc0\xa6Paused\x00\xc0\xc0\xc0\xc2\x92\x07\xc0");
    assert_value(CopiedEntry::shared_member("u", "g"), b"\x81\xacSharedMember\x92\xa1u\xa1g");
    assert_value(CopiedEntry::SharedUser("u".into()), b"\x81\xaaSharedUser\xa1u");
    assert_value(CopiedEntry::RevokedUser("u".into()), b"\x81\xabRevokedUser\xa1u");
}

#[test]
fn the_largest_promotion_fits_into_a_command_and_an_entry() {
    let id = ID.topic_id;
    let change = CoordinatorChange::Topic { id, revision: i64::MAX, change: TopicChange::Switch };
    assert!(rmp_serde::to_vec_named(&change).unwrap().len() * PROMOTED_TOPICS_MAX < COMMAND_BYTES_MAX);
    let topic = MirroredTopic {
        revision: i64::MAX,
        fence: Some(SourceFence::ReadOnly),
        caught_up_ms: Some(i64::MAX),
        ..MirroredTopic::new(&"m".repeat(NAME_BYTES_MAX), Some(id.0), TopicState::Switching(SwitchKind::Promotion))
    };
    let record = MetadataRecord::from(MirrorRecord::Topic { id, topic });
    assert!(encode_records(&[record]).len() * PROMOTED_TOPICS_MAX < DECISION_BYTES_MAX);
}
