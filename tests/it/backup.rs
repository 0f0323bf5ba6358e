//! `rookery backup` and `rookery restore` with running nodes. `manual` runs docs/operate/backup.md.

use crate::harness::{BINARY, Cluster, Role, expected, refused, rookery, server_args};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn backup_args<'a>(data_dir: &'a Path, to: &'a Path) -> Vec<&'a str> {
    vec!["backup", "--data-dir", text(data_dir), "--to", text(to)]
}

pub(crate) fn restore_args<'a>(from: &'a Path, data_dir: &'a Path, more: &[&'a str]) -> Vec<&'a str> {
    [&["restore", "--from", text(from), "--data-dir", text(data_dir)], more].concat()
}

/// Runs a command that must succeed, and returns its JSON output.
pub(crate) fn succeed(args: &[&str]) -> Value {
    let output = rookery(&[args, &["--output", "json"]].concat(), "");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn fail(args: &[&str], cause: &str) {
    let output = rookery(args, "");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains(cause), "{args:?}: no {cause:?} in: {errors}");
}

pub(crate) fn back_up(cluster: &Cluster, node: usize, name: &str) -> PathBuf {
    let to = cluster.data_dir(node).with_extension(name);
    succeed(&backup_args(&cluster.data_dir(node), &to));
    to
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Every file under `path`, except `reserve`, which only sets disk space aside.
fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) if path.ends_with("reserve") => BTreeMap::new(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

/// A command that is too slow to finish. Dropping it kills it.
struct SlowCommand(Child);

impl SlowCommand {
    /// Returns when it has begun to copy into `target`.
    fn start(cluster: &Cluster, args: &[&str], target: &Path) -> Self {
        let command = Self(Command::new(BINARY).args(args).arg("--throttle=1").stderr(Stdio::null()).spawn().unwrap());
        cluster.until("the copy begins", || fs::read_dir(target.join("data")).ok()?.next().map(drop));
        command
    }
}

impl Drop for SlowCommand {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn one_node_with_records() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "orders"], "");
    cluster.produce("orders", 0..100);
    cluster
}

/// Three nodes, backed up one after the other. Only the last backup has all 300 records of
/// `orders`, and the topic `late`.
fn rolling_backups() -> (Cluster, Vec<PathBuf>) {
    let cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "orders", "--partitions", "3"], "");
    let mut backups = Vec::new();
    for node in 0..3 {
        if node == 2 {
            cluster.rookery(&["topic", "create", "late"], "");
            cluster.produce("late", 0..10);
        }
        cluster.produce("orders", node * 100..node * 100 + 100);
        cluster.wait_in_sync(node);
        backups.push(back_up(&cluster, node, "backup"));
    }
    cluster.produce("orders", 300..400);
    (cluster, backups)
}

fn assert_newest_backup_has_won(cluster: &Cluster) {
    cluster.wait_in_sync(2);
    assert_eq!(cluster.consume("orders"), expected(300));
    assert_eq!(cluster.consume("late"), expected(10));
    cluster.produce("late", 10..20);
    assert_eq!(cluster.consume("late"), expected(20));
}

#[test]
fn backups_under_load_hold_every_record_acknowledged_before_them() {
    let mut cluster = one_node_with_records();
    let acknowledged = AtomicUsize::new(100);
    let backups = std::thread::scope(|scope| {
        let backups = scope.spawn(|| {
            let mut backups = Vec::new();
            let mut count = 100;
            for name in ["first", "second", "third"] {
                count = cluster
                    .until("more records", || Some(acknowledged.load(Ordering::SeqCst)).filter(|now| *now > count));
                backups.push((count, back_up(&cluster, 0, name)));
            }
            backups
        });
        while !backups.is_finished() {
            let next = acknowledged.load(Ordering::SeqCst);
            cluster.produce("orders", next..next + 500);
            acknowledged.store(next + 500, Ordering::SeqCst);
            // Metadata changes, and garbage for reclaim.
            let topic = format!("scratch-{next}");
            cluster.rookery(&["topic", "create", &topic], "");
            cluster.produce(&topic, 0..20_000);
            cluster.rookery(&["topic", "delete", &topic, "--yes"], "");
        }
        backups.join().unwrap()
    });
    for (count, backup) in backups {
        cluster.kill(0);
        cluster.wipe(0);
        succeed(&restore_args(&backup, &cluster.data_dir(0), &[]));
        cluster.launch_all();
        cluster.wait_in_sync(0);
        let records = cluster.consume("orders");
        assert_eq!(records, expected(records.len().max(count)));
    }
}

