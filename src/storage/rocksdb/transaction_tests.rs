//! The aborted-transaction index and the directory format on a real disk.

use super::super::batch_header::testing::TestBatch;
use super::super::{LocalPartitionId, LogClass, LogStore, PartitionLog};
use super::data_directory::PROPERTIES;
use super::tests::{append, copy, leader, logs, new_partition, open, synced};
use rookery_protocol::batch::TransactionMarker;
use std::path::Path;
use std::sync::Arc;

fn format_of(directory: &Path) -> serde_json::Value {
    let properties = std::fs::read(directory.join(PROPERTIES)).unwrap();
    serde_json::from_slice::<serde_json::Value>(&properties).unwrap()["format_version"].take()
}

fn append_aborted(log: &Arc<PartitionLog>, count: i32) {
    for sequence in 0..count {
        let data = TestBatch { producer: Some((7, 0, sequence)), ..TestBatch::transactional() }.build();
        log.append_as_leader(data, leader()).unwrap();
        log.append_as_leader(TransactionMarker::new(7, 0, 0, false).to_batch(0).into_bytes(), leader()).unwrap();
    }
    synced(log);
}

#[test]
fn a_directory_keeps_format_2_until_its_first_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&log, 3, 10);
    log.checkpoint(1).unwrap();
    log.advance_log_start(1, Default::default()).unwrap();
    log.truncate_to(2, log.end(), 0).unwrap();
    append(&log, 1, 10);
    assert_eq!(format_of(directory.path()), 2);
    append_aborted(&log, 1);
    assert_eq!(format_of(directory.path()), 3);
    store.reopen().unwrap();
    assert_eq!(format_of(directory.path()), 3);
}

#[test]
fn index_entries_survive_a_kill_and_leave_with_their_markers() {
    let [live, killed] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store = open(live.path());
    let directory = logs(&store);
    let [deleted, kept] = [(); 2].map(|()| directory.get_or_create(new_partition(), LogClass::Hours1).unwrap());
    append_aborted(&deleted, 1);
    append_aborted(&kept, 4);
    directory.delete(&deleted.topic_id_partition()).unwrap();
    kept.advance_log_start(3, Default::default()).unwrap();
    kept.truncate_to(7, kept.end(), 0).unwrap();
    append(&kept, 1, 10);
    copy(live.path(), killed.path());

    let store = open(killed.path());
    let stored = |id| -> Vec<_> {
        let entries = store.aborted_transactions(LocalPartitionId(id), 0..i64::MAX, usize::MAX).unwrap();
        entries.iter().map(|entry| (entry.producer_id, entry.first_offset, entry.marker_offset)).collect()
    };
    assert_eq!(stored(0), []);
    assert_eq!(stored(1), [(7, 2, 3), (7, 4, 5)]);
    assert_eq!(logs(&store).logs()[0].last_stable_offset(8), 6);
}
