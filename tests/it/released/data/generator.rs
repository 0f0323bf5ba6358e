//! Makes the binary in `FIXTURE_BINARY` write a data fixture: a data directory that every later
//! release must open. A run is one start of the node, with what is written until it stops.

use super::contents::{self, BATCHES_PER_RUN, CONFIGS, LOG_START, RUNS, SETTINGS, TOPIC};
use super::{
    access, deleted_topics, exactly_once, extents, level_9, move_log_start, queues, retained_offsets, security,
};
use crate::harness::{Cluster, Role, call_on, free_ports, run};
use crate::released::{command, metadata_version, path_from};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::IncrementalAlterConfigsRequest;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use serde_json::Value;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut cluster = form_cluster(&path_from("FIXTURE_BINARY"));
    let has_security = metadata_version(&cluster, 0) >= security::METADATA_VERSION;
    if has_security {
        security::write_admin_password(&cluster);
        restart_and_add_user(&mut cluster, security::USERS[0]);
        // The changes that force the snapshot would fill the audit log, signed by another secret.
        let unaudited = access::ARGUMENTS.into_iter().chain(["--set=audit.log.enable=false"]);
        restart(&mut cluster, &Vec::from_iter(unaudited.map(str::to_owned)));
    }
    command(&cluster, &format!("topic create {TOPIC} --partitions 1 --config retention.ms=-1 --bootstrap"));
    write_run(&cluster, 0);
    move_log_start(&cluster, TOPIC, LOG_START);
    force_metadata_snapshot(&cluster);
    for run in 1..RUNS {
        if has_security && run == RUNS - 1 {
            restart_and_add_user(&mut cluster, security::USERS[1]);
        } else {
            restart(&mut cluster, &[]);
        }
        write_run(&cluster, run);
    }
    if has_security {
        security::write_balancer_state(&cluster);
    }
    let mut fixture = contents::fixture_for(&cluster);
    if let Ok(release) = std::env::var("FIXTURE_RELEASE") {
        fixture.set_file_name(format!("{release}-{}", fixture.file_name().unwrap().display()));
    }
    // The last run stays in the journal and in the metadata log's write-ahead log.
    cluster.kill(0);
    archive(&cluster.data_dir(0), &fixture);
}

pub fn restart(cluster: &mut Cluster, more: &[String]) {
    assert!(cluster.terminate(0).success());
    launch(cluster, 0, more);
    cluster.wait_ready(0);
}

fn restart_and_add_user(cluster: &mut Cluster, user: &str) {
    let [port] = free_ports();
    let arguments = security::arguments(cluster, port);
    restart(cluster, &arguments);
    security::write(cluster, port, user);
    if metadata_version(cluster, 0) >= access::METADATA_VERSION {
        access::post(cluster, "logout", user);
    }
}

/// Runs a binary under a neutral host name, because RocksDB writes that name into its tables.
pub fn neutral_command(binary: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--uts", "sh", "-c", r#"hostname fixture && exec "$0" "$@""#]).arg(binary);
    command
}

/// Launches a node whose clock is a century ahead, so that the stored producers and offsets never
/// expire in a test.
pub fn launch(cluster: &mut Cluster, i: usize, more: &[String]) {
    let command = cluster.with_clock(i, 100 * 365, neutral_command(&cluster.binary));
    let arguments: Vec<&str> = more.iter().map(String::as_str).chain(SETTINGS.iter().copied()).collect();
    cluster.launch_by(i, &arguments, command);
}

/// Forms a cluster of one node. If the binary can, it first rebuilds that node's metadata log from
/// two temporary voters, which leaves a former id in `directory.json`.
fn form_cluster(binary: &Path) -> Cluster {
    let rebuilds = run(binary, &["quorum", "rebuild", "-h"], "").status.success();
    let count = if rebuilds { 3 } else { 1 };
    let mut cluster = Cluster::planned(&[Role::Both, Role::Controller, Role::Controller][..count]).with_real_defaults();
    cluster.binary = binary.into();
    (0..count).for_each(|i| launch(&mut cluster, i, &[]));
    (0..count).for_each(|i| cluster.wait_ready(i));
    if rebuilds {
        assert!(cluster.terminate(0).success());
        let data = cluster.data_dir(0);
        let rebuilt = command(&cluster, &format!("quorum rebuild --voter-ids 1,2,3 --data-dir {}", data.display()));
        launch(&mut cluster, 0, &[]);
        let voter = Value::from(format!("1@{}", rebuilt["directory_id"].as_str().unwrap()));
        cluster.until("node 1 votes again", || {
            cluster.view(0)?["quorum"]["voters"]
                .as_array()
                .filter(|all| all.len() == 3 && all.contains(&voter))
                .map(drop)
        });
        for id in ["2", "3"] {
            cluster.until("a voter is removed", || {
                cluster.quorum(&["remove", id, "--yes"], 0).status.success().then_some(())
            });
        }
        cluster.until("node 1 is the controller", || cluster.controller(0).filter(|i| *i == 0));
        cluster.nodes.truncate(1);
        cluster.wait_ready(0);
    }
    cluster
}

