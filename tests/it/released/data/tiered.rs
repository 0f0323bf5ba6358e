//! A released node with two log directories, tiered topics, schemas and declared resources. Its
//! contents are read in three ways: from its directories, their backups, and its bucket alone.
//!
//! The generator publishes a restore point (a state in the bucket from which a cluster can be
//! restored), adds records, takes the backups, begins a move between the directories, and kills the
//! node.

use super::contents::{self, BATCHES_PER_RUN, LOG_START, RECORDS_PER_RUN, SETTINGS, TOPIC};
use super::declared::{self, OWNERS, SaslListener};
use super::{check_batches, extract_to, generator, move_log_start, offset_at, queues, schemas};
use crate::harness::{Cluster, call, expected};
use crate::raw_clients::Producer;
use crate::released::{
    bucket, bucket_arguments, command, committed_offset, fixtures, path_from, planned, release_folder,
};
use rookery_protocol::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use rookery_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use std::fs;
use std::path::PathBuf;

/// Each log directory has an archive, a backup and an untiered topic of this name.
const DIRECTORIES: [&str; 2] = ["first", "second"];
/// The batches of [`TOPIC`] that are only in the bucket. The later ones are only on a disk.
const UPLOADED_BATCHES: i64 = BATCHES_PER_RUN - 2;
const MOVE_THROTTLE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

fn log_dirs(cluster: &Cluster) -> [PathBuf; 2] {
    [cluster.data_dir(0), cluster.data_dir(0).with_extension("second")]
}

fn backups(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(0).with_file_name("backups")
}

fn arguments(cluster: &Cluster) -> Vec<String> {
    let [first, second] = log_dirs(cluster);
    let mut arguments = bucket_arguments(cluster).to_vec();
    arguments.push(format!("--set=log.dirs={},{}", first.display(), second.display()));
    arguments.push("--set=log.retention.check.interval.ms=100".into());
    arguments
}

fn begin_move(cluster: &Cluster, topic: &str, directory: usize) {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![0] }];
    let path = log_dirs(cluster)[directory].to_str().unwrap().into();
    let request = AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path, topics }] };
    assert_eq!(call(cluster.nodes[0].kafka, 2, &request).results[0].partitions[0].error_code, 0);
}

/// Waits until exactly these directories have a current or future replica of the topic.
fn wait_for_placement(cluster: &Cluster, topic: &str, directories: &[usize]) {
    cluster.until(&format!("{topic} is in the directories {directories:?}"), || {
        let results = call(cluster.nodes[0].kafka, 4, &DescribeLogDirsRequest { topics: None }).results;
        let found = (0..results.len()).filter(|i| results[*i].topics.iter().any(|found| found.name == topic));
        found.eq(directories.iter().copied()).then_some(())
    });
}

/// Publishes a restore point, and waits until the topic has no record on a disk.
fn offload(cluster: &Cluster, topic: &str) {
    command(cluster, "tiering flush --http");
    cluster.until(&format!("{topic} is only in the bucket"), || {
        let partition = &cluster.get(0, &format!("/admin/v1/tiering?topic={topic}"))?["partitions"][0];
        (partition["local_start"].as_i64()? == partition["high_watermark"].as_i64()?).then_some(())
    });
}

fn wait_for_bucket(cluster: &mut Cluster) {
    cluster.wait_ready(0);
    cluster.until("the bucket is writable", || {
        cluster.get(0, "/admin/v1/tiering").filter(|status| status["nodes"][0]["access"]["state"] == "writable")
    });
}

fn create_topic(cluster: &Cluster, name: &str, configs: &[&str]) {
    let configs = [&["retention.ms=-1"], configs].concat().join(" --config ");
    command(cluster, &format!("topic create {name} --partitions 1 --config {configs} --bootstrap"));
}

