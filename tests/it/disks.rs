//! Nodes survive disk faults on real file systems: a disk that fills up, one that is already full,
//! and one that hangs.
//!
//! Below a free-space watermark, a node refuses records. Its reserve is a file that it deletes when
//! the disk is full, so that it can still start and delete data. The tests' ballast is a file that
//! takes up space until a test drops it.

use crate::harness::{Cluster, Role, call, expected};
use crate::settings::{TOPIC, alter};
use crate::small_disk::{SmallDisk, Throttle};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::{Durability, LogWrite, QuorumStorage, QuorumStorageError};
use rookery_storage::{DataDirectory, QuorumLog};
use std::time::Duration;

/// Records of 4 kB, so that a chunk of them is smaller than any free-space watermark.
fn lines(records: std::ops::Range<usize>) -> Vec<String> {
    records.map(|n| format!("record-{n:06}-{}", "x".repeat(4000))).collect()
}

/// The number of records written at a time.
const CHUNK: usize = 1500;

/// Writes chunks from record `from` on until `until` holds. Returns the total acknowledged so far.
fn fill(cluster: &Cluster, topic: &str, from: usize, mut until: impl FnMut() -> bool) -> usize {
    let mut next = from;
    while !until() {
        assert!(next < 200 * CHUNK, "never full\n{}", cluster.tails());
        cluster.rookery(&["produce", topic], &(lines(next..next + CHUNK).join("\n") + "\n"));
        next += CHUNK;
    }
    next
}

const NO_WATERMARKS: &[&str] = &["--set", "log.dirs.free.bytes.soft=0", "--set", "log.dirs.free.bytes.hard=0"];

fn reports(cluster: &Cluster, i: usize, part: &str) -> bool {
    cluster.not_ready(i).is_some_and(|why| why.contains(part))
}

#[test]
fn a_disk_that_fills_up_gives_its_leaderships_away_and_takes_them_back_when_there_is_space() {
    fills_up_until(&["topic", "delete", "big"]);
}

#[test]
fn retention_frees_space_on_a_full_follower() {
    fills_up_until(&["config", "set", "topic", "big", "retention.ms=1", "--yes"]);
}

#[test]
fn growing_a_full_volume_makes_the_cluster_healthy_without_a_restart() {
    let Some(disk) = SmallDisk::growable(192) else { return };
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "big", "--partitions", "3"], "");
    disk.ballast(64);
    let written = fill(&cluster, "big", 0, || reports(&cluster, 0, "full"));
    disk.grow(768);
    cluster.until("it is healthy", || cluster.admin(&["health", "--cluster", "--fail-on", "at-risk"]).0.then_some(()));
    assert_eq!(cluster.consume("big"), lines(0..written));
}

/// One of three disks fills up with the topic `big`, and an operator frees space with the command
/// `frees_space`.
fn fills_up_until(frees_space: &[&str]) {
    let Some(disk) = SmallDisk::new(192) else { return };
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    (0..3).for_each(|i| cluster.launch_with(i, &["--set", "log.retention.check.interval.ms=1000"]));
    (0..3).for_each(|i| cluster.wait_ready(i));
    for topic in ["kept", "big"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "3"], "");
    }
    let leads = |cluster: &Cluster, topic: &str| ["0", "1", "2"].iter().any(|p| cluster.leader(topic, p) == 0);
    let in_sync = |cluster: &Cluster, topic: &str| {
        ["0", "1", "2"].iter().filter(|p| cluster.describe(topic, p)[3].split(',').any(|id| id.trim() == "1")).count()
    };
    cluster.until("it leads as others do", || leads(&cluster, "kept").then_some(()));
    cluster.produce("kept", 0..500);

    let written = fill(&cluster, "big", 0, || reports(&cluster, 0, "nearly full") || reports(&cluster, 0, "is full"));
    cluster.until("others lead", || (!leads(&cluster, "kept") && !leads(&cluster, "big")).then_some(()));
    // The disk may be full only briefly: once the data in memory is flushed, there can be space for
    // more.
    let written = fill(&cluster, "big", written, || in_sync(&cluster, "big") == 0);
    // The other nodes have space, so writes continue.
    cluster.produce("kept", 500..1000);
    let written = fill(&cluster, "big", written, {
        let mut rounds = 0..3;
        move || rounds.next().is_none()
    });
    assert_eq!(cluster.consume("big"), lines(0..written));
    assert_eq!(cluster.consume("kept"), expected(1000));

    cluster.rookery(frees_space, "");
    cluster.wait_ready(0); // in the same process
    cluster.wait_in_sync(1);
    cluster.until("it leads again", || leads(&cluster, "kept").then_some(()));
    cluster.produce("kept", 1000..1500);
    assert_eq!(cluster.consume("kept"), expected(1500));
}

