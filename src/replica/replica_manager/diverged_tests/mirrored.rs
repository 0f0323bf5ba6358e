//! Tests diverged replicas of a topic that a mirror has adopted.
//!
//! The mirror copies the topic from a source cluster until the *switch*, which makes it writable.
//! The parent module describes the fixture and its notation.

use super::*;
use rookery_protocol::batch::TransactionMarker;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::mirror::{EpochRange, MirrorRecord, MirroredTopic, SwitchKind, TopicState, Truncation};
use rookery_storage::{AppendOrigin, LeaderAppend, MarkerRules, TimestampType};

impl Pair {
    /// Both have `abX`, with `X` in an open transaction. Also returns the image without the mirror.
    async fn with_source_transaction() -> (Self, Arc<MetadataImage>) {
        let mut pair = Self::new().await;
        let before = pair.metadata.0.clone();
        let epoch = pair.mirror(TopicState::Mirroring, None);
        pair.leader().append_mirrored(from_source(2, "X"), epoch, 2).unwrap();
        pair.until(|pair| pair.log(OTHER) == "abX").await;
        (pair, before)
    }

    /// Sets the topic's state in a new leader epoch, and returns that epoch.
    fn mirror(&mut self, state: TopicState, truncate_to: Option<i64>) -> LeaderEpoch {
        let image = self.metadata.0.clone();
        let leader_epoch = image.partition(P).unwrap().leader_epoch.next();
        let mut history = image.mirrors().history(P).cloned().unwrap_or_default();
        let first = history.mirrored_epochs.first().map_or(leader_epoch, |range| range.first);
        let end = matches!(state, TopicState::Switched(_)).then_some(leader_epoch);
        history.mirrored_epochs = vec![EpochRange { first, end }];
        history.truncations.extend(truncate_to.map(|offset| Truncation { offset, leader_epoch }));
        let topic = MirroredTopic { needs_resync: false, ..MirroredTopic::new("old", None, state) };
        let index = MetadataOffset(image.offset.0 + 1);
        let mut delta = MetadataDelta::new(image);
        delta.replay(index, &MetadataRecord::PartitionChange(change(leader_epoch.0))).unwrap();
        delta.replay(index, &MetadataRecord::from(MirrorRecord::Topic { id: TOPIC, topic })).unwrap();
        delta.replay(index, &MetadataRecord::from(MirrorRecord::History { id: P, history })).unwrap();
        self.metadata.0 = Arc::new(delta.apply());
        self.brokers.values().for_each(|broker| broker.manager.on_metadata_update(&delta, &self.metadata.0));
        leader_epoch
    }

    /// The replica on [`ME`], with a fresh lease.
    fn leader(&self) -> Arc<Partition> {
        self.manager(ME).heartbeat_acknowledged(self.time.now());
        self.partition(ME)
    }
}

/// One record per letter, in an open transaction.
fn from_source(base_offset: i64, letters: &str) -> Bytes {
    let mut batch = RecordBatchBuilder::new().place(base_offset, 90).producer(7, 0, 0).transactional(true);
    for letter in letters.bytes() {
        batch.push(1, None, Some(&[letter]), &[]);
    }
    batch.build().unwrap().into_bytes()
}

