//! A promotion switches all of its topics or none, and leaves a fence only if it succeeds.
//!
//! A promotion makes a mirror's copies writable (the switch), after it has stopped writes to those
//! topics on the source (the fence).

use super::proxy::{filtered_pair, read_frame};
use super::*;
use crate::raw_clients::Producer;
use crate::raw_clients::share::ShareConsumer;
use bytes::Bytes;
use rookery_protocol::messages::ApiKey;
use rookery_protocol::messages::header::RequestHeader;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

fn await_writable(cluster: &Cluster, topic: &str) {
    cluster.until("the fence is lifted", || (cluster.produce_once(0, topic, 0) == "NONE").then_some(()));
}

fn is_request(frame: &Bytes, key: ApiKey) -> bool {
    RequestHeader::peek(&frame[4..]).unwrap().api_key == key as i16
}

fn sets_fence(frame: &Bytes) -> bool {
    // The request ends with `validate_only` and its tagged fields.
    let is_applied = is_request(frame, ApiKey::IncrementalAlterConfigs) && frame.ends_with(&[0, 0]);
    is_applied && frame.windows(4).any(|bytes| bytes == b"true")
}

fn mirror_through(proxy: &str, target: &Cluster) {
    run(target, &format!("mirror create old --source {proxy}"));
    run(target, "mirror status old --wait");
}

#[test]
fn an_obstacle_of_one_topic_holds_its_promotion_before_any_fence_but_no_other_promotion() {
    let [source, target] = pair(&["held", "ready", "separate"]);
    let mut producer = Producer::init(&source, "slow");
    producer.send_offset("billing", "held", 2);
    mirror(&source, &target);
    run(&target, "mirror promote old held ready --no-wait");
    await_obstacle(&target, "held", "billing");
    run(&target, "mirror promote old separate");
    assert_eq!(["held", "ready"].map(|topic| source.produce_once(0, topic, 0)), ["NONE"; 2]);

    assert_contains(&run(&target, "mirror resume old"), &["except for 1 topic"]);
    await_end(&target, "ready", 4);
    producer.commit();
    run(&target, "mirror promote old");
    assert_contains(&exits(1, &target, "mirror resume old"), &["already switched"]);
    for topic in ["held", "ready", "separate"] {
        assert_eq!([&source, &target].map(|cluster| cluster.produce_once(0, topic, 0)), ["POLICY_VIOLATION", "NONE"]);
    }
}

#[test]
fn a_dry_run_lists_every_obstacle_and_begins_nothing() {
    let [source, target] = pair(&["deleted", "frozen", "jobs", "open", "ready"]);
    mirror(&source, &target);
    run(&source, "topic delete deleted --yes");
    await_stop(&target, "deleted");
    assert_contains(&exits(1, &target, "mirror promote old"), &["the source has deleted it", "failover"]);
    run(&target, "config set topic frozen read.only=true");
    create_topic(&target, "clash");
    create_topic(&source, "clash");
    let _workers = ["first", "second"].map(|group| ShareConsumer::join(&source, group, "member", "jobs"));
    Producer::init(&source, "slow").produce("open", "slow");

    let listed = exits(1, &target, "mirror promote old --dry-run");
    let causes = ["has deleted it", "read.only", "group first", "group second", "open transaction", "topic clash"];
    assert_contains(&listed, &causes);
    assert_contains(&run(&target, "mirror promote old ready --fence --dry-run"), &["1 topic, 0 obstacles"]);
    assert!(!attempt(&target, "mirror promote old unknown --dry-run").status.success());
    assert!(!run(&target, "mirror status old").contains("promot"));
    assert_eq!(source.produce_once(0, "ready", 0), "NONE");
}

#[test]
fn a_cancelled_or_failed_promotion_lifts_the_fences_of_all_its_topics() {
    // From the fence on, the groups cannot be listed, so the promotion cannot end.
    let is_fenced = Arc::new(AtomicBool::new(false));
    let seen = is_fenced.clone();
    let (source, target, proxy) = filtered_pair(Arc::new(move |frame| {
        !(seen.fetch_or(sets_fence(frame), Ordering::Relaxed) && is_request(frame, ApiKey::ListGroups))
    }));
    create_topic(&source, "orders");
    create_topic(&source, "other");
    mirror_through(&proxy, &target);
    for (cluster, ending) in [(&target, "mirror resume old other"), (&source, "topic delete other --yes")] {
        is_fenced.store(false, Ordering::Relaxed);
        run(&target, "mirror promote old --no-wait");
        source.until("the fence", || (source.produce_once(0, "orders", 0) == "POLICY_VIOLATION").then_some(()));
        run(cluster, ending);
        await_topic(&target, "orders", |topic| topic["state"] == "mirroring");
        await_writable(&source, "orders");
    }
}

#[test]
fn a_fence_that_arrives_after_the_cancellation_is_lifted_also_by_the_next_coordinator() {
    let held = Arc::new(OnceLock::<Bytes>::new());
    let kept = held.clone();
    let (source, mut target, proxy) =
        filtered_pair(Arc::new(move |frame| sets_fence(frame).then(|| kept.get_or_init(|| frame.clone())).is_none()));
    create_topic(&source, "orders");
    mirror_through(&proxy, &target);
    run(&target, "mirror promote old --no-wait");
    let request = target.until("the request for the fence", || held.get());
    run(&target, "mirror resume old");
    // The first delivery may precede the lifting of the fence. The second certainly follows it.
    for restarts in [false, false, true] {
        if restarts {
            target.kill(0);
            launch(&mut target, 0, &proxy, &[]);
            target.wait_ready(0);
        }
        let mut stream = TcpStream::connect(("127.0.0.1", source.nodes[0].kafka)).unwrap();
        stream.write_all(request).unwrap();
        read_frame(&mut stream).unwrap();
        await_writable(&source, "orders");
    }
}
