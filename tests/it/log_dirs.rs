//! Brokers with two `log.dirs`: placement, moves, and disks that fail, fill up or are replaced.

use crate::harness::{BINARY, Cluster, Role, call, expected, refused, rookery, server_args};
use crate::http::Api;
use crate::small_disk::SmallDisk;
use rookery_protocol::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use rookery_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SETTINGS: [&str; 2] = ["--set=log.dirs.reserve.bytes=0", "--set=replica.lag.time.max.ms=4000"];

fn directories(cluster: &Cluster, i: usize) -> [PathBuf; 2] {
    [cluster.data_dir(i), cluster.data_dir(i).with_extension("second")]
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn args(cluster: &Cluster, i: usize, paths: &[PathBuf]) -> Vec<String> {
    let node = &cluster.nodes[i];
    let list = paths.iter().map(|path| text(path)).collect::<Vec<_>>().join(",");
    let mut args =
        server_args(i + 1, Role::Both, Path::new(&list), [node.kafka, node.peer, node.http], &cluster.voters());
    args.extend(SETTINGS.map(str::to_owned));
    args
}

fn launch(cluster: &mut Cluster, i: usize, paths: &[PathBuf]) {
    let mut command = Command::new(BINARY);
    command.args(args(cluster, i, paths));
    cluster.spawn(i, command);
}

fn restart(cluster: &mut Cluster, paths: &[PathBuf]) {
    launch(cluster, 0, paths);
    cluster.wait_ready(0);
}

/// The topic `t` has four partitions and 400 records. `disks` are those of the first node.
fn start(nodes: usize, disks: &[SmallDisk]) -> (Cluster, [PathBuf; 2]) {
    let mut cluster = Cluster::planned(&vec![Role::Both; nodes]);
    let paths = directories(&cluster, 0);
    disks.iter().zip(&paths).for_each(|(disk, path)| disk.place(path));
    for i in 0..nodes {
        let paths = directories(&cluster, i);
        launch(&mut cluster, i, &paths);
    }
    (0..nodes).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "4"], "");
    wait_for_counts(&cluster, "t", [2, 2]);
    for (partition, lines) in expected(400).chunks(100).enumerate() {
        cluster.rookery(&["produce", "t", "--partition", &partition.to_string()], &(lines.join("\n") + "\n"));
    }
    (cluster, paths)
}

/// The partitions in each directory of the first node, future replicas included.
fn placed(cluster: &Cluster, topic: &str) -> Vec<Vec<i32>> {
    let results = call(cluster.nodes[0].kafka, 4, &DescribeLogDirsRequest { topics: None }).results;
    let of_topic = results.into_iter().map(|result| result.topics.into_iter().filter(|found| found.name == topic));
    of_topic.map(|found| found.flat_map(|it| it.partitions).map(|it| it.partition_index).collect()).collect()
}

fn wait_for_counts(cluster: &Cluster, topic: &str, counts: [usize; 2]) {
    let what = format!("the directories hold {counts:?} replicas of {topic}");
    cluster.until(&what, || placed(cluster, topic).iter().map(Vec::len).eq(counts).then_some(()));
}

/// Returns the first error code.
fn move_all(cluster: &Cluster, path: &Path) -> i16 {
    move_partitions(cluster, vec![0, 1, 2, 3], path)
}

fn move_partitions(cluster: &Cluster, partitions: Vec<i32>, path: &Path) -> i16 {
    let topics = vec![AlterReplicaLogDirTopic { name: "t".into(), partitions }];
    let request = AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: text(path).into(), topics }] };
    call(cluster.nodes[0].kafka, 2, &request).results[0].partitions[0].error_code
}

fn wait_for_offline(cluster: &Cluster, partitions: usize) {
    let what = format!("{partitions} partitions are offline");
    cluster.until(&what, || (cluster.view(0)?["partitions"]["offline"] == partitions).then_some(()));
}

/// Reassigns `t` to the first node alone, and checks the records in that node's logs.
fn check_copies(cluster: &Cluster, records: usize) {
    cluster.wait_in_sync(0);
    let entries: Vec<_> =
        (0..4).map(|n| serde_json::json!({ "topic": "t", "partition": n, "replicas": [1] })).collect();
    let body = serde_json::json!({ "partitions": entries }).to_string();
    let request = cluster.agent().post(cluster.url(0, "/admin/v1/reassignments")).content_type("application/json");
    assert!(request.send(body).unwrap().status().is_success());
    cluster.until("the first node leads", || {
        ["0", "1", "2", "3"].iter().all(|n| cluster.describe("t", n)[0] == "1").then_some(())
    });
    assert_eq!(cluster.consume("t"), expected(records));
}