#[test]
fn a_node_alone_with_a_disk_nearly_full_refuses_records_and_does_everything_else() {
    let Some(disk) = SmallDisk::new(192) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_all();
    for topic in ["kept", "big"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1"], "");
    }
    cluster.produce("kept", 0..500);
    assert_eq!(cluster.produce_once(0, "kept", 0), "NONE");
    // The disk may fill up in the middle of the last chunk. That chunk then fails, and an unknown
    // part of it is written.
    let (mut written, mut unknown) = (0, 0..0);
    cluster.until("the disk is full", || {
        let chunk = written..written + CHUNK;
        match cluster.try_produce("big", &lines(chunk.clone())) {
            true => written = chunk.end,
            false => unknown = chunk,
        }
        reports(&cluster, 0, "full").then_some(())
    });
    assert_eq!(cluster.produce_once(0, "kept", 0), "KAFKA_STORAGE_ERROR");
    assert_eq!(cluster.consume("kept").len(), 501, "what was written is read");
    let found = cluster.consume("big");
    assert!(found.len() >= written && found.len() <= written.max(unknown.end), "{} of {written}", found.len());
    assert_eq!(found, lines(0..found.len()));
    cluster.until("a group commits its offsets", || (cluster.commit_offset(0, "kept", 7) == "NONE").then_some(()));

    cluster.rookery(&["topic", "delete", "big"], "");
    cluster.wait_ready(0); // in the same process
    assert_eq!(cluster.produce_once(0, "kept", 0), "NONE");
    assert_eq!(cluster.consume("kept").len(), 502);
}

#[test]
fn a_store_that_filled_its_disk_reopens_without_a_restart_once_space_is_freed() {
    let Some(disk) = SmallDisk::new(256) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    disk.ballast(96);
    cluster.launch_with(0, &[NO_WATERMARKS, &["--set", "log.dirs.reserve.bytes=0"]].concat());
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let mut written = 0;
    // The first chunk to fail is the one that filled the disk. An unknown part of it is written.
    while cluster.try_produce("t", &lines(written..written + CHUNK)) {
        written += CHUNK;
        assert!(written < 200 * CHUNK, "never full");
    }
    cluster.wait_for_reason(0, "the data directory is offline");
    cluster.wait_for_reason(0, "no space left");
    disk.drop_ballast();
    cluster.wait_ready(0); // in the same process
    let found = cluster.consume("t");
    assert!(found.len() >= written, "{} of {written} are left", found.len());
    assert_eq!(found, lines(0..found.len()), "nothing but what was sent, once and in order");
    cluster.rookery(&["produce", "t"], &(lines(found.len()..found.len() + 10).join("\n") + "\n"));
    assert_eq!(cluster.consume("t"), lines(0..found.len() + 10));
}

