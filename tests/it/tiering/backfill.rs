//! Tests the backfill, in which a replica downloads from the bucket the records that its local
//! retention covers. Switching tiering off is refused until that is done.

use super::*;
use crate::harness::call;
use crate::http::Api;
use crate::raw_clients::Producer;
use rookery_protocol::messages::AlterConfigsRequest;
use rookery_protocol::messages::alter_configs::{AlterConfigsResource, AlterableConfig};
use serde_json::json;

const SWITCH_OFF: &str = "config set topic t remote.storage.enable=false remote.log.delete.on.disable=true --yes";

#[test]
fn switching_off_waits_for_a_throttled_backfill_on_every_path() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let mut cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    let mut producer = Producer::init(&cluster, "p");
    producer.produce("t", "aborted").abort();
    producer.produce("t", "committed").commit();
    await_partition(&cluster, "t", "the last marker", |p| p.high_watermark == 4);
    offload(&cluster, "t");
    let loss = "would delete up to 4 records";
    assert_contains(&exits(1, &cluster, &format!("{SWITCH_OFF} local.retention.ms=-2")), &[loss, "earlier request"]);

    run(&cluster, "config set topic t local.retention.ms=-2 remote.log.delete.on.disable=true");
    assert_contains(&exits(1, &cluster, SWITCH_OFF), &[loss, "local.retention.bytes=0"]);
    let response = Api::of(&cluster, 0).request("DELETE", "/topics/t/configs/remote.storage.enable", "");
    assert_contains(&json!(response.1).to_string(), &[loss]);
    let configs = vec![AlterableConfig { name: "remote.log.delete.on.disable".into(), value: Some("TRUE".into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs }];
    let response = call(cluster.nodes[0].kafka, 2, &AlterConfigsRequest { resources, validate_only: false });
    assert_contains(&format!("{response:?}"), &[loss]);

    run(&cluster, "config set broker 1 remote.log.manager.fetch.max.bytes.per.second=1000000");
    await_partition(&cluster, "t", "the backfill", |p| p.local_start == 0);
    run(&cluster, SWITCH_OFF);
    cluster.terminate(0);
    let cluster = bucket.start_planned(cluster);
    assert_eq!(cluster.consume("t"), ["committed"]);
}

#[test]
fn a_moved_replica_fills_in_its_history_and_a_stopped_one_blocks_the_switch() {
    let bucket = TestBucket::new(&[]);
    let mut cluster = bucket.start_planned(Cluster::planned(&[Role::Both, Role::Broker]));
    run(&cluster, "topic create t --partitions 1 --replication-factor 1 --config remote.storage.enable=true");
    attempt(&cluster, "reassign move t --to 1 --yes");
    cluster.produce("t", 0..1000);
    flush(&cluster);
    run(&cluster, "reassign move t --to 2");
    await_partition(&cluster, "t", "the backfill", |p| p.leader == 2 && p.local_start == 0);
    cluster.terminate(1);
    assert_contains(&exits(1, &cluster, SWITCH_OFF), &["up to 1000 records", "cannot be checked on broker 2"]);
    bucket.launch(&mut cluster, 1);
    await_partition(&cluster, "t", "the restart", |p| p.leader == 2);
    run(&cluster, SWITCH_OFF);
    assert_eq!(cluster.consume("t"), expected(1000));
}