/// Writes all but the records of [`TOPIC`].
fn write_topics(cluster: &Cluster) {
    for (directory, topic) in DIRECTORIES.into_iter().enumerate() {
        create_topic(cluster, topic, &[]);
        // Two batches, because the throttle of a move does not delay the first.
        cluster.produce(topic, 0..50);
        cluster.produce(topic, 50..100);
        begin_move(cluster, topic, directory);
        wait_for_placement(cluster, topic, &[directory]);
    }
    for topic in [TOPIC, schemas::TOPIC, "transactions"] {
        create_topic(cluster, topic, &["remote.storage.enable=true", "local.retention.ms=1"]);
    }
    let mut producer = Producer::init(cluster, "transactions");
    producer.produce("transactions", "aborted").abort();
    producer.produce("transactions", "committed").send_offset("group", "transactions", 3).commit();
    assert_eq!(committed_offset(cluster, "group"), 3);
    create_topic(cluster, "compacted", &["remote.storage.enable=true", "cleanup.policy=compact"]);
    cluster.rookery(&["produce", "compacted", "--key-separator", ":"], "a:1\nb:2\n");
    queues::write(cluster, 0);
    command(cluster, "config set topic queue-0 remote.storage.enable=true --bootstrap");
    schemas::write(cluster);
}

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut cluster = planned(1);
    cluster.binary = path_from("FIXTURE_BINARY");
    fs::create_dir(bucket(&cluster)).unwrap();
    let listener = SaslListener::new();
    let first_run = [arguments(&cluster), listener.arguments(&cluster, &OWNERS[..1])].concat();
    generator::launch(&mut cluster, 0, &first_run);
    wait_for_bucket(&mut cluster);
    write_topics(&cluster);
    declared::write(&cluster, &listener, OWNERS[0]);
    let producer_id = contents::new_producer_id(&cluster);
    (0..UPLOADED_BATCHES / 2).for_each(|number| contents::produce(&cluster, number, producer_id));
    move_log_start(&cluster, TOPIC, LOG_START);
    offload(&cluster, TOPIC);
    generator::force_metadata_snapshot(&cluster);
    let second_run = [arguments(&cluster), listener.arguments(&cluster, &OWNERS)].concat();
    generator::restart(&mut cluster, &second_run);
    wait_for_bucket(&mut cluster);
    declared::write(&cluster, &listener, OWNERS[1]);
    check_batches(&cluster, UPLOADED_BATCHES / 2);
    assert_eq!(committed_offset(&cluster, "group"), 3);
    (UPLOADED_BATCHES / 2..UPLOADED_BATCHES).for_each(|number| contents::produce(&cluster, number, producer_id));
    offload(&cluster, TOPIC);
    (UPLOADED_BATCHES..BATCHES_PER_RUN).for_each(|number| contents::produce(&cluster, number, producer_id));

    let export = cluster.rookery(&["schema", "export"], "").stdout;
    // The first directory comes last, so that its metadata covers the other.
    for (name, path) in DIRECTORIES.into_iter().zip(log_dirs(&cluster)).rev() {
        let mut backup = generator::neutral_command(&cluster.binary);
        backup.args(["backup", "--data-dir"]).arg(path).arg("--to").arg(backups(&cluster).join(name));
        assert!(backup.status().unwrap().success());
    }
    command(&cluster, &format!("config set broker all {MOVE_THROTTLE}=1 --bootstrap"));
    begin_move(&cluster, "first", 1);
    wait_for_placement(&cluster, "first", &[0, 1]);
    cluster.until("the move is saved", || {
        fs::read_to_string(cluster.data_dir(0).join("moves.json")).ok().filter(|moves| moves != "[]")
    });
    cluster.kill(0);

    let folder = release_folder();
    for (name, path) in DIRECTORIES.into_iter().zip(log_dirs(&cluster)) {
        generator::archive(&path, &folder.join(format!("{name}.tar.gz")));
    }
    generator::archive_without(&[], &backups(&cluster), &folder.join("backups.tar.gz"));
    generator::archive_without(&[], &bucket(&cluster), &folder.join("bucket.tar.gz"));
    fs::write(folder.join("schemas.json"), export).unwrap();
}

struct Release {
    commit: &'static str,
    /// Present if the fixture has the contents of [`declared`].
    listener: Option<SaslListener>,
}

impl Release {
    fn file(&self, name: &str) -> PathBuf {
        fixtures().join(self.commit).join(name)
    }
}

/// Gives each release its own tests, so that they run in parallel.
macro_rules! test_releases {
    ($($test:ident),*) => {
        $(mod $test {
            use super::{Release, SaslListener};

            #[test]
            fn release_717520e3() {
                super::$test(&Release { commit: "717520e3", listener: None });
            }

            #[test]
            fn release_607bdeed() {
                super::$test(&Release { commit: "607bdeed", listener: Some(SaslListener::new()) });
            }
        })*
    };
}

test_releases! {
    two_log_directories_open_with_their_bucket_and_finish_a_move,
    the_backups_of_both_log_directories_are_restored,
    a_cluster_is_restored_from_the_bucket_alone,
    the_export_of_the_schemas_is_imported
}

/// A node without log directories.
fn planned_with_bucket(release: &Release) -> Cluster {
    let cluster = planned(1);
    extract_to(&release.file("bucket.tar.gz"), &bucket(&cluster));
    cluster
}

