//! Bad share group requests get Kafka's error codes, and no record is lost.

use super::*;
use crate::harness::call_on;
use crate::raw_clients::join_consumer_group;
use crate::raw_clients::share::{ACCEPT, RENEW};
use rookery_protocol::ErrorCode;

#[test]
fn a_refused_acknowledgement_changes_nothing() {
    let cluster = start(&["share.renew.acknowledge.enable=false"]);
    let mut a = join(&cluster, "a");
    let mut b = join(&cluster, "b");
    produce(&cluster, "kkkk");
    a.take(2);
    b.take(1);
    a.acknowledge(&[(1, ACCEPT)]);
    for (bad, error) in [
        ((1, ACCEPT), ErrorCode::InvalidRecordState),
        ((2, ACCEPT), ErrorCode::InvalidRecordState),
        ((i64::MAX, ACCEPT), ErrorCode::InvalidRequest),
        ((0, ACCEPT), ErrorCode::InvalidRequest),
        ((1, 9), ErrorCode::InvalidRequest),
    ] {
        assert_eq!(a.try_acknowledge(&[(0, ACCEPT), bad]), error, "{bad:?}");
    }
    assert_eq!(a.try_acknowledge(&[(0, RENEW)]), ErrorCode::InvalidRecordState);
    a.epoch += 1;
    assert_eq!(a.try_acknowledge(&[(0, ACCEPT)]), ErrorCode::InvalidShareSessionEpoch);
    a.close(&[]);
    a.epoch = 1;
    assert_eq!(a.try_acknowledge(&[(0, ACCEPT)]), ErrorCode::ShareSessionNotFound);
    assert_eq!(b.take(2), [(0, 2), (3, 1)]);
    b.acknowledge(&[(2, ACCEPT)]);
}

#[test]
fn a_group_of_another_type_and_a_session_above_the_limit_get_no_records() {
    let cluster = start(&[]);
    produce(&cluster, "k");
    configure_group(&cluster, "other", &[EARLIEST]);
    join_consumer_group(&cluster, "other", "t");
    let mut intruder = ShareConsumer::connect(cluster.nodes[0].kafka, "other", "a", "t");
    assert_eq!(intruder.heartbeat(&cluster, 0), ErrorCode::GroupIdNotFound);
    let refusal = cluster.until("the fetch fails", || {
        let request = intruder.fetch_request(1);
        let data = intruder.send_fetch(&request);
        assert!(data.acquired_records.is_empty());
        data.error_message
    });
    assert!(refusal.contains("share group"), "{refusal}");

    let mut members = ["a", "b", "c", "d"].map(|member| join(&cluster, member));
    let errors = members.each_mut().map(|member| {
        let request = member.fetch_request(0);
        call_on(&mut member.stream, 2, &request).error_code
    });
    assert_eq!(errors, [0, 0, 0, ErrorCode::ShareSessionLimitReached.code()]);
    intruder.close(&[]);
    members[3].epoch = 0;
    assert_eq!(members[3].take(1), [(0, 1)]);
}
