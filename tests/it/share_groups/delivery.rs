//! Tests which member of a share group gets which record, and when.

use super::*;
use crate::mirroring::await_text;
use crate::raw_clients::Producer;
use crate::raw_clients::share::{ACCEPT, REJECT, RELEASE, RENEW};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use rookery_protocol::messages::share_fetch::AcknowledgementBatch;
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, ShareFetchRequest, request_frame};
use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

#[test]
fn members_share_a_partition_and_only_a_reset_returns_finished_records() {
    let cluster = start(&["share.delivery.count.limit=2"]);
    let mut a = join(&cluster, "a");
    let mut b = join(&cluster, "b");
    produce(&cluster, "kkkkk");
    assert_eq!(a.take(3), [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(b.take(2), [(3, 1), (4, 1)]);
    a.acknowledge(&[(0, ACCEPT), (1, RELEASE), (2, REJECT)]);
    assert_eq!(progress(&cluster, 0), Some((1, 3)));

    let mut request = b.fetch_request(10);
    let accept = AcknowledgementBatch { first_offset: 3, last_offset: 4, acknowledge_types: vec![ACCEPT] };
    request.topics[0].partitions[0].acknowledgement_batches.push(accept);
    let data = b.send_fetch(&request);
    assert_eq!((data.acknowledge_error_code, b.deliveries(data)), (0, vec![(1, 2)]));
    b.acknowledge(&[(1, RELEASE)]);
    assert_eq!(progress(&cluster, 0), Some((5, 0)), "the delivery limit archives the record");
    assert_eq!(a.poll(), NOTHING);

    produce(&cluster, "kkk");
    let batch_optimized = ShareFetchRequest { share_acquire_mode: 0, max_wait_ms: 60_000, ..a.fetch_request(1) };
    let data = a.send_fetch(&batch_optimized);
    assert_eq!(a.deliveries(data), [(5, 1), (6, 1), (7, 1)]);

    for member in [&mut a, &mut b] {
        member.close(&[]);
        assert_eq!(member.heartbeat(&cluster, -1), ErrorCode::None);
    }
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 4 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    assert_eq!(call(cluster.nodes[0].kafka, 0, &reset).error_code, 0);
    assert_eq!(join(&cluster, "c").take(2), [(4, 1), (5, 1)]);
}

#[test]
fn a_session_that_ends_releases_its_records_and_its_parked_fetch_takes_none() {
    let cluster = start(&["share.delivery.count.limit=10"]);
    let [mut closes, mut crashes, mut parks] = ["a", "b", "c"].map(|member| join(&cluster, member));
    produce(&cluster, "kk");
    closes.take(2);
    closes.close(&[(0, ACCEPT)]);
    assert_eq!(crashes.take(1), [(1, 2)]);

    let wait_for_sessions = |count: usize| {
        let line = format!("rookery_share_sessions {count}\n");
        cluster.until(&line, || cluster.metrics(0).contains(&line).then_some(()));
    };
    let request = ShareFetchRequest { max_wait_ms: 300_000, ..parks.fetch_request(10) };
    parks.stream.write_all(&request_frame(&request, 2, 1, None).unwrap().into_bytes()).unwrap();
    wait_for_sessions(2);
    parks.stream.shutdown(Shutdown::Write).unwrap();
    assert!(parks.stream.read_to_end(&mut Vec::new()).unwrap() > 0, "the fetch stops waiting and responds");
    produce(&cluster, "k");
    wait_for_sessions(1);
    assert_eq!(closes.take(1), [(2, 1)]);
    drop(crashes);
    assert_eq!(closes.take(1), [(1, 3)]);
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let cluster = start(&["share.record.lock.duration.ms=3000"]);
    let mut slow = join(&cluster, "slow");
    let mut other = join(&cluster, "other");
    produce(&cluster, "kk");
    let started = Instant::now();
    slow.take(2);
    cluster.until("the lock expires", || {
        slow.acknowledge(&[(0, RENEW)]);
        cluster.metrics(0).contains("\"expired\"} 1\n").then_some(())
    });
    assert!(started.elapsed() >= Duration::from_secs(3));
    assert_eq!(slow.try_acknowledge(&[(1, ACCEPT)]), ErrorCode::InvalidRecordState);
    slow.acknowledge(&[(0, ACCEPT)]);
    assert_eq!(other.take(1), [(1, 2)]);
}

#[test]
fn read_committed_skips_aborted_records_and_waits_for_open_transactions() {
    let cluster = start(&["share.isolation.level=read_committed"]);
    let mut producer = Producer::init(&cluster, "app");
    producer.produce("t", "aborted").abort();
    producer.produce("t", "committed").commit();
    producer.produce("t", "open");
    let mut consumer = join(&cluster, "a");
    assert_eq!(consumer.take(1), [(2, 1)]);
    assert_eq!(consumer.poll(), NOTHING);
    producer.commit();
    assert_eq!(consumer.take(1), [(4, 1)]);
}

#[test]
fn one_slow_record_does_not_stall_its_partition() {
    let cluster = start(&["share.partition.max.record.locks=100"]);
    let mut slow = join(&cluster, "slow");
    let mut fast = join(&cluster, "fast");
    produce(&cluster, &"k".repeat(1 + 3 * 99));
    slow.take(1);
    for _ in 0..3 {
        let acks: Vec<_> = fast.take(99).into_iter().map(|(offset, _)| (offset, ACCEPT)).collect();
        assert_eq!(fast.poll(), NOTHING, "100 records are locked");
        fast.acknowledge(&acks);
    }
    assert_eq!(progress(&cluster, 0), Some((0, 1)));
}

#[test]
fn the_group_delay_and_a_growing_backoff_hold_a_record_back() {
    let cluster = start(&["rookery.share.delivery.delay.ms=500", "rookery.share.retry.backoff.ms=300"]);
    let mut consumer = join(&cluster, "a");
    let mut since = now_ms();
    produce(&cluster, "k");
    for (count, wait_ms) in [(1, 500), (2, 300), (3, 600)] {
        assert_eq!(consumer.take(1), [(0, count)]);
        // The broker's clock and this one round separately.
        assert!(now_ms() - since >= wait_ms - 1, "delivery {count} is early");
        since = now_ms();
        consumer.acknowledge(&[(0, RELEASE)]);
    }
}

#[test]
fn a_malformed_delay_is_reported_until_the_user_chooses_to_discard_it() {
    let cluster = start(&["rookery.share.delay.header.enable=true"]);
    let mut consumer = join(&cluster, "a");
    let send_malformed_and_plain = || {
        let mut batch = RecordBatchBuilder::new();
        batch.push(now_ms(), None, None, &[("rookery.deliver.at", Some(b"tomorrow".as_slice()))]);
        batch.push(now_ms(), None, None, &[]);
        append(&cluster, batch);
    };
    send_malformed_and_plain();
    assert_eq!(consumer.take(1), [(1, 1)]);
    consumer.acknowledge(&[(1, ACCEPT)]);
    await_text(&cluster, "why queue g", "offset 0 has a malformed");
    await_text(&cluster, "queue inspect g --state delayed", "delayed by a malformed header");

    run(&cluster, "queue configure g --no-dead-letter-topic");
    await_text(&cluster, "why queue g", "no record is waiting");
    send_malformed_and_plain();
    assert_eq!(consumer.take(1), [(3, 1)]);
    consumer.acknowledge(&[(3, ACCEPT)]);
    await_text(&cluster, "why queue g", "no record is waiting");
}

#[test]
fn a_delay_header_holds_only_its_record_and_so_does_a_malformed_one() {
    let cluster = start(&["rookery.share.delay.header.enable=true"]);
    let mut consumer = join(&cluster, "a");
    let soon = now_ms() + 1000;
    let mut batch = RecordBatchBuilder::new();
    for due in [Some((soon + 3_600_000).to_string()), Some("tomorrow".into()), None, Some(soon.to_string())] {
        batch.push(now_ms(), None, None, &[("rookery.deliver.at", due.as_deref().map(str::as_bytes))]);
    }
    append(&cluster, batch);
    assert_eq!(consumer.take(2), [(2, 1), (3, 1)]);
    assert!(now_ms() >= soon);
    assert_eq!(consumer.poll(), NOTHING);
}

#[test]
fn records_of_one_key_are_delivered_one_at_a_time_to_any_member() {
    let cluster = start(&["rookery.share.ordering=key"]);
    let mut a = join(&cluster, "a");
    let mut b = join(&cluster, "b");
    produce(&cluster, "xxyxy");
    assert_eq!(a.take(2), [(0, 1), (2, 1)]);
    assert_eq!(b.poll(), NOTHING);
    a.acknowledge(&[(0, RELEASE), (2, ACCEPT)]);
    assert_eq!(b.take(2), [(0, 2), (4, 1)]);
    b.acknowledge(&[(0, REJECT)]);
    assert_eq!(a.take(1), [(1, 1)]);
    assert_eq!(b.poll(), NOTHING);
}

#[test]
fn a_late_acknowledgement_does_not_void_the_timely_ones_of_its_request() {
    let cluster = start(&[]);
    let mut slow = join(&cluster, "slow");
    let mut other = join(&cluster, "other");
    produce(&cluster, "kkk");
    assert_eq!(slow.take(1), [(0, 1)]);
    // The end of the session ends the lock.
    slow.close(&[]);
    assert_eq!(other.take(1), [(0, 2)]);
    other.acknowledge(&[(0, ACCEPT)]);
    assert_eq!(slow.take(2), [(1, 1), (2, 1)]);
    slow.close(&[(0, RELEASE), (1, ACCEPT), (2, ACCEPT)]);
    wait_for_start_offset(&cluster, 3);
    assert_eq!(other.poll(), NOTHING);
}