fn start(cluster: &mut Cluster, release: &Release) {
    let mut more = arguments(cluster);
    if let Some(listener) = &release.listener {
        more.extend(listener.arguments(cluster, &[OWNERS[0], OWNERS[1], "new"]));
    }
    cluster.launch_with(0, &more.iter().map(String::as_str).chain(SETTINGS.iter().copied()).collect::<Vec<_>>());
    wait_for_bucket(cluster);
}

/// Checks all that the restore point has, given that [`TOPIC`] has received `count` batches. Then
/// continues that topic in the bucket.
fn check_tiered(cluster: &Cluster, release: &Release, count: i64) {
    let producer_id = check_batches(cluster, count)[0].header().producer_id;
    assert_eq!(offset_at(cluster, contents::timestamp(RECORDS_PER_RUN / 2)), RECORDS_PER_RUN / 2);
    assert_eq!(cluster.consume("transactions"), ["committed"]);
    assert_eq!(cluster.consume("compacted"), ["1", "2"]);
    assert_eq!(committed_offset(cluster, "group"), 3);
    queues::check(cluster, 0);
    schemas::check(cluster, &release.file("schemas.json"));
    schemas::check_record(cluster);
    if let Some(listener) = &release.listener {
        declared::check(cluster, listener);
    }

    // The first is a retry, which gets its original offset only with the producer's state.
    (count - 1..BATCHES_PER_RUN).for_each(|number| contents::produce(cluster, number, producer_id));
    contents::produce(cluster, BATCHES_PER_RUN, contents::new_producer_id(cluster));
    offload(cluster, TOPIC);
    check_batches(cluster, BATCHES_PER_RUN + 1);
}

fn two_log_directories_open_with_their_bucket_and_finish_a_move(release: &Release) {
    let mut cluster = planned_with_bucket(release);
    for (name, path) in DIRECTORIES.into_iter().zip(log_dirs(&cluster)) {
        extract_to(&release.file(&format!("{name}.tar.gz")), &path);
    }
    start(&mut cluster, release);
    wait_for_placement(&cluster, "first", &[0, 1]);
    command(&cluster, &format!("config unset broker all {MOVE_THROTTLE} --bootstrap"));
    for topic in DIRECTORIES {
        wait_for_placement(&cluster, topic, &[1]);
        assert_eq!(cluster.consume(topic), expected(100));
    }
    release.listener.iter().for_each(declared::check_tokens);
    check_tiered(&cluster, release, BATCHES_PER_RUN);
}

fn the_backups_of_both_log_directories_are_restored(release: &Release) {
    let mut cluster = planned_with_bucket(release);
    extract_to(&release.file("backups.tar.gz"), &backups(&cluster));
    for (name, path) in DIRECTORIES.into_iter().zip(log_dirs(&cluster)) {
        let backup = backups(&cluster).join(name);
        command(&cluster, &format!("restore --from {} --data-dir {}", backup.display(), path.display()));
    }
    start(&mut cluster, release);
    for (directory, topic) in DIRECTORIES.into_iter().enumerate() {
        wait_for_placement(&cluster, topic, &[directory]);
        assert_eq!(cluster.consume(topic), expected(100));
    }
    release.listener.iter().for_each(declared::check_tokens);
    check_tiered(&cluster, release, BATCHES_PER_RUN);
}

fn a_cluster_is_restored_from_the_bucket_alone(release: &Release) {
    let mut cluster = planned_with_bucket(release);
    let source = format!("--from file://{} {}", bucket(&cluster).display(), bucket_arguments(&cluster).join(" "));
    let node = format!("--data-dir {} --peer 127.0.0.1:{}", cluster.data_dir(0).display(), cluster.nodes[0].peer);
    command(&cluster, &format!("restore {source} --node-id 1 {node} --yes"));
    start(&mut cluster, release);
    cluster.wait_in_sync(0);
    cluster.until("the recovery ends", || {
        cluster.quorum(&["recover", "--finish", "--yes"], 0).status.success().then_some(())
    });
    for topic in DIRECTORIES {
        assert_eq!(cluster.consume(topic), expected(0));
    }
    check_tiered(&cluster, release, UPLOADED_BATCHES);
}

fn the_export_of_the_schemas_is_imported(release: &Release) {
    let cluster = Cluster::start(1);
    let export = release.file("schemas.json");
    cluster.rookery(&["schema", "import", export.to_str().unwrap()], "");
    schemas::check(&cluster, &export);
}
