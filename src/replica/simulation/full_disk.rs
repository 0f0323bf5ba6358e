//! One leader, and a follower whose disk is full.

use super::races::Leader;
use crate::leader::replica_service::Collected;

/// Fetches for a log of `log_start..end`. Returns the number of batches and the leader's log start.
fn fetch(leader: &mut Leader, (log_start, end): (i64, i64), max_bytes: u32) -> Vec<(usize, i64)> {
    let mut request = leader.next_fetch(end, end);
    (request.changed[0].log_start, request.changed[0].max_bytes) = (log_start, max_bytes);
    let slot = leader.node.service.begin(&request, &Default::default()).expect("in turn");
    let Collected::Ready(responses) = leader.node.service.collect(&slot, 1000, true, true) else {
        panic!("no response")
    };
    responses.iter().map(|response| (response.batches.len(), response.log_start)).collect()
}

#[test]
fn a_follower_with_a_full_disk_follows_the_log_start_but_does_not_advance_the_high_watermark() {
    let mut leader = Leader::new();
    assert_eq!([0, 1, 2, 3].map(|round| leader.append(round)), [1, 2, 3, 4]);
    leader.node.store.commit();
    fetch(&mut leader, (0, 2), 1000);
    leader.node.partition.delete_records(2, Default::default()).expect("they are committed");

    assert_eq!(fetch(&mut leader, (0, 3), 0), [(0, 2)]);
    assert_eq!(fetch(&mut leader, (2, 3), 0), []);
    assert_eq!(leader.node.partition.with_leader(|term| term.low_watermark(2)), Some(2));
    assert_eq!(leader.node.partition.high_watermark(), 2);

    assert_eq!(fetch(&mut leader, (2, 3), 1000), [(1, 2)]);
    assert_eq!(leader.node.partition.high_watermark(), 3);
}