/// Runs an offline command, and returns its warnings.
fn run(args: &[&str]) -> String {
    let output = rookery(args, "");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn restore(path: &Path, backup: &Path) {
    fs::remove_dir_all(path).unwrap();
    run(&["restore", "--from", text(backup), "--data-dir", text(path)]);
}

fn disks() -> Option<[SmallDisk; 2]> {
    Some([SmallDisk::new(384)?, SmallDisk::new(384)?])
}

#[test]
fn replicas_move_between_directories_under_load() {
    let (mut cluster, paths) = start(3, &[]);
    cluster.rookery(&["topic", "delete", "t"], "");
    wait_for_counts(&cluster, "t", [0, 0]);
    cluster.rookery(&["topic", "create", "t", "--partitions", "4"], "");
    wait_for_counts(&cluster, "t", [2, 2]);
    let stream = cluster.stream("t");
    for (path, counts) in [(&paths[0], [4, 0]), (&paths[1], [0, 4])] {
        let before = stream.written();
        cluster.until("records arrive", || (stream.written() > before + 200).then_some(()));
        assert_eq!(move_all(&cluster, path), 0);
        wait_for_counts(&cluster, "t", counts);
    }
    let written = stream.finish();
    assert_eq!(move_all(&cluster, &paths[0]), 0);
    cluster.kill(0);
    restart(&mut cluster, &paths);
    check_copies(&cluster, written);
}

#[test]
fn the_replicas_of_a_failed_disk_are_rebuilt_and_its_old_logs_are_deleted() {
    let Some(disks) = disks() else { return };
    let (mut cluster, paths) = start(3, &disks);
    disks[1].break_down();
    // Every metadata change causes a write to each disk, so the node notices the failure.
    cluster.rookery(&["topic", "create", "later", "--partitions", "2"], "");
    cluster.produce("t", 400..800);
    wait_for_counts(&cluster, "t", [4, 0]);
    wait_for_counts(&cluster, "later", [2, 0]);
    cluster.wait_in_sync(0);
    cluster.wait_ready(0);
    assert!(cluster.metrics(0).contains("rookery_storage_offline 1"));
    cluster.until("health names the directory", || {
        cluster.admin(&["health", "--cluster"]).1.contains(text(&paths[1])).then_some(())
    });

    cluster.kill(0);
    disks[1].repair();
    restart(&mut cluster, &paths);
    wait_for_counts(&cluster, "t", [4, 0]);
    // A move waits until the old log is deleted.
    assert_eq!(move_all(&cluster, &paths[1]), 0);
    wait_for_counts(&cluster, "t", [0, 4]);
    check_copies(&cluster, 800);
}

#[test]
fn either_directory_can_be_wiped() {
    let (mut cluster, paths) = start(3, &[]);
    for path in &paths {
        cluster.wait_in_sync(0);
        cluster.kill(0);
        fs::remove_dir_all(path).unwrap();
        restart(&mut cluster, &paths);
    }
    wait_for_counts(&cluster, "t", [4, 0]);
    cluster.kill(0);
    fs::create_dir(&paths[1]).unwrap();
    fs::write(paths[1].join(".replaced"), "").unwrap();
    restart(&mut cluster, &paths);
    cluster.rookery(&["topic", "create", "later", "--partitions", "2"], "");
    wait_for_counts(&cluster, "later", [0, 2]);
    check_copies(&cluster, 400);
}

#[test]
fn a_full_disk_refuses_only_its_own_partitions() {
    let Some(disks) = disks() else { return };
    let (cluster, _) = start(1, &disks);
    let partitions = placed(&cluster, "t");
    let produce = |disk: usize| cluster.produce_once(0, "t", partitions[disk][0]);
    disks[1].fill();
    cluster.until("the full disk refuses records", || (produce(1) != "NONE").then_some(()));
    assert_eq!(produce(0), "NONE");
    cluster.until("the gauge shows it", || cluster.metrics(0).contains("rookery_storage_space_level 2").then_some(()));
    cluster.rookery(&["topic", "create", "later", "--partitions", "4"], "");
    wait_for_counts(&cluster, "later", [4, 0]);
    disks[1].drop_filling();
    cluster.until("it accepts records again", || (produce(1) == "NONE").then_some(()));
}

#[test]
fn the_last_copy_waits_for_an_unmounted_disk_and_does_not_lead_from_an_older_one() {
    let (mut cluster, paths) = start(1, &[]);
    let [away, older] = ["away", "older"].map(|name| paths[1].with_extension(name));
    cluster.terminate(0);
    assert!(Command::new("cp").arg("-a").args([&paths[1], &older]).status().unwrap().success());
    fs::rename(&paths[1], &away).unwrap();
    restart(&mut cluster, &paths);
    wait_for_offline(&cluster, 2);
    assert_eq!(move_all(&cluster, &paths[1]), rookery_protocol::error::ErrorCode::KafkaStorageError.code());
    cluster.terminate(0);
    assert!(!paths[1].exists());

    fs::rename(&away, &paths[1]).unwrap();
    restart(&mut cluster, &paths);
    cluster.produce("t", 400..800);
    // It also disappears from a running node, whose open files still accept writes.
    wait_for_offline(&cluster, 0);
    fs::rename(&paths[1], &away).unwrap();
    wait_for_offline(&cluster, 2);
    assert!(!paths[1].exists());
    fs::rename(&away, &paths[1]).unwrap();
    wait_for_offline(&cluster, 0);
    assert_eq!(cluster.consume("t"), expected(800));
    cluster.terminate(0);

    fs::remove_dir_all(&paths[1]).unwrap();
    fs::rename(&older, &paths[1]).unwrap();
    restart(&mut cluster, &paths);
    wait_for_offline(&cluster, 2);
}

#[test]
fn a_directory_is_removed_only_on_purpose_and_its_last_copies_can_return() {
    let (mut cluster, paths) = start(1, &[]);
    let lost = placed(&cluster, "t").remove(1);
    cluster.terminate(0);
    let reversed = [paths[1].clone(), paths[0].clone()];
    for (wrong, cause) in [
        (&paths[..1], "missing from log.dirs"),
        (&reversed[..], "must stay the first"),
        (&paths[1..], "must stay the first"),
    ] {
        let (errors, _) = refused(&args(&cluster, 0, wrong));
        assert!(errors.contains(cause), "{errors}");
    }
    let renamed = [paths[0].clone(), paths[1].with_extension("renamed")];
    fs::rename(&paths[1], &renamed[1]).unwrap();
    restart(&mut cluster, &paths[..1]);
    wait_for_offline(&cluster, 2);
    cluster.terminate(0);
    restart(&mut cluster, &renamed);
    wait_for_counts(&cluster, "t", [2, 2]);
    for partition in lost {
        cluster.rookery(&["topic", "elect", "t", &partition.to_string(), "--unclean", "--accept-data-loss"], "");
    }
    assert_eq!(cluster.consume("t"), expected(400));
}

#[test]
fn the_backups_of_all_directories_restore_the_node() {
    let (mut cluster, paths) = start(1, &[]);
    let backups = ["backup-0", "backup-1"].map(|name| paths[0].with_extension(name));
    let warnings = [1, 0].map(|n| run(&["backup", "--data-dir", text(&paths[n]), "--to", text(&backups[n])]));
    assert!(warnings[1].contains(text(&paths[1])), "{warnings:?}");
    cluster.kill(0);
    for (path, backup) in paths.iter().zip(&backups) {
        restore(path, backup);
    }
    restart(&mut cluster, &paths);
    wait_for_offline(&cluster, 0);
    assert_eq!(cluster.consume("t"), expected(400));
    cluster.until("the restore ends", || paths.iter().all(|path| !path.join("restored.json").exists()).then_some(()));

    // The restore of one directory loses only its own newer records.
    for (partitions, record) in placed(&cluster, "t").iter().zip(["kept\n", "lost\n"]) {
        cluster.rookery(&["produce", "t", "--partition", &partitions[0].to_string()], record);
    }
    cluster.kill(0);
    restore(&paths[1], &backups[1]);
    restart(&mut cluster, &paths);
    wait_for_offline(&cluster, 0);
    let records = cluster.consume("t");
    assert!(records.len() == 401 && records.iter().any(|record| record == "kept"), "{records:?}");
}

#[test]
fn either_directory_catches_up_from_an_older_backup() {
    let (mut cluster, paths) = start(3, &[]);
    let backups = ["backup-0", "backup-1"].map(|name| paths[0].with_extension(name));
    for (path, backup) in paths.iter().zip(&backups) {
        run(&["backup", "--data-dir", text(path), "--to", text(backup)]);
    }
    for (partition, lines) in expected(800)[400..].chunks(100).enumerate() {
        cluster.rookery(&["produce", "t", "--partition", &partition.to_string()], &(lines.join("\n") + "\n"));
    }
    for (path, backup) in paths.iter().zip(&backups) {
        cluster.wait_in_sync(0);
        cluster.kill(0);
        restore(path, backup);
        restart(&mut cluster, &paths);
        cluster.until("the restore ends", || (!path.join("restored.json").exists()).then_some(()));
    }
    check_copies(&cluster, 800);
}

#[test]
fn a_move_continues_after_a_restart() {
    let (mut cluster, paths) = start(1, &[]);
    let throttle = |cluster: &Cluster, rate: u32| {
        let setting = format!("replica.alter.log.dirs.io.max.bytes.per.second={rate}");
        cluster.rookery(&["config", "set", "broker", "all", &setting], "");
    };
    throttle(&cluster, 1);
    let partition = placed(&cluster, "t")[0][0];
    // The throttle applies from the second batch on.
    cluster.rookery(&["produce", "t", "--partition", &partition.to_string()], "another\n");
    assert_eq!(move_partitions(&cluster, vec![partition], &paths[1]), 0);
    let saved = || fs::read_to_string(paths[0].join("moves.json")).ok();
    cluster.until("the move is saved", saved);
    cluster.kill(0);
    restart(&mut cluster, &paths);
    wait_for_counts(&cluster, "t", [2, 3]);
    throttle(&cluster, 1 << 30);
    wait_for_counts(&cluster, "t", [1, 3]);
    assert_eq!(cluster.consume("t").len(), 401);
    cluster.until("no move is saved", || saved().filter(|moves| moves == "[]"));
}

#[test]
fn one_full_disk_moves_leadership() {
    let Some(disks) = disks() else { return };
    let (cluster, _) = start(3, &disks);
    cluster.wait_in_sync(0);
    let leads = || ["0", "1", "2", "3"].iter().any(|n| cluster.describe("t", n)[0] == "1");
    cluster.until("the first node leads", || leads().then_some(()));
    disks[1].fill();
    cluster.until("other nodes lead", || (!leads()).then_some(()));
}

/// A new replica serves only once the controller has recorded its directory.
#[test]
fn commands_and_routes_wait_for_the_leaders_of_a_new_topic() {
    let (cluster, _) = start(3, &[]);
    let api = Api::of(&cluster, 0);
    let mut failures = Vec::new();
    for round in 0..10 {
        let output =
            cluster.rookery_fallible(&["queue", "create", &format!("jobs{round}"), "--no-dead-letter-topic"], "");
        failures.extend((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()));

        let topic = serde_json::json!({ "topic_name": format!("new{round}"), "partitions_count": 1 });
        assert_eq!(api.request("POST", "/topics", &topic.to_string()).0, 201);
        let deletion = r#"{"partitions":[{"partition_id":0,"before_offset":0}]}"#;
        let (status, body) = api.request("POST", &format!("/topics/new{round}/records:delete"), deletion);
        failures.extend((status != 200 || body[0]["errors"][0].is_object()).then(|| body[0].to_string()));
    }
    assert!(failures.is_empty(), "{failures:#?}");

    let missing = cluster.rookery_fallible(&["group", "reset", "g", "missing", "--to", "earliest"], "");
    let errors = String::from_utf8_lossy(&missing.stderr);
    assert!(missing.status.code() == Some(3) && !errors.contains("retrying"), "{errors}");
}

#[test]
fn a_recovery_is_finished_only_with_a_current_listing_of_all_directories() {
    let (mut cluster, paths) = start(1, &[]);
    assert!(cluster.terminate(0).success());
    crate::quorum_recover::recover(&paths[0], &[]).unwrap();
    fs::rename(&paths[1], paths[1].with_extension("unmounted")).unwrap();
    launch(&mut cluster, 0, &paths);
    cluster.until("the other directory is in service", || {
        (cluster.get(0, "/admin/v1/quorum/recovery")?["offline_partitions"] == 2).then_some(())
    });
    let (is_done, printed) = cluster.admin(&["quorum", "recover", "--finish"]);
    assert!(!is_done && printed.contains("log directories online"), "{printed}");
    let url = cluster.url(0, "/admin/v1/quorum/recovery/finish");
    for body in ["{}", r#"{"without_brokers": [1], "listing_id": "1-00000000"}"#] {
        let response = cluster.agent().post(&url).header("content-type", "application/json").send(body);
        assert!(matches!(response, Err(ureq::Error::StatusCode(409))), "{body}: {response:?}");
    }
    let printed = cluster.admin_ok(&["quorum", "recover", "--finish", "--without-brokers=1", "--yes"]);
    assert!(printed.contains("are not listed"), "{printed}");
}
