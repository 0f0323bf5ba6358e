//! Consumers move to a mirror's copy before their topics are promoted (made writable there).

use super::*;
use crate::raw_clients::share::{ACCEPT, ShareConsumer, configure_group};
use crate::raw_clients::{Producer, join_consumer_group};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use rookery_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, OffsetFetchRequest};

/// Joins `billing` with epoch 0, and leaves with -1.
fn heartbeat(cluster: &Cluster, member_epoch: i32) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "billing".into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["orders".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    send(cluster, 1, &request, |response| response.error_code);
}

/// A consumer's OffsetFetch for `orders`. An error must be retriable.
fn fetch_offset(cluster: &Cluster, group: &str, require_stable: bool) -> Result<i64, ErrorCode> {
    send(cluster, 3, &FindCoordinatorRequest { key: group.into(), ..Default::default() }, |r| r.error_code);
    let topics = Some(vec![OffsetFetchRequestTopic { name: "orders".into(), partition_indexes: vec![0] }]);
    let request = OffsetFetchRequest { group_id: group.into(), topics, require_stable, ..Default::default() };
    let response = call(cluster.nodes[0].kafka, 7, &request);
    let partition = response.topics.first().map(|topic| &topic.partitions[0]);
    let code = partition.filter(|_| response.error_code == 0).map_or(response.error_code, |it| it.error_code);
    match ErrorCode::from_code(code).unwrap() {
        ErrorCode::None => Ok(partition.unwrap().committed_offset),
        error if error.is_retriable() => Err(error),
        error => panic!("{error:?}"),
    }
}

fn first_fetched(cluster: &Cluster, group: &str) -> i64 {
    cluster.until(&format!("{group} may start"), || fetch_offset(cluster, group, true).ok())
}

/// Waits until OffsetFetch makes the group retry. Fails if the group gets an offset instead.
fn await_wait(cluster: &Cluster, group: &str) {
    cluster.until(&format!("{group} waits"), || {
        (fetch_offset(cluster, group, true).unwrap_err() == ErrorCode::UnstableOffsetCommit).then_some(())
    });
    assert_eq!(fetch_offset(cluster, group, false), Err(ErrorCode::CoordinatorLoadInProgress));
}

/// Like [`mirror`], and waits for the group offsets. `status --wait` alone does not wait long for
/// them.
fn mirror_with_offsets(source: &Cluster, target: &Cluster) {
    mirror(source, target);
    target.until("the offsets are copied", || target.get(0, "/admin/v1/mirrors/old")?["groups"]["read_ms"].as_i64());
}

/// The members send no further heartbeats.
const LONG_SESSIONS: [&str; 4] = [
    "--set=group.consumer.session.timeout.ms=600000",
    "--set=group.consumer.max.session.timeout.ms=600000",
    "--set=group.share.session.timeout.ms=600000",
    "--set=group.share.max.session.timeout.ms=600000",
];

fn pair_with_long_sessions() -> [Cluster; 2] {
    let [mut source, mut target] = planned_pair();
    launch(&mut source, 0, &target.bootstrap(), &LONG_SESSIONS);
    launch(&mut target, 0, &source.bootstrap(), &LONG_SESSIONS);
    source.wait_ready(0);
    target.wait_ready(0);
    create_topic(&source, "orders");
    [source, target]
}

#[test]
fn a_group_that_has_moved_keeps_its_offsets_and_takes_them_back() {
    let [source, mut target] = pair_with_long_sessions();
    run(&source, "group reset billing orders --to 1 --yes");
    heartbeat(&source, 0);
    mirror_with_offsets(&source, &target);
    run(&target, "group reset billing orders --to 2 --yes");
    heartbeat(&target, 0);
    await_text(&target, "mirror status old", "members on both clusters");

    heartbeat(&source, -1);
    await_text(&target, "mirror status old", "it has moved here");
    run(&target, "mirror verify old");
    await_topic(&target, "orders", |topic| topic["caught_up_ms"].is_i64());
    target.kill(0);
    launch(&mut target, 0, &source.bootstrap(), &LONG_SESSIONS);
    target.wait_ready(0);
    run(&target, "mirror promote old");
    assert_eq!(committed(&target, "billing"), Some(2));
    heartbeat(&target, -1);
    run(&target, "mirror reverse old --finish");
    assert_eq!(committed(&source, "billing"), Some(2));
}

#[test]
fn a_group_that_moves_while_the_log_start_stands_in_waits_for_its_offsets() {
    let [source, target] = pair_with_long_sessions();
    create_topic(&source, "scratch");
    let mut producer = Producer::init(&source, "slow");
    producer.produce("scratch", "open");
    run(&source, "group reset billing orders --to 2 --yes");
    run(&target, &format!("mirror create old --source {}", source.bootstrap()));
    await_text(&target, "mirror status old", "move no consumer yet");
    heartbeat(&target, 0);
    assert_eq!(target.until("the placeholder", || committed(&target, "billing")), 0);
    await_wait(&target, "billing");

    producer.commit();
    assert_eq!(first_fetched(&target, "billing"), 2);
    run(&target, "mirror promote old");
    assert_eq!(committed(&target, "billing"), Some(2));
}

