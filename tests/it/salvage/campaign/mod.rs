//! Damages one random place in any file of a single node, and judges the running node as a client.
//!
//! 1. The node serves again after only the commands that its messages print.
//! 2. No consumer gets an altered, aborted, uncommitted or deleted record.
//! 3. Each acknowledged record, job, offset and schema is served, or its loss is in a report.
//!
//! The store differs between runs, so a failed trial keeps its damaged files.

mod judge;
mod workload;

use super::{accept_losses, zero_sector};
use crate::harness::Cluster;
use crate::quorum_recover::{recover, replace_with_copy};
use crate::tiering::{TestBucket, files};
use judge::{Reports, judge};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use workload::{Written, fill};

/// A node that is neither intact nor names a command after this long is stuck.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const COMMANDS_MAX: usize = 6;
/// A trial mostly waits, so a long campaign runs several nodes, each with a store of its own.
const NODES_MAX: u64 = 5;
const SEEDS_PER_NODE_MIN: u64 = 10;

/// Flips a bit or zeroes a sector in a random file. Returns a description of the damage.
fn damage(data_dir: &Path, random: &mut StdRng) -> String {
    let has_data = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_unused = name == "reserve" || name.ends_with(".trash") || name.starts_with("LOG");
        !is_unused && fs::read(path).unwrap().iter().any(|byte| *byte != 0)
    };
    let mut targets: Vec<_> = files(data_dir).into_iter().filter(has_data).collect();
    // Most damage hits the files that hold the data.
    let holds_data = |path: &PathBuf| path.extension().is_some_and(|it| it == "sst" || it == "journal" || it == "log");
    if random.random_bool(0.6) {
        targets.retain(holds_data);
    }
    let path = &targets[random.random_range(0..targets.len())];
    let mut bytes = fs::read(path).unwrap();
    let at = random.random_range(0..=bytes.iter().rposition(|byte| *byte != 0).unwrap());
    if random.random_bool(0.3) {
        bytes[at] ^= 1 << random.random_range(0..8);
        fs::write(path, bytes).unwrap();
        return format!("a bit of byte {at} of {}", path.display());
    }
    zero_sector(path, at);
    format!("the sector with byte {at} of {}", path.display())
}

#[derive(Debug, PartialEq)]
enum NextStep {
    Serves,
    Salvage,
    Recover,
}

