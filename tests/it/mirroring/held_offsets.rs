//! Tests the group offsets that a mirror copies. They may be old, but are never absent, and never
//! ahead of the copied output: the records that the group's application wrote for that input.

use super::proxy::{proxied_pair, unlisting_pair};
use super::*;
use crate::harness::metadata;
use crate::raw_clients::Producer;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::FetchResponse;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

fn await_offset(cluster: &Cluster, group: &str, offset: i64) {
    cluster.until(&format!("{group} is at {offset}"), || (committed(cluster, group) == Some(offset)).then_some(()));
}

fn first_offset(cluster: &Cluster, group: &str) -> i64 {
    cluster.until(&format!("{group} has an offset"), || committed(cluster, group))
}

#[test]
fn a_transaction_from_before_the_mirror_leaves_groups_at_the_log_start_until_it_ends() {
    let [source, target] = pair(&["orders", "scratch"]);
    let mut producer = Producer::init(&source, "slow");
    producer.produce("scratch", "open");
    run(&source, "group reset billing orders --to 3 --yes");
    run(&target, &format!("mirror create old --source {}", source.bootstrap()));
    assert_eq!(first_offset(&target, "billing"), 0);
    assert_eq!(delete_records(&source, "orders", 1), 0);
    await_offset(&target, "billing", 1);
    assert_contains(&run(&target, "mirror status old"), &["have not been copied", "move no consumer yet"]);
    assert_contains(&exits(1, &target, "mirror verify old"), &["3 on the source and 1 here"]);

    producer.abort();
    await_offset(&target, "billing", 3);
    let is_current = |status: &Value| !status.to_string().contains("held back");
    target.until("the notice ends", || target.get(0, "/admin/v1/mirrors/old").filter(is_current));
}

#[test]
fn a_failover_skips_no_input_whose_output_it_aborts() {
    let [source, target] = pair(&["input", "output"]);
    run(&source, "group reset pipeline input --to 1 --yes");
    mirror(&source, &target);
    await_offset(&target, "pipeline", 1);
    let mut producer = Producer::init(&source, "slow");
    producer.produce("output", "lost");
    run(&source, "group reset pipeline input --to 3 --yes");
    await_text(&target, "mirror status old", "move no consumer yet");
    run(&source, "group reset later input --to 2 --yes");
    assert_eq!(first_offset(&target, "later"), 0);

    assert_contains(&run(&target, "mirror failover old --yes"), &["output-0: aborted 1 open transaction"]);
    assert_eq!(["pipeline", "later"].map(|group| committed(&target, group)), [Some(1), Some(0)]);

    producer.abort();
    assert_contains(&run(&target, "mirror reverse old --finish"), &["group later is at the log start here"]);
    assert_eq!(committed(&source, "later"), Some(2));
}

#[test]
fn a_committed_transaction_whose_output_is_not_copied_leaves_its_group_at_the_log_start() {
    let withhold = |response: &mut FetchResponse| {
        response.responses.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(|it| it.records = None);
    };
    let (source, target, proxy) = proxied_pair(Arc::new(withhold));
    create_topic(&source, "input");
    create_topic(&source, "output");
    Producer::init(&source, "app").produce("output", "result").send_offset("pipeline", "input", 3).commit();
    run(&target, &format!("mirror create old --source {proxy}"));
    assert_eq!(first_offset(&target, "pipeline"), 0);
    assert_contains(&exits(1, &target, "mirror verify old"), &["nothing was compared"]);
    run(&target, "mirror failover old --yes");
    assert_eq!(committed(&target, "pipeline"), Some(0));
}

#[test]
fn a_promotion_of_another_topic_replaces_the_log_start() {
    let [source, target] = pair(&["orders", "scratch"]);
    Producer::init(&source, "slow").produce("scratch", "open");
    run(&source, "group reset billing orders --to 2 --yes");
    run(&target, &format!("mirror create old --source {}", source.bootstrap()));
    assert_eq!(first_offset(&target, "billing"), 0);
    run(&target, "mirror promote old orders");
    assert_eq!(committed(&target, "billing"), Some(2));
}

#[test]
fn verify_compares_a_copied_group_that_the_source_does_not_list() {
    let hides_groups = Arc::new(AtomicBool::new(false));
    let (source, target, proxy) = unlisting_pair(hides_groups.clone());
    create_topic(&source, "orders");
    run(&source, "group reset billing orders --to 1 --yes");
    run(&target, &format!("mirror create old --source {proxy}"));
    await_offset(&target, "billing", 1);
    hides_groups.store(true, Ordering::SeqCst);
    assert_contains(&run(&target, "mirror verify old"), &["1 group: no difference"]);
}

#[test]
fn an_input_that_attaches_before_its_output_gets_no_newer_offsets() {
    let withheld = Arc::new(OnceLock::new());
    let (source, target, proxy) = proxied_pair(Arc::new({
        let withheld = withheld.clone();
        move |response: &mut FetchResponse| {
            let Some(id) = withheld.get() else { return };
            let output = response.responses.iter_mut().filter(|it| it.topic_id == *id || it.topic == "output");
            for partition in output.flat_map(|topic| &mut topic.partitions) {
                partition.error_code = ErrorCode::NotLeaderOrFollower.code();
            }
        }
    }));
    let write_output = || source.rookery(&["produce", "output", "--key-separator", ":"], "key:result\n");
    create_topic(&source, "input");
    run(&source, "topic create output --partitions 1 --config cleanup.policy=compact");
    write_output();
    run(&source, "group reset pipeline input --to 1 --yes");
    run(&target, &format!("mirror create old --source {proxy}"));
    await_offset(&target, "pipeline", 1);
    run(&target, "mirror failover old --yes");

    write_output();
    run(&source, "group reset pipeline input --to 3 --yes");
    let topics = metadata(source.nodes[0].kafka).topics;
    withheld.set(topics.iter().find(|topic| topic.name.as_deref() == Some("output")).unwrap().topic_id).unwrap();
    run(&target, "mirror attach old --discard --yes");
    let changed = target.until("the offset changes", || committed(&target, "pipeline").filter(|offset| *offset != 1));
    assert_eq!(changed, 0, "the output of offsets 1 and 2 is not here");
}