#[test]
fn a_node_starts_on_a_disk_that_is_full_to_the_last_byte() {
    let Some(disk) = SmallDisk::new(256) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_all();
    for topic in ["kept", "big"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1"], "");
    }
    cluster.produce("kept", 0..500);
    cluster.rookery(&["produce", "big"], &(lines(0..10 * CHUNK).join("\n") + "\n"));
    cluster.kill(0);
    disk.fill();

    cluster.launch(0);
    cluster.wait_for_reason(0, "its reserve file is released");
    cluster.until("it serves", || cluster.not_ready(0).filter(|why| !why.contains("open")).map(|_| ()));
    // `consume` also waits until the node listens.
    assert_eq!(cluster.consume("kept"), expected(500));
    let error = || cluster.produce_once(0, "kept", 0);
    cluster.until("the reserve is not for records", || (error() == "KAFKA_STORAGE_ERROR").then_some(()));

    cluster.rookery(&["topic", "delete", "big"], "");
    disk.drop_filling();
    cluster.wait_ready(0); // in the same process
    assert!(disk.data().join("reserve").exists());
    cluster.produce("kept", 500..1000);
    assert_eq!(cluster.consume("kept"), expected(1000));
}

#[test]
fn a_node_without_space_to_start_waits_for_it() {
    let Some(disk) = SmallDisk::new(256) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    let nothing_kept_back = [NO_WATERMARKS, &["--set", "log.dirs.reserve.bytes=0"]].concat();
    cluster.launch_with(0, &nothing_kept_back);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    // These records are only in memory and in the write-ahead log, so the next start must flush
    // them.
    cluster.rookery(&["produce", "t"], &(lines(0..2 * CHUNK).join("\n") + "\n"));
    cluster.kill(0);
    disk.fill();

    cluster.launch_with(0, &nothing_kept_back);
    cluster.wait_for_reason(0, "cannot be opened until space is freed on its disk");
    cluster.wait_for_reason(0, "No space left");
    assert!(cluster.get(0, "/health/live").is_some() && cluster.is_running(0), "{}", cluster.tail(0));
    disk.drop_filling();
    cluster.wait_ready(0); // in the same process
    assert_eq!(cluster.consume("t"), lines(0..2 * CHUNK));
}

#[test]
fn a_store_on_a_full_disk_releases_its_reserve_and_serves() {
    let Some(disk) = SmallDisk::new(256) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    disk.ballast(64);
    cluster.launch_with(0, NO_WATERMARKS);
    cluster.wait_ready(0);
    for topic in ["kept", "big"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1"], "");
    }
    cluster.produce("kept", 0..500);
    let reserve = disk.data().join("reserve");
    assert!(reserve.exists());
    let mut written = 0;
    cluster.until("the reserve is out", || {
        assert!(written < 200 * CHUNK, "never full");
        written += CHUNK * usize::from(cluster.try_produce("big", &lines(written..written + CHUNK)));
        (!reserve.exists()).then_some(())
    });
    let serves = |cluster: &Cluster| {
        cluster.wait_for_reason(0, "its reserve file is released");
        cluster.until("it is online", || (!reports(cluster, 0, "offline")).then_some(()));
        // `consume` also waits until the node listens.
        assert_eq!(cluster.consume("kept"), expected(500));
        let error = || cluster.produce_once(0, "kept", 0);
        cluster.until("the reserve is not for records", || (error() == "KAFKA_STORAGE_ERROR").then_some(()));
        assert!(cluster.consume("big").len() >= written);
        cluster.until("a group commits its offsets", || (cluster.commit_offset(0, "kept", 7) == "NONE").then_some(()));
        assert!(cluster.metrics(0).contains("rookery_storage_reserve_bytes 0"), "{}", cluster.metrics(0));
    };
    serves(&cluster);
    // A restart has no reserve to release, only what remains of its space.
    cluster.kill(0);
    cluster.launch_with(0, NO_WATERMARKS);
    serves(&cluster);

    cluster.rookery(&["topic", "delete", "big"], "");
    cluster.wait_ready(0); // in the same process
    assert!(reserve.exists());
    cluster.produce("kept", 500..1000);
    assert_eq!(cluster.consume("kept"), expected(1000));
}

#[test]
fn a_node_works_on_sectors_of_16_kib() {
    let Some(disk) = SmallDisk::with_sectors(512, Some(16 << 10)) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    for written in [0, 100] {
        cluster.rookery(&["produce", "t"], &(lines(written..written + 100).join("\n") + "\n"));
        cluster.kill(0);
        cluster.launch_all();
        assert_eq!(cluster.consume("t"), lines(0..written + 100));
    }
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert!(!log.contains("a commit failed") && !log.contains("synced data is missing"), "{log}");
}

