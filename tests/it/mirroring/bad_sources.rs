//! A mirror's source fails or changes: the cause is reported, and the copy keeps its data.

use super::proxy::proxied_pair;
use super::*;
use crate::harness::expected;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn await_health(cluster: &Cluster, status: &str) {
    cluster.until(&format!("the mirrors are {status}"), || {
        let health = cluster.get(0, "/admin/v1/health")?;
        let checks = health["checks"].as_array()?;
        checks.iter().any(|check| check["name"] == "mirrors" && check["status"] == status).then_some(())
    });
}

fn await_metric(cluster: &Cluster, name: &str, condition: impl Fn(f64) -> bool) {
    cluster.until(name, || {
        let page = cluster.metrics(0);
        let line = page.lines().find(|line| line.starts_with(name))?;
        condition(line.rsplit(' ').next()?.parse().ok()?).then_some(())
    });
}

#[test]
fn a_source_that_the_settings_do_not_allow_is_never_contacted() {
    let target = Cluster::start(1);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let create = format!("mirror create old --source {}", listener.local_addr().unwrap());
    for line in [format!("{create} --dry-run"), create] {
        assert_contains(&exits(1, &target, &line), &["mirror.sources"]);
    }
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    assert_contains(&run(&target, "mirror list"), &["no mirrors"]);
}

#[test]
fn group_offsets_that_an_open_transaction_holds_back_show_in_metrics_and_health() {
    let [source, target] = pair(&["orders", "other"]);
    run(&source, "group reset billing orders --to 1 --yes");
    mirror(&source, &target);
    let mut producer = crate::raw_clients::Producer::init(&source, "slow");
    producer.produce("other", "open");
    await_metric(&target, "rookery_mirror_group_offsets_age_seconds", |seconds| seconds > 30.0);
    await_health(&target, "at_risk");
    await_text(&target, "why mirror old", "over a minute, now for the open transaction at offset 3 of other-0");
    assert_contains(&run(&target, "why mirror old"), &["the offsets are ", " old, and their copy"]);
    await_metric(&target, "rookery_mirror_errors", |errors| errors == 1.0);
    producer.commit();
    await_health(&target, "healthy");
    await_metric(&target, "rookery_mirror_group_offsets_age_seconds", |seconds| seconds < 30.0);
}

#[test]
fn a_verification_without_topics_fails() {
    let [source, target] = pair(&["orders"]);
    run(&target, &format!("mirror create old --source {} --topics mistyped", source.bootstrap()));
    assert_contains(&exits(1, &target, "mirror verify old"), &["nothing was compared"]);
}

#[test]
fn an_unreachable_source_shows_in_metrics_health_and_why_until_it_returns() {
    let [mut source, target] = pair(&["orders"]);
    mirror(&source, &target);
    await_metric(&target, "rookery_mirror_errors", |errors| errors == 0.0);
    await_metric(&target, "rookery_mirror_lag_records", |records| records == 0.0);
    assert_contains(&run(&target, "why partition orders 0"), &["mirror old", "refuses writes"]);

    source.kill(0);
    exits(4, &target, &format!("mirror create second --source {}", source.bootstrap()));
    await_health(&target, "at_risk");
    await_text(&target, "why mirror old", &source.bootstrap());
    await_metric(&target, "rookery_mirror_lag_seconds", |seconds| seconds > 1.0);
    assert_eq!(target.consume("orders"), expected(3));

    start(&mut source, &target);
    source.produce("orders", 3..6);
    await_end(&target, "orders", 6);
    await_health(&target, "healthy");
}

#[test]
fn another_cluster_at_the_address_of_the_source_is_not_copied() {
    let [mut source, target] = pair(&["orders"]);
    mirror(&source, &target);
    source.kill(0);
    source.wipe(0);
    start(&mut source, &target);
    create_topic(&source, "orders");
    source.produce("orders", 3..6);
    let view = source.view(0).unwrap();
    let cluster_id = view["cluster_id"].as_str().unwrap();
    await_topic(&target, "orders", |topic| topic["error"].as_str().is_some_and(|error| error.contains(cluster_id)));
    assert_eq!(target.consume("orders"), expected(3));
}