#[test]
fn rolling_backups_restore_one_node_and_then_the_whole_cluster() {
    let (mut cluster, backups) = rolling_backups();
    cluster.kill(0);
    cluster.wipe(0);
    succeed(&restore_args(&backups[0], &cluster.data_dir(0), &[]));
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.wait_in_sync(0);
    assert_eq!(cluster.consume("orders"), expected(400));

    for (node, backup) in backups.iter().enumerate() {
        cluster.kill(node);
        cluster.wipe(node);
        succeed(&restore_args(backup, &cluster.data_dir(node), &[]));
    }
    // The two older copies are a majority, but wait beyond the timeout of an ordinary restart.
    (0..2).for_each(|node| cluster.launch(node));
    cluster.until("both run", || cluster.get(0, "/health/live").and(cluster.get(1, "/health/live")));
    let began = Instant::now();
    cluster.until("the timeout passes", || {
        assert!(cluster.not_ready(0).is_some());
        (began.elapsed() > Duration::from_secs(8)).then_some(())
    });
    cluster.launch(2);
    (0..3).for_each(|node| cluster.wait_ready(node));
    assert_newest_backup_has_won(&cluster);
}

#[test]
fn rolling_backups_become_a_new_cluster_beside_the_original() {
    let (original, backups) = rolling_backups();
    let mut drill = Cluster::planned(&[Role::Both; 3]);
    let peer = format!("127.0.0.1:{}", drill.nodes[2].peer);
    let founded = succeed(&restore_args(&backups[2], &drill.data_dir(2), &["--new-cluster", "--peer", &peer]));
    let join = ["--new-cluster", "--join", founded["cluster_id"].as_str().unwrap()];
    for node in [0, 1] {
        succeed(&restore_args(&backups[node], &drill.data_dir(node), &join));
    }
    (0..3).for_each(|node| drill.launch(node));
    for node in 0..2 {
        drill.until("the node is a voter", || drill.add_voter(node, 2).status.success().then_some(()));
    }
    assert_newest_backup_has_won(&drill);
    assert_eq!(drill.view(0).unwrap()["cluster_id"], founded["cluster_id"]);
    assert_ne!(original.view(0).unwrap()["cluster_id"], founded["cluster_id"]);
    assert_eq!(original.consume("orders"), expected(400));
    assert_eq!(original.consume("late"), expected(10));
}

#[test]
fn a_dedicated_controller_and_a_broker_are_restored_and_end_the_restore() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "orders"], "");
    cluster.produce("orders", 0..100);
    let backups = [1, 0].map(|node| (node, back_up(&cluster, node, "backup")));
    for (node, backup) in backups {
        cluster.kill(node);
        cluster.wipe(node);
        succeed(&restore_args(&backup, &cluster.data_dir(node), &[]));
    }
    let markers = [0, 1].map(|node| cluster.data_dir(node).join("restored.json"));
    assert!(markers.iter().all(|marker| marker.exists()));
    cluster.launch_all();
    cluster.until("the markers are removed", || markers.iter().all(|marker| !marker.exists()).then_some(()));
    assert_eq!(cluster.consume("orders"), expected(100));
}

#[test]
fn a_plain_copy_becomes_a_new_cluster_after_a_failed_attempt() {
    let mut original = one_node_with_records();
    let mut drill = Cluster::planned(&[Role::Both]);
    let copied = drill.data_dir(0);
    original.kill(0);
    copy(&original.data_dir(0), &copied);
    original.launch_all();
    let peer = format!("127.0.0.1:{}", drill.nodes[0].peer);
    let convert = ["restore", "--yes", "--new-cluster", "--peer", &peer, "--data-dir", text(&copied)];
    fail(&[&convert[..6], &[text(&original.data_dir(0))]].concat(), "in use by a running node");
    // Each makes one step fail.
    for obstacle in ["directory.json.tmp", "restored.json.tmp"] {
        fs::create_dir(copied.join(obstacle)).unwrap();
        fail(&convert, "Is a directory");
        fs::remove_dir(copied.join(obstacle)).unwrap();
        assert_does_not_start(&drill);
    }
    let converted = succeed(&convert);
    assert_eq!(succeed(&convert), converted, "a repetition keeps the cluster id");
    drill.launch_all();
    drill.produce("orders", 100..110);
    assert_eq!(drill.consume("orders"), expected(110));
    assert_eq!(original.consume("orders"), expected(100));
}

fn assert_does_not_start(cluster: &Cluster) {
    let ports = [cluster.nodes[0].kafka, cluster.nodes[0].peer, cluster.nodes[0].http];
    let (line, _) = refused(&server_args(1, Role::Both, &cluster.data_dir(0), ports, &cluster.voters()));
    assert!(line.contains("`rookery restore`"), "{line}");
}