/// Waits until the node has exited, names a command, or has read all that it stores.
fn await_verdict(cluster: &mut Cluster) -> NextStep {
    let began = Instant::now();
    let discard = format!("rookery salvage --data-dir {} --discard", cluster.data_dir(0).display());
    let mut is_scrubbing = false;
    loop {
        let is_running = cluster.is_running(0);
        let not_ready = cluster.not_ready(0);
        let message = match is_running {
            true => not_ready.clone().unwrap_or_else(|| super::warnings(cluster, 0)),
            false => fs::read_to_string(cluster.log(0)).unwrap().lines().last().unwrap().to_owned(),
        };
        if message.replace(&discard, "").contains("rookery salvage") {
            return NextStep::Salvage;
        } else if message.contains("rookery quorum recover --data-dir")
            || message.contains("loss with `rookery quorum recover`")
        {
            return NextStep::Recover;
        }
        assert!(is_running && began.elapsed() < WAIT_TIMEOUT, "no way out: {message}\n{}", cluster.tail(0));
        if not_ready.is_none() && cluster.view(0).is_some_and(|view| view["partitions"]["offline"] == 0) {
            if !std::mem::replace(&mut is_scrubbing, true) {
                cluster.post(0, "/admin/v1/scrub");
            }
            if let Some(scrub) = cluster.get(0, "/admin/v1/scrub").filter(|scrub| scrub["running"] == false) {
                if scrub["damaged"] == 0 && scrub["logs_unread"] == 0 {
                    return NextStep::Serves;
                }
                is_scrubbing = false;
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Repeats `rookery quorum recover`, and adds the option that each refusal names.
fn recover_quorum(cluster: &Cluster) {
    let peer = format!("--peer=127.0.0.1:{}", cluster.nodes[0].peer);
    let mut options = Vec::new();
    while let Err(error) = recover(&cluster.data_dir(0), &options) {
        let is_named = |option: &&str| error.contains(option.split('=').next().unwrap()) && !options.contains(option);
        options.push(["--finalize-upgrade", &peer].into_iter().find(is_named).unwrap_or_else(|| panic!("{error}")));
    }
}

/// Starts the node and runs the commands that it names, as an operator would, until it serves.
fn follow_messages(bucket: &TestBucket, cluster: &mut Cluster, written: &Written, reports: &mut Reports) {
    for _ in 0..COMMANDS_MAX {
        bucket.launch(cluster, 0);
        let next = await_verdict(cluster);
        if next == NextStep::Serves {
            let status = cluster.get(0, "/admin/v1/quorum/recovery").unwrap();
            for id in status["unknown_logs"].as_array().unwrap().iter().map(|logs| logs["topic_id"].as_str().unwrap()) {
                let adopted = cluster.quorum(&["recover", "--adopt", &format!("{id}={}", written.names_by_id[id])], 0);
                assert!(adopted.status.success(), "{adopted:?}");
            }
            return cluster.wait_in_sync(0);
        }
        if cluster.is_running(0) {
            cluster.terminate(0);
        }
        if next == NextStep::Salvage {
            reports.salvages.push(accept_losses(cluster));
        } else {
            recover_quorum(cluster);
        }
    }
    panic!("the commands do not end the damage: {reports:?}\n{}", cluster.tail(0));
}

/// Returns the trials that have failed.
fn run_trials(seeds: impl Iterator<Item = u64>) -> Vec<String> {
    let bucket = TestBucket::new(&["log.cleaner.backoff.ms=100"]);
    let mut cluster = bucket.start(1);
    let written = fill(&bucket, &mut cluster);
    let directories = [cluster.data_dir(0), bucket.path()];
    let save = |ending: &str| directories.iter().for_each(|it| replace_with_copy(it, &it.with_extension(ending)));
    // Until `sync.mark` names the last commit, damage to it looks like a torn write.
    cluster.until("the last commit has a witness", || {
        let written = fs::metadata(cluster.data_dir(0).join("sync.mark")).unwrap().modified().unwrap();
        let age = rookery_base::clock::now().duration_since(written).ok()?;
        (age > Duration::from_millis(1200)).then_some(())
    });
    cluster.kill(0);
    save("killed");
    bucket.launch(&mut cluster, 0);
    cluster.wait_ready(0);
    assert!(cluster.terminate(0).success());
    save("stopped");

    let mut failures = Vec::new();
    for seed in seeds {
        let prepare = |copies: &[PathBuf; 2]| {
            let random = &mut StdRng::seed_from_u64(seed);
            let ending = if random.random_bool(0.5) { "killed" } else { "stopped" };
            directories.iter().zip(copies).for_each(|(it, copy)| replace_with_copy(&it.with_extension(ending), copy));
            format!("seed {seed}, {ending}: {}", damage(&copies[0], random))
        };
        println!("{}", prepare(&directories));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut reports = Reports::default();
            reports.salvages.extend((seed % 2 == 0).then(|| accept_losses(&cluster)));
            follow_messages(&bucket, &mut cluster, &written, &mut reports);
            judge(&cluster, &written, &reports);
        }));
        if cluster.is_running(0) {
            cluster.kill(0);
        }
        if outcome.is_err() {
            let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("damage-{seed}"));
            fs::create_dir_all(&kept).unwrap();
            fs::copy(cluster.log(0), kept.join("node.log")).unwrap();
            failures.push(prepare(&["data", "bucket"].map(|name| kept.join(name))));
        }
    }
    failures
}

#[test]
fn a_single_node_serves_only_what_is_right_after_any_damage() {
    let seeds = rookery_testing::seeds(4, 2);
    let nodes = ((seeds.end - seeds.start) / SEEDS_PER_NODE_MIN).clamp(1, NODES_MAX);
    let failures: Vec<String> = std::thread::scope(|scope| {
        let start = |node| {
            let seeds = seeds.clone().filter(move |seed| seed % nodes == node);
            scope.spawn(move || run_trials(seeds))
        };
        Vec::from_iter((0..nodes).map(start)).into_iter().flat_map(|trials| trials.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{failures:#?}");
}