#[test]
fn a_consumer_that_moves_early_waits_for_its_offsets_or_for_a_failover() {
    let [mut source, target] = pair_with_long_sessions();
    mirror(&source, &target);
    assert_eq!(first_fetched(&target, "new"), -1);

    join_consumer_group(&target, "early", "orders");
    create_topic(&source, "scratch");
    await_end(&target, "scratch", 3);
    let mut producer = Producer::init(&source, "slow");
    producer.produce("scratch", "open");
    run(&source, "group reset early orders --to 2 --yes");
    await_wait(&target, "early");
    target.until("the held offset", || fetch_offset(&target, "early", true).err().and(committed(&target, "early")));
    await_wait(&target, "early");
    producer.commit();
    assert_eq!(first_fetched(&target, "early"), 2);
    run(&source, "group reset early orders --to 1 --yes");
    await_text(&target, "mirror status old", "it has moved here");

    source.kill(0);
    await_wait(&target, "late");
    run(&target, "mirror failover old --yes");
    assert_eq!(first_fetched(&target, "late"), -1);
}

#[test]
fn a_queue_that_has_moved_continues_through_the_promotion() {
    let [source, target] = pair_with_long_sessions();
    configure_group(&source, "workers", &["share.auto.offset.reset=earliest"]);
    let mut worker = ShareConsumer::join(&source, "workers", "member", "orders");
    worker.take(1);
    worker.close(&[(0, ACCEPT)]);
    assert_eq!(worker.heartbeat(&source, -1), ErrorCode::None);
    mirror_with_offsets(&source, &target);
    let mut worker = ShareConsumer::join(&target, "workers", "member", "orders");
    assert_eq!(worker.take(1), [(1, 1)]);
    worker.acknowledge(&[(1, ACCEPT)]);
    run(&target, "mirror promote old");
    assert_eq!(ShareConsumer::join(&target, "workers", "other", "orders").take(1), [(2, 1)]);
}

/// Waits until ShareFetch returns OFFSET_NOT_AVAILABLE. Fails if it acquires records instead.
fn await_queue_wait(cluster: &Cluster, worker: &mut ShareConsumer) {
    cluster.until("the queue waits", || {
        let request = worker.fetch_request(1);
        let data = worker.send_fetch(&request);
        assert!(data.acquired_records.is_empty(), "{data:?}");
        (data.error_code == ErrorCode::OffsetNotAvailable.code()).then_some(())
    });
}

#[test]
fn a_queue_that_moves_early_waits_for_its_offsets_and_configs_or_for_a_failover() {
    let [mut source, target] = pair_with_long_sessions();
    mirror_with_offsets(&source, &target);
    configure_group(&target, "new", &["share.auto.offset.reset=earliest"]);
    assert_eq!(ShareConsumer::join(&target, "new", "member", "orders").take(1), [(0, 1)]);

    run(&target, "mirror pause old");
    run(&source, "queue create early --topic orders --no-dead-letter-topic");
    run(&source, "queue receive early --accept --wait 1m");
    let mut worker = ShareConsumer::join(&target, "early", "member", "orders");
    await_queue_wait(&target, &mut worker);
    run(&target, "mirror resume old");
    assert_eq!(worker.take(2), [(1, 1), (2, 1)]);
    assert_contains(&run(&target, "config get group early"), &["rookery.share.delay.header.enable"]);
    worker.acknowledge(&[(1, ACCEPT), (2, ACCEPT)]);
    await_text(&target, "mirror status old", "it has moved here");

    source.kill(0);
    configure_group(&target, "late", &["share.auto.offset.reset=earliest"]);
    let mut worker = ShareConsumer::join(&target, "late", "member", "orders");
    await_queue_wait(&target, &mut worker);
    let receive = r#"{"topics":["orders"],"wait_ms":0}"#;
    let (status, problem) = crate::http::Api::of(&target, 0).request("POST", "/share-groups/late/receive", receive);
    assert_eq!(status, 503);
    assert_contains(&problem[0].to_string(), &["waits for its offsets from a mirror"]);
    run(&target, "mirror failover old --yes");
    assert_eq!(worker.take(1), [(0, 1)]);
}

#[test]
fn a_group_without_members_has_moved_once_the_source_has_deleted_it() {
    let [source, target] = pair(&["orders"]);
    run(&source, "group reset billing orders --to 1 --yes");
    mirror_with_offsets(&source, &target);
    run(&target, "group reset billing orders --to 2 --yes");
    await_text(&target, "mirror status old", "delete its offsets on the source");
    run(&source, "group delete billing --yes");
    let is_resolved = |status: &Value| !status.to_string().contains("not copied");
    target.until("the conflict ends", || target.get(0, "/admin/v1/mirrors/old").filter(is_resolved));
    run(&target, "mirror promote old");
    run(&target, "mirror reverse old --finish");
    assert_eq!(committed(&source, "billing"), Some(2));
}

#[test]
fn a_group_that_began_here_before_its_offsets_were_copied_has_not_moved() {
    let [source, target] = pair_with_long_sessions();
    mirror_with_offsets(&source, &target);
    run(&target, "group reset billing orders --to 3 --yes");
    heartbeat(&target, 0);
    run(&source, "group reset billing orders --to 1 --yes");
    await_text(&target, "mirror status old", "billing");
    assert_contains(&run(&target, "mirror status old"), &["may have skipped records"]);
    await_text(&target, "mirror promote old --dry-run", "may have skipped records");

    heartbeat(&target, -1);
    run(&target, "group delete billing --yes");
    run(&target, "mirror promote old");
    assert_eq!(committed(&target, "billing"), Some(1));
}