#[test]
fn the_metadata_log_keeps_what_it_synced_through_a_full_disk() {
    let Some(disk) = SmallDisk::new(96) else { return };
    disk.ballast(48);
    let mark = Duration::from_millis(100);
    let mut directory = DataDirectory::open(&disk.data(), NodeId(1)).unwrap();
    let mut log = QuorumLog::open(&mut directory, mark).unwrap();
    let append = |index| LogWrite::Append { index, entry: Bytes::from(vec![7; 100_000]) };
    let mut synced = 0;
    let disk_error = loop {
        match log.write(&[append(synced)], Durability::Synced) {
            Ok(()) => synced += 1,
            Err(error) => break error,
        }
        assert!(synced < 10_000, "never full");
    };
    assert!(matches!(disk_error, QuorumStorageError::DiskFull(_)), "{disk_error}");
    let after = log.write(&[append(synced)], Durability::Synced);
    assert!(matches!(after, Err(QuorumStorageError::Closed(_))), "never again on this open: {after:?}");
    let synced_commit = log.synced_commit();
    drop(log);
    disk.drop_ballast();
    let mut log = QuorumLog::reopen(&disk.data(), mark, synced_commit).unwrap();
    let (first, last) = log.load().unwrap().log.unwrap();
    assert!(first == 0 && last + 1 >= synced, "{synced} were synced, {first} to {last} are left");
    let next = last + 1;
    log.write(&[append(next)], Durability::Synced).unwrap();
    assert_eq!(log.read(0, next + 1, usize::MAX).unwrap().len() as u64, next + 1);
}

#[test]
fn a_metadata_log_that_filled_its_disk_reopens_without_a_restart() {
    metadata_changes_fill_the_disk(&[Role::Controller, Role::Broker], &["the metadata log"]);
}

/// A broker also writes to its data directory for each metadata change, so either store can be the
/// first to fail.
#[test]
fn a_single_node_recovers_when_metadata_changes_fill_its_disk() {
    metadata_changes_fill_the_disk(&[Role::Both], &["the metadata log", "the data directory"]);
}

/// The disk of the first node fills up, and one of its `stores` fails. The last node is the broker.
fn metadata_changes_fill_the_disk(roles: &[Role], stores: &[&str]) {
    let Some(disk) = SmallDisk::new(256) else { return };
    let mut cluster = Cluster::planned(roles).with_real_defaults();
    let broker = cluster.nodes[roles.len() - 1].kafka;
    disk.place(&cluster.data_dir(0));
    (0..roles.len()).for_each(|i| cluster.launch_with(i, NO_WATERMARKS));
    (0..roles.len()).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "kept", "--partitions", "1"], "");
    cluster.produce("kept", 0..500);
    // A clean restart leaves no high watermark to be written, which would meet the full disk first.
    assert!(cluster.terminate(0).success());
    cluster.launch_with(0, NO_WATERMARKS);
    cluster.wait_ready(0);
    assert_eq!(cluster.consume("kept"), expected(500));
    disk.fill();
    // Use a long value that differs each time: the store's file has some preallocated space.
    let value = vec!["0:1"; 15_000].join(",");
    let reserve = disk.data().join("reserve");
    let mut changes = 0;
    while reserve.exists() {
        let (config, value) = ("leader.replication.throttled.replicas", format!("{value},0:{changes}"));
        let response = alter(broker, (TOPIC, "kept"), config, &value);
        changes += 1;
        assert!(changes < 2000, "never full: {response:?}");
    }
    let log = || std::fs::read_to_string(cluster.log(0)).unwrap();
    let store = cluster.until("it is online again", || {
        stores.iter().find(|store| log().contains(&format!("{store} is online again")))
    });
    assert!(log().contains(&format!("{store} is offline")), "{}", cluster.tail(0));
    // The released reserve makes space for further changes.
    cluster.until("it takes changes", || {
        let (error, _) = alter(broker, (TOPIC, "kept"), "retention.ms", "86400000");
        (error == 0).then_some(())
    });
    cluster.wait_for_reason(0, "its reserve file is released");
    assert_eq!(cluster.consume("kept"), expected(500));

    disk.drop_filling();
    cluster.wait_ready(0); // in the same process
    assert!(reserve.exists());
    cluster.produce("kept", 500..1000);
    assert_eq!(cluster.consume("kept"), expected(1000));
}

