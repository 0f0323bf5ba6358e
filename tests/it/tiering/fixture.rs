//! The stored bucket stays restorable. See tests/fixtures/README.md.

use super::*;
use crate::harness::rookery;
use crate::mirroring::committed;
use crate::raw_clients::Producer;

/// The stored bucket. Its restore key is the one in [`SETTINGS`].
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/bucket-1");

fn copy(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(file, target).unwrap();
    }
}

#[test]
#[ignore = "writes the fixture"]
fn generate() {
    assert!(!Path::new(FIXTURE).exists(), "a fixture is never replaced");
    let bucket = TestBucket::new(&[]);
    let mut cluster = bucket.start(1);
    create_tiered(&cluster, "plain");
    cluster.produce("plain", 0..3);
    flush(&cluster);
    cluster.produce("plain", 3..6);
    cluster.until("the offset commit", || (cluster.commit_offset(0, "plain", 4) == "NONE").then_some(()));
    create_tiered(&cluster, "ledger");
    let mut producer = Producer::init(&cluster, "p");
    producer.produce("ledger", "aborted").abort();
    producer.produce("ledger", "committed").commit();
    await_partition(&cluster, "ledger", "the last marker", |p| p.high_watermark == 4);
    run(&cluster, "topic create table --partitions 1 --config cleanup.policy=compact");
    run(&cluster, "config set topic table remote.storage.enable=true");
    cluster.rookery(&["produce", "table", "--key-separator", ":"], "a:1\nb:2\n");
    flush(&cluster);
    cluster.terminate(0);
    copy(&bucket.path(), Path::new(FIXTURE));
}

#[test]
fn the_stored_bucket_is_restored() {
    assert!(Path::new(FIXTURE).exists(), "{FIXTURE} is missing");
    // The group's offset must not expire as the fixture ages.
    let bucket = TestBucket::new(&["offsets.retention.minutes=2147483647"]);
    copy(Path::new(FIXTURE), &bucket.path());
    let cluster = Cluster::planned(&[Role::Both]);
    let node = format!("--data-dir {} --peer 127.0.0.1:{}", cluster.data_dir(0).display(), cluster.nodes[0].peer);
    let line = format!("restore --from {} --config {} --node-id 1 {node} --yes", bucket.url, bucket.config());
    let output = rookery(&line.split(' ').collect::<Vec<_>>(), "");
    assert!(output.status.success(), "{output:?}");

    let cluster = bucket.start_planned(cluster);
    assert_eq!(cluster.consume("ledger"), ["committed"]);
    assert_eq!(cluster.consume("table"), ["1", "2"]);
    assert_eq!(cluster.until("the group", || committed(&cluster, "g")), 4);
    run(&cluster, "quorum recover --finish --yes");
    cluster.produce("plain", 6..9);
    offload(&cluster, "plain");
    assert_eq!(cluster.consume("plain"), expected(9));
}