#[test]
fn a_recreated_or_trimmed_topic_stops_alone_until_a_resync() {
    let [source, mut target] = pair(&["recreated", "trimmed", "intact"]);
    mirror(&source, &target);
    target.kill(0);
    run(&source, "topic delete recreated --yes");
    run(&source, "topic create recreated --partitions 1");
    source.produce("recreated", 10..15);
    source.produce("trimmed", 3..6);
    source.produce("trimmed", 6..9);
    assert_eq!(delete_records(&source, "trimmed", 6), 0);
    source.produce("intact", 3..6);
    start(&mut target, &source);

    for topic in ["recreated", "trimmed"] {
        let cause = await_stop(&target, topic);
        assert_contains(&exits(1, &target, &format!("mirror status old {topic} --wait")), &[&cause]);
        assert_contains(&run(&target, "why mirror old"), &[&cause, "mirror resync old"]);
        assert_eq!(target.consume(topic), expected(3));
    }
    await_end(&target, "intact", 6);
    assert_contains(&exits(1, &target, "mirror verify old recreated"), &["recreated"]);
    exits(1, &target, "mirror promote old");

    let losses = ["saved-tails", "deleted unsaved", "`rookery mirror alter old --local-retention`", "--yes"];
    assert_contains(&exits(1, &target, "mirror resync old"), &losses);
    run(&target, "mirror resync old --yes");
    run(&target, "mirror status old --wait");
    for topic in ["recreated", "trimmed"] {
        assert_eq!(target.consume(topic), source.consume(topic));
    }
    run(&target, "mirror verify old");
}

#[test]
fn a_local_topic_with_the_same_name_is_left_alone() {
    let [source, target] = pair(&["clash", "orders"]);
    run(&target, "topic create clash --partitions 1");
    let create = format!("mirror create old --source {}", source.bootstrap());
    assert_contains(&exits(1, &target, &format!("{create} --dry-run")), &["error: topic clash"]);
    run(&target, &create);
    await_end(&target, "orders", 3);
    await_text(&target, "mirror status old", "error: topic clash");
    assert_contains(&exits(1, &target, "mirror status old --wait"), &["clash"]);
    assert_contains(&run(&target, "mirror failover old --yes"), &["topic clash"]);
    target.rookery(&["produce", "clash"], "local\n");
    assert_eq!(target.consume("clash"), ["local"]);
}

const FRAGILE: &str = "fragile";

/// Kafka withholds records while another partition of the request waits for its remote tier.
#[test]
fn a_compacted_topic_is_copied_whole_from_a_source_that_withholds_records_in_a_session() {
    let (source, target, proxy) = proxied_pair(Arc::new(|response| {
        let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.filter(|_| response.session_id != 0).for_each(|data| data.records = None);
    }));
    for topic in ["a", "b"] {
        run(&source, &format!("topic create {topic} --partitions 1 --config cleanup.policy=compact"));
        source.rookery(&["produce", topic, "--key-separator", "="], "x=1\ny=2\n");
    }
    run(&target, &format!("mirror create old --source {proxy}"));
    for topic in ["a", "b"] {
        await_end(&target, topic, 2);
        assert_same_batches(&source, &target, topic);
    }
}

#[test]
fn a_damaged_batch_stops_its_topic_and_is_not_stored() {
    let is_damaging = Arc::new(AtomicBool::new(true));
    let flips_bit = is_damaging.clone();
    let (source, target, proxy) = proxied_pair(Arc::new(move |response| {
        for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let mut records = data.records.take().unwrap_or_default().into_bytes().to_vec();
            if let Some(at) = records.windows(FRAGILE.len()).position(|bytes| bytes == FRAGILE.as_bytes()) {
                records[at] ^= u8::from(flips_bit.load(Ordering::Relaxed));
            }
            data.records = Some(bytes::Bytes::from(records).into());
        }
    }));
    create_topic(&source, "orders");
    run(&target, &format!("mirror create old --source {proxy}"));
    await_end(&target, "orders", 3);

    source.rookery(&["produce", "orders", "--compression", "none"], FRAGILE);
    assert_contains(&await_stop(&target, "orders"), &["offset 3"]);
    assert_eq!(target.consume("orders"), expected(3));
    is_damaging.store(false, Ordering::Relaxed);
    run(&target, "mirror resume old orders");
    await_end(&target, "orders", 4);
    assert_same_batches(&source, &target, "orders");
}