fn write_run(cluster: &Cluster, run: i64) {
    command(cluster, &format!("topic create topic-{run} --partitions 2 --config retention.ms=-1 --bootstrap"));
    for [resource, name, value] in CONFIGS[run as usize] {
        command(cluster, &format!("config set {resource} {name}={value} --yes --bootstrap"));
    }
    cluster.produce(&format!("topic-{run}"), 0..10);
    let producer_id = contents::new_producer_id(cluster);
    for number in run * BATCHES_PER_RUN..(run + 1) * BATCHES_PER_RUN {
        contents::produce(cluster, number, producer_id);
    }
    command(
        cluster,
        &format!("group reset group-{run} {TOPIC} --to {} --yes --bootstrap", contents::group_offset(run)),
    );
    if metadata_version(cluster, 0) >= level_9::METADATA_VERSION && level_9::WRITING_RUNS.contains(&run) {
        level_9::write(cluster, run);
    }
    if metadata_version(cluster, 0) >= exactly_once::METADATA_VERSION {
        exactly_once::write(cluster, run);
        if run == RUNS - 1 {
            exactly_once::join_groups(cluster);
        }
    }
    if metadata_version(cluster, 0) >= queues::METADATA_VERSION {
        queues::write(cluster, run);
    }
    if metadata_version(cluster, 0) >= deleted_topics::METADATA_VERSION {
        deleted_topics::write(cluster, run);
    }
    if metadata_version(cluster, 0) >= retained_offsets::METADATA_VERSION {
        retained_offsets::write(cluster, run);
    }
    // Not in the last run, whose journal tail a reclaim pass would checkpoint.
    if metadata_version(cluster, 0) >= extents::METADATA_VERSION && run == 1 {
        extents::write(cluster);
    }
}

/// Changes a config until the metadata log is long enough for a snapshot.
pub fn force_metadata_snapshot(cluster: &Cluster) {
    const TOPIC_RESOURCE: i8 = 2;
    let mut connection = TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).unwrap();
    let snapshots = cluster.data_dir(0).join("quorum/snapshots");
    for value in ["1", "2"].into_iter().cycle().take(100_000) {
        if fs::read_dir(&snapshots).unwrap().next().is_some() {
            return;
        }
        let config =
            AlterableConfig { name: "delete.retention.ms".into(), value: Some(value.into()), ..Default::default() };
        let resource =
            AlterConfigsResource { resource_type: TOPIC_RESOURCE, resource_name: TOPIC.into(), configs: vec![config] };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        assert_eq!(call_on(&mut connection, 1, &request).responses[0].error_code, ErrorCode::None.code());
    }
    panic!("the node wrote no metadata snapshot");
}

/// Archives a data directory without the files that describe this machine.
pub fn archive(data: &Path, fixture: &Path) {
    // It holds the boot id. This is what a node writes on a system that reports none.
    fs::write(data.join("log.open"), "unknown").unwrap();
    archive_without(&["LOG*", "OPTIONS-*", "quorum.old-*"], data, fixture);
}

/// Archives any directory, except the files that match `patterns`.
pub fn archive_without(patterns: &[&str], directory: &Path, fixture: &Path) {
    let file = fs::File::create_new(fixture).expect("a fixture is never replaced");
    let status = Command::new("tar")
        .args(["--create", "--gzip", "--sort=name", "--mtime=2020-01-01", "--owner=0", "--group=0", "--numeric-owner"])
        .args(patterns.iter().map(|pattern| format!("--exclude={pattern}")))
        .arg(".")
        .current_dir(directory)
        .stdout(file)
        .status();
    assert!(status.unwrap().success());
}