#[tokio::test(start_paused = true)]
async fn every_replica_saves_and_truncates_once_even_if_it_was_down() {
    let mut pair = Pair::new().await;
    pair.run_for(Duration::from_secs(10)).await;
    let down = pair.crash(OTHER);
    let epoch = pair.mirror(TopicState::Mirroring, Some(1));
    assert_eq!(pair.leader().mirror_position(), None);
    pair.until(|pair| pair.leader().mirror_position().is_some()).await;
    assert_eq!(pair.leader().append_mirrored(from_source(4, "X"), epoch, 1), Ok(5));
    pair.until(|pair| pair.leader().high_watermark() == 5).await;

    pair.restart(ME);
    pair.elect(ME, LeaderRecoveryState::Recovered);
    pair.start(OTHER, down);
    pair.until(|pair| pair.log(OTHER) == "aX").await;
    assert_eq!([pair.log(ME), pair.saved(ME), pair.saved(OTHER)], ["aX", "b", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_restarts_with_its_leader_inside_a_batch_of_the_source() {
    let mut pair = Pair::new().await;
    let epoch = pair.mirror(TopicState::Mirroring, None);
    pair.run_for(Duration::from_secs(1)).await;
    pair.leader().follow_source_log_start(11, epoch).unwrap();
    assert!(pair.leader().mirror_position().unwrap().high_watermark < 11, "the restart is not on disk");
    assert_eq!(pair.leader().append_mirrored(from_source(10, "XY"), epoch, 11), Ok(12));
    pair.until(|pair| pair.log(OTHER) == "XY").await;
    assert_eq!(pair.partition(OTHER).log().offsets().log_start, 11);
}

#[tokio::test(start_paused = true)]
async fn clients_write_only_after_the_switch() {
    let mut pair = Pair::new().await;
    let leader = pair.leader();
    let epoch = pair.mirror(TopicState::Mirroring, None);
    leader.append_mirrored(from_source(2, "X"), epoch, 2).unwrap();
    assert_eq!(leader.write_refusal().unwrap().code, ErrorCode::PolicyViolation);
    assert_eq!(
        leader.begin_deletion(1, Default::default()).unwrap_err().kafka_code(),
        ErrorCode::PolicyViolation.code()
    );
    assert!(leader.append_marker(TransactionMarker::new(7, 0, 0, false), MarkerRules::default(), epoch).is_err());
    assert!(leader.abort_mirrored_transactions(epoch).is_err());
    assert!(leader.follows_source_retention());
    assert_eq!(leader.oldest_transaction_age(), None);

    let epoch = pair.mirror(TopicState::Switching(SwitchKind::Failover), None);
    assert_eq!(leader.write_refusal().unwrap().code, ErrorCode::NotEnoughReplicas);
    assert!(append(pair.manager(ME), P, epoch.0).is_err());
    assert!(leader.append_mirrored(from_source(3, "Y"), epoch, 3).is_err());
    assert_eq!(leader.abort_mirrored_transactions(epoch), Ok(4));

    let epoch = pair.mirror(TopicState::Switched(SwitchKind::Failover), None);
    assert_eq!(append(pair.manager(ME), P, epoch.0), Ok(4));
}

#[tokio::test(start_paused = true)]
async fn read_only_applies_with_its_image_and_lets_transactions_end() {
    let mut pair = Pair::new().await;
    let leader = pair.leader();
    pair.apply(&[config("read.only", "true")]);
    assert!(append(pair.manager(ME), P, 0).is_err());
    leader.append_marker(TransactionMarker::new(7, 0, 0, true), MarkerRules::default(), LeaderEpoch(0)).unwrap();
    pair.apply(&[config("read.only", "false")]);
    assert_eq!(append(pair.manager(ME), P, 0), Ok(3));
}

#[tokio::test(start_paused = true)]
async fn an_unclean_leader_writes_the_abort_markers_of_the_switch_again() {
    let mut pair = Pair::with_source_transaction().await.0;
    let epoch = pair.mirror(TopicState::Switching(SwitchKind::Failover), None);
    assert_eq!(pair.leader().abort_mirrored_transactions(epoch), Ok(4));
    pair.mirror(TopicState::Switched(SwitchKind::Failover), None);
    pair.elect(OTHER, LeaderRecoveryState::Recovering);
    let leader = pair.partition(OTHER);
    assert_eq!(leader.log().aborted_transactions(0..4).unwrap().len(), 1);

    // A local transaction with the same producer id outlasts the next election.
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    let how = LeaderAppend {
        leader_epoch: leader.role().1,
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        now_ms: 0,
    };
    leader.log().append_as_leader(from_source(0, "y"), how).unwrap();
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    assert_eq!(leader.log().open_transactions(), 1);
}

#[tokio::test(start_paused = true)]
async fn recovered_metadata_without_the_mirror_makes_its_logs_ordinary() {
    let (mut pair, backup) = Pair::with_source_transaction().await;
    let stores = [ME, OTHER].map(|node| (node, pair.crash(node)));
    pair.metadata = Log(recovered(backup));
    stores.into_iter().for_each(|(node, store)| pair.start(node, store));
    pair.elect(ME, LeaderRecoveryState::Recovered);
    let mut batch = RecordBatchBuilder::new().producer(8, 0, 0);
    batch.push(1, None, Some(b"y"), &[]);
    pair.leader().append_as_leader(batch.build().unwrap().into_bytes(), acks_of_leader(LeaderEpoch::NONE)).unwrap();
    pair.until(|pair| pair.log(OTHER).ends_with('y')).await;
    let follower = pair.partition(OTHER).log();
    assert!(follower.producers().producers().contains_key(&8), "a retry would be written twice");
    assert_eq!(follower.open_transactions(), 0);
}