#[test]
fn a_node_whose_disk_hangs_gives_up_its_leaderships_until_the_disk_recovers() {
    let disks: Vec<SmallDisk> = (0..3).map_while(|_| SmallDisk::new(512)).collect();
    if disks.len() < 3 {
        return;
    }
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    (0..3).for_each(|i| disks[i].place(&cluster.data_dir(i)));
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    let stream = cluster.stream("t");
    // First a node that is not the controller, then the controller itself.
    for is_controller in [false, true] {
        let controller = cluster.until("a controller", || cluster.controller(0));
        let hung = if is_controller { controller } else { (controller + 1) % 3 };
        let watcher = (hung + 1) % 3;
        let id = u64::try_from(hung + 1).unwrap();
        let of_hung = |cluster: &Cluster, what: &str| {
            let brokers = cluster.view(watcher)?["brokers"].clone();
            brokers.as_array()?.iter().find(|b| b["node_id"] == id)?[what].as_u64()
        };
        cluster.until("it leads something", || of_hung(&cluster, "leads").filter(|n| *n > 0));
        let frozen = disks[hung].freeze();
        cluster.until("it leads nothing", || of_hung(&cluster, "leads").filter(|n| *n == 0));
        if is_controller {
            cluster.until("another is the controller", || cluster.controller(watcher).filter(|now| *now != hung));
            cluster.wait_for_reason(hung, "the metadata log is offline");
        } else {
            cluster.wait_for_reason(hung, "the disk of the metadata log is stalled");
        }
        cluster.wait_for_reason(hung, "the disk of the data directory is stalled");
        // Its clients are blocked until the node itself learns that it has lost its leaderships.
        cluster.until("it knows that it leads nothing", || {
            let brokers = cluster.view(hung)?["brokers"].clone();
            brokers.as_array()?.iter().find(|b| b["node_id"] == id)?["leads"].as_u64().filter(|n| *n == 0)
        });
        let written = stream.written();
        cluster.until("records go on", || (stream.written() > written + 500).then_some(()));
        drop(frozen);
        cluster.wait_ready(hung); // in the same process
        cluster.wait_in_sync(watcher);
        cluster.until("it leads again", || of_hung(&cluster, "leads").filter(|n| *n > 0));
    }
    let written = stream.finish();
    assert_eq!(cluster.consume("t"), expected(written));
}

#[test]
fn a_slow_disk_leaves_the_isr_until_it_is_needed_or_detection_is_off() {
    let Some(disk) = SmallDisk::new(512) else { return };
    let Some(throttle) = Throttle::new(&disk) else { return };
    // In memory, so that other tests cannot make these disks slow too.
    let fast = [SmallDisk::growable(512), SmallDisk::growable(512)].map(Option::unwrap);
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_by(0, &[], throttle.command(env!("CARGO_BIN_EXE_rookery")));
    for (i, disk) in (1..).zip(&fast) {
        disk.place(&cluster.data_dir(i));
        cluster.launch(i);
    }
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let is_in_sync = |cluster: &Cluster| cluster.describe("t", "0")[3].contains('1');
    let stream = cluster.stream("t");
    throttle.limit(20);
    cluster.until("it is marked", || cluster.metrics(0).contains("\nrookery_broker_slow_disk 1").then_some(()));
    cluster.until("it has left the ISR", || (!is_in_sync(&cluster)).then_some(()));
    cluster.until("another is the controller", || cluster.controller(1).filter(|node| *node != 0));
    cluster.until("health shows it", || {
        cluster.get(1, "/admin/v1/health").filter(|health| health.to_string().contains("slow disks"))
    });

    // The mark outlasts the limit by the probation time.
    throttle.limit(0);
    cluster.kill(2);
    cluster.until("min ISR brings it back", || is_in_sync(&cluster).then_some(()));
    let written = stream.finish();
    cluster.rookery(&["config", "set", "broker", "all", "slow.disk.threshold.ms=0"], "");
    cluster.until("the mark ends", || cluster.metrics(0).contains("\nrookery_broker_slow_disk 0").then_some(()));
    assert_eq!(cluster.consume("t"), expected(written));
}

