//! Tests that a follower refuses the late truncations and appends of a fetch task (*stream*) that
//! has been replaced.

use super::controller::Controller;
use super::world::SingleReplica;
use crate::ReplicaError;
use crate::message::DivergingEpoch;
use crate::testing::batches::batch;
use bytes::Bytes;
use rookery_raft::ids::{LeaderEpoch, NodeId, PartitionEpoch};
use rookery_storage::StorageError;

fn record(offset: i64, epoch: LeaderEpoch) -> Bytes {
    let mut record = batch(7, offset as i32, offset as u64).to_vec();
    record[..8].copy_from_slice(&offset.to_be_bytes());
    record[12..16].copy_from_slice(&epoch.0.to_be_bytes());
    record.into()
}

/// A broker re-registers while a truncation waits for a thread. The next stream truncates and
/// refills the log, and the leader counts it. The late call would remove acknowledged records.
#[test]
fn a_late_truncation_keeps_what_the_next_stream_has_synced() {
    let (leader, me) = (NodeId(1), NodeId(2));
    let node = SingleReplica::new(me);
    let entry = Controller::new(&[leader, me]).now().clone();
    let mut state = entry.state;
    let follow = |epoch: i32, offsets: [i64; 2]| {
        for offset in offsets {
            let (epoch, end) = (LeaderEpoch(epoch), node.partition.log().end());
            node.partition.append_as_follower(epoch, end, &[record(offset, epoch)], 1).expect("the next record");
        }
        node.store.commit();
    };
    node.partition.apply(&state, &[], &entry.brokers).expect("it follows");
    follow(0, [0, 1]);
    (state.leader_epoch, state.partition_epoch) = (LeaderEpoch(1), PartitionEpoch(1));
    node.partition.apply(&state, &[], &entry.brokers).expect("it follows");

    let (expected_end, diverging) =
        (node.partition.log().end(), DivergingEpoch { epoch: LeaderEpoch(0), end_offset: 1 });
    node.partition.truncate(LeaderEpoch(1), expected_end, diverging).expect("the next stream's");
    follow(1, [1, 2]);
    let end = node.partition.log().end();
    let refused = Err(ReplicaError::Storage(StorageError::EndMoved { expected: expected_end, end }));
    assert_eq!(node.partition.truncate(LeaderEpoch(1), expected_end, diverging), refused);
    assert_eq!(node.partition.restart(LeaderEpoch(1), expected_end, 9), refused);
    assert_eq!(
        node.partition.append_as_follower(LeaderEpoch(1), expected_end, &[], 3),
        refused,
        "a late high watermark is refused too"
    );
    assert_eq!((node.partition.log().offsets().synced_end, node.partition.high_watermark()), (3, 1));
    // A late change of the log start is harmless.
    node.partition.follow_log_start(LeaderEpoch(1), 9, Default::default()).expect("up to the high watermark");
    assert_eq!((node.partition.log().offsets().log_start, node.partition.log().end()), (1, end));
}