#[test]
fn killed_commands_hold_no_space_and_can_be_repeated() {
    let mut cluster = one_node_with_records();
    let data_dir = cluster.data_dir(0);
    let [backup, other] = ["backup", "other"].map(|name| data_dir.with_extension(name));
    let slow = SlowCommand::start(&cluster, &backup_args(&data_dir, &backup), &backup);
    cluster.produce("orders", 100..200);
    fail(&backup_args(&data_dir, &other), "in use by another backup");
    assert!(data_dir.join("backup.pins/log").exists());
    drop(slow);
    cluster.until("the node removes the links", || (!data_dir.join("backup.pins").exists()).then_some(()));
    fail(&restore_args(&backup, &other, &[]), "is a partial backup");
    succeed(&backup_args(&data_dir, &backup));

    cluster.kill(0);
    cluster.wipe(0);
    let restore = restore_args(&backup, &data_dir, &[]);
    let slow = SlowCommand::start(&cluster, &restore, &data_dir);
    fail(&restore, "in use by another process");
    drop(slow);
    assert_does_not_start(&cluster);
    succeed(&restore);
    cluster.launch_all();
    cluster.wait_in_sync(0);
    assert_eq!(cluster.consume("orders"), expected(200));
}

#[test]
fn bad_backups_and_targets_are_refused_and_nothing_changes() {
    let mut cluster = one_node_with_records();
    cluster.kill(0);
    let data_dir = cluster.data_dir(0);
    let stopped = contents(&data_dir);
    let backup = back_up(&cluster, 0, "backup");
    let complete = contents(&backup);
    let [target, bad] = ["target", "bad"].map(|name| data_dir.with_extension(name));
    let described = succeed(&["restore", "--dry-run", "--from", text(&backup)]);
    let own_id = described["cluster_id"].as_str().unwrap();
    for (args, cause) in [
        (backup_args(&data_dir, &backup), "already holds a complete backup"),
        (backup_args(&data_dir, &data_dir.join("backup")), "is inside"),
        (backup_args(&backup, &target), "not a Rookery data directory"),
        (restore_args(&backup, &data_dir, &[]), "already holds a node's data"),
        (restore_args(&backup, &data_dir.join("log"), &[]), "is not empty"),
        (restore_args(&data_dir, &target, &[]), "is a data directory, not a backup"),
        (restore_args(&bad, &target, &[]), "does not exist"),
        (restore_args(&backup, &target, &["--node-id", "2"]), "backup of node 1, not of node 2"),
        (restore_args(&backup, &target, &["--cluster-id", "q1Sh-9_ISia_zwGINzRvyQ"]), own_id),
        (restore_args(&backup, &target, &["--new-cluster", "--join", own_id]), "--join takes the new id"),
    ] {
        fail(&args, cause);
    }
    fail(&restore_args(&backup, &data_dir, &["--dry-run"]), "already holds a node's data");
    fail(&restore_args(&backup, &backup.join("inner"), &["--dry-run"]), "is inside");
    assert_eq!(succeed(&restore_args(&backup, &target, &["--dry-run"])), described);
    let segment = "data/log/0000000000.journal";
    let mut flipped = complete[&backup.join(segment)].clone();
    flipped[100] ^= 1;
    for (file, content, cause) in [
        (segment, None, "0000000000.journal is missing"),
        (segment, Some(&flipped[..100]), "has 100 bytes instead of"),
        (segment, Some(&flipped[..]), "does not match its checksum"),
        ("backup.json", None, "has no backup.json"),
        ("backup.json", Some(&b"{\"tool\": \"other\"}"[..]), "not the manifest of a Rookery backup"),
        ("backup.json", Some(&b"{\"format_version\": 2}"[..]), "has format version 2"),
    ] {
        copy(&backup, &bad);
        content.map_or_else(|| fs::remove_file(bad.join(file)), |content| fs::write(bad.join(file), content)).unwrap();
        fail(&restore_args(&bad, &target, &[]), cause);
        fail(&["restore", "--dry-run", "--from", text(&bad)], cause);
        fs::remove_dir_all(&bad).unwrap();
    }
    assert!(!target.exists() && contents(&data_dir) == stopped && contents(&backup) == complete);
}

#[test]
fn the_settings_of_the_node_expose_a_foreign_backup() {
    let mut cluster = Cluster::start(1);
    let other = Cluster::start(1);
    let own = back_up(&cluster, 0, "backup");
    let foreign = back_up(&other, 0, "backup");
    let [target, file] = ["target", "toml"].map(|name| own.with_extension(name));
    let config = ["--config", text(&file)];
    fs::write(&file, "node.id = 2\n").unwrap();
    fail(&restore_args(&own, &target, &config), "backup of node 1, not of node 2");
    fs::write(&file, format!("node.id = 1\ncontroller.quorum.voters = \"{}\"\n", cluster.voters())).unwrap();
    fail(&restore_args(&foreign, &target, &config), "is a backup of cluster");
    succeed(&restore_args(&own, &target, &["--dry-run", "--config", text(&file)]));
    for (log_dirs, code) in [(text(&target), 1), ("elsewhere", 0)] {
        let mut command = Command::new(BINARY);
        command.env("ROOKERY_NODE_ID", "2").env("ROOKERY_LOG_DIRS", log_dirs);
        let output = command.args(restore_args(&own, &target, &["--dry-run"])).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
    assert!(!target.exists());
    // No voter runs while a whole cluster is restored.
    cluster.kill(0);
    succeed(&restore_args(&own, &target, &config));
}
