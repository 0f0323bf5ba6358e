//! Tests consumer group heartbeats while the shard is *read-only*: its `__consumer_offsets`
//! partition is below min ISR.

use super::super::heartbeat::HeartbeatResult;
use super::super::request::Heartbeat;
use super::*;
use crate::group::modern::heartbeat_access;
use rookery_base::mutation::{Mutation, plant};

fn set_read_only(f: &mut Fixture, is_read_only: bool) {
    f.bench.event_loop.set_read_only(f.bench.now, is_read_only);
}

fn send(f: &mut Fixture, request: &Request) -> HeartbeatResult {
    let beat = Heartbeat::new(request, 1, "client".into(), "/host".into()).unwrap();
    let mut reply = f.bench.start_call(heartbeat_access(), |shard, now, out| shard.consumer_heartbeat(now, beat, out));
    reply.try_recv().expect("the response is immediate").unwrap()
}

#[test]
fn a_read_only_shard_keeps_its_members_behind_an_uncommitted_record() {
    let f = &mut Fixture::new(&[]);
    let (mut x, _silent) = f.pair();
    f.bench.held = true;
    f.bench.start_commit(bench::commit("other", -1, "", "a", 1));
    f.bench.settle();
    let log_end = f.bench.log_end();
    set_read_only(f, true);
    for _ in 0..100 {
        f.bench.pass(5 * SECOND);
        let response = send(f, &heartbeat("x", x.epoch, Some(&x.owned))).unwrap();
        assert_eq!((response.member_epoch, response.assignment), (x.epoch, None));
    }
    assert_eq!((f.member_count(), f.bench.log_end()), (2, log_end));
    set_read_only(f, false);
    f.bench.release();
    for partitions in [2, 4] {
        f.bench.pass(6 * SECOND);
        assert_eq!(x.beat(f), partitions);
    }
}

#[test]
fn a_read_only_shard_refuses_a_heartbeat_with_a_change() {
    let f = &mut Fixture::new(&[]);
    let mut x = Consumer::join(f, &join("x", &["a"]));
    let y = Consumer::join(f, &join("y", &["a"]));
    assert_eq!(x.beat(f), 2);
    set_read_only(f, true);
    let revocation = heartbeat("x", x.epoch, Some(&x.owned));
    let subscription = Request { member_epoch: y.epoch, ..join("y", &["b"]) };
    for request in [&revocation, &subscription, &join("z", &["a"]), &join("y", &["a"])] {
        assert_eq!(send(f, request).unwrap_err().code, ErrorCode::CoordinatorLoadInProgress);
    }
    let _mutation = plant(Mutation::DropHeartbeatChange);
    assert!(send(f, &revocation).is_ok() && send(f, &subscription).is_ok());
}

#[test]
fn a_static_member_can_restart_while_its_shard_is_read_only() {
    let f = &mut Fixture::new(&[]);
    Consumer::join(f, &as_static(join("x", &["a"])));
    set_read_only(f, true);
    let leave = as_static(heartbeat("x", -2, None));
    let beat = Heartbeat::new(&leave, 1, "client".into(), "/host".into()).unwrap();
    drop(f.bench.start_call(heartbeat_access(), |shard, now, out| shard.consumer_heartbeat(now, beat, out)));
    assert!(send(f, &leave).is_err(), "a repeated leave writes nothing");
    set_read_only(f, false);
    assert_eq!(Consumer::join(f, &as_static(join("y", &["a"]))).owned.len(), 4);
}

#[test]
fn a_dead_member_expires_although_the_isr_keeps_shrinking() {
    let f = &mut Fixture::new(&[]);
    Consumer::join(f, &join("x", &["a"]));
    for is_read_only in [true, false, true, false] {
        set_read_only(f, is_read_only);
        f.bench.pass(15 * SECOND);
    }
    assert_eq!(f.member_count(), 0);
}