#[test]
fn a_node_reports_its_failed_disk_and_others_lead() {
    let Some(disk) = SmallDisk::new(512) else { return };
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..500);
    let leads = |cluster: &Cluster| ["0", "1", "2"].iter().any(|p| cluster.leader("t", p) == 0);
    cluster.until("it leads as others do", || leads(&cluster).then_some(()));
    let stream = cluster.stream("t");
    disk.break_down();
    cluster.wait_for_reason(0, "the data directory is offline");
    cluster.until("others lead", || (!leads(&cluster)).then_some(()));
    let written = stream.written();
    cluster.until("records go on", || (stream.written() > written + 500).then_some(()));
    let written = stream.finish();
    let mut sent = [expected(500), expected(written)].concat();
    sent.sort();
    assert_eq!(cluster.consume("t"), sent);
    assert!(cluster.is_running(0), "{}", cluster.tail(0));

    cluster.kill(0);
    disk.repair();
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.wait_in_sync(1);
    cluster.until("it leads again", || leads(&cluster).then_some(()));
    let metrics = cluster.metrics(0);
    assert!(metrics.contains("rookery_storage_offline 0"), "{metrics}");
}

#[test]
fn a_full_quota_is_a_full_disk() {
    let Some(disk) = SmallDisk::with_quota(4096, 256) else { return };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    let settings = ["--set", "log.dirs.reserve.bytes=67108864"];
    cluster.launch_with(0, &settings);
    cluster.wait_ready(0);
    for topic in ["kept", "big"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1", "--replication-factor", "1"], "");
    }
    cluster.produce("kept", 0..100);
    let fill = |cluster: &Cluster| {
        let is_full = || reports(cluster, 0, "is full") || reports(cluster, 0, "nearly full");
        cluster.until("the node reports a full disk", || {
            produce_megabytes(cluster, "big");
            is_full().then_some(())
        });
        cluster.until("the store is open", || (is_full() && !reports(cluster, 0, "offline")).then_some(()));
    };
    fill(&cluster);
    assert_eq!(cluster.consume("kept"), expected(100));

    // A new process does not know the quota.
    cluster.kill(0);
    cluster.launch_with(0, &settings);
    let is_listening = || std::net::TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).is_ok();
    cluster.until("the node has started", || is_listening().then_some(()));
    fill(&cluster);
    cluster.rookery(&["topic", "delete", "big"], "");
    cluster.wait_ready(0);
    cluster.produce("kept", 100..200);

    cluster.rookery(&["topic", "create", "big", "--partitions", "1", "--replication-factor", "1"], "");
    fill(&cluster);
    disk.set_quota(2048);
    cluster.until("the reserve has its configured size again", || {
        // Only a node that is short of space tests its quota.
        produce_megabytes(&cluster, "big");
        std::fs::metadata(disk.data().join("reserve")).ok().filter(|reserve| reserve.len() == 64 << 20)
    });
    cluster.wait_ready(0);
    cluster.produce("kept", 200..300);
    assert_eq!(cluster.consume("kept"), expected(300));
}

/// Sends eight batches of about a megabyte, whatever becomes of them.
fn produce_megabytes(cluster: &Cluster, topic: &str) {
    let mut builder = RecordBatchBuilder::new();
    builder.push(-1, None, Some(&vec![7; 1_000_000]), &[]);
    let records = Some(builder.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }; 8];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    call(cluster.nodes[0].kafka, 9, &ProduceRequest { acks: 1, topic_data, ..Default::default() });
}
